"""Decide from the surveys whether the standby leader has all of the source's WAL (R24)."""

import math
import re

from appliance.cluster.lsn import format_lsn
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.observation import InstanceSeen
from appliance.node.source.survey import Survey

_STILL_S = 5.0
_RETRIED_S = 12.0
"""PostgreSQL has asked the archive twice by then."""
_GIVE_UP_S = 60.0
_LOGIN = re.compile("authentication|pg_hba|password|permi|role|certificate|max_wal_senders|too many")
"""Unlike the errors of a server that is stopping, these show that it may have gone on writing."""


class Drain:
    """Remembers what a source has shown, because a source that has stopped since then shows nothing."""

    def __init__(self, inherited: SourceReport | None = None) -> None:
        """`inherited` is the last report of the previous standby leader."""
        self._owed = inherited.owed if inherited is not None else None
        self._refusal = inherited.refusal if inherited is not None else ""
        self._survey: Survey | None = None
        self._archive: Survey | None = None
        """The last survey that has read the archive."""
        self._fixed = self._draining = self._rejected = False
        self._position = (0, 0)
        self._began_s = self._moved_s = self._offered_s = math.inf

    @property
    def archive_problem(self) -> str:
        if self._archive is None:
            return ""
        if self._rejected and self._archive.unreplayed:
            stops = f"replay stops at {format_lsn(self._position[1])}"
            return f"{stops}, so the archive's {self._archive.unreplayed} or the segment before it may be damaged"
        return self._archive.archive_problem

    def observe(self, survey: Survey | None, instance: InstanceSeen | None, now_s: float, *, draining: bool) -> None:
        """`survey` is None until one has been made under the current state."""
        position = (instance.lsn, instance.replayed_lsn) if instance is not None else self._position
        if position != self._position:
            self._position, self._moved_s, self._offered_s, self._rejected = position, now_s, math.inf, False
        if draining != self._draining:
            self._draining, self._began_s, self._moved_s, self._fixed = draining, now_s, now_s, False
        streaming = instance is not None and instance.streaming
        if survey is not None and survey is not self._survey:
            self._take(survey, now_s, streaming=streaming)
        self._survey = survey
        if instance is not None:
            self._rejected |= instance.replay_waits and now_s - self._offered_s >= _RETRIED_S
            if self._owed is not None and (instance.lsn >= self._owed.lsn or instance.timeline > self._owed.timeline):
                self._owed = None

    def _take(self, survey: Survey, now_s: float, *, streaming: bool) -> None:
        """A promotion needs the WAL that the source had at its first answer, because it may never stop writing."""
        server = survey.server
        if server is not None and self._owed is not None and server.timeline != self._owed.timeline:
            self._owed, self._fixed = None, False
        if server is not None and server.lsn is not None and not self._fixed:
            end = Position(server.timeline, server.lsn)
            self._owed, self._fixed = end if server.writable else max(end, self._owed or end), self._draining
        if streaming or (server is not None and server.address) or (survey.exhausted and not survey.refusal):
            self._refusal = ""
        elif _LOGIN.search(survey.refusal):
            self._refusal = survey.refusal
        if survey.delivers is not None:
            self._archive = survey
            offered = bool(survey.unreplayed) and survey.replayed_lsn == self._position[1]
            self._offered_s = min(self._offered_s, now_s) if offered else math.inf
            self._rejected &= offered
        elif streaming or self._draining:
            self._archive = None

    def amend(self, report: SourceReport, instance: InstanceSeen | None, now_s: float, *, linked: bool) -> SourceReport:
        """Add the result. The promotion of a linked site has accepted the loss, so it only waits while WAL arrives."""
        survey, still_s = self._survey, now_s - self._moved_s
        streaming = instance is not None and instance.streaming
        unknown = "" if linked else (survey.refusal if survey is not None else "") or self._refusal
        missing = self.archive_problem or (unknown and f"the source's position is unknown: {unknown}")
        pending = self._archive is not None and bool(self._archive.unreplayed) and not self._rejected
        if self._owed and still_s >= _STILL_S and not (pending or streaming):
            missing = missing or _lacks(self._owed, self._position[0])
        complete = survey is not None and instance is not None and not (missing or pending or self._owed)
        limit_s = _STILL_S if linked or (missing and not pending) else _GIVE_UP_S
        if streaming and missing and not self._owed:  # a stream whose end is unknown may never stop
            still_s = now_s - self._began_s
        stalled = self._draining and not complete and still_s >= limit_s
        if stalled and not missing:
            missing = f"the end of the source's WAL is not reached, and replay has not advanced for {limit_s:g} s"
        return replace(
            report,
            drained=self._draining and (complete or (stalled and linked and instance is not None)),
            archive_delivers=None if self._archive is None else not self.archive_problem,
            missing=missing,
            stalled=stalled,
            owed=None if streaming else self._owed,
            refusal=self._refusal,
        )


def _lacks(owed: Position, lsn: int) -> str:
    return f"the source had WAL up to {format_lsn(owed.lsn)}, and the last {owed.lsn - lsn} bytes have not arrived"
