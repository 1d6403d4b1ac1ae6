"""Which copies of the data exist besides a member's own, so that it may give up its directory first (R12a)."""

from collections.abc import Mapping

from appliance.cluster.backup.values import Backup, Backups
from appliance.cluster.integrity.copies import holds_last_copy, is_damaged_everywhere
from appliance.cluster.state import ClusterState
from appliance.ha.model.reports import FRESH_S, NOT_ARCHIVED_BYTES, ReportSeen


def sound_members(state: ClusterState, reports: Mapping[str, ReportSeen], besides: str) -> dict[str, int]:
    """Return the running members with their registered data, the current timeline and no known damage, with LSNs."""
    appointment, found = state.appointment, {}
    for name in (state.members.keys() & reports.keys()) - {besides, *state.integrity.damaged}:
        report = reports[name].report
        registered = report.incarnation == state.members[name].incarnation != ""
        runs = reports[name].age_s <= FRESH_S and report.in_recovery is not None
        doubtful = report.wants_rebuild or report.reverted or report.unfit or report.damaged
        if registered and runs and not doubtful and appointment is not None and report.timeline == appointment.timeline:
            found[name] = report.lsn
    return found


def restorable(state: ClusterState) -> list[Backup]:
    """Return the sound backups from which the archive leads to the present."""
    backups, catalog = state.backups, state.backups.catalog
    if state.standby is not None:
        return []
    if catalog is None:  # as after a restore, until the new history is listed
        return _restored(state)
    if not catalog.windows or catalog.open_gap is not None:
        return []
    window, damaged = catalog.windows[-1], {each.name for each in backups.damage}
    ours = (backup for backup in catalog.backups if not backup.abandoned and backup.label not in damaged)
    return [backup for backup in ours if window.start_lsn <= backup.stop_lsn <= window.end_lsn]


def _restored(state: ClusterState) -> list[Backup]:
    """Return the backup that the cluster's data were restored from, if it is known and sound."""
    backups = state.backups
    tasks = (each.task for each in state.operations if each.task is not None and each.task.staged is not None)
    plans = [task.plan for task in tasks if task.plan is not None and task.timeline == backups.restored_timeline]
    return [plan.backup for plan in plans[-1:] if plan.stanza == backups.stanza and not backups.damage_allowed]


def _read_back(backups: Backups) -> list[Backup]:
    """Return the backups that were the newest at the last passed drill and verification."""
    listed = backups.catalog.backups if backups.catalog is not None else ()
    times = (each.ended_s for each in (backups.passed_drill, backups.last_verify) if each is not None and each.ok)
    return [backup for at_s in times for backup in [each for each in listed if each.finished_s <= at_s][-1:]]


def has_verified_backup(state: ClusterState) -> bool:
    verified = {backup.label for backup in (*_restored(state), *_read_back(state.backups))}
    return any(backup.label in verified for backup in restorable(state))


def why_needed(state: ClusterState, name: str) -> str:
    """Return why the cluster may need this member's directory however many copies exist, or an empty string."""
    if holds_last_copy(state, name) or is_damaged_everywhere(state):
        return "it may have the last sound copy of a damaged page"
    if state.upgrade is not None or state.adoption is not None:
        return "a major upgrade or an adoption is not finished"
    return "a standby cluster cannot verify the copies of its source" if state.standby is not None else ""


def too_few_copies(state: ClusterState, members: Mapping[str, int], archived_lsn: int | None, lsn: int) -> str:
    """Require the primary and one more copy with the WAL up to `lsn`. Without `archived_lsn`, no backup counts."""
    reaching = {name for name, end_lsn in members.items() if end_lsn >= lsn}
    if state.primary not in reaching:
        return "the primary is not known to have a sound copy of its data"
    archived = archived_lsn is not None and archived_lsn + NOT_ARCHIVED_BYTES >= lsn
    if len(reaching) > 1 or (archived and has_verified_backup(state)):
        return ""
    return "neither another standby nor a verified backup has a second copy of its data"
