"""Measure a standby's lag in seconds, on this node's clock alone.

The lag is the time since this node learned of the oldest WAL that is still missing. So neither an idle primary nor its
first write after a quiet hour causes any.
"""

import math
from collections import deque
from collections.abc import Mapping
from contextlib import suppress

from appliance.cluster.progress import is_record_end
from appliance.cluster.state import ClusterState
from appliance.ha.model.lag import KEEPS_UP_S, LAG_LIMIT_S, PAUSED
from appliance.ha.model.observation import Backlog, Lag, Observation
from appliance.ha.model.reports import ReportSeen
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.replay_blocker import replay_blocker
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.util.errors import PostgresError

_MOST_MARKS = 2048
_RATE_S, _LONGEST_RATE_S = 3.0, 10.0
_BLOCKER_EVERY_S = 2.0


class BacklogMeter:
    """Follows a position that chases the end of WAL."""

    def __init__(self) -> None:
        self._marks: deque[tuple[float, int]] = deque()
        """when each end of WAL was first seen"""
        self._known_lsn = 0
        """WAL before this position is older than the marks"""
        self._steps: deque[tuple[float, float, int]] = deque()
        """start, duration and bytes of the recent intervals that had work"""
        self._last: tuple[float, int, bool] | None = None

    def extend(self, end_lsn: int, at_s: float) -> None:
        if end_lsn > (self._marks[-1][1] if self._marks else self._known_lsn):
            self._marks.append((at_s, end_lsn))
            self._known_lsn = self._known_lsn or end_lsn
        if len(self._marks) > _MOST_MARKS:  # keep one for each period of at most 3% of its age
            widths_s = (2.0 ** (math.frexp(at_s - mark[0] + 1)[1] - 6) for mark in self._marks)
            self._marks = deque({(w, m[0] // w): m for w, m in zip(widths_s, self._marks, strict=True)}.values())

    def truncate(self, end_lsn: int) -> None:
        """Drop the marks of WAL that no longer exists."""
        while self._marks and self._marks[-1][1] > end_lsn:
            self._marks.pop()
        self._known_lsn = min(self._known_lsn, end_lsn)

    def forget(self, lsn: int) -> None:
        while self._marks and self._marks[0][1] <= lsn:
            self._known_lsn = self._marks.popleft()[1]

    def waited_s(self, lsn: int, now_s: float) -> float:
        return next((round(max(0.0, now_s - at_s), 1) for at_s, end_lsn in self._marks if end_lsn > lsn), 0.0)

    def age_s(self, lsn: int, now_s: float) -> float | None:
        """Return `waited_s`, or None if it is short only because the measurement has just begun."""
        waited_s = self.waited_s(lsn, now_s)
        return waited_s if 0 < self._known_lsn <= lsn or waited_s > LAG_LIMIT_S else None

    def advance(self, lsn: int, now_s: float) -> Backlog:
        if self._last is not None:
            then_s, then_lsn, was_behind = self._last
            if was_behind or lsn > then_lsn:
                self._steps.append((then_s, now_s - then_s, max(0, lsn - then_lsn)))
        self._last = now_s, lsn, bool(self._marks) and lsn < self._marks[-1][1]
        waited_s = self.waited_s(lsn, now_s)
        # Once a backlog lasts, the rate from before it says nothing about it.
        since_s = now_s - (_RATE_S if waited_s < 1 else min(waited_s - 0.1, _LONGEST_RATE_S))
        while self._steps and self._steps[0][0] + self._steps[0][1] <= since_s:
            self._steps.popleft()
        busy_s = sum(step[1] for step in self._steps)
        return Backlog(waited_s, round(sum(step[2] for step in self._steps) / busy_s) if busy_s else 0)


class LagWatch:
    """Used by the control loop only."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._history: object = None
        self._server: object = None
        self._receive, self._replay = BacklogMeter(), BacklogMeter()
        self._archive = BacklogMeter()
        self._record_end_lsn = 0
        self._blocker = (-math.inf, "")
        self._complete_s, self._observed_s = -math.inf, 0.0

    def observe(
        self,
        state: ClusterState,
        observation: Observation,
        answer: ServerStatus | None,
        reports: Mapping[str, ReportSeen],
        now_s: float,
    ) -> Lag | None:
        if (history := (state.generation.number, state.epoch, state.leader)) != self._history:
            self._history, self._receive, self._archive = history, BacklogMeter(), BacklogMeter()
        if state.leader == observation.me.name:
            self._receive.extend(observation.source.lsn, now_s)
        elif (leader := reports.get(state.leader or "")) is not None:
            self._follow(leader, now_s)
        instance = observation.instance
        if instance is None or answer is None or not instance.in_recovery:
            return None
        if (server := (answer.postmaster_start_time, instance.timeline)) != self._server:
            self._server, self._replay, self._record_end_lsn = server, BacklogMeter(), 0
        if is_record_end(instance.lsn):
            self._record_end_lsn = instance.lsn
        # A startup process that hangs while it waits for WAL keeps showing that wait.
        waits = instance.replay_waits and instance.replayed_lsn >= self._record_end_lsn
        # The received WAL may end inside a record, whose rest an idle primary sends much later.
        replayed_all = instance.replayed_lsn >= instance.lsn or (waits and instance.streaming)
        replayed_lsn = instance.lsn if replayed_all else instance.replayed_lsn
        self._replay.extend(instance.lsn, now_s)
        receive, replay = self._receive.advance(instance.lsn, now_s), self._replay.advance(replayed_lsn, now_s)
        self._receive.forget(replayed_lsn)
        self._replay.forget(replayed_lsn)
        stale_s = self._receive.age_s(replayed_lsn, now_s)
        stuck = replay.waited_s > answer.apply_delay_s + KEEPS_UP_S / 2 and state.election is None
        replay_s = None if stale_s is None else max(stale_s, replay.waited_s)
        if (leader := reports.get(state.leader or "")) is not None and leader.age_s <= KEEPS_UP_S:
            self._complete_s = self._complete_s if replay_s is None else now_s - max(replay_s, leader.age_s)
        elif instance.streaming:  # only the primary's node process is unreachable, or the receiver soon times out
            self._complete_s = max(self._complete_s, now_s - max(replay_s or 0.0, replay.waited_s, 2 * KEEPS_UP_S))
        elif state.leader is None and observation.contact_s is not None and observation.contact_s < KEEPS_UP_S:
            self._complete_s += min(KEEPS_UP_S, now_s - self._observed_s)  # no member can commit
        self._observed_s = now_s
        return Lag(
            receive,
            replay,
            receive_s=self._receive.age_s(instance.lsn, now_s),
            replay_s=replay_s,
            stale_s=round(now_s - self._complete_s) if self._complete_s > -math.inf else None,
            replayed_all=replayed_all,
            delay_s=answer.apply_delay_s,
            delaying=answer.replay_delayed,
            blocker=PAUSED if answer.replay_paused else self._find_blocker(now_s) if stuck else "",
        )

    def unarchived(self, observation: Observation, segment_bytes: int, now_s: float) -> Backlog | None:
        instance = observation.instance
        if instance is None or instance.in_recovery or observation.archived is None or not segment_bytes:
            return None
        self._archive.extend(instance.lsn - instance.lsn % segment_bytes, now_s)
        self._archive.forget(observation.archived.lsn)
        return self._archive.advance(observation.archived.lsn, now_s)

    def _follow(self, leader: ReportSeen, now_s: float) -> None:
        """A running primary knows its end of WAL. An earlier report may precede a restore, and name a later one."""
        if leader.report.in_recovery is False and leader.report.lsn:
            self._receive.truncate(leader.report.lsn)
        self._receive.extend(leader.report.lsn, now_s - leader.age_s)

    def _find_blocker(self, now_s: float) -> str:
        if now_s - self._blocker[0] >= _BLOCKER_EVERY_S:
            self._blocker = now_s, ""
            with suppress(PostgresError):
                self._blocker = now_s, replay_blocker(self._monitor)
        return self._blocker[1]
