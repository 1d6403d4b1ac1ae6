"""Value types of the cluster state: members, WAL positions, elections, election results and synchronous sets."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from appliance.cluster.causes import PrimaryStop
from appliance.frozen import frozen

Scalar = str | int | float | bool


class NodeRole(StrEnum):
    """A data node has PostgreSQL and a Raft vote, a witness only the vote, and a learner only PostgreSQL."""

    DATA = "data"
    WITNESS = "witness"
    LEARNER = "learner"


class LeaseStatus(StrEnum):
    """Whether the elected primary may accept writes. Only a primary election leads back to HELD."""

    NONE = "none"
    HELD = "held"
    RELEASED = "released"
    """released by its holder after it stopped PostgreSQL"""
    EXPIRED = "expired"
    """a full ttl passed on the Raft leader without a confirmed renewal (R3)"""
    CONTESTED = "contested"
    """an election opened while the lease was held (R9). Renewals are refused, and the holder stops when it learns of
    that. Until then it may accept writes, but the votes prevent its commits from being acknowledged"""


UNENDED = frozenset({LeaseStatus.HELD, LeaseStatus.CONTESTED})
"""The statuses in which the last primary may still accept writes."""


@frozen
class Rest:
    """A cluster pause or a member's maintenance window, as requested by an operator."""

    requester: str
    reason: str
    at: str
    until_unix_s: float | None = None
    """when it expires; None lasts until an operator ends it"""


@frozen
class Member:
    name: str
    role: NodeRole
    raft: str
    """host:port of its Raft peer"""
    api_url: str
    """scheme://host:port of its HTTP API"""
    postgres: str
    """host:port where clients and standbys reach its PostgreSQL; empty for a witness"""
    tags: Mapping[str, Scalar] = field(default_factory=dict)
    """effective tags: `own_tags` overridden by `set_tags`"""
    own_tags: Mapping[str, Scalar] = field(default_factory=dict)
    """tags from its node.yml"""
    set_tags: Mapping[str, Scalar] = field(default_factory=dict)
    """tags set with `members tag`"""
    maintenance: Rest | None = None
    """while set, the member is not chosen as primary or synchronous standby, and raises no alerts"""
    incarnation: str = ""
    """random ID of its current data directory (R13); empty while it has none"""
    rebuilding: bool = False
    """true between Rebuild and Rebuilt; the member can neither vote in a primary election nor win one (R13)"""
    leaving: bool = False
    """marked for removal: no new synchronous set includes it, and existing ones must be replaced first (R13)"""

    @property
    def nostream(self) -> bool:
        return self.tags.get("nostream") is True

    @property
    def serves_reads(self) -> bool:
        return self.maintenance is None and not (self.tags.get("noloadbalance") or self.tags.get("apply_delay"))

    @property
    def nofailover(self) -> bool:
        """Also implied by `failover_priority: 0`, as in Patroni, and by nostream, since an archive lacks recent
        commits."""
        return self.tags.get("nofailover") is True or self.tags.get("failover_priority") == 0 or self.nostream

    @property
    def nosync(self) -> bool:
        return self.tags.get("nosync") is True or self.tags.get("sync_priority") == 0


@frozen
class Bootstrap:
    """The one node that may run initdb, until it reports the system identifier."""

    node: str
    operation: str = ""


@frozen
class FailedBootstrap:
    """The last bootstrap, if it was aborted. None of its data was kept."""

    node: str
    operation: str
    reason: str


@dataclass(frozen=True, slots=True, order=True)
class Position:
    """A WAL position, ordered by timeline and then by LSN, as R7 requires."""

    timeline: int
    lsn: int


@frozen
class Reached:
    """One data directory had complete WAL records on disk up to `lsn` (R13b)."""

    incarnation: str
    lsn: int


@frozen
class Vote:
    """A voter's pledge for one election and the end of the WAL on its disk (R6)."""

    election: int
    node: str
    incarnation: str
    position: Position


@frozen
class Election:
    number: int
    """higher than every earlier number, including those of elections without a result"""
    reason: str
    target: str = ""
    """the switchover target; it is elected unless it is behind the last recorded position"""
    at: str = ""
    """when it opened, by the proposer's wall clock; informational, no rule reads it"""


@frozen
class SyncSet:
    """What a commit waits for before it is acknowledged: `k` of `members`."""

    k: int = 0
    """0 means no synchronous standby: only the primary has every acknowledged commit"""
    members: frozenset[str] = frozenset()
    order: tuple[str, ...] = ()
    """the members by priority (mode `on`, FIRST); empty for quorum commit (mode `quorum`, ANY)"""
    asynchronous: bool = False
    """asynchronous replication is configured; the operator accepts the loss that R10 allows"""
    blocked: bool = False
    """strict mode without a standby: commits block until one is available"""
    failsafe: bool = False
    """without a Raft quorum, the primary may continue while all members confirm that they will not vote (R16)"""


ASYNCHRONOUS = SyncSet(asynchronous=True)
BLOCKED = SyncSet(blocked=True)


@frozen
class SyncVersion:
    """One version of the synchronous set. The state lists two while a change is in progress (R8)."""

    version: int
    epoch: int
    wanted: SyncSet


@frozen
class Grounds:
    """The criteria that an election's votes must meet (R7), for one elected primary."""

    node: str
    """the elected primary, which has every acknowledged commit in this data directory"""
    incarnation: str
    sync: tuple[SyncVersion, ...] = ()
    holders: frozenset[str] = frozenset()
    """the other members that had every commit when it was elected (R7a)"""


@frozen
class Appointment:
    """The result of the last primary election. It is kept after the lease ends, because R7 needs it."""

    epoch: int
    node: str
    incarnation: str
    timeline: int
    """the timeline assigned for the promotion (R14)"""
    start: Position
    """position of the winning vote; the node's WAL must contain it before promotion (R5)"""
    opened: bool = False
    """it reported that it was promoted to `timeline`"""
    holders: frozenset[str] = frozenset()
    """voters at exactly the winning position, and the previous primary (R7a)"""
    ttl_s: float = 6.0
    clock_drift: float = 0.01
    guard_margin_s: float = 0.5
    """these three are copied from the configuration at the election, so that the holder and the Raft leader time the
    lease identically even if the configuration changes (R3)"""
    ended: Position | None = None
    """end of its WAL after a clean shutdown and the release of the lease; None if unknown"""
    unguarded: bool = False
    """the primary may be running without a lease deadline because the cluster is or was paused (R17)"""
    before: tuple[Grounds, ...] = ()
    """the grounds of earlier primaries back to the last finalized synchronous set, newest first; empty once this
    primary's own set is finalized (R7a)"""
    has_all_wal: bool = False
    """it has the previous primary's shutdown checkpoint, so no consumer of a logical slot is ahead of it (R21)"""
    ends_standby: bool = False
    """it ends a standby cluster, whose data may lack the appliance's roles (R24)"""
    stop: PrimaryStop | None = None
    """as given with the release of the lease; None before format 5"""


@frozen
class Timeline:
    """A timeline, the member it was assigned to, and where its parent ended (R14)."""

    number: int
    epoch: int
    node: str
    parent: int
    switch_lsn: int | None = None
    """end of `parent` on this timeline's history; None until the promotion was reported"""


@frozen
class Recovery:
    """The last quorum recovery (R13a). Number 0 means that there has been none."""

    number: int = 0
    """the Raft cluster generation that it started, in seconds since 1970"""
    kept: Mapping[str, str] = field(default_factory=dict)
    """the data directories that were kept, as ID by member"""
    stanzas: tuple[str, ...] = ()
    """those to which the lost majority may have archived (R34); empty before format 5"""
