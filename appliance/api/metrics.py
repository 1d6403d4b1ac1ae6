"""`/metrics`: Patroni's metrics, so that its dashboards keep working, and ours. All come from the status snapshot."""

from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, get_args

from appliance.api.http.prometheus import Page
from appliance.api.patroni.documents import EMULATED_VERSION, failsafe_document, patroni_document
from appliance.cluster.records import Change, Phase
from appliance.cluster.state import HISTORY_LIMIT, OPERATIONS_LIMIT, ClusterState
from appliance.cluster.values import NodeRole
from appliance.ha.model.disk.stalls import KEPT_DAYS, Stalls
from appliance.ha.model.reports import ServerCertificateSeen
from appliance.status.cluster import members_view
from appliance.status.current import CurrentStatus
from appliance.status.features import FeatureCalls
from appliance.status.findings import Verdict, findings
from appliance.status.snapshot import Finding, NodeSnapshot, RaftSeen
from appliance.status.verdicts import ApplicationVerdict, judge

_STATES = {
    "initializing new cluster": 0,
    "initdb failed": 1,
    "running custom bootstrap script": 2,
    "custom bootstrap failed": 3,
    "creating replica": 4,
    "running": 5,
    "starting": 6,
    "starting after custom bootstrap": 7,
    "start failed": 8,
    "restarting": 9,
    "restart failed": 10,
    "stopping": 11,
    "stopped": 12,
    "stop failed": 13,
    "crashed": 14,
}
"""Patroni's numeric codes for the PostgreSQL state."""
_NAMING_LABELS = frozenset({"database", "slot"})
"""A role is named only beside a database."""
_SEVERITIES = ("degraded", "critical", "stale")


def metrics(snapshot: NodeSnapshot, now_s: float, features: FeatureCalls | None = None, *, names: bool = True) -> str:
    """Without `names`, leave out the samples that name a role, a database or a slot."""
    features = features or FeatureCalls()
    status = CurrentStatus.at(snapshot, now_s)
    page = Page(scope=snapshot.cluster, name=snapshot.node)
    page.hidden_labels = frozenset() if names else _NAMING_LABELS
    _patroni(page, patroni_document(snapshot, now_s), status)
    features.collect("metrics", page, status)
    _node(page, status, features)
    _cluster(page, status)
    _agreed(page, snapshot.state)
    _raft(page, snapshot.raft)
    _server_certificate(page, snapshot.report.server_certificate)
    return page.text()


def _patroni(page: Page, shown: Mapping[str, Any], status: CurrentStatus) -> None:
    """Export Patroni's metrics from the `/patroni` document."""
    version = "".join(f"{int(part):02}" for part in EMULATED_VERSION.split("."))
    page.gauge("patroni_version", "Emulated Patroni API version, two digits per component.", int(version))
    page.gauge("patroni_postgres_running", "1 if PostgreSQL is running.", shown["state"] == "running")
    page.gauge("patroni_postgres_state", "State of PostgreSQL as a number.", _STATES.get(shown["state"], -1))
    started = _epoch_s(shown.get("postmaster_start_time"))
    page.gauge("patroni_postmaster_start_time", "Postmaster start time (Unix time), 0 if it does not respond.", started)
    page.gauge("patroni_primary", "1 if PostgreSQL is out of recovery.", shown["role"] == "primary")
    page.gauge("patroni_standby_leader", "1 if this node leads a standby cluster.", shown["role"] == "standby_leader")
    page.gauge("patroni_replica", "1 if PostgreSQL is a standby.", shown["role"] == "replica")
    page.gauge("patroni_sync_standby", "1 if this node is a synchronous standby.", "sync_standby" in shown)
    page.gauge("patroni_quorum_standby", "1 if this node is a quorum standby.", "quorum_standby" in shown)
    _patroni_wal(page, shown.get("xlog", {}))
    streaming = shown.get("replication_state") == "streaming"
    page.gauge("patroni_postgres_streaming", "1 if this node is a streaming standby.", streaming)
    restoring = shown.get("replication_state") == "in archive recovery"
    page.gauge("patroni_postgres_in_archive_recovery", "1 if this node restores WAL from the archive.", restoring)
    page.gauge("patroni_postgres_server_version", "Version of the running PostgreSQL.", shown.get("server_version", 0))
    page.gauge("patroni_cluster_unlocked", "1 if the cluster has no leader.", "cluster_unlocked" in shown)
    active = "failsafe_mode_is_active" in shown
    page.gauge(
        "patroni_failsafe_mode_is_active",
        "1 if this node is the primary in failsafe mode, or confirms such a primary.",
        active,
    )
    page.gauge("patroni_failsafe_mode_enabled", "1 if failsafe_mode is on.", status.policy.failsafe_mode)
    in_failsafe = status.me in failsafe_document(status.snapshot)
    page.gauge("patroni_failsafe_member", "1 if this node is listed in /failsafe.", in_failsafe)
    page.gauge("patroni_postgres_timeline", "Timeline of the running PostgreSQL.", shown.get("timeline", 0))
    page.gauge("patroni_dcs_last_seen", "Unix time of the last contact with a quorum.", shown["dcs_last_seen"])
    page.gauge("patroni_pending_restart", "1 if a changed setting needs a restart.", "pending_restart" in shown)
    page.gauge("patroni_is_paused", "1 if automatic failover is off.", "pause" in shown)
    tags = shown.get("tags", {})
    priority = 0 if status.member.nofailover else tags.get("failover_priority", 1)
    page.gauge("patroni_failover_priority", "Failover priority from the tags; 0 means never promoted.", priority)
    if status.member.api_url.startswith("https:"):
        snapshot = status.snapshot
        expires_s = _expiry_s(snapshot.report.server_certificate) or snapshot.raft.certificate_expires_s
        page.gauge("patroni_restapi_certificate_expiry", "Unix time at which the API's certificate expires.", expires_s)


def _patroni_wal(page: Page, wal: Mapping[str, Any]) -> None:
    page.counter("patroni_xlog_location", "Current WAL position on a primary, otherwise 0.", wal.get("location", 0))
    page.counter(
        "patroni_xlog_received_location", "WAL position received by a standby.", wal.get("received_location", 0)
    )
    page.counter(
        "patroni_xlog_replayed_location", "WAL position replayed by a standby.", wal.get("replayed_location", 0)
    )
    replayed = _epoch_s(wal.get("replayed_timestamp"))
    page.gauge("patroni_xlog_replayed_timestamp", "Unix time of the last replayed commit.", replayed)
    page.gauge("patroni_xlog_paused", "1 if replay is paused.", wal.get("paused", False))


def _epoch_s(text: str | None) -> float:
    """Convert to Unix time. A missing time is 0, as in Patroni."""
    return datetime.fromisoformat(text).timestamp() if text else 0


def _node(page: Page, status: CurrentStatus, features: FeatureCalls) -> None:
    current = findings(status, features)
    found = Counter[str](finding.severity for finding in current)
    page.gauges("appliance_info", "Running pg-appliance version.", "version", {status.snapshot.version: 1})
    page.gauge("appliance_snapshot_age_seconds", "Time since the last control loop iteration.", status.age_s)
    page.gauge("appliance_quorum", "1 if this node is in contact with a quorum.", status.in_contact())
    page.gauge("appliance_quorum_contact_age_seconds", "Time since the last contact with a quorum.", status.contact_s)
    page.gauge("appliance_primary", "1 if this node is the writable primary and holds the lease.", status.writable)
    page.gauge(
        "appliance_lease_left_seconds", "Time left on this node's lease, 0 if it holds none.", status.lease_left_s or 0
    )
    observation, meter = status.snapshot.observation, status.snapshot.meter
    page.gauge("appliance_guard_armed", "1 if the guard holds a deadline for PostgreSQL.", observation.guarded is True)
    page.gauge(
        "appliance_config_drift",
        "Local settings and files that differ from the cluster configuration.",
        len(observation.drift),
    )
    help_text = "Total time during which this node knew of no writable primary."
    page.counter("appliance_writes_blocked_seconds_total", help_text, meter.blocked_s)
    page.summary(
        "appliance_loop_seconds", "Duration of control loop iterations.", total=meter.rounds_s, count=meter.rounds
    )
    page.gauge("appliance_loop_longest_seconds", "Longest control loop iteration since startup.", meter.longest_s)
    _storage(page, status.snapshot)
    _stalls(page, status.snapshot.report.stalls)
    if (health := observation.health) is not None:
        codes = Counter(fault.code for fault in health.faults)
        page.gauges("appliance_faults", "Faults that keep this member from serving all of the data.", "code", codes)
        page.gauge("appliance_health_checked", "1 if the fitness checks have covered every database.", health.checked)
        page.gauge("appliance_xid_age", "Age of the oldest unfrozen transaction ID.", health.xid_age)
        page.gauge("appliance_multixact_age", "Age of the oldest multixact ID.", health.multixact_age)
        if status.state.primary == status.me:
            page.gauges("appliance_dead_rows", "Estimated dead rows in user tables.", "database", observation.dead_rows)
    problems = {severity: found[severity] for severity in _SEVERITIES}
    page.gauges("appliance_problems", "Problems reported by `appliance status`.", "severity", problems)
    help_text = "Problems reported by `appliance status`, by reason code."
    page.rows("appliance_finding", "gauge", help_text, _finding_rows(current))
    rows = _finding_rows(finding for finding in current if finding.application)
    page.rows("appliance_application_finding", "gauge", "The part of appliance_finding about applications.", rows)
    judged = judge(status, current)
    cluster = {state: state == judged.cluster for state in get_args(Verdict)}
    page.gauges("appliance_cluster_health", "1 for the current health of the cluster itself.", "state", cluster)
    application = {state: state == judged.application for state in get_args(ApplicationVerdict)}
    page.gauges("appliance_application_health", "1 for the current health of the applications.", "state", application)


def _finding_rows(found: Iterable[Finding]) -> list[dict[str, object]]:
    kinds = Counter((finding.code, finding.member, finding.severity) for finding in found)
    return [
        {"code": code, "member": member, "severity": severity, "value": count}
        for (code, member, severity), count in kinds.items()
    ]


def _storage(page: Page, snapshot: NodeSnapshot) -> None:
    """Export storage metrics per directory. `wal` is absent if it shares the data directory's file system."""
    storage, instance = snapshot.observation.storage, snapshot.observation.instance
    found = {} if storage is None else {"data": storage.data, **({"wal": storage.wal} if storage.wal else {})}
    found |= {"tablespace": storage.other} if storage is not None and storage.other is not None else {}
    free = {name: place.free_bytes for name, place in found.items() if place.free_bytes is not None}
    size = {name: place.total_bytes for name, place in found.items() if place.total_bytes is not None}
    stalled = {name: place.stalled_s + place.queued_s for name, place in found.items()}
    page.gauges("appliance_storage_free_bytes", "Disk space available to PostgreSQL's user.", "directory", free)
    page.gauges("appliance_storage_size_bytes", "Size of the file system.", "directory", size)
    help_text = "Time for which probe writes have hung or failed, 0 if the last one succeeded."
    page.gauges("appliance_storage_stalled_seconds", help_text, "directory", stalled)
    help_text = "Time for which the postmaster has not accepted a probe connection, 0 if it accepts connections."
    page.gauge("appliance_postmaster_stalled_seconds", help_text, storage.door_stalled_s if storage else None)
    waited_s = snapshot.observation.unarchived.waited_s if snapshot.observation.unarchived is not None else None
    page.gauge("appliance_archive_lag_seconds", "Age of the oldest WAL segment that is not archived.", waited_s)
    refused = instance is not None and instance.refuses_writes
    page.gauge("appliance_writes_refused", "1 if new writes are refused because disk space is low.", refused)


def _stalls(page: Page, stalls: Stalls | None) -> None:
    stalls = stalls or Stalls()
    help_text = f"Longest silence of a running primary that this node has seen in the last {KEPT_DAYS} days."
    page.gauge("appliance_primary_silence_longest_seconds", help_text, max(stalls.silences_s, default=0))
    help_text = f"Longest fsync stall on this node's disks in the last {KEPT_DAYS} days."
    page.gauge("appliance_fsync_stall_longest_seconds", help_text, max(stalls.fsyncs_s, default=0))


def _cluster(page: Page, status: CurrentStatus) -> None:
    """Export member metrics from the latest reports that this node has received."""
    members = members_view(status.snapshot, status.snapshot.taken_s + status.age_s)
    ages = {m.name: m.reported_age_s for m in members if m.reported_age_s is not None}
    lags = {m.name: m.lag_bytes for m in members if m.lag_bytes is not None}
    page.gauges("appliance_member_report_age_seconds", "Time since a member's last report.", "member", ages)
    clocks = {name: seen.clock for name in status.state.members if (seen := status.report(name)) and seen.clock}
    drift = {name: clock.drift for name, clock in clocks.items() if clock.drift is not None}
    ahead = {name: clock.wall_ahead_s for name, clock in clocks.items()}
    help_text = "Drift of a member's monotonic clock relative to the cluster, as a fraction; positive is fast."
    page.gauges("appliance_clock_drift", help_text, "member", drift)
    help_text = "Offset of a member's wall clock from the cluster; positive is ahead."
    page.gauges("appliance_clock_wall_ahead_seconds", help_text, "member", ahead)
    page.gauges(
        "appliance_member_lag_bytes", "Replication lag behind the primary's highest known position.", "member", lags
    )
    measured = {m.name: lag for m in members if (lag := status.lag(m.name)) is not None}
    receive = {name: lag.receive_s for name, lag in measured.items() if lag.receive_s is not None}
    replay = {name: lag.replay_s for name, lag in measured.items() if lag.replay_s is not None}
    delays = {name: lag.delay_s for name, lag in measured.items()}
    page.gauges("appliance_member_lag_seconds", "Age of the oldest WAL that is not received.", "member", receive)
    page.gauges("appliance_member_replay_lag_seconds", "Age of the oldest WAL that is not replayed.", "member", replay)
    page.gauges("appliance_member_apply_delay_seconds", "The intended delay of replay.", "member", delays)


def _agreed(page: Page, state: ClusterState) -> None:
    """Export metrics of the cluster state, which are equal on all nodes that have applied the same log."""
    appointment, wanted = state.appointment, state.sync_now.wanted
    page.gauge(
        "appliance_epoch",
        "Epoch of the last elected primary; increases with every primary election.",
        appointment.epoch if appointment else 0,
    )
    page.gauge("appliance_config_version", "Version of the cluster configuration.", state.config.version)
    page.gauge(
        "appliance_synchronous_members", "Number of standbys in the newest synchronous set.", len(wanted.members)
    )
    roles = Counter(member.role.value for member in state.members.values())
    page.gauges(
        "appliance_members", "Number of members by role.", "role", {role.value: roles[role.value] for role in NodeRole}
    )
    changes = Counter(entry.change.value for entry in state.history)
    help_text = f"Changes of the primary by reason, among the last {HISTORY_LIMIT}."
    page.gauges(
        "appliance_primary_changes", help_text, "change", {change.value: changes[change.value] for change in Change}
    )
    phases = Counter(operation.phase.value for operation in state.operations)
    help_text = f"Requested operations by phase, among the last {OPERATIONS_LIMIT}."
    page.gauges("appliance_operations", help_text, "phase", {phase.value: phases[phase.value] for phase in Phase})


def _raft(page: Page, raft: RaftSeen) -> None:
    page.gauge("appliance_raft_term", "Current Raft term on this node.", raft.term)
    page.gauge("appliance_raft_is_leader", "1 if this node is the Raft leader.", raft.role == "leader")
    page.gauge("appliance_raft_votes", "1 if the other members count this node as a voter.", raft.votes)
    page.gauge("appliance_raft_commit_index", "Last Raft log index known to be committed.", raft.commit_index)
    page.gauge("appliance_raft_applied_index", "Last Raft log index applied on this node.", raft.index)
    page.gauge("appliance_raft_last_index", "Last Raft log index stored on this node.", raft.last_index)
    page.gauge("appliance_raft_log_entries", "Number of entries in the Raft journal.", raft.log_entries)
    page.gauge("appliance_raft_log_bytes", "Size of the Raft journal.", raft.log_bytes)
    help_text = "Time from a proposal by this node until it is applied here."
    page.summary("appliance_raft_commit_seconds", help_text, total=raft.commit_total_s, count=raft.commit_count)
    help_text = "Duration of Raft journal fsyncs."
    page.summary("appliance_raft_fsync_seconds", help_text, total=raft.fsync_total_s, count=raft.fsync_count)
    page.gauge(
        "appliance_raft_fsync_longest_seconds", "Longest Raft journal fsync since startup.", raft.fsync_longest_s
    )
    page.gauge(
        "appliance_raft_tick_late_seconds", "Longest Raft tick delay in the last minute.", raft.tick_late_longest_s
    )
    page.counter("appliance_raft_ticks_late_total", "Raft ticks delayed by more than 100 ms.", raft.ticks_late)
    page.gauges("appliance_raft_peer_connected", "1 if the Raft peer is connected.", "peer", raft.peers)
    help_text = "Raft connections that were refused or dropped."
    page.counters("appliance_raft_refusals_total", help_text, "reason", raft.refused)
    help_text = "Unix time at which the Raft port's certificate expires."
    page.gauge("appliance_raft_certificate_expiry_timestamp_seconds", help_text, raft.certificate_expires_s)


def _expiry_s(served: ServerCertificateSeen | None) -> float | None:
    return datetime.fromisoformat(served.expires_at).timestamp() if served and served.expires_at else None


def _server_certificate(page: Page, served: ServerCertificateSeen | None) -> None:
    help_text = "Unix time at which the certificate in tls.server_cert expires, while clients see it."
    page.gauge("appliance_server_certificate_expiry_timestamp_seconds", help_text, _expiry_s(served))
