"""Queue summaries for the history, and look up the past. The last minutes are also in memory, for a full disk."""

from collections import deque
from pathlib import Path

from appliance.features.activity.history import KEPT_S, History
from appliance.features.activity.messages import Past, Point
from appliance.features.activity.rules.summary import Summary
from appliance.frozen import replace

AROUND_S = 300.0
_QUIET_LIMIT_S = 55.0
"""Quiet periods are merged up to this length, so that an idle member writes and sends little."""
_IN_MEMORY = 60


class Store:
    def __init__(self, directory: Path) -> None:
        self._history = History(directory)
        self._recent = deque[Summary](maxlen=_IN_MEMORY)
        self._unwritten = deque[Summary](maxlen=_IN_MEMORY)
        self._quiet: Summary | None = None
        self.problem = ""

    def completed(self, summary: Summary | None) -> list[Summary]:
        """Take the member's next summary, or None at a gap. Return those that are ready to be kept."""
        held = self._quiet
        self._quiet = None
        if summary is None:
            return [] if held is None else [held]
        ready = []
        if held is not None and summary.is_quiet and _continues(held, summary):
            summary = replace(summary, start_s=held.start_s, seconds=round(summary.end_s - held.start_s, 1))
        elif held is not None:
            ready.append(held)
        if summary.is_quiet and summary.seconds < _QUIET_LIMIT_S:
            self._quiet = summary
            return ready
        return [*ready, summary]

    def add(self, summary: Summary) -> None:
        """Never waits."""
        self._recent.append(summary)
        self._unwritten.append(summary)

    def write(self) -> None:
        while self._unwritten:
            try:
                self._history.append(self._unwritten.popleft())
                self.problem = ""
            except OSError as error:
                self.problem = f"the history is not being written: {error.strerror or error}"

    def prune(self, now_s: float) -> None:
        self._history.prune(now_s)

    def past(self, at_s: float, now_s: float) -> Past:
        in_memory = [*self._recent.copy(), *filter(None, [self._quiet])]
        starts = [each.start_s for each in in_memory]
        if (first_s := self._history.first_s()) is not None:
            starts.append(first_s)
        if not starts or at_s < now_s - KEPT_S - AROUND_S:
            return Past(first_s=min(starts, default=None), history_problem=self.problem)
        found = {
            (each.member, each.start_s): each
            for each in (*self._history.read(at_s - AROUND_S, at_s + AROUND_S), *in_memory)
            if abs(each.start_s - at_s) <= AROUND_S
        }
        ordered = sorted(found.values(), key=lambda each: each.start_s)
        nearest = {each.member: each for each in ordered if each.start_s <= at_s}
        points = (Point(each.member, each.start_s, each.seconds, round(sum(each.waits), 2)) for each in ordered)
        return Past(tuple(nearest.values()), tuple(points), min(starts), self.problem)


def _continues(earlier: Summary, later: Summary) -> bool:
    return abs(later.start_s - earlier.end_s) < 1 and earlier.is_primary == later.is_primary
