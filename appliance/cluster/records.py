"""Records in the cluster state, mostly for operators: operations, history, events, configuration and tokens."""

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum

from appliance.cluster.backup.values import Task
from appliance.cluster.causes import PrimaryStop
from appliance.cluster.values import NodeRole, Position, Scalar
from appliance.frozen import frozen


class OperationKind(StrEnum):
    """Switchover and failover change the primary. Restart, reload and reinit process members one at a time."""

    SWITCHOVER = "switchover"
    FAILOVER = "failover"
    RESTART = "restart"
    RELOAD = "reload"
    REINIT = "reinit"
    BACKUP = "backup"
    DRILL = "drill"
    RESTORE = "restore"
    UPGRADE = "upgrade"
    EXPIRE = "expire"
    BACKUP_VERIFY = "backup_verify"
    PIN = "pin"
    UNPIN = "unpin"
    FIND = "find"
    OPEN = "open"
    EXTRACT = "extract"
    VERIFY = "verify"
    REPAIR = "repair"

    @property
    def moves_primary(self) -> bool:
        return self in {OperationKind.SWITCHOVER, OperationKind.FAILOVER}


NOTHING = "nothing"
"""`Step.replaces` when PostgreSQL is stopped, or the data directory is missing or damaged."""


PAGE_CHECKS = frozenset({OperationKind.VERIFY, OperationKind.REPAIR})
"""They exclude only each other. A repair requests its restarts and switchovers as operations of their own."""
RECOVERY_TASKS = frozenset({OperationKind.FIND, OperationKind.OPEN, OperationKind.EXTRACT})
REPOSITORY_TASKS = RECOVERY_TASKS.union(
    {OperationKind.EXPIRE, OperationKind.BACKUP_VERIFY, OperationKind.PIN, OperationKind.UNPIN}
)
"""They use the backup repository, replace no data, and need state format 3."""


class Phase(StrEnum):
    """Phases of an operation, in order. The last three are final."""

    SCHEDULED = "scheduled"
    """starts at the scheduled time, if its checks pass then"""
    REQUESTED = "requested"
    RUNNING = "running"
    """the steps run one at a time"""
    STOPPING = "stopping"
    """the old primary runs a checkpoint, does a fast shutdown and releases its lease"""
    ELECTING = "electing"
    PROMOTING = "promoting"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"

    @property
    def ended(self) -> bool:
        return self in _ENDED


_ENDED = frozenset({Phase.DONE, Phase.FAILED, Phase.CANCELLED})


@frozen
class PhaseMark:
    phase: Phase
    at: str
    """the proposer's wall clock, RFC 3339; informational, no rule reads it"""
    detail: str = ""


@frozen
class AcceptedLoss:
    """The maximum loss that an operator was shown and accepted with `failover --allow-data-loss`."""

    candidate: Position
    """the target must have at least this position"""
    known: Position
    """the highest position known on any member; the acceptance is void if a higher one turns up"""
    stopped: str = ""
    """the last primary, if the operator declares it stopped (R16); otherwise empty"""


@frozen
class RestartWish:
    """Selects the members to restart. An empty field does not filter."""

    members: tuple[str, ...] = ()
    role: str = ""
    """primary, standby or standby_leader"""
    pending: bool = False
    """only members with a pending restart"""
    below_version: int = 0
    """only members whose PostgreSQL version is below this number, such as 160004"""
    rolling: bool = False
    """switch over instead of restarting the primary in place"""
    timeout_s: float = 0.0
    """time limit for each member to come back; 0 means `primary_start_timeout`"""


@frozen
class Step:
    """One member's part of a restart, reload or reinitialization.

    The step names what it replaces, so a node can check whether it is done and never repeats it after a crash.
    """

    member: str
    replaces: str = ""
    """the postmaster (by start time), the loaded configuration (by load time) or the data directory (by ID) to replace;
    empty until the step starts"""
    done: bool = False
    by_switchover: bool = False
    """set for the primary in a rolling restart: it switches over and returns as a standby"""
    killed: str | None = None
    """why PostgreSQL was killed in this step, or empty; None until the step is done, and before format 5"""

    @property
    def running(self) -> bool:
        return self.replaces != "" and not self.done


@frozen
class Operation:
    id: str
    kind: OperationKind
    requester: str
    reason: str
    source: str
    """the primary at the time of the request, if any; for a reinitialization, the requested base backup source"""
    target: str
    """the requested primary; empty selects the best candidate"""
    epoch: int
    """the epoch at the time of the request; a step for another epoch is refused"""
    phase: Phase
    marks: tuple[PhaseMark, ...] = ()
    message: str = ""
    allow_data_loss: bool = False
    accepted: AcceptedLoss | None = None
    """set if and only if `allow_data_loss` is"""
    steps: tuple[Step, ...] = ()
    """for a restart or reinitialization; a member may have more than one step"""
    rolling: bool = False
    """switch over instead of restarting the primary in place"""
    due_unix_s: float | None = None
    """scheduled start time; None starts immediately"""
    wish: RestartWish | None = None
    """for a restart or reload; a scheduled one selects its members when it is due"""
    task: Task | None = None
    """set if it uses the backup repository"""
    request: Mapping[str, object] | None = field(default=None, hash=False)
    """the request's arguments, without secrets; None before format 4, and for most automatic operations"""

    @property
    def step(self) -> Step | None:
        """The running step, if any."""
        return next((step for step in self.steps if step.running), None)

    @property
    def next_step(self) -> Step | None:
        """The running or next step; None when all are done."""
        return next((step for step in self.steps if not step.done), None)


@frozen
class Receipt:
    """Identifies an accepted request. The API does not show it, because the digest also covers secrets."""

    id: str
    kind: str
    digest: str


class Change(StrEnum):
    """Why the primary changed, for `history`."""

    BOOTSTRAP = "bootstrap"
    FAILOVER = "failover"
    SWITCHOVER = "switchover"
    REAPPOINTED = "reappointed"
    RESTORE = "restore"
    UPGRADE = "upgrade"
    ROLLBACK = "rollback"


@frozen
class Lost:
    """The known extent of a data loss that an operator accepted in a failover."""

    known: Position
    """the highest position known on any member"""
    known_at: str
    """wall-clock time at which the lost primary reported `known`; empty if unknown or if it comes from a vote. Commits
    acknowledged later are also lost, but not counted"""
    bytes: int | None
    """WAL that the new primary lacks; None if the point of divergence is unknown"""
    refusal: str
    """code of the overridden refusal; empty if the loss is within `maximum_lag_on_failover` (R10)"""
    requester: str
    operation: str
    reason: str
    """as given by the operator"""
    stopped: str = ""
    """the last primary, if the operator declared it stopped (R16)"""


@frozen
class ElectionFacts:
    """What was known of the previous primary when its successor was elected."""

    stop: PrimaryStop = field(default_factory=PrimaryStop)
    wal_end: Position | None = None
    """its shutdown checkpoint; None if it is not known to have written one"""
    synchronous: bool = False
    """the votes prove that the winner has every synchronous commit"""
    gap_bytes: int = 0
    """the WAL that is known to have existed beyond the winner's, acknowledged or not"""

    def is_complete_at(self, position: Position) -> bool:
        """Return whether WAL up to `position` has every commit, also the asynchronous ones."""
        return self.wal_end is not None and position >= self.wal_end


@frozen
class HistoryEntry:
    """One change of primary, as `history` shows it."""

    at: str
    change: Change
    epoch: int
    timeline: int
    lsn: int
    """where the previous timeline ended, 0 until known"""
    previous: str
    primary: str
    reason: str
    start: Position | None = None
    """position of the winning vote; None if there was no election"""
    votes: Mapping[str, Position] = field(default_factory=dict)
    """WAL position by voter"""
    election_at: str = ""
    """when the election opened; this and `at` use the Raft leader's wall clock"""
    opened_at: str = ""
    """when the new primary was promoted, by its own wall clock"""
    lost: Lost | None = None
    """None if no acknowledged commit was lost, as far as the rules and the log can tell"""
    recovery: int = 0
    """the preceding quorum recovery (R13a); commits acknowledged just before it may be unknown to the log"""
    wrote_at: str = ""
    """when the Raft leader last saw a primary accept writes, by its wall clock; empty if it never did"""
    facts: ElectionFacts | None = None
    """None if there was no election, and before format 5"""


@frozen
class Standstill:
    """An outage that ended without a failover: the primary was unreachable, or the cluster could make no decisions."""

    at: str
    """end time, by the Raft leader's wall clock"""
    seconds: float
    code: str
    """the reason code that `explain` gave at the time (docs/reference/reason-codes.md)"""
    text: str


@frozen
class Config:
    """One version of the cluster configuration, which appliance.cluster.config parses."""

    version: int = 0
    document: Mapping[str, object] = field(default_factory=dict, hash=False)
    at: str = ""
    """when it took effect, by the Raft leader's wall clock"""
    requester: str = ""
    reason: str = ""


@frozen
class JoinToken:
    """A token that admits one new member (appliance.cluster.join_tokens). The secret itself is not stored."""

    id: str
    digest: str
    """SHA-256 of the secret, hexadecimal"""
    member: str
    role: NodeRole
    expires_unix_s: float
    used_by: str = ""
    """SHA-256 of the public key it was used with, hexadecimal; empty while unused"""


@frozen
class Order:
    """The requester, reason and time (the Raft leader's wall clock) of an operator request."""

    requester: str = ""
    reason: str = ""
    at: str = ""


BY_ITSELF = Order()


@frozen
class Event:
    """A cluster event, for operators and their tools. No rule reads it."""

    number: int
    """sequence number, the same on every node"""
    at: str
    """the proposer's wall clock; empty if unknown"""
    kind: str
    """stable event name, such as `primary.appointed` or `config.changed`"""
    subject: str
    """the affected member, operation or setting; empty for the whole cluster"""
    text: str
    requester: str = ""
    """empty for an automatic action"""
    reason: str = ""
    before: Mapping[str, Scalar] = field(default_factory=dict)
    after: Mapping[str, Scalar] = field(default_factory=dict)
    """the changed values by name, redacted and truncated"""
    seconds: float | None = None
    """time since the operation or election started, by wall clocks"""


class Right(StrEnum):
    """The scope of an API token. Each scope includes the ones before it."""

    READ = "read"
    OPERATE = "operate"
    """routine operations; cannot remove members, revoke tokens or make a host run a program"""
    ADMIN = "admin"

    def includes(self, other: "Right") -> bool:
        order = tuple(Right)
        return order.index(self) >= order.index(other)


@frozen
class RouterToken:
    """Lets routers follow the cluster, and read the verifiers of these roles."""

    id: str
    name: str
    roles: tuple[str, ...]
    digest: str
    revoked: bool = False


@frozen
class RouterTokenTerms:
    """What format 5 adds to a router token."""

    requester: str
    at: str
    sites: tuple[str, ...]
    """the clusters that the token's text names"""
    expires_unix_s: float | None = None
    """None: valid until revoked"""


@frozen
class ApiToken:
    """A token for the HTTP API. The secret itself is not stored."""

    id: str
    name: str
    digest: str
    """SHA-256 of the secret, hexadecimal"""
    right: Right
    at: str
    requester: str
    expires_unix_s: float | None = None
    """None: valid until revoked"""
