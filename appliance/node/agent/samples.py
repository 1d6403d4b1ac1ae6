"""Keep 15 minutes of samples for the status page and `appliance top`. Built from snapshots; no rule reads them."""

from appliance.frozen import replace
from appliance.ha.model.reports import Report
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import SAMPLE_S, SAMPLES_KEPT, NodeSnapshot, Recent, Sample


class Sampler:
    """Used by the control loop only."""

    def __init__(self) -> None:
        self._recent = Recent()
        self._term = 0
        self._period: int | None = None
        self._counted: tuple[float, Report] | None = None
        """the time and content of the primary's report at the last sample"""

    def see(self, shown: NodeSnapshot) -> Recent:
        if shown.raft.leader is not None and shown.raft.term != self._term:
            self._recent = replace(self._recent, term_since_s=shown.taken_s, saw_election=self._term > 0)
            self._term = shown.raft.term
        period = int(shown.taken_s // SAMPLE_S)
        if period != self._period:
            missed = 0 if self._period is None else min(period - self._period - 1, SAMPLES_KEPT)
            samples = (*self._recent.samples, *[Sample()] * missed, self._with_load(CurrentStatus(shown, 0.0)))
            self._recent, self._period = replace(self._recent, samples=samples[-SAMPLES_KEPT:]), period
        return self._recent

    def _with_load(self, present: CurrentStatus) -> Sample:
        leader = present.state.leader or ""
        seen = present.heard().get(leader)
        load = None if seen is None else seen.report.load
        return replace(self._sample(present), leader=leader, sessions=None if load is None else load.sessions)

    def _sample(self, present: CurrentStatus) -> Sample:
        before, self._counted = self._counted, None
        heard = present.heard()
        primary = heard.get(present.state.primary or "")
        if primary is None or primary.report.in_recovery is not False:
            return Sample()
        self._counted = at_s, report = present.published.taken_s - primary.age_s, primary.report
        lags = (max(0, report.lsn - present.flushed_lsn(s.report)) for s in heard.values() if s.report.in_recovery)
        sample = Sample(max(lags, default=None), connections=sum(s.report.vitals.connections for s in heard.values()))
        if before is None or before[1].timeline != report.timeline or at_s - before[0] < SAMPLE_S / 10:
            return sample
        passed_s, then = at_s - before[0], before[1]
        return replace(
            sample,
            wal_bytes_per_s=round(max(0, report.lsn - then.lsn) / passed_s),
            commits_per_s=round(max(0, report.vitals.transactions - then.vitals.transactions) / passed_s, 1),
        )
