"""Choose the cheapest way to replace a data directory that cannot be rewound, and whether it may go first (R12a)."""

from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent, parted_at
from appliance.cluster.values import Position
from appliance.ha.agent.remedies import is_exhausted
from appliance.ha.model.actions import AnswerJob, Clone, Decision
from appliance.ha.model.backup.restore_actions import RestoreStandby
from appliance.ha.model.disk.copies import restorable, too_few_copies, why_needed
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import RebuildSeen, Way
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import promoted_by_hand
from appliance.ha.model.remedies import Remedy
from appliance.ha.model.requests import Reinit, request_of
from appliance.ha.model.timeline_position import Standing, standing

RESTORES_BEFORE_CLONE = 3
REPORTS_WAIT_S = 5.0
"""After a promotion, the other members have reported the new timeline by then."""
_SHUTDOWN_RECORD_BYTES = 256
_SHORT_REPLAY_BYTES = 1 << 30


def replacement(
    state: ClusterState, observation: Observation, policy: Policy, donor: str, *, claimed: bool
) -> Decision:
    """Choose between a delta restore and a base backup from `donor`. A `claimed` directory always stays (R23)."""
    notes, turn = observation.notes, state.turn(observation.me.name, OperationKind.REINIT)
    from_backup = policy.backup.enabled and bool(restorable(state)) and not _restores_fail(observation)
    from_backup = from_backup and not (turn is not None and turn[0].source)
    failed = f" after {notes.restores_failed} failed restores" if notes.restores_failed else ""
    copying = f"taking a base backup from {donor}{failed}"

    def beside(why: str) -> Decision:
        return Decision(f"{copying} beside the old directory, because {why}" if why else copying, (Clone(donor),))

    def in_place(why: str) -> Decision:
        if from_backup:
            restore = RestoreStandby(None, delta=True, keep_present=False)
            return Decision(f"restoring the changed files from the newest backup, because {why}", (restore,))
        return Decision(f"{copying} in place of the old directory, because {why}", (Clone(donor, in_place=True),))

    if observation.directory.kind is not DirectoryKind.CLUSTER:
        if from_backup and notes.way is Way.BACKUP:
            return in_place("an earlier attempt has begun that")
        return in_place("a base backup does not fit") if from_backup and notes.lacks_space else beside("")
    if claimed:
        return beside("it has commits that stay until `appliance lost drop`")
    if has_consent(state, observation.me.name):
        return in_place("an operator has asked for that")
    if observation.rebuild is None or not (from_backup or notes.lacks_space):
        return beside("")
    kept = _worth_keeping(state, observation) or why_needed(state, observation.me.name)
    found = kept or _objection(state, observation, observation.rebuild)
    if found is None:
        return Decision("checking whether other copies have all of its data")
    why = "a second copy does not fit, and " * bool(notes.lacks_space) + "two other sound copies exist"
    return beside(found) if found else in_place(why)


def _restores_fail(observation: Observation) -> bool:
    """A restore can also succeed in vain: the archive may not deliver the WAL that follows the backup."""
    return observation.notes.restores_failed >= RESTORES_BEFORE_CLONE or is_exhausted(Remedy.RESTORE, observation)


def confirm_removal(state: ClusterState, observation: Observation) -> Decision:
    """Check the conditions again for a job whose trial has passed. Another copy may have been lost meanwhile."""
    name = observation.me.name
    if observation.notes.clone_optional and state.turn(name, OperationKind.REINIT) is None:
        refusal: str | None = "the reinit has ended"
    elif observation.rebuild is None:
        refusal = None
    else:
        refusal = why_needed(state, name) or _objection(state, observation, observation.rebuild)
    if refusal is None:
        return Decision("checking again whether other copies have all of its data")
    if refusal:
        return Decision(f"keeping the old directory, because {refusal}", (AnswerJob(refusal),))
    return Decision("giving up the old directory, because two other sound copies still exist", (AnswerJob(),))


def has_consent(state: ClusterState, name: str) -> bool:
    """Return whether an operator has given up this member's directory with `reinit --in-place`."""
    turn = state.turn(name, OperationKind.REINIT)
    request = request_of(turn[0], Reinit) if turn is not None else None
    return request is not None and request.in_place


def _worth_keeping(state: ClusterState, observation: Observation) -> str:
    """Return why the directory stays for as long as a second one may fit."""
    if observation.notes.lacks_space:
        return ""
    if observation.notes.clone_optional or state.turn(observation.me.name, OperationKind.REINIT) is not None:
        return "the reinit was requested without --in-place"
    backups, archived_lsn = restorable(state), observation.archived.lsn if observation.archived is not None else 0
    if backups and archived_lsn - backups[-1].start_lsn > max(backups[-1].size_bytes, _SHORT_REPLAY_BYTES):
        return "the WAL since the newest backup is larger than that backup"
    replaced = observation.directory.was_primary and observation.directory.timeline < state.backups.restored_timeline
    return "it was the primary before a restore" if replaced else ""


def _objection(state: ClusterState, observation: Observation, rebuild: RebuildSeen) -> str | None:
    """Return why the directory must stay; an empty string if it may go, and None if that will be known soon."""
    directory, end, lsn = observation.directory, rebuild.wal_end, 0
    if not directory.half_rewound:  # pg_rewind has already given it up
        if directory.problem or promoted_by_hand(state, observation) or observation.me.name in state.reclone:
            return "its WAL cannot be compared with the cluster's"
        if end is None:
            return f"the end of its WAL is unknown: {rebuild.wal_problem}" if rebuild.wal_problem else None
        if standing(state, end.timeline, end.lsn) in {Standing.SAME, Standing.ANCESTOR}:
            lsn = end.lsn
        elif not _is_archived(state, end):
            return f"its WAL up to {format_lsn(end.lsn)} on timeline {end.timeline} may have commits that no copy has"
    archived_lsn = observation.archived.lsn if observation.archived is not None else 0
    lacking = too_few_copies(state, rebuild.copies, None if _restores_fail(observation) else archived_lsn, lsn)
    return None if lacking and rebuild.seconds < REPORTS_WAIT_S else lacking


def _is_archived(state: ClusterState, end: Position) -> bool:
    """Return whether this WAL is part of the history that the last restore left in the repository."""
    last = state.backups.replaced_end
    if last is None:
        return False
    if end.timeline == last.timeline:
        return end.lsn <= last.lsn + _SHUTDOWN_RECORD_BYTES
    return end.lsn <= (parted_at(descent(state.timelines, last.timeline, end.timeline)) or 0)
