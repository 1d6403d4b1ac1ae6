"""Measure the primary's silences and this member's fsync stalls, for the metrics and for `doctor`. No I/O."""

from collections.abc import Callable

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.disk.stalls import Stalls
from appliance.ha.model.observation import StorageSeen
from appliance.ha.model.reports import Report
from appliance.node.runtime.rpc import ReportAnswer

_LATE_INTERVALS = 1.5
"""A shorter silence is the usual pause between two renewals."""
_LEAST_FSYNC_S = 0.2


@frozen
class _Sign:
    """The last sign of life of a primary that serves clients."""

    epoch: int
    postmaster_start: str
    term: int
    at_s: float = 0.0
    """on the primary: when it requested its last confirmed renewal"""
    age_s: float = 0.0
    """on other members: the age of the primary's report in the Raft leader's last response"""


class StallWatch:
    """Used by the control loop only.

    A silence counts only when it ends, and only if the primary has outlived it. A crash, a lost host, a switchover and
    an announced restart are therefore not recorded.
    """

    def __init__(self, record: Callable[[Stalls], None]) -> None:
        self._record = record
        self._own: _Sign | None = None
        self._other: _Sign | None = None
        self._waited_s = 0.0

    def observe_disks(self, storage: StorageSeen | None, journal_sync_s: float) -> None:
        """Record the probe's wait once it has ended. `journal_sync_s` is the duration of a sync that has ended."""
        places = () if storage is None else (storage.data, storage.wal, storage.other, storage.state, storage.journal)
        probed = [place for place in places if place is not None]
        # Failing writes also count as waiting, but no timeout helps against those.
        has_failed = any(place.error and place.waited_s for place in probed)
        waited_s = 0.0 if has_failed else max((place.waited_s for place in probed), default=0.0)
        ended_s = self._waited_s if waited_s < self._waited_s and not has_failed else 0.0
        self._waited_s = waited_s
        longest_s = max(ended_s, journal_sync_s)
        if longest_s >= _LEAST_FSYNC_S:
            self._record(Stalls(fsyncs_s=(longest_s,)))

    def observe_answer(
        self, state: ClusterState, policy: Policy, sent: Report, answer: ReportAnswer, asked_s: float, now_s: float
    ) -> None:
        """Take the Raft leader's response to the report that was sent at `asked_s`."""
        own_s = self._own_silence_s(state, policy, sent, answer, asked_s, now_s)
        silence_s = max(own_s, self._other_silence_s(state, sent.node, answer))
        if silence_s > _LATE_INTERVALS * policy.renew_interval_s:
            self._record(Stalls(silences_s=(silence_s,)))

    def _own_silence_s(
        self, state: ClusterState, policy: Policy, sent: Report, answer: ReportAnswer, asked_s: float, now_s: float
    ) -> float:
        """Return the time without a renewal that this response ends, if this member is or was the primary."""
        before = self._own
        is_confirmed = answer.confirmed_epoch is not None
        if before is not None and not is_confirmed and sent.renew_epoch == before.epoch and sent.running:
            return 0.0  # the silence goes on
        self._own = None
        if is_confirmed and sent.renew_epoch is not None and _serves(state, sent):
            self._own = _Sign(sent.renew_epoch, sent.postmaster_start, answer.term, at_s=asked_s)
        if before is None or sent.restarting or sent.ending:
            return 0.0
        silence_s = now_s - before.at_s
        if silence_s > policy.failure_timeout_s:
            return silence_s  # also if it has cost the lease: that is the failover which longer timeouts avoid
        # A new Raft leader counts from its own election, and the lease is long enough for that election.
        is_same = self._own is not None and (before.epoch, before.term) == (self._own.epoch, answer.term)
        return silence_s if is_same else 0.0

    def _other_silence_s(self, state: ClusterState, me: str, answer: ReportAnswer) -> float:
        """Return the highest age of the primary's previous report, once the Raft leader has a newer one.

        The ages are the Raft leader's, so this member's own pauses and network do not count. They are sampled, so the
        result may be too short by one renewal interval.
        """
        before, self._other = self._other, None
        seen = answer.reports.get(state.primary or "")
        if seen is None or state.primary == me or seen.report.renew_epoch is None or not _serves(state, seen.report):
            return 0.0
        self._other = now = _Sign(seen.report.renew_epoch, seen.report.postmaster_start, answer.term, age_s=seen.age_s)
        if before is None or now.age_s >= before.age_s:
            return 0.0
        is_same = (before.epoch, before.postmaster_start, before.term) == (now.epoch, now.postmaster_start, now.term)
        return before.age_s if is_same else 0.0


def _serves(state: ClusterState, report: Report) -> bool:
    """Return whether the report is that of a primary which serves clients and is meant to stay."""
    appointment = state.appointment
    if (
        appointment is None
        or not appointment.opened
        or appointment.epoch != report.renew_epoch
        or state.running_operation() is not None
    ):
        return False
    return report.running and not (report.restarting or report.ending)
