"""The features' fields of the cluster view. They are part of the API even if a feature is unused or fails."""

from collections.abc import Mapping
from typing import Literal

from appliance.cluster.backup.values import Artifact, Attempt, Backup, Damage, Gap, Window
from appliance.cluster.integrity.values import MemberDamage
from appliance.cluster.records import Operation
from appliance.cluster.sites.values import FailedHandover
from appliance.cluster.upgrade.values import Stage
from appliance.frozen import frozen
from appliance.ha.model.declared import Failure
from appliance.ha.model.linked.citus import GroupView, RebalanceJob
from appliance.ha.model.pooling.pooled_clients import ClientCount


@frozen
class BackupView:
    """Times are Unix times, and lists are oldest first."""

    stanza: str
    windows: tuple[Window, ...]
    """the ranges that can be restored; each ends at its last archived commit"""
    gaps: tuple[Gap, ...]
    backups: tuple[Backup, ...]
    """the newest 100"""
    listed_s: float | None
    """when the repository was last listed; null if never"""
    archive_lag_bytes: int | None
    """WAL that is not archived yet; null if unknown"""
    last_backup: Attempt | None
    last_drill: Attempt | None
    passed_drill: Attempt | None
    next_backup_s: float | None
    next_drill_s: float | None
    running: Operation | None
    progress: str
    """of the running operation"""
    damage: tuple[Damage, ...] = ()
    """the backups and WAL segments that no window relies on"""
    pinned: tuple[str, ...] = ()
    """the labels of the backups that do not expire"""
    last_verify: Attempt | None = None
    artifacts: tuple[Artifact, ...] = ()
    """the open copy, and the results that can be downloaded"""
    second: "BackupView | None" = None
    """the same for the second repository"""


@frozen
class CitusView:
    group: int
    """this cluster's number; 0 is the coordinator"""
    databases: tuple[str, ...]
    groups: tuple[GroupView, ...]
    """all groups, by number"""
    ca: Mapping[str, str]
    """by cluster name: the CA certificates in PEM of each linked group"""
    removed: bool
    """the coordinator has removed this worker"""
    jobs: tuple[RebalanceJob, ...]
    """on the coordinator: the last rebalance in each database"""
    requested_jobs: Mapping[str, int]
    """by database: the jobs that the last `citus rebalance` has started or stopped"""


@frozen
class DeclaredView:
    state: Literal["current", "failed", "pending", "suspended"]
    """current: the primary has read from PostgreSQL that it matches this version of the configuration"""
    detail: str = ""
    """why it is pending or suspended"""
    failed: int = 0
    failures: tuple[Failure, ...] = ()
    """the first ten"""
    kept: tuple[str, ...] = ()
    """the first ten keys with `absent: true` whose object is not dropped, because the entry was not set for it"""
    not_preloaded: tuple[str, ...] = ()
    """the declared extensions whose library is not loaded, with the commands that load it"""


@frozen
class PeerMember:
    name: str
    host: str
    port: int | None
    """of PostgreSQL; null on a witness and on the arbiter"""
    api_url: str


@frozen
class LinkView:
    id: str
    kind: str
    """site, arbiter or citus"""
    peer: str
    """empty in an invitation that any name may accept"""
    state: Literal["invited", "up", "down"]
    """as seen from the responding node"""
    answer_age_s: float | None = None
    problem: str = ""
    primary: str | None = None
    """the peer's, as last heard"""
    members: tuple[PeerMember, ...] = ()
    ca: str = ""
    """the peer's CA certificates in PEM, which clients of both sites need"""
    trusts: tuple[str, ...] = ()
    """this cluster's CAs that the peer has recorded"""


@frozen
class FailoverView:
    state: Literal["off", "ready", "not_ready"]
    detail: str
    """why it is not ready"""
    after_s: float | None
    maximum_loss_bytes: int | None
    lease_left_s: float | None
    """the responding node's site lease; null unless a primary here needs one"""


@frozen
class SiteView:
    peer: str
    role: Literal["primary", "standby"]
    """of this site: whether it owns the term"""
    owner: str
    term: int
    cause: str
    """how the term began: link, switchover, promotion, statement or failover"""
    change: Literal["", "switchover", "yielding", "waiting", "promoting"]
    """the change of role in progress"""
    peer_ready: bool | None
    """the other site accepts writes, or could take over in a switchover; null while that is unknown"""
    peer_problem: str
    lag_bytes: int | None
    """the primary site's WAL that the standby site has not replayed; null if unknown"""
    failed_switchover: FailedHandover | None
    """the last site switchover of this term, if it has failed"""
    failover: FailoverView
    differences: Mapping[str, tuple[str, ...]]
    """by parameter: the values here and in the other site; empty for the default"""


@frozen
class SlotView:
    name: str
    member: str
    """the member that has the slot"""
    owner: str | None
    """a member, `configuration`, or `consumer` for a kept logical slot; null for an unmanaged slot"""
    active: bool
    retained_bytes: int | None
    """retained WAL; null if the slot retains none"""


@frozen
class CopyView:
    member: str
    state: Literal["ready", "waiting", "unproven", "lost", "unknown"]
    reason: str
    """a code; empty if it is ready or unknown"""
    detail: str
    confirmed_lsn: str | None
    retained_bytes: int | None


@frozen
class LogicalSlotView:
    name: str
    database: str
    plugin: str
    two_phase: bool
    read_on: str | None
    """the member on which a consumer is reading it"""
    confirmed_lsn: str | None
    """the highest position that the consumer has confirmed on any member"""
    lag_bytes: int | None
    retained_bytes: int | None
    """the most WAL that it retains on any member"""
    held_back: bool
    """the primary sends a commit only once the synchronous standbys have it"""
    lost: bool
    """no member has a valid copy"""
    members: tuple[CopyView, ...]


Receiving = Literal["stream", "archive", "nothing", "unknown"]


@frozen
class StandbyView:
    stage: str
    """demoting, following, draining or electing"""
    leader: str | None
    """the standby leader"""
    sources: tuple[str, ...]
    """the configured host:port addresses; empty if an archive is the only source"""
    receiving: Receiving
    """how the standby leader gets WAL; archive only after restore_command has delivered a segment"""
    source: str | None
    """the address that the standby leader has chosen"""
    source_writable: bool | None
    """that server is a primary; null if unknown"""
    lag_bytes: int | None
    """the WAL that the source had and the standby leader lacked, measured every few seconds; null if unknown"""
    missing: str | None = None
    """why the source may have WAL that cannot be fetched; null if no reason is known"""


@frozen
class UpgradeView:
    old_major: int
    new_major: int
    phase: Stage
    kept: str | None
    """the standby that stays on the old version"""
    operation: str
    keep_current: bool = False
    lag_bytes: int | None = None
    """of the kept standby; null unless it is current and connected"""
    not_current: str = ""
    """why a rollback can no longer be lossless"""


Outcome = Literal["lossless", "lossy", "manual", "no_quorum", "unknown"]


@frozen
class ZoneView:
    name: str
    members: tuple[str, ...]
    primary: bool
    """the primary is in this zone"""
    out: bool
    """`zones out` has taken it out of service"""
    if_lost: Outcome
    """lossless or lossy: writes continue without an operator"""
    detail: str


@frozen
class LostView:
    """A data directory with WAL that a zone failover gave up."""

    member: str
    operation: str
    path: str | None
    """null until the member has returned and has set the directory aside"""
    timeline: int
    from_lsn: str
    """the cluster kept the WAL up to here"""
    to_lsn: str | None
    """the end of the directory's WAL; null if unknown"""


@frozen
class PeerLostView(LostView):
    """A kept data directory in the other site."""

    site: str
    host: str


@frozen
class PooledSessionsView:
    mode: str
    """the setting pooled_sessions"""
    routers_unprotected: tuple[str, ...]
    """why clients of the routers' pooled ports share their session state; empty if each keeps its own"""
    poolers_unprotected: tuple[str, ...]
    """the same for the members' PgBouncers"""
    pinned: tuple[ClientCount, ...] = ()
    """the pooled clients that keep their server connection, on all members; the largest group is first"""
    refused: tuple[ClientCount, ...] = ()
    """the statements that the members have refused since their PostgreSQL started"""


UNUSED: Mapping[str, object] = {
    **dict.fromkeys(("backup", "citus", "integrity", "declared", "routers", "site", "standby", "upgrade")),
    "pooled_sessions": None,
    **dict.fromkeys(("links", "logical_slots", "lost", "lost_unknown", "peer_lost", "slots", "zones"), ()),
}
"""The value of each field without its feature."""


@frozen
class IntegrityView:
    damage: Mapping[str, MemberDamage]
    """by member"""
    last_verify: Attempt | None
    """`ok` means that it was complete, not that it found no damage"""
    next_verify_s: float | None
    running: Operation | None
