"""Queue summaries for the history, and look up the past. The last minutes are also in memory, for a full disk."""

import threading
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from pathlib import Path

from appliance.cluster.json_values import to_json
from appliance.features.activity.history import KEPT_S, History
from appliance.features.activity.messages import AskRanking, Past, Point, Ranking
from appliance.features.activity.rules.ranking import Tally
from appliance.features.activity.rules.sample import Sample
from appliance.features.activity.rules.summary import Period, Summary
from appliance.frozen import replace

AROUND_S = 300.0
_QUIET_LIMIT_S = 55.0
"""Quiet periods are merged up to this length, so that an idle member writes and sends little."""
_IN_MEMORY = 60
_LONGEST_SUMMARY_S = 120.0


class Store:
    def __init__(self, directory: Path) -> None:
        self._history = History(directory)
        self._recent = deque[Summary](maxlen=_IN_MEMORY)
        self._unwritten = deque[Summary](maxlen=_IN_MEMORY)
        self._quiet: Summary | None = None
        self._ranking = threading.Lock()
        """One ranking at a time, so that many requests cannot starve the control loop."""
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

    def rank(self, own: str, asked: AskRanking, recent: Iterable[tuple[Sample, float]], now_s: float) -> Ranking:
        """`recent`: the sampler's last samples, of which the newest are in no summary yet."""
        selection = asked.selection
        tallies = {each.member: Tally(each.member, selection, each.spans) for each in asked.copies}
        counted = set(tallies) or {own}
        in_memory = [*self._recent.copy(), *filter(None, [self._quiet])]
        in_memory += _unsummarized(own, recent, in_memory)
        start_s = max(selection.start_s, now_s - KEPT_S) - _LONGEST_SUMMARY_S
        stored = self._history.read_json(start_s, min(selection.end_s, now_s + AROUND_S))
        with self._ranking:
            for summary in chain(stored, map(to_json, in_memory)):
                with suppress(LookupError, TypeError, AttributeError):  # a line of another shape is a gap
                    member = summary["member"]
                    if selection.member not in ("", member):
                        continue
                    if member not in tallies:
                        tallies[member] = Tally(member, selection)
                    tallies[member].add(summary, only_span=member not in counted)
        results = [tally.result() for tally in tallies.values()]
        return Ranking(
            counted=tuple(each for each in results if each.member in counted),
            copies=tuple(each for each in results if each.member not in counted),
            history_problem=self.problem,
        )


def _unsummarized(own: str, recent: Iterable[tuple[Sample, float]], summaries: Iterable[Summary]) -> list[Summary]:
    end_s = max((each.end_s for each in summaries if each.member == own), default=0.0)
    newer = [(sample, seconds) for sample, seconds in recent if sample.unix_s - seconds / 2 > end_s]
    if not newer:
        return []
    period = Period(own, newer[0][0].unix_s - newer[0][1])
    for sample, seconds in newer:
        period.add(sample, seconds, (), 0)
    return [period.summary(newer[-1][0], None)]


def _continues(earlier: Summary, later: Summary) -> bool:
    return abs(later.start_s - earlier.end_s) < 1 and earlier.is_primary == later.is_primary
