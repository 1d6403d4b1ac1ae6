"""A member whose base backup had damaged pages tries the other sources, and then returns to its old data (R12)."""

from appliance.cluster.causes import Failure
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.actions import Action, Clone, Decision, NoteFetching, RenewIncarnation
from appliance.ha.model.backup.restore_actions import RestoreStandby
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.observation import Notes, Observation
from appliance.ha.model.predicates import needs_rebuild, same_cluster


def marked(notes: Notes, state: ClusterState, observation: Observation, *, needed: bool) -> Notes:
    """Set or clear the mark for a clone. Record whether an operator's request is its only cause."""
    turn = state.turn(observation.me.name, OperationKind.REINIT)
    optional = needed and turn is not None and turn[0].task is None and needs_rebuild(state, observation) is None
    return replace(unmarked(notes), needs_clone=needed, clone_optional=optional)


def unmarked(notes: Notes) -> Notes:
    return replace(
        notes,
        way=Way.NONE,
        way_reason="",
        lacks_space="",
        restores_failed=0,
        needs_clone=False,
        clone_optional=False,
        damaged_sources=(),
        damage="",
        damage_cause=None,
    )


def with_way(notes: Notes, action: Action, reason: str) -> Notes:
    """Record the way back that an action takes, for the status and for the next attempt."""
    match action:
        case Clone(_, in_place):
            way = Way.IN_PLACE if in_place else Way.BLOCKED if notes.lacks_space else Way.BESIDE
        case RestoreStandby():
            way = Way.BACKUP
        case NoteFetching(needed):
            way = Way.ARCHIVE if needed else Way.NONE
        case _:
            return notes
    return replace(notes, way=way, way_reason=reason if way else "")


def after_failure(
    notes: Notes, source: str, error: str, *, cause: Failure | None = None, has_data: bool = True
) -> Notes:
    """Record why a copy failed. A second lack of space ends the attempts, if the member can return to its old data."""
    notes = replace(notes, clone_optional=notes.clone_optional and has_data)
    if notes.way is Way.BACKUP:
        return replace(notes, restores_failed=notes.restores_failed + 1)
    if cause is Failure.NO_SPACE:
        if not notes.lacks_space:
            return replace(notes, lacks_space=error)
        notes = replace(notes, lacks_space=error, restores_failed=0)  # the repository may work again
        is_final = notes.clone_optional
    else:
        failed_trial = notes.way is Way.IN_PLACE and notes.clone_optional  # R12a
        is_final = failed_trial or cause is Failure.DAMAGED_PAGES
        if not has_data:  # the space was measured beside a directory that is gone
            notes = replace(notes, lacks_space="", way=Way.BESIDE if notes.way is Way.BLOCKED else notes.way)
    if not is_final:
        return notes
    others = (name for name in notes.damaged_sources if name != source)
    return replace(notes, damaged_sources=(*others, source), damage=error, damage_cause=cause)


def instead_of_clone(state: ClusterState, observation: Observation, donor: str) -> Decision | None:
    """Wait until the request has failed, so that the old directory's new ID is not taken for its success (R13)."""
    notes, directory, name = observation.notes, observation.directory, observation.me.name
    if not notes.damaged_sources:
        return None
    reason = f"the base backup from {notes.damaged_sources[-1]} failed: {notes.damage}"
    if state.turn(name, OperationKind.REINIT) is not None:
        return Decision(reason) if donor in notes.damaged_sources or notes.copy_failure is Failure.NO_SPACE else None
    intact = directory.kind is DirectoryKind.CLUSTER and not (directory.problem or directory.half_rewound)
    superseded = name in state.reclone or directory.timeline < state.backups.restored_timeline
    if notes.clone_optional and intact and same_cluster(state, observation) and not superseded:
        return Decision(f"{reason}; continuing with the existing data", (RenewIncarnation(),))
    return None
