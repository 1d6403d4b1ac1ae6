"""Keep replication slots for the members and for the clients in the cluster configuration (R15).

The primary has a slot for every other member. Each standby that may be promoted has copies and advances them with the
primary's slots. A member that was offline during a failover therefore finds its WAL on the new primary. Unmanaged slots
are left alone.
"""

from collections.abc import Iterable, Mapping

from appliance.cluster.config import Policy, permanent_slots
from appliance.cluster.config_parsers import ANY_SLOT
from appliance.cluster.names import slot_name
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.ha.model.actions import Action, Checkpoint, Decision
from appliance.ha.model.backup.archiving import ARCHIVE_SLOT
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.disk.storage import MIB, YIELD_FLOORS, hoards, least_room, slot_share_bytes, wal_floors
from appliance.ha.model.linked.links import FEEDBACK_SLOT, SITE_SLOT
from appliance.ha.model.observation import InstanceSeen, Observation
from appliance.ha.model.predicates import may_complete_archive, me, wait_after_failed_checkpoint
from appliance.ha.model.reports import Report, ReportSeen, SlotSeen
from appliance.ha.slots.actions import AdvanceSlots, ClearSlotXmin, CreateSlots, DropSlots, PinCatalog
from appliance.ha.slots.sites import serves_feedback

_PAUSE_S = 5.0
"""Retry failed slot creation after this time. Other clients may be using all available slots."""
_STEP_BYTES = 16 << 20
"""WAL is kept in whole segments: smaller steps would free nothing."""
_RESTARTPOINT_PAUSE_S = 5.0
_AT_ONCE = 16
"""Creating or dropping a slot takes several fsyncs, and an iteration of the control loop must stay short."""


def keep_slots(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Create missing slots, and drop obsolete and invalidated ones.

    A slot that exceeded its size limit retains no WAL, and PostgreSQL 18 refuses clients that use it, so it is
    re-created. A standby does this while it streams, because it may become the next primary.
    """
    instance = observation.instance
    if instance is None or not (instance.gets_wal or state.standby_leader == observation.me.name):
        return None
    wanted = _wanted(state, observation, policy)
    if lost := _some(instance.lost_slots & wanted):
        return Decision(f"re-creating slots {_names(lost)}: their WAL has been removed", (DropSlots(lost),))
    if stale := _some((instance.idle_slots & _ours(state, policy)) - wanted - observation.logical.undeclared):
        return Decision(f"dropping slots {_names(stale)}: no longer needed on this node", (DropSlots(stale),))
    if missing := to_make(state, observation, policy):
        return Decision(f"creating slots {_names(missing)}", (CreateSlots(missing),))
    return None


def advance_slots(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Advance idle slots. PostgreSQL advances only slots in use, so an idle one would retain WAL indefinitely."""
    instance = observation.instance
    if instance is None or not (instance.gets_wal or observation.notes.way is Way.ARCHIVE):
        return None
    if behind := _behind(state, observation, _wanted(state, observation, policy) - observation.logical.listed):
        return Decision(f"advancing slots {_names(name for name, _ in behind)}", (AdvanceSlots(behind),))
    return None


def before_opening(state: ClusterState, observation: Observation, policy: Policy) -> tuple[Action, ...]:
    """Return the actions that complete a new primary's slots before the standbys follow it and use them."""
    assert observation.instance is not None
    missing, actions = to_make(state, observation, policy), list[Action]()
    if missing:
        actions.append(CreateSlots(missing))
    if unpinned := observation.logical.unpinned & {
        *missing,
        *(observation.instance.idle_slots - observation.instance.lost_slots),
    }:
        actions.append(PinCatalog(tuple(sorted(unpinned)), observation.logical.catalog_xmin))
    return tuple(actions)


def to_make(state: ClusterState, observation: Observation, policy: Policy) -> tuple[str, ...]:
    """Return the next batch of missing slots, or nothing if creation has just failed.

    A slot that consumers wait for is neither created nor advanced: its position must be its member's own (R21).
    """
    waits = observation.failed_slots is not None and observation.failed_slots.seconds < _PAUSE_S
    missing = (name for name in _missing(state, observation, policy) if name not in observation.logical.listed)
    return () if waits else tuple(missing)[:_AT_ONCE]


def slots_problem(state: ClusterState, observation: Observation, policy: Policy) -> str:
    """Describe the slots that this member failed to create, or return "" if there are none."""
    missing, failed = _missing(state, observation, policy), observation.failed_slots
    if failed is None or not missing:
        return ""
    members = {slot_name(name): name for name in state.members}
    return f"has no replication slot for {', '.join(members.get(name, name) for name in missing)}: {failed.error}"


def owners(state: ClusterState, policy: Policy) -> dict[str, str]:
    """Map each managed slot to its owner: a member's name, `configuration` or `link`."""
    configured = dict.fromkeys((*policy.slots, ARCHIVE_SLOT), "configuration")
    return configured | {SITE_SLOT: "link", FEEDBACK_SLOT: "link"} | {slot_name(name): name for name in state.members}


def reported(state: ClusterState, observation: Observation, policy: Policy) -> tuple[SlotSeen, ...]:
    """Return the slots to report. Standbys omit their idle copies, because every report goes to all members."""
    instance = observation.instance
    if instance is None:
        return ()
    copies = instance.idle_slots & _wanted(state, observation, policy) | state.logical_slots.kept.keys()
    names = sorted(instance.slots - copies if instance.in_recovery else instance.slots)
    return tuple(SlotSeen(name, name in instance.active_slots, instance.slot_wal.get(name)) for name in names)


def needed_from(state: ClusterState, primary: Report | None, reports: Mapping[str, ReportSeen]) -> dict[str, int]:
    """Return the LSN from which each slot must retain WAL.

    This is the slot's position on the writable primary, unless its member is further ahead through cascading
    replication or the archive.
    """
    if primary is None:
        return {}
    found = {slot.name: primary.lsn - slot.retained_bytes for slot in primary.slots if slot.retained_bytes is not None}
    for name in state.members.keys() & reports.keys():
        report, slot = reports[name].report, slot_name(name)
        same = (report.incarnation, report.timeline) == (state.members[name].incarnation, primary.timeline)
        if same and (report.streaming or report.restoring):
            found[slot] = max(found.get(slot, 0), report.lsn)
    return found


def _missing(state: ClusterState, observation: Observation, policy: Policy) -> tuple[str, ...]:
    """Return the missing slots, with those of members first because commits may wait for them."""
    missing = () if observation.instance is None else _wanted(state, observation, policy) - observation.instance.slots
    return tuple(
        sorted(missing, key=lambda name: (name in {*policy.slots, ARCHIVE_SLOT, SITE_SLOT, FEEDBACK_SLOT}, name))
    )


def _wanted(state: ClusterState, observation: Observation, policy: Policy) -> frozenset[str]:
    """Return the slots that this node needs. A nofailover standby needs only those of its cascading standbys."""
    assert observation.instance is not None
    others = (m for m in state.members.values() if m.name != observation.me.name and m.role is not NodeRole.WITNESS)
    diverged = state.upgrade.kept if state.upgrade is not None and state.upgrade.diverged else ""
    here = [m for m in others if observation.away.get(m.name, 0.0) <= policy.member_slots_ttl_s and m.name != diverged]
    if (
        observation.instance.in_recovery
        and me(state, observation).nofailover
        and state.standby_leader != observation.me.name
    ):
        return frozenset(slot_name(m.name) for m in here if m.tags.get("replicatefrom") == observation.me.name)
    archive = (ARCHIVE_SLOT,) if observation.keeps_unarchived and may_complete_archive(state, observation) else ()
    site = (SITE_SLOT, FEEDBACK_SLOT) if serves_feedback(state) else (SITE_SLOT,) if state.site is not None else ()
    return frozenset((*(slot_name(m.name) for m in here), *policy.slots, *archive, *site))


def former_slots(state: ClusterState) -> frozenset[str]:
    return frozenset(name for config in state.configs for name in permanent_slots(config.document))


def _ours(state: ClusterState, policy: Policy) -> frozenset[str]:
    """Return the slots known to be managed: those of current and former members and configuration versions."""
    named = (
        *map(slot_name, (*state.members, *state.removed)),
        *former_slots(state),
        *policy.slots,
        ARCHIVE_SLOT,
        SITE_SLOT,
        FEEDBACK_SLOT,
    )
    return frozenset() if ANY_SLOT in policy.ignore_slots else frozenset(named) - policy.ignore_slots


def _behind(state: ClusterState, observation: Observation, wanted: frozenset[str]) -> tuple[tuple[str, int], ...]:
    """Return the idle slots that can be advanced, with their target LSNs.

    The primary has no slot for itself. If this standby replaced it, the old primary would be rewound and would replay
    from the last common checkpoint.
    """
    instance = observation.instance
    assert instance is not None
    needed = {**observation.slots_there, slot_name(state.leader or ""): instance.redo_lsn}
    if observation.archived is not None:
        needed[ARCHIVE_SLOT] = observation.archived.lsn
    if observation.linked.site.peer is not None:
        needed[SITE_SLOT] = needed[FEEDBACK_SLOT] = observation.linked.site.peer.oldest_lsn
    end_lsn = instance.replayed_lsn if instance.in_recovery else instance.lsn
    found = []
    for name in sorted(wanted & instance.idle_slots & instance.slot_wal.keys() & needed.keys()):
        there_lsn = min(needed[name], end_lsn)
        if there_lsn - (instance.lsn - instance.slot_wal[name]) >= _STEP_BYTES:
            found.append((name, there_lsn))
    return tuple(found)


def _some(names: frozenset[str]) -> tuple[str, ...]:
    return tuple(sorted(names))[:_AT_ONCE]


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def clear_slot_xmin(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Clear the xmin that an idle slot keeps from hot standby feedback. It holds back vacuum on the primary."""
    ours = tuple(sorted(observation.pinned_slots & owners(state, policy).keys()))
    if not ours or not state.has_source:
        return None
    return Decision(f"clearing the xmin of idle slots {', '.join(ours)}", (ClearSlotXmin(ours),))


def release_wal(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Release the WAL of members' idle slots before a full disk blocks writes (R15).

    Those members are reinitialized when they return. An offline member's slot is also released when its WAL fills a
    quarter of the disk. Active slots are left to PostgreSQL's own limit, which it enforces at checkpoints.
    """
    instance = observation.instance
    if instance is None or observation.checkpointing or wait_after_failed_checkpoint(observation):
        return None
    floors, share = wal_floors(observation.storage), slot_share_bytes(observation.storage)
    if floors is None:
        return None
    short = floors < YIELD_FLOORS
    kept = hoards(observation.storage, _releasable(instance))
    idle = {name: kept[slot] for name in state.members if (slot := slot_name(name)) in kept}
    members = tuple(sorted(name for name, much in idle.items() if short or (name in observation.away and much > share)))
    if members:
        much = sum(idle[name] for name in members) // MIB
        reason = f"{least_room(observation.storage)}; releasing {much} MiB of WAL retained for {', '.join(members)}"
        return Decision(reason, _release(observation, tuple(map(slot_name, members))))
    if state.site is not None and (much := kept.get(SITE_SLOT, 0)) and (short or much > share):
        reason = (
            f"{least_room(observation.storage)}; releasing {much // MIB} MiB of WAL retained for site {state.site.peer}"
        )
        return Decision(reason, _release(observation, (SITE_SLOT, *(_releasable(instance).keys() & {FEEDBACK_SLOT}))))
    return _invalidate_doomed(observation) if short and instance.doomed_slots else None


def _releasable(instance: InstanceSeen) -> dict[str, int]:
    """Return the bytes of WAL that each idle slot can give up. A standby keeps what it has not replayed in any case."""
    unreplayed_bytes = max(0, instance.lsn - instance.replayed_lsn) if instance.in_recovery else 0
    idle = instance.idle_slots - instance.lost_slots
    return {name: kept - unreplayed_bytes for name, kept in instance.slot_wal.items() if name in idle}


def _release(observation: Observation, names: tuple[str, ...]) -> tuple[Action, ...]:
    """Drop the slots on a primary, and advance them on a standby.

    A re-created slot starts at the last checkpoint. A standby cannot move that, so the slot would retain the same WAL.
    """
    instance = observation.instance
    assert instance is not None
    if instance.in_recovery and observation.logical.listed.isdisjoint(names):  # R21
        return AdvanceSlots(tuple((name, instance.replayed_lsn) for name in names)), Checkpoint()
    return DropSlots(names), Checkpoint()


def _invalidate_doomed(observation: Observation) -> Decision | None:
    instance = observation.instance
    assert instance is not None
    purpose = ""
    if instance.in_recovery:
        # A standby can make a restartpoint only after it has replayed another checkpoint.
        purpose = f"invalidating slots at {instance.replayed_lsn // _STEP_BYTES}"
        # Only the last purpose is remembered, so this rule would take turns with another that wants a restartpoint.
        just_made = bool(observation.checkpointed_operation) and observation.checkpointed_s < _RESTARTPOINT_PAUSE_S
        if just_made or observation.checkpointed_operation == purpose:
            return None
    doomed = ", ".join(sorted(instance.doomed_slots))
    reason = f"{least_room(observation.storage)}; running a checkpoint to remove the excess WAL retained by {doomed}"
    return Decision(reason, (Checkpoint(purpose),))
