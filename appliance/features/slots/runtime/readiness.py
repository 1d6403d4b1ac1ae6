"""Judge whether a consumer could continue on each of this member's copies (R21)."""

from collections.abc import Callable, Mapping

from appliance.cluster.sites.roles import follows
from appliance.cluster.slots.values import KeptSlot
from appliance.cluster.standby.values import SOURCE
from appliance.features.slots.rules import copies
from appliance.features.slots.rules.copies import SEED_PREFIX, LocalSlot, Survey
from appliance.ha.model.logical_slots import CopySeen, Readiness
from appliance.ha.model.predicates import primary_report
from appliance.ha.slots import proof
from appliance.ha.slots.members import STANDBY_DECODING
from appliance.ha.slots.sites import other_site
from appliance.node.runtime.clock import boottime_s
from appliance.status.snapshot import NodeSnapshot

_RESTART_WAIT_S = 2.0
"""Slots that are created in a row need only one restart."""
_CONSUMER_WAIT_S = 10.0
"""Twice the interval at which a subscriber reconnects by default."""


class ReadinessWatch:
    """Lives as long as one postmaster. Used by the service's thread only."""

    def __init__(self, adopted_at_start: Callable[[], int]) -> None:
        """`adopted_at_start` returns the number of adoptions when PostgreSQL or this process started."""
        self._adopted_at_start = adopted_at_start
        self._had: set[str] = set()
        self._progress: dict[str, tuple[int, float]] = {}
        """By ID of a missing copy: the slot's position, and when its consumer was last known to be active."""
        self._needed: dict[str, int | None] = {}
        """By slot ID: the catalog_xmin from which a standby's copy is proven; None until it is protected."""
        self._epoch = (0, 0)
        self._unlinked_lsn: int | None = None
        """How far this member of a standby site had replayed when its link went down."""
        self._adoptions = (0, 0.0)

    def copies(
        self, snapshot: NodeSnapshot, survey: Survey, errors: Mapping[str, str], *, holds_back: bool
    ) -> tuple[CopySeen, ...]:
        adoptions, appointment = survey.state.logical_slots.adoptions, survey.state.appointment
        if adoptions != self._adoptions[0]:
            self._adoptions = (adoptions, boottime_s())
        if (
            appointment is not None
            and appointment.opened
            and (appointment.epoch, appointment.timeline) != self._epoch
            and survey.in_recovery
        ):
            self._epoch, self._needed = (appointment.epoch, appointment.timeline), {}
        # The other site may have removed the protection and set it again, unseen.
        unlinked = follows(survey.state) and other_site(survey.state, snapshot.observation.linked) is None
        if (
            self._unlinked_lsn is not None
            and follows(survey.state)
            and (not unlinked or survey.end_lsn > self._unlinked_lsn)
        ):
            self._needed = {}
        self._unlinked_lsn = survey.end_lsn if unlinked else None
        self._watch_consumers(survey)
        found = []
        for _, kept in sorted(survey.kept.items()):
            if (slot := survey.copy_of(kept)) is None:
                self._needed.pop(kept.id, None)
                found += [CopySeen(kept.id, *self._why_missing(survey, kept, errors))] if survey.keeps else []
            elif slot.invalid:
                found.append(CopySeen(kept.id, Readiness.INVALID))
            else:
                readiness, error = self._judge(snapshot, survey, kept, slot, errors)
                positions = (slot.confirmed_lsn, slot.restart_lsn, slot.catalog_xmin)
                use = (slot.read, slot.spec.two_phase, holds_back and slot.failover)
                found.append(CopySeen(kept.id, readiness, error, *positions, *use))
        return tuple(found)

    def _watch_consumers(self, survey: Survey) -> None:
        self._had = {k.id for k in survey.kept.values() if k.id in self._had or survey.copy_of(k) is not None}
        before, self._progress = self._progress, {}
        for kept in copies.missing(survey):
            lsn, last = survey.position(kept), before.get(kept.id)
            idle = last if last is not None and lsn <= last[0] and not survey.elsewhere.is_read(kept.id) else None
            self._progress[kept.id] = idle or (lsn, boottime_s())

    def _awaits_consumer(self, survey: Survey, kept: KeptSlot) -> bool:
        """A lost copy waits only briefly, because its consumer may itself be waiting for the copy on this standby."""
        new = kept.number > self._adopted_at_start() and kept.id not in self._had
        fetchable = survey.in_recovery and survey.elsewhere.source(kept.id)
        return new or not fetchable or boottime_s() - self._progress[kept.id][1] < _CONSUMER_WAIT_S

    def _why_missing(self, survey: Survey, kept: KeptSlot, errors: Mapping[str, str]) -> tuple[Readiness, str]:
        seed = f"{SEED_PREFIX}{kept.database_oid}"
        by_sql = copies.copied_by_sql(survey, kept) and survey.major >= STANDBY_DECODING
        error = errors.get(f"copy {kept.id}") or ("" if seed in survey.slots else errors.get(f"create {seed}", ""))
        if copies.donor(survey, kept) is not None or (by_sql and seed not in survey.slots):
            return Readiness.ERROR if error else Readiness.COPYING, error
        if not survey.in_recovery and not (by_sql and survey.elsewhere.is_read(kept.id)):
            return Readiness.STRANDED, ""
        if by_sql:
            return Readiness.CONSUMER if self._awaits_consumer(survey, kept) else Readiness.RESTART, error
        if error:
            return Readiness.ERROR, error
        due = survey.elsewhere.source(kept.id) and boottime_s() - self._adoptions[1] > _RESTART_WAIT_S
        return Readiness.RESTART if due else Readiness.COPYING, ""

    def _judge(
        self, snapshot: NodeSnapshot, survey: Survey, kept: KeptSlot, slot: LocalSlot, errors: Mapping[str, str]
    ) -> tuple[Readiness, str]:
        proven = survey.major >= STANDBY_DECODING or self._is_proven(snapshot, survey, kept, slot)
        if error := errors.get(f"load {kept.spec.plugin}") or errors.get(f"advance {kept.id}"):
            return Readiness.FAILING, error
        if survey.is_two_phase(kept) and not slot.spec.two_phase:
            return Readiness.FAILING, "it lacks two_phase"
        unchecked = f"load {kept.spec.plugin}" not in errors and not slot.read
        if unchecked or (slot.mark is not None and slot.mark.placed is not None):
            return Readiness.REPLAYING, ""
        return Readiness.READY if proven else Readiness.UNPROVEN, ""

    def _is_proven(self, snapshot: NodeSnapshot, survey: Survey, kept: KeptSlot, slot: LocalSlot) -> bool:
        """The primary has kept all catalog rows from its own horizon on, and keeps them for this copy once pinned."""
        if survey.in_recovery:
            pinned, horizon = _protection(snapshot, survey, kept, slot.catalog_xmin)
            if pinned and self._needed.get(kept.id) is None:
                self._needed[kept.id] = horizon
            elif pinned is False:
                self._needed[kept.id] = None
            self._needed.setdefault(kept.id, None)
        elif kept.id not in self._needed:
            return True
        elif self._needed[kept.id] is None:  # promoted without a proof
            self._needed[kept.id] = proof.horizon(None, snapshot.report.vitals.transactions)
        needed = self._needed[kept.id]
        return needed is not None and proof.reaches(slot.catalog_xmin, needed)


def _protection(snapshot: NodeSnapshot, survey: Survey, kept: KeptSlot, xmin: int) -> tuple[bool | None, int]:
    """Return whether all slots on the way to the primary protect `xmin`, if that is known, and its horizon."""
    state, primary = survey.state, primary_report(survey.state, snapshot.reports)
    near = state.standby_leader == survey.me or proof.is_pinned(
        state, snapshot.reports, survey.me, snapshot.report.upstream, xmin
    )
    if follows(state) and (site := other_site(state, snapshot.observation.linked)) is not None:
        far = proof.is_pinned_at_site(site, xmin)
        return far is not False and near and far, proof.horizon(survey.elsewhere.on(SOURCE, kept.id), site.next_xid)
    if primary is None or state.primary is None or not snapshot.report.streaming:
        return None, 0
    return near, proof.horizon(survey.elsewhere.on(primary.node, kept.id), primary.vitals.transactions)
