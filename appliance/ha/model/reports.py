"""The nodes' reports to the Raft leader, and the leader's own observations.

All values are frozen, and times are durations rather than instants.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Annotated

from appliance.cluster.causes import CertificateFault
from appliance.cluster.config import RENEW_LIMIT_S
from appliance.cluster.records import Standstill
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position, Vote
from appliance.frozen import frozen
from appliance.ha.model.activity import Activity, StopEstimate
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.declared import DeclaredReport
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.stalls import Stalls
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.health import Health
from appliance.ha.model.host_setup import HostSetup, PoolerHba
from appliance.ha.model.linked.citus import CitusReport, HoldSeen
from appliance.ha.model.linked.links import SiteReport
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.load import Load
from appliance.ha.model.logical_slots import LogicalReport
from appliance.ha.model.observation import (
    Alert,
    Backlog,
    Drift,
    Durability,
    Lag,
    LostSeen,
    Notes,
    Pending,
    SenderSeen,
    StorageSeen,
    WatchdogSeen,
)
from appliance.ha.model.pooling.pooled_clients import FullPool, PooledClients
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.report_changes import Change, Ordinary, Statistic, Urgent, changes_of, compared, whole
from appliance.ha.model.upgrade import UpgradeSeen

REPLAY_LIMIT_BYTES = 64 << 20
"""The backlog that a planned change of primary accepts if the rate of replay is not measured."""
NOT_ARCHIVED_BYTES = 64 << 20
"""The allowed lag of a member that restores from the archive, which receives only whole segments, with a delay."""
FRESH_S = 2 * RENEW_LIMIT_S
"""A report older than this says nothing about the node's current state."""


@frozen
class CertificateSeen:
    """A node's own TLS certificate, as of its last check."""

    expires_at: str
    """UTC; empty if the certificate cannot be read"""
    problem: str = ""
    usable: bool = True
    """false if the other members do not accept it"""
    issuer: str = ""
    """the CA that signed it; empty if that cannot be read"""
    trusts: tuple[str, ...] = ()
    """the CAs that this node trusts"""
    fault: CertificateFault | None = None
    """None: there is no problem"""


@frozen
class ServerCertificateSeen:
    """The certificate for clients, on a node with `tls.server_ca`."""

    cas: str = ""
    """identifies the CAs with which it verifies other members; empty while it cannot"""
    expires_at: str = ""
    """UTC; empty while clients see the node's own certificate"""
    problem: str = ""
    notice: str = ""
    """why the certificate is not used yet, or which names it lacks"""


@frozen
class Copying:
    """The progress of a base backup or a rewind."""

    done_bytes: int
    total_bytes: int
    left_s: float
    """the estimated time left, at the average rate so far"""


@frozen
class SlotSeen:
    name: str
    active: bool
    retained_bytes: int | None
    """the WAL that it retains before the report's `lsn`; None: it retains none"""


@frozen
class Vitals:
    """Statistics, mainly for display."""

    index: int = 0
    """the applied Raft log index"""
    config_version: int = 0
    transactions: int = 0
    """the cumulative number of finished write transactions"""
    connections: int = 0
    """client connections"""


@frozen
class RoutersSeen:
    """The routers of one member."""

    connected: int = 0
    lost: int = 0
    """disconnected in the last ten minutes without a shutdown"""
    failing: int = 0
    clients: int = 0
    waiting: int = 0
    over_budget: bool = False
    """even their smallest pools could use up the reserve in max_connections"""
    unprotected: int = 0
    """connected routers whose pooled ports pass session state between clients"""
    not_pooled: int = 0
    """connected routers whose pooled ports give each client its own server connection"""
    blocked: int = 0
    """connected routers with a port that does not serve its clients"""


def _connections(senders: tuple[SenderSeen, ...]) -> object:
    return [(sender.member, sender.streaming, sender.pid) for sender in senders]


def _streaming_members(senders: tuple[SenderSeen, ...]) -> object:
    return [sender.member for sender in senders if sender.streaming]


@frozen
class Report:
    """A node's status, sent to the Raft leader at every renewal and on an urgent change.

    It never enters the Raft log. Each annotation says what a change of that field causes (report_changes.py).
    """

    node: Ordinary[str]
    incarnation: Urgent[str]
    notes: Ordinary[Notes]
    directory: Urgent[DirectoryKind]
    running: Urgent[bool]
    """a postmaster runs"""
    in_recovery: Urgent[bool | None]
    timeline: Urgent[int]
    lsn: Statistic[int]
    received_lsn: Statistic[int]
    replayed_lsn: Statistic[int]
    streaming: Urgent[bool]
    status: Urgent[str]
    """running, starting, stopped, creating replica …, as in Patroni's `state`"""
    doing: Statistic[str]
    """the reason of the current decision"""
    vote: Urgent[Vote | None] = None
    renew_epoch: Urgent[int | None] = None
    """it holds, or wants, the lease of this epoch"""
    checkpointed_operation: Urgent[str] = ""
    progress: Statistic[str] = ""
    postmaster_start: Ordinary[str] = ""
    conf_load_time: Ordinary[str] = ""
    """when its PostgreSQL last loaded its configuration files"""
    server_version: Ordinary[int] = 0
    pending: Urgent[Mapping[str, Pending]] = field(default_factory=dict, hash=False)
    """parameters that wait for a restart of its PostgreSQL"""
    version: Ordinary[str] = ""
    oldest_lsn: Ordinary[int] = 0
    """on a primary with a member that is not streaming: the start of the WAL on its disk"""
    certificate: Ordinary[CertificateSeen | None] = None
    """None without TLS"""
    senders: Annotated[tuple[SenderSeen, ...], Change(wakes=_connections, urgent=_streaming_members)] = ()
    """of a primary"""
    wants_rebuild: Ordinary[bool] = False
    """its data directory must be rewound or reinitialized; it leaves the synchronous set first (R13)"""
    storage: Statistic[StorageSeen | None] = None
    objection: Ordinary[str] = ""
    """why the cluster rejects part of its node.yml, as `code: reason`; the member keeps its registered settings"""
    format: Ordinary[int] = 0
    """the highest log and state format that it supports; 0: its version predates formats"""
    watchdog: Ordinary[WatchdogSeen | None] = None
    """None: no watchdog is configured"""
    ending: Urgent[bool] = False
    """the node is about to stop together with its PostgreSQL, so it must be neither synchronous standby nor primary"""
    prepares_end: Urgent[bool] = False
    """despite `ending`, it can remain a synchronous standby: its restartpoints are still running"""
    restarting: Urgent[bool] = False
    """the node process was asked to stop and leaves PostgreSQL running for the next one, which usually follows"""
    refuses: Ordinary[str] = ""
    """the error of the pre_promote script, if it recently refused this member's promotion"""
    slots_problem: Ordinary[str] = ""
    """on a primary: the members for which it retains no WAL, and why"""
    silent_s: Statistic[float] = 0.0
    """how long its running PostgreSQL has not responded to the node"""
    starting: Ordinary[bool] = False
    """its PostgreSQL has not responded since it started; the report of its exit lasts only a few milliseconds"""
    trouble: Ordinary[str] = ""
    """a problem of its PostgreSQL that persists although it is running"""
    gate: Annotated[str, Change(wakes=whole, urgent=bool)] = ""
    """what a primary waits for before it accepts clients (R5a); empty: the gate is open, or it is not a primary"""
    slot_wal: Statistic[Mapping[str, int]] = field(default_factory=dict, hash=False)
    """the bytes of WAL that each slot retains; only slots that retain a lot"""
    slots: Statistic[tuple[SlotSeen, ...]] = ()
    """the slots of all clients; on a standby, without those that only mirror the primary's"""
    upstream: Ordinary[str] = ""
    """the member that it streams from"""
    copying: Statistic[Copying | None] = None
    damaged: Ordinary[bool] = False
    """its data directory is PostgreSQL's, but cannot be used"""
    restoring: Ordinary[bool] = False
    """it restores WAL from the archive"""
    drift: Ordinary[tuple[Drift, ...]] = ()
    refuses_writes: Ordinary[bool] = False
    """its disk is almost full, so new transactions default to read-only"""
    vitals: Statistic[Vitals] = field(default_factory=Vitals)
    addresses: Ordinary[tuple[str, ...]] = ()
    """the virtual IPs that its host has"""
    routing_problem: Ordinary[str] = ""
    """a problem with a virtual IP or its PgBouncer"""
    passwords_at: Ordinary[str] = ""
    """when the passwords that it has were rotated; empty: never"""
    replay_pending: Urgent[bool] = False
    """it has voted before replaying all of its WAL, or without SQL, so its promotion would take longer"""
    not_promotable: Urgent[str] = ""
    """why it must not win although it has voted"""
    unfit: Ordinary[str] = ""
    """why this standby might not be able to vote, or to keep what it confirms"""
    reverted: Ordinary[bool] = False
    """its data directory has less WAL than it had before (R13b)"""
    unstreamed_s: Statistic[float] = 0.0
    """a standby with an upstream: for how long it has not been streaming"""
    durability: Urgent[Durability | None] = None
    """of a primary; None: not verified"""
    archived: Statistic[Archived | None] = None
    alerts: Ordinary[tuple[Alert, ...]] = ()
    adoption: Ordinary[AdoptionSeen | None] = None
    logical: Statistic[LogicalReport | None] = None
    """None: there are no logical slots, or its PostgreSQL has not been checked since its start"""
    generation: Ordinary[int] = 0
    """the generation in the sender's cluster state, to which all of its positions refer (R22)"""
    upgrade: Ordinary[UpgradeSeen | None] = None
    peers: Ordinary[frozenset[str]] = frozenset()
    """the Raft peers that it is connected to; before 0.7.0, only in a cluster with zones"""
    lost: Ordinary[LostSeen | None] = None
    source: Ordinary[SourceReport | None] = None
    """of a standby leader"""
    source_lag_bytes: Statistic[int | None] = None
    site: Urgent[SiteReport | None] = None
    redo_lsn: Statistic[int] = 0
    """of a linked member: where recovery from its last checkpoint or restartpoint would start"""
    citus: Statistic[CitusReport | None] = None
    """of a Citus group's primary; None: not read lately"""
    hold: Ordinary[HoldSeen | None] = None
    declared: Ordinary[DeclaredReport | None] = None
    """of a primary with declared roles or databases; None: not verified lately"""
    pgbackrest: Ordinary[str] = ""
    """the output of `pgbackrest version` while backups are enabled; empty: unknown"""
    health: Ordinary[Health | None] = None
    """None: it has no PostgreSQL, or its version has no health checks"""
    config_version: Urgent[int | None] = None
    """the configuration that its PostgreSQL has loaded, and that `pending` refers to; 0: unknown; None: not reported"""
    new_slots: Ordinary[frozenset[str]] = frozenset()
    """its logical slots that are to be kept, but are not in the log yet"""
    unarchived: Statistic[Backlog | None] = None
    """of a primary: the complete segments that wait for the archiver"""
    lag: Statistic[Lag | None] = None
    """None: it is not a standby that answers SQL"""
    activity: Statistic[Activity | None] = None
    """None: its PostgreSQL has no such work"""
    stop_estimate: Statistic[StopEstimate | None] = None
    killed: Ordinary[str] = ""
    """why the node cut the last planned shutdown of its PostgreSQL short; kept until the next shutdown begins"""
    outlives_kill: Ordinary[bool] = False
    """a process is left after that kill, so the node cannot release its lease yet"""
    killed_after: Ordinary[Position | None] = None
    """the shutdown checkpoint, if it was written before that"""
    holds_clients: Ordinary[bool] = False
    """`gate` is closed only until all Citus groups are ready"""
    copy_bytes: Statistic[int | None] = None
    """the size of its data without WAL and tablespaces; None: unknown"""
    commit_wait: Urgent[CommitWait | None] = None
    """None: it is a witness"""
    setup: Ordinary[HostSetup | None] = None
    """None: its release is older than 0.7.0"""
    routers: Statistic[RoutersSeen | None] = None
    session_module: Urgent[SessionModuleSeen | None] = None
    """None: its PostgreSQL has not answered yet"""
    file_reload: Ordinary[FileReload | None] = None
    pooled_clients: Statistic[PooledClients | None] = None
    """None: its session module does not pin, or was not read"""
    full_pools: Statistic[tuple[FullPool, ...]] = ()
    """the first few of its own PgBouncer"""
    has_pooler: Ordinary[bool] = False
    pooler_limit: Ordinary[str] = ""
    """why its own PgBouncer gives each client its own server connection"""
    pooler_hba: Ordinary[PoolerHba | None] = None
    """None: it has no PgBouncer"""
    pooler_closed: Ordinary[str] = ""
    """why its own PgBouncer refuses all clients instead of serving them unprotected"""
    server_certificate: Ordinary[ServerCertificateSeen | None] = None
    roles_record: Ordinary[tuple[int, ...]] = ()
    """the version of the record of roles that it has stored; empty: none"""
    load: Statistic[Load | None] = None
    """None: its sessions were not sampled lately"""
    searches_archive: Ordinary[bool] = False
    """it is looking for the end of the archive, in steps that each have a timeout (R34)"""
    stalls: Statistic[Stalls | None] = None

    @property
    def replay_backlog_bytes(self) -> int:
        return max(0, self.lsn - self.replayed_lsn) if self.in_recovery else 0


def flushed_lsn(standby: Report, primary: Report | None) -> int:
    """Return a standby's flushed position from its own report or the primary's, whichever is further.

    Nodes report at different moments, so under load the two reports alone cannot be compared.
    """
    senders = primary.senders if primary is not None else ()
    return max([standby.lsn, *(sender.flushed_lsn for sender in senders if sender.member == standby.node)])


@frozen
class ClockReading:
    """A host's clocks at the moment when it sent a message."""

    boot_s: float
    """CLOCK_BOOTTIME"""
    wall_s: float
    """since 1970"""
    boot: str
    """identifies the boot that `boot_s` counts from"""


@frozen
class ClockSeen:
    """A member's clocks compared with those of all members (appliance/ha/election/clock_drift.py)."""

    wall_ahead_s: float
    drift: float | None = None
    """how much faster it runs, as a fraction; None: not known yet"""


@frozen
class ReportSeen:
    report: Report
    age_s: float
    """since the Raft leader received it"""
    clock: ClockSeen | None = None
    """as measured by the Raft leader; None: unknown"""


def fresh_report(reports: Mapping[str, ReportSeen], name: str | None) -> Report | None:
    seen = reports.get(name or "")
    return seen.report if seen is not None and seen.age_s <= FRESH_S else None


def only_fresh(reports: Mapping[str, ReportSeen]) -> dict[str, ReportSeen]:
    return {name: seen for name, seen in reports.items() if seen.age_s <= FRESH_S}


def of_generation(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Mapping[str, ReportSeen]:
    """Drop the reports of another generation, whose timelines and positions mean something else (R22)."""
    return {name: seen for name, seen in reports.items() if seen.report.generation == state.generation.number}


def lacks_config(state: ClusterState, report: Report) -> bool:
    """Return whether a running PostgreSQL is not known to have loaded the current cluster configuration."""
    return report.running and (report.config_version or 0) < state.config.version


def loading_config(state: ClusterState, reports: Mapping[str, ReportSeen]) -> bool:
    """Return whether a member is expected to report the current cluster configuration in a moment."""
    kept = state.upgrade.kept if state.upgrade is not None else ""
    current = (seen.report for name, seen in reports.items() if seen.age_s <= FRESH_S and name != kept)
    return any(lacks_config(state, report) and report.silent_s <= FRESH_S for report in current)


def ready_slots(state: ClusterState, seen: ReportSeen | None) -> frozenset[str]:
    """Return the logical slots on which a consumer could continue on this member (R21)."""
    return frozenset() if seen is None or seen.report.logical is None else seen.report.logical.ready(state)


@frozen
class LeaderSeen:
    """What the Raft leader knows besides the state and the reports. Ages are measured on its own clock."""

    leading_s: float
    confirmed_s: float | None
    """since it last confirmed a renewal of the current epoch in this term; None: never in this term"""
    epoch_s: float = 0.0
    """since it first saw the current epoch"""
    election_s: float = 0.0
    """since it first saw the open election"""
    vain_s: float = 0.0
    """how long that election has had no possible winner; for display, and not read by any rule"""
    vain_because: str = ""
    """the most recent reason for that"""
    phase_s: float = 0.0
    """since it first saw the running operation in its phase"""
    waits_s: Mapping[str, float] = field(default_factory=dict)
    """for each restart or rebuild in progress, by ID: since it first saw the operation in its current state"""
    config_s: float = 1e9
    """since it first saw the current configuration version"""
    noted_s: float = 1e9
    """since it last proposed a position"""
    standstill: Standstill | None = None
    """an outage without failover that this node knows of, and that may not be in the log yet"""
    away_s: Mapping[str, float] = field(default_factory=dict)
    """for each member that has no walsender on the primary, or confirms nothing although there is more WAL: for how
    long"""
    replicas: frozenset[str] = frozenset()
    """all Raft peers, voting or not, registered as members or not"""
    connected: frozenset[str] = frozenset()
    """the other Raft peers with which it has a connection"""
    log_incarnation: int = 0
    """the Raft cluster generation that it leads (R13a)"""
    idle_s: Mapping[str, float] = field(default_factory=dict)
    """for each member or link that has shown progress: since the last one (waiting.py)"""
    primary_stall_s: float = 0.0
    """how long the primary's WAL disk has been stalled; kept for a moment after the end, until all have reported it"""


_CHANGES = changes_of(Report)
_waking = compared({name: change.wakes for name, change in _CHANGES.items()})
_urgent = compared({name: change.urgent for name, change in _CHANGES.items()})


def alike(one: Report, other: Report) -> bool:
    """Compare two reports, ignoring values that change constantly. Any other difference warrants an immediate run."""
    return one is other or _waking(one) == _waking(other)


def differs_urgently(one: Report, other: Report) -> bool:
    return one is not other and _urgent(one) != _urgent(other)
