"""Which member takes a backup, runs a drill or restores the cluster."""

from collections.abc import Mapping

from appliance.cluster import elections
from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.ha.election.cascade import can_be_copied
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.disk.storage import YIELD_FLOORS
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import FRESH_S, ReportSeen

Reports = Mapping[str, ReportSeen]


def archiving_primary(state: ClusterState, reports: Reports) -> str:
    """Return the primary if it is running with archive_mode in effect, or an empty string."""
    report = primary_report(state, reports)
    if report is None or report.archived is None or report.node != state.primary:
        return ""
    return report.node if reports[report.node].age_s <= FRESH_S else ""


def backup_member(state: ClusterState, reports: Reports, policy: Policy) -> str:
    """Return the standby for `backup.from: standby`; empty if the primary takes the backup."""
    standbys = _current_standbys(state, reports, policy) if policy.backup.source == "standby" else []
    primary = primary_report(state, reports)
    version = primary.pgbackrest if primary is not None else ""  # pgBackRest connects only to its own version
    return next((name for name in standbys if not version or reports[name].report.pgbackrest in {"", version}), "")


def drill_member(state: ClusterState, reports: Reports, policy: Policy) -> str:
    """Return the standby with the most free disk space; the primary if there is none, or only it has enough."""
    standbys, primary = _current_standbys(state, reports, policy), state.primary or ""
    best = max(standbys, key=lambda name: _free_bytes(reports[name]), default=primary)
    if primary not in reports or (catalog := state.backups.catalog) is None or not catalog.backups:
        return best
    needed_bytes = catalog.backups[-1].size_bytes
    return primary if _spare_bytes(reports[best]) < needed_bytes <= _spare_bytes(reports[primary]) else best


def expiry_member(state: ClusterState, reports: Reports) -> str:
    """Return the primary, or else any data member that reports. PostgreSQL need not run."""
    names = (name for name, member in sorted(state.members.items()) if member.role is not NodeRole.WITNESS)
    reporting = (name for name in names if name in reports and reports[name].age_s <= FRESH_S)
    return max(reporting, key=lambda name: name == state.primary, default="")


def restore_members(state: ClusterState, reports: Reports) -> list[str]:
    """Return the members that can become the restored primary: standbys first, then by free disk space."""
    appointment = state.appointment
    able = [
        name
        for name, member in sorted(state.members.items())
        if member.role is not NodeRole.WITNESS and not member.leaving and elections.excluded(state, name) is None
        if name in reports and reports[name].age_s <= FRESH_S
    ]
    if appointment is not None and appointment.timeline == state.backups.restored_timeline:
        # Its directory from the previous restore may not be installed yet.
        able = [
            name
            for name in able
            if name != appointment.node or reports[name].report.incarnation == appointment.incarnation
        ]
    last = next((each for each in reversed(state.operations) if each.kind is OperationKind.RESTORE), None)
    begun = last.target if last is not None and last.phase is Phase.FAILED else ""  # its copy is continued
    return sorted(able, key=lambda name: (name == state.primary, name != begun, -_free_bytes(reports[name]) >> 30))


def _current_standbys(state: ClusterState, reports: Reports, policy: Policy) -> list[str]:
    others = (member for name, member in sorted(state.members.items()) if name != state.primary)
    prompt = (member.name for member in others if not member.tags.get("apply_delay") and member.maintenance is None)
    return [name for name in prompt if can_be_copied(state, reports, policy, name)]


def _spare_bytes(seen: ReportSeen) -> int:
    """Leave space for the copy's WAL and for the running server."""
    storage = seen.report.storage
    return _free_bytes(seen) - YIELD_FLOORS * floor_bytes(storage.data.total_bytes or 0) if storage is not None else 0


def _free_bytes(seen: ReportSeen) -> int:
    storage = seen.report.storage
    return (storage.data.free_bytes or 0) if storage is not None else 0
