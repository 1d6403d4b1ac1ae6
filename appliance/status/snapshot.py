"""The status snapshot that the node publishes for its API.

Health checks use only `NodeSnapshot`, so they never wait for SQL, Raft or a lock.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.observation import Observation
from appliance.ha.model.replicas import ReplicaRole
from appliance.ha.model.reports import Report, ReportSeen
from appliance.ha.model.waiting import ProgressClock


@frozen
class ReplicaSeen:
    """A Raft peer."""

    role: ReplicaRole
    """voter, learner, or joining: a voter as soon as it has caught up"""
    address: str


@frozen
class RaftSeen:
    """This node's Raft state."""

    role: str
    """leader, follower or candidate"""
    leader: str | None
    term: int
    index: int
    """the last applied log entry"""
    log_entries: int = 0
    log_bytes: int = 0
    members: Mapping[str, ReplicaSeen] = field(default_factory=dict)
    """all Raft peers; empty until the Raft cluster exists"""
    peers: Mapping[str, bool] = field(default_factory=dict)
    """connected or not, as seen from here"""
    refusals: Mapping[str, str] = field(default_factory=dict)
    """why a peer is refused, for example a different cluster name or a duplicate member name"""
    away: Mapping[str, str] = field(default_factory=dict)
    """why there is no connection to a peer"""
    votes: bool = True
    """the other members count this node as a voter"""
    commit_index: int = 0
    last_index: int = 0
    commit_count: int = 0
    commit_total_s: float = 0.0
    """total time from this node's proposals until they were applied here"""
    fsync_count: int = 0
    fsync_total_s: float = 0.0
    fsync_longest_s: float = 0.0
    fsync_p99_s: float = 0.0
    """over the last 200 syncs"""
    cluster_id: str = ""
    """generated when the Raft cluster was created; empty before that"""
    tick_late_longest_s: float = 0.0
    """the maximum in the last minute"""
    ticks_late: int = 0
    """ticks that were more than 100 ms late since the process started"""
    refused: Mapping[str, int] = field(default_factory=dict)
    """the number of connections refused or dropped, by reason"""
    certificate_expires_s: float | None = None
    """seconds since 1970; None without TLS, or when it cannot be read"""
    removed_by: tuple[str, ...] = ()
    """the members that report this node as removed, if they are a majority of the other known voters"""


@frozen
class WalSenderSeen:
    """One row of pg_stat_replication, as `/patroni` shows it."""

    usename: str
    application_name: str
    client_addr: str
    state: str
    sync_state: str
    sync_priority: int


@frozen
class Meter:
    """Counters since this process started."""

    rounds: int = 0
    rounds_s: float = 0.0
    longest_s: float = 0.0
    """the longest iteration of the control loop"""
    blocked_s: float = 0.0
    """total time during which this node knew of no writable primary"""
    accounted_s: float | None = None
    """CLOCK_BOOTTIME up to which `blocked_s` is counted; None until a writable primary is first seen"""


SAMPLE_S = 5.0
SAMPLES_KEPT = 180


@frozen
class Sample:
    """The cluster's load since the previous sample. None means unknown."""

    lag_bytes: int | None = None
    """of the standby that is furthest behind"""
    wal_bytes_per_s: float | None = None
    commits_per_s: float | None = None
    connections: int | None = None
    """application connections to all members"""
    leader: str = ""
    """the primary or the standby leader"""
    sessions: tuple[float, ...] | None = None
    """its `Load.sessions`"""


@frozen
class Recent:
    """Recent history for display. It is kept in memory only."""

    samples: tuple[Sample, ...] = ()
    """one for every SAMPLE_S, the newest last"""
    term_since_s: float | None = None
    """CLOCK_BOOTTIME when this node first saw a Raft leader in the current term"""
    saw_election: bool = False
    """False if this is the first Raft leader that the process has seen"""


@frozen
class NodeSnapshot:
    """The node's status at one moment. The control loop replaces it, and any thread may read it."""

    node: str
    cluster: str
    version: str
    taken_s: float
    """CLOCK_BOOTTIME when it was taken: readers subtract its age from every duration in it"""
    wall_time: float
    state: ClusterState
    policy: Policy
    observation: Observation
    report: Report
    reports: Mapping[str, ReportSeen]
    """of all members, as last forwarded by the Raft leader; ages as of `taken_s`"""
    raft: RaftSeen
    rule: str
    doing: str
    """the current activity, as text"""
    coordinating: str = ""
    """this node's activity as Raft leader; empty on other nodes"""
    leader_says: str = ""
    """the Raft leader's activity, from its last response to this node"""
    waiting_for: str = ""
    """what startup is waiting for, such as unreachable peers or the bootstrap"""
    walsenders: tuple[WalSenderSeen, ...] = ()
    replay_timestamp: str | None = None
    """of the last replayed commit, the primary's clock; None on a primary and before the first"""
    replay_paused: bool = False
    last_renewal_s: float | None = None
    """age of the last confirmed renewal or report round trip to the Raft leader, as of `taken_s`"""
    meter: Meter = field(default_factory=Meter)
    recent: Recent = field(default_factory=Recent)
    progress: ProgressClock = field(default_factory=ProgressClock)


def is_primary(snapshot: NodeSnapshot) -> bool:
    """Return whether this node is the elected primary, and its PostgreSQL has been promoted."""
    appointment = snapshot.state.appointment
    instance = snapshot.observation.instance
    is_elected = snapshot.state.primary == snapshot.node and appointment is not None and appointment.opened
    return is_elected and instance is not None and not instance.in_recovery


@frozen
class LogLine:
    """One log line of a node process."""

    node: str
    at: str
    """RFC 3339, by that host's clock"""
    level: str
    event: str
    fields: Mapping[str, str] = field(default_factory=dict)


@frozen
class Logs:
    lines: tuple[LogLine, ...] = ()
    """sorted by time"""
    silent: tuple[str, ...] = ()
    """the members that did not respond"""


@frozen
class HostCheck:
    """A check for a host condition that could slow the node down or delay a failover."""

    code: str
    ok: bool
    detail: str
    remedy: str
    advice: bool = False
    """a failure of this check is advice, not a problem"""


SEVERITIES = ("stale", "critical", "degraded", "advice")
"""The order in which findings are shown. `stale` comes first, because it puts all others in doubt."""


@frozen
class Blocker:
    """The body of the request that terminates a session."""

    member: str
    pid: int
    began: int


@frozen
class Finding:
    code: str
    severity: Literal["advice", "degraded", "critical", "stale"]
    member: str
    """empty if the finding concerns the whole cluster"""
    message: str
    hint: str
    application: bool = False
    """It concerns the application's sessions or data. A failover still works, and no operation waits for it."""
    terminate: Blocker | None = None
    """the session that the hint advises terminating"""
