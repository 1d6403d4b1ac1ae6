"""The closed union of commands: everything that can change the replicated cluster state.

A command carries every ID, time and random value it needs, so `apply` is deterministic. It also names the epoch,
election or version that its proposer saw, and `apply` refuses it if that has changed.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Any, ClassVar, cast

from appliance.cluster.access.commands import AccessCommand
from appliance.cluster.activity.commands import ActivityCommand
from appliance.cluster.adoption.commands import AdoptionCommand
from appliance.cluster.archive_replay.commands import ReplayCommand
from appliance.cluster.backup.commands import BackupCommand
from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.causes import PrimaryStop
from appliance.cluster.citus.commands import CitusCommand
from appliance.cluster.declared.commands import DropCommand
from appliance.cluster.integrity.commands import IntegrityCommand
from appliance.cluster.joint.commands import JointCommand
from appliance.cluster.links.commands import LinkCommand
from appliance.cluster.records import (
    BY_ITSELF,
    AcceptedLoss,
    ApiToken,
    ElectionFacts,
    JoinToken,
    OperationKind,
    Order,
    Phase,
    Receipt,
    RestartWish,
    RouterToken,
    RouterTokenTerms,
    Standstill,
)
from appliance.cluster.sites.commands import SiteCommand
from appliance.cluster.slots.commands import SlotCommand
from appliance.cluster.standby.commands import StandbyCommand
from appliance.cluster.upgrade.commands import UpgradeCommand
from appliance.cluster.values import Member, Position, Reached, Rest, Scalar, SyncSet, Vote
from appliance.cluster.zones.commands import ZoneCommand
from appliance.frozen import frozen, replace


@frozen
class Announce:
    """Register a node, or update its addresses, tags or role."""

    member: Member
    at: str = ""


@frozen
class RemoveMember:
    """Remove a member. The Raft leader then removes its peer from the Raft group.

    A synchronous standby is only marked as leaving. It is removed once no synchronous set names it (R13).
    """

    node: str
    order: Order = BY_ITSELF


@frozen
class BeginBootstrap:
    """Choose the one node that may run initdb, and store the first configuration."""

    cluster: str
    node: str
    document: Mapping[str, object]
    operation: str = ""
    """request ID, by which the requester recognizes a failure"""
    order: Order = field(default_factory=Order)


@frozen
class BootstrapFromBackup:
    """Begin a bootstrap that restores another cluster's backup instead of running initdb."""

    begin: BeginBootstrap
    plan: RestorePlan


@frozen
class BootstrapDamaged(BootstrapFromBackup):
    """The bootstrap goes on although a restored database cannot be opened."""

    since_format: ClassVar[int] = 3


@frozen
class BootstrapWithOptions(BootstrapFromBackup):
    """A bootstrap from a backup, with the options for a cluster that replaces a lost one."""

    since_format: ClassVar[int] = 5
    allow_damage: bool = False
    keep_passwords: bool = False
    repository_time_s: int = 0


@frozen
class AbandonBootstrap:
    """Abort a bootstrap before the cluster has accepted connections. Another bootstrap may then start."""

    node: str
    reason: str


@frozen
class FinishBootstrap:
    """Record the first data directory. Its node becomes the primary of epoch 1."""

    node: str
    system_identifier: str
    incarnation: str
    position: Position
    at: str


@frozen
class Depose:
    """Revoke the lease: the Raft leader confirmed no renewal of `epoch` for a full ttl (R3)."""

    epoch: int
    reason: str
    at: str = ""


@frozen
class Release:
    """Release the lease of `epoch` after its holder stopped PostgreSQL (R11) or was fenced (R4)."""

    epoch: int
    node: str
    reason: str
    position: Position | None = None
    """true end of its WAL after a clean shutdown; None when it is not known"""
    at: str = ""


@frozen
class ReleaseWithCause(Release):
    since_format: ClassVar[int] = 5
    stop: PrimaryStop = field(default_factory=PrimaryStop)


@frozen
class OpenElection:
    number: int
    epoch: int
    """the epoch that this election is to replace"""
    reason: str
    target: str = ""
    last_known: Position | None = None
    """the coordinator's last report from the primary, if newer than the state's"""
    last_known_at: str = ""
    at: str = ""


@frozen
class Appoint:
    """Make `node` the primary of epoch `election`. `apply` evaluates R7 and R10 on `votes`."""

    election: int
    node: str
    votes: tuple[Vote, ...]
    timeline: int
    wanted: SyncSet
    """the new primary's synchronous set, in force from its first commit (R7a)"""
    reason: str
    at: str
    wrote_at: str = ""


@frozen
class AppointWithFacts(Appoint):
    """Also keep `facts` in the history. They have no part in the election's safety."""

    since_format: ClassVar[int] = 5
    facts: ElectionFacts = field(default_factory=ElectionFacts)


@frozen
class Promoted:
    """Record that the elected node was promoted. Its timeline branched from `parent` at `switch_lsn` (R14)."""

    epoch: int
    node: str
    timeline: int
    parent: int
    switch_lsn: int
    at: str = ""
    before: tuple[Position, ...] = ()
    """where each ancestor of `parent` ended, oldest first; covers promotions that never reached the Raft log"""


@frozen
class ChangeSync:
    """Change the synchronous set. The old and new sets both count until the change is finalized (R8)."""

    epoch: int
    version: int
    """the next version number"""
    wanted: SyncSet


@frozen
class FinaliseSync:
    """Finalize a synchronous set, so that it alone counts.

    The primary of `epoch` has verified that every commit waits for this version's set, and that its members have all
    previously acknowledged commits (R8, a to d).
    """

    epoch: int
    version: int
    at: str = ""


@frozen
class NotePosition:
    """Record the primary's WAL position every few seconds, for the lag limit of R10."""

    epoch: int
    position: Position
    at: str = ""
    """wall-clock time of the primary's report"""


@frozen
class NoteProgress:
    """Replaces NotePosition from format 2 on, and adds how far each member's WAL reaches (R13b)."""

    epoch: int
    position: Position
    reached: Mapping[str, Reached]
    at: str = ""


@frozen
class Rebuild:
    """`node` is about to rewind, clone or empty its data directory (R13)."""

    node: str
    at: str = ""


@frozen
class Rebuilt:
    """`node` has a complete data directory again, a new incarnation (R13)."""

    node: str
    incarnation: str
    at: str = ""


@frozen
class Recovered:
    """Record a quorum recovery: the majority is permanently lost and a minority continues (R13a).

    `raft recover` writes it together with the new Raft cluster generation, so it precedes every later log entry and
    reaches every peer of that generation.
    """

    number: int
    kept: Mapping[str, str]
    """data directory ID by member"""
    at: str = ""


@frozen
class SetConfig:
    expected_version: int
    document: Mapping[str, object]
    at: str = ""
    requester: str = ""
    reason: str = ""


@frozen
class StartOperation:
    id: str
    kind: OperationKind
    requester: str
    reason: str
    target: str
    epoch: int
    at: str
    allow_data_loss: bool = False
    accepted: AcceptedLoss | None = None
    """the data loss that the operator was shown and accepted"""
    members: tuple[str, ...] = ()
    """for a restart or reinitialization: the members to process, in order"""
    rolling: bool = False
    """switch over instead of restarting the primary in place"""
    due_unix_s: float | None = None
    """scheduled start time; None starts immediately"""
    wish: RestartWish | None = None
    """for a restart or reload; with `due_unix_s` it replaces `members`, which are selected at the start time"""
    source: str = ""
    """for a reinitialization: the member to take the base backup from; empty selects by tags"""


@frozen
class AdvanceOperation:
    id: str
    phase: Phase
    at: str
    detail: str = ""


@frozen
class BeginScheduled:
    """Start a scheduled operation. `members` is as in StartOperation, selected from the current state."""

    id: str
    epoch: int
    at: str
    members: tuple[str, ...] = ()
    rolling: bool = False


@frozen
class BeginScheduledTo(BeginScheduled):
    """Start a scheduled switchover with a target that was selected at the start time."""

    since_format: ClassVar[int] = 4
    target: str = ""


@frozen
class BeginStep:
    """Start a member's step. `replaces` identifies the process, configuration or data directory to replace."""

    id: str
    member: str
    replaces: str
    at: str


@frozen
class EndStep:
    """Finish a member's step: the process, configuration or data directory has been replaced."""

    id: str
    member: str
    at: str
    detail: str = ""


@frozen
class EndStepWithKill(EndStep):
    since_format: ClassVar[int] = 5
    killed: str = ""
    """see `Step.killed`"""


@frozen
class CancelOperation:
    """Cancel an operation. No new step starts, but a member finishes the work it has started."""

    id: str
    requester: str
    at: str
    reason: str = ""


@frozen
class SetPause:
    """Pause or resume automatic failover and restarts (R17)."""

    pause: Rest | None
    order: Order = BY_ITSELF


@frozen
class SetGuarded:
    """Record that this epoch's primary is about to run without a lease deadline, or has one again (R17)."""

    epoch: int
    guarded: bool
    pauses: int = 0
    """`ClusterState.pauses` as the proposer saw it"""


@frozen
class SetMaintenance:
    node: str
    maintenance: Rest | None
    order: Order = BY_ITSELF


@frozen
class SetTags:
    """Override tags from the member's node.yml. None removes an override."""

    node: str
    tags: Mapping[str, Scalar | None]
    order: Order = BY_ITSELF


@frozen
class AddApiToken:
    token: ApiToken
    now_unix_s: float
    """tokens that have expired by this time are dropped"""


@frozen
class SetRouterToken:
    """Add a token, or revoke it."""

    since_format: ClassVar[int] = 4
    token: RouterToken
    order: Order


@frozen
class AddRouterToken(SetRouterToken):
    since_format: ClassVar[int] = 5
    terms: RouterTokenTerms


@frozen
class RequireSessionModule:
    """Only in logs of 0.6.0. No rule reads its result."""

    since_format: ClassVar[int] = 6
    required: bool


@frozen
class DropApiToken:
    id: str
    order: Order = BY_ITSELF


@frozen
class IssueToken:
    """Issue a join token."""

    token: JoinToken
    now_unix_s: float


@frozen
class InviteMember(IssueToken):
    """Also record an event with the requester."""

    since_format: ClassVar[int] = 5
    order: Order


@frozen
class UseToken:
    """Redeem a join token with its secret and the public key that the node's certificate will be issued for."""

    id: str
    digest: str
    member: str
    key: str
    now_unix_s: float


@frozen
class RevokeToken:
    id: str


@frozen
class NoteTold:
    """Record that events up to this number were delivered to the webhooks and the log."""

    number: int


@frozen
class NoteStandstill:
    """Record why an outage caused no failover. The history covers only primary elections."""

    standstill: Standstill


@frozen
class RaiseFormat:
    """Enable a format that every member supports. A node that does not support it stops at this entry."""

    format: int


@frozen
class StartUnheld:
    """Start a Citus worker's switchover for which the coordinator holds no statements."""

    start: StartOperation


@frozen
class Requested:
    """Apply a request's own command, and keep the request. `apply` does not interpret the arguments."""

    since_format: ClassVar[int] = 4
    receipt: Receipt
    arguments: Mapping[str, object] = field(hash=False)
    command: str
    """encoded"""


Command = (
    Announce
    | RemoveMember
    | BeginBootstrap
    | AbandonBootstrap
    | FinishBootstrap
    | Depose
    | Release
    | OpenElection
    | Appoint
    | Promoted
    | ChangeSync
    | FinaliseSync
    | NotePosition
    | NoteProgress
    | NoteStandstill
    | NoteTold
    | Rebuild
    | Rebuilt
    | Recovered
    | SetConfig
    | StartOperation
    | AdvanceOperation
    | BeginScheduled
    | BeginStep
    | EndStep
    | CancelOperation
    | SetPause
    | SetGuarded
    | SetMaintenance
    | SetTags
    | AddApiToken
    | DropApiToken
    | IssueToken
    | UseToken
    | RevokeToken
    | RaiseFormat
    | BootstrapFromBackup
    | BootstrapDamaged
    | BootstrapWithOptions
    | BackupCommand
    | IntegrityCommand
    | AdoptionCommand
    | SlotCommand
    | UpgradeCommand
    | ZoneCommand
    | StandbyCommand
    | LinkCommand
    | SiteCommand
    | StartUnheld
    | CitusCommand
    | DropCommand
    | JointCommand
    | Requested
    | BeginScheduledTo
    | SetRouterToken
    | ReleaseWithCause
    | AppointWithFacts
    | EndStepWithKill
    | AddRouterToken
    | InviteMember
    | AccessCommand
    | ActivityCommand
    | ReplayCommand
    | RequireSessionModule
)


def stamped(command: Command, at: str) -> Command:
    """Fill in the command's `at` if it is empty. The time is for the event history; no rule reads it."""
    if getattr(command, "at", None) != "":
        return command
    untimed: Any = command
    return cast("Command", replace(untimed, at=at))
