"""Compare one member's logical slots with the kept ones: what to adopt, forget, drop, copy and advance (R21).

The slot service calls these functions with one `Survey` and carries the results out.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field
from enum import Enum, auto

from appliance.cluster.slots.policy import LogicalPolicy
from appliance.cluster.slots.values import KeptSlot, SlotSpec
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.logical_slots import Mark
from appliance.ha.slots.members import STANDBY_DECODING, Elsewhere, keeps_copies, shared_lsn

SEED_PREFIX = "appliance_seed_"
UNKNOWN_S = 2.0
"""A standby leaves an idle, unknown slot alone for this long: the primary's slot of that name is adopted first."""


@frozen
class LocalSlot:
    """A persistent logical slot whose creation has finished."""

    name: str
    spec: SlotSpec
    database_oid: int
    confirmed_lsn: int
    restart_lsn: int = 0
    catalog_xmin: int = 0
    read: bool = False
    """it is in use, and not by this node"""
    invalid: bool = False
    failover: bool = False
    mark: Mark | None = None
    age_s: float = 0.0
    """since this node first saw it without an ID that the log knows"""


@frozen
class Survey:
    state: ClusterState
    policy: LogicalPolicy
    me: str
    major: int
    in_recovery: bool
    timeline: int
    end_lsn: int
    """replayed on a standby, flushed on a primary"""
    slots: Mapping[str, LocalSlot]
    elsewhere: Elsewhere
    databases: Mapping[int, str] = field(default_factory=dict)
    hears_primary: bool = True
    """the primary has a fresh report of its slots"""

    @property
    def kept(self) -> Mapping[str, KeptSlot]:
        return self.state.logical_slots.kept

    @property
    def keeps(self) -> bool:
        return keeps_copies(self.state, self.me, self.major)

    def copy_of(self, kept: KeptSlot) -> LocalSlot | None:
        slot = self.slots.get(kept.name)
        return slot if slot is not None and slot.mark is not None and slot.mark.id == kept.id else None

    def position(self, kept: KeptSlot) -> int:
        return self.elsewhere.position(kept.id, self.timeline)

    def is_two_phase(self, kept: KeptSlot) -> bool:
        return kept.spec.two_phase or self.elsewhere.is_two_phase(kept.id)


class Fate(Enum):
    KEEP = auto()
    LEAVE = auto()
    ADOPT = auto()
    CLAIM = auto()
    """mark it as a copy of the kept slot of its name"""
    RELEASE = auto()
    """remove its mark, and leave it to its consumer"""
    DROP = auto()


def fate(survey: Survey, slot: LocalSlot) -> Fate:
    """Decide what happens to a local slot other than a seed."""
    state, mark, kept = survey.state, slot.mark, survey.kept.get(slot.name)
    if kept is not None and survey.copy_of(kept) is not None:
        return Fate.DROP if _is_replaced(survey, kept, slot) else Fate.KEEP
    wanted = survey.policy.keeps(slot.name, slot.spec)
    if mark is not None and mark.number and mark.recovery == state.recovery.number:
        if mark.number > state.logical_slots.adoptions:
            return Fate.LEAVE  # this node has not applied its whole log yet
        stays = not wanted and (slot.read or not survey.in_recovery)
        return Fate.RELEASE if stays and not _was_declared(survey, slot.name) else Fate.DROP
    if not wanted or (survey.in_recovery and not slot.read and slot.age_s < UNKNOWN_S):
        return Fate.LEAVE
    found = Fate.ADOPT if kept is None else _namesake(survey, kept, slot)
    if state.last_primary is None and found is not Fate.CLAIM:  # only the primary site decides which slots are kept
        return Fate.LEAVE if mark is None else Fate.DROP
    return found


def _was_declared(survey: Survey, name: str) -> bool:
    """With `adopt: false`, a slot that was removed from `slots` or reset must still go."""
    declared = (config.document.get("slots") for config in survey.state.configs[-1:])
    removed = not survey.policy.adopt and any(isinstance(d, Mapping) and name in d for d in declared)
    return removed or name in survey.state.logical_slots.reset


def _namesake(survey: Survey, kept: KeptSlot, slot: LocalSlot) -> Fate:
    """Handle an unknown slot that has the name of a kept one. Only a consumer's new slot replaces the kept one."""
    if slot.invalid or (survey.in_recovery and not slot.read):
        return Fate.DROP
    same = (slot.database_oid, slot.spec.plugin) == (kept.database_oid, kept.spec.plugin)
    # It skips nothing that the consumer needs. The node process may have died between a copy and its mark.
    return Fate.CLAIM if same and slot.confirmed_lsn <= survey.position(kept) else Fate.ADOPT


def _is_replaced(survey: Survey, kept: KeptSlot, slot: LocalSlot) -> bool:
    """Return whether a copy must go. The last one stays even if invalid, so that its consumer gets an error."""
    placed = slot.mark.placed if slot.mark is not None else None
    if (
        placed
        and placed.timeline < survey.timeline
        and 0 < shared_lsn(survey.state, placed, survey.timeline) < placed.lsn
    ):
        return True  # its position is on a timeline that a failover has abandoned
    if slot.read or not survey.elsewhere.source(kept.id):
        return False
    if not survey.in_recovery:
        return slot.invalid and donor(survey, kept) is not None
    return slot.invalid or not survey.keeps or (survey.is_two_phase(kept) and not slot.spec.two_phase)


def to_forget(survey: Survey, held: Mapping[str, str]) -> tuple[str, ...]:
    """Return the IDs of the slots that are no longer kept. `held` has the IDs that this data directory had, by name.

    Dropping a copy while the consumer reads on another member only causes a new copy. A declared slot is never
    forgotten that way, because it would then be created again with a gap.
    """
    found = []
    # A standby's loss counts only if it can have had the consumer, and the primary is known not to have it.
    speaks_for_all = not survey.in_recovery or (survey.major >= STANDBY_DECODING and survey.hears_primary)
    for name, kept in survey.kept.items() if survey.state.last_primary is not None else ():
        slot = survey.copy_of(kept)
        idle = not survey.elsewhere.is_read(kept.id) and (slot is None or not slot.read)
        dropped = slot is None and held.get(name) == kept.id and idle and name not in survey.policy.declared
        if dropped and name in survey.slots:  # only its mark may be damaged
            dropped = survey.slots[name].confirmed_lsn > survey.position(kept)
        undeclared = kept.declared and name not in survey.policy.declared
        unwanted = idle if undeclared else not survey.policy.keeps(name, kept.spec)
        if (dropped and speaks_for_all) or (unwanted and not survey.in_recovery):
            found.append(kept.id)
    return tuple(found)


def to_create(survey: Survey) -> dict[str, SlotSpec]:
    """Return the declared and reset slots that do not exist yet. A kept slot is never created again automatically."""
    if survey.state.last_primary is None:
        return {}
    wanted = {**survey.state.logical_slots.reset, **survey.policy.declared}
    return {name: spec for name, spec in wanted.items() if name not in survey.kept}


def copied_by_sql(survey: Survey, kept: KeptSlot) -> bool:
    """pg_copy_logical_replication_slot() loses two_phase."""
    return not survey.is_two_phase(kept) and (survey.major >= STANDBY_DECODING or not survey.in_recovery)


def missing(survey: Survey) -> Iterator[KeptSlot]:
    return (kept for kept in survey.kept.values() if survey.keeps and survey.copy_of(kept) is None)


def donor(survey: Survey, kept: KeptSlot) -> LocalSlot | None:
    """Return the furthest local slot that is not beyond the position. A copy of it skips nothing that is needed."""
    position = survey.position(kept) if copied_by_sql(survey, kept) else 0
    own = (s for s in survey.slots.values() if s.name.startswith(SEED_PREFIX) or (s.mark and s.mark.placed is None))
    able = (s for s in own if s.database_oid == kept.database_oid and not s.invalid and s.confirmed_lsn <= position)
    return max(able, key=lambda slot: slot.confirmed_lsn, default=None)


def seeds(survey: Survey) -> frozenset[int]:
    """Return the databases that need a seed: a slot that stays where it starts until the position has passed it."""
    if survey.major < STANDBY_DECODING or not survey.keeps:
        return frozenset()
    broken = (k for k in survey.kept.values() if (slot := survey.copy_of(k)) is None or slot.invalid)
    found = {kept.database_oid for kept in broken if copied_by_sql(survey, kept) and survey.position(kept)}
    coming = {spec.database for spec in to_create(survey).values() if survey.in_recovery and not spec.two_phase}
    # A seed must outlast the moment between a slot's adoption and the first report of its position.
    found |= {k.database_oid for k in missing(survey) if f"{SEED_PREFIX}{k.database_oid}" in survey.slots}
    return frozenset(oid for oid, name in survey.databases.items() if oid in found or name in coming)


def target(survey: Survey, kept: KeptSlot, slot: LocalSlot, limit_lsn: int) -> int | None:
    """Return where an idle copy may be advanced to, which is never beyond the position; None if it cannot be now."""
    end_lsn = min(survey.end_lsn, limit_lsn)
    if slot.read or slot.invalid or slot.confirmed_lsn > end_lsn:
        return None
    return max(slot.confirmed_lsn, min(survey.position(kept), end_lsn))
