"""The public types of a replica: frozen values, events and the state machine protocol.

Nothing here depends on PySyncObj, sockets or files.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Generic, Literal, Protocol, TypeAlias, TypeVar

from raft.members import Members
from raft.refusals import Reason

if TYPE_CHECKING:
    from raft.tls import CertificateStatus, Tls

S = TypeVar("S")

COMMAND_LIMIT_BYTES = 1024 * 1024
"""A larger command is refused before it enters the log, because it must fit in one AppendEntries message."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The state machine's result for one command."""

    refused: str | None = None
    """The reason for the refusal; None if the command was applied."""


class Machine(Protocol[S]):
    """A pure and total state machine: no clock, I/O or randomness, and identical on every replica."""

    def initial(self) -> S: ...

    def objection(self, state: S, command: bytes) -> str | None:
        """Return the reason why this command should not enter the log in the current state, or None.

        Called on the proposing replica and again on the leader, so that a command the leader does not understand stays
        out of the log. `apply` decides again at the command's log position. May raise NewerVersionNeeded.
        """
        ...

    def apply(self, state: S, command: bytes) -> tuple[S, Verdict]:
        """Return the next state. Must not raise; if it does, the command counts as refused.

        The exception is NewerVersionNeeded: another version may apply the command, so the replica stops before it.
        """
        ...

    def dump(self, state: S) -> bytes:
        """Serialize a state for a snapshot. Equal states may produce different bytes."""
        ...

    def load(self, dumped: bytes) -> S:
        """Deserialize a state, including one that another version dumped in a format this version knows.

        Raise ValueError or NewerVersionNeeded otherwise.
        """
        ...


@dataclass(frozen=True, slots=True)
class Applied:
    """The command is committed and applied on this replica; `view()` reflects it from now on."""

    index: int


@dataclass(frozen=True, slots=True)
class Refused:
    """The command was not applied, and this submission never will be."""

    reason: str
    index: int | None
    """The log index at which the state machine refused it; None if it never entered the log."""


@dataclass(frozen=True, slots=True)
class Unknown:
    """The command may still commit. Check the state before retrying; a retry with the same command ID is safe."""

    reason: str


Outcome: TypeAlias = Applied | Refused | Unknown


@dataclass(frozen=True, slots=True)
class View(Generic[S]):
    """The replica's state as one immutable value. Times are CLOCK_BOOTTIME of this host."""

    state: S
    index: int
    """Log index up to which `state` has been applied."""
    term: int
    leader: str | None
    is_leader: bool
    leading_since_s: float | None
    """When this replica became leader of `term`; None when it is not leader."""
    contact_s: float | None
    """Time of the last proven contact with a majority; None before the first.

    On the leader, a majority has answered messages that were sent at or after this time. On a follower, the leader's
    last message arrived at this time.
    """


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """The identity, peers and timings of a replica."""

    cluster: str
    name: str
    directory: Path
    listen: str
    """host:port; an empty host or `*` means all addresses."""
    members: Mapping[str, str]
    """Name to advertised host:port of the founding members, including this one.

    Once the group has a membership, only this replica's own address is authoritative. The other addresses are a
    fallback for peers that cannot be reached at the address in the membership.
    """
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    heartbeat_s: float = 0.1
    compact_entries: int = 4096
    """Number of entries after a snapshot that triggers the next snapshot."""
    keep_entries: int = 1024
    """Maximum number of entries kept before the snapshot."""
    tls: Tls | None = None
    """None: traffic between members is unencrypted, and any client that reaches the port is trusted."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The consensus settings of one replica. Times are in seconds of its own clock."""

    name: str
    addresses: Mapping[str, str]
    """Name to address of the founding members. Once the group exists, it supplies this replica's advertised address."""
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    heartbeat_s: float = 0.1
    compact_entries: int = 4096
    """Number of entries after a snapshot that triggers the next one. So does journal growth of `compact_bytes`."""
    compact_bytes: int = 8 * 1024 * 1024
    keep_entries: int = 1024
    """Maximum number of entries kept before the snapshot, so that a slightly lagging follower needs no snapshot."""
    batch_bytes: int = COMMAND_LIMIT_BYTES
    part_bytes: int = 256 * 1024


Role: TypeAlias = Literal["leader", "follower", "candidate", "failed"]


@dataclass(frozen=True, slots=True)
class HeardRefusal:
    """The reason a peer gave for refusing a connection from this replica."""

    words: str
    age_s: float
    no_member: bool
    """The peer reports that this replica is not, or no longer, a member of its group."""


@dataclass(frozen=True, slots=True)
class PeerKey:
    """The public key in a peer's verified certificate, and the connection that it is used on."""

    name: str
    digest: str
    """See `certificates.key_digest`."""
    carries_log: bool
    """The connection is for Raft messages, and not for requests."""
    is_member: bool
    """The peer is in the local membership."""
    established: bool
    """The key was accepted when this connection was opened."""


@dataclass(frozen=True, slots=True)
class PeerStatus:
    name: str
    address: str
    connected: bool
    match_index: int | None
    """Highest index known to be on the peer's disk; None unless this replica is leader."""
    refusal: str | None
    """Why either side refused the connection, such as another cluster, a duplicate name or a wrong address."""
    problem: str | None
    """Why there is no connection; None while connected."""
    refused_us: HeardRefusal | None = None
    """The peer's last refusal, even if it has not been reached since; None if it accepts this replica as a member."""
    encrypted: bool | None = None
    """Whether the connection to the peer uses TLS; None while there is no connection."""
    retransmitted: int = 0
    """How many lost packets TCP has sent again on the current connections to the peer."""


@dataclass(frozen=True, slots=True)
class ReplicaStatus:
    """Status for operators and metrics. Do not base decisions on it."""

    name: str
    cluster: str
    cluster_id: str
    """Empty until the replica belongs to a group."""
    incarnation: int
    role: Role
    term: int
    leader: str | None
    commit_index: int
    applied_index: int
    first_index: int
    last_index: int
    log_bytes: int
    replica_id: str
    members: Members
    votes: bool
    """False while the membership does not list this replica as a voter (see DESIGN.md, D18)."""
    fsync_count: int
    fsync_last_s: float
    fsync_longest_s: float
    fsync_p99_s: float
    """Over the last 200 syncs."""
    fsync_total_s: float
    tick_late_s: float
    """Delay of the Raft thread's last tick."""
    tick_late_longest_s: float
    """Longest tick delay in the last minute."""
    ticks_late: int
    """Number of ticks delayed by more than 100 ms since startup."""
    failure: str | None = None
    peers: tuple[PeerStatus, ...] = field(default=())
    refusals: Mapping[Reason, int] = field(default_factory=dict)
    """Number of connections refused or dropped since startup, by reason."""
    certificate: CertificateStatus | None = None
    """None without TLS."""
    removed_by: tuple[str, ...] = ()
    """The members that report this replica as removed, if they are a majority of the other voters."""
    commit_count: int = 0
    commit_total_s: float = 0.0
    """Total time from proposal to apply, over the commands that were proposed on this replica and applied."""
    accepts_unencrypted: bool = False
    """The port accepts peers without a certificate: TLS is off, or not required."""


@dataclass(frozen=True, slots=True)
class StateApplied:
    index: int


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    leader: str | None
    term: int


@dataclass(frozen=True, slots=True)
class PeerRefused:
    peer: str
    """The member name, or the source address of an unauthenticated client."""
    reason: str


@dataclass(frozen=True, slots=True)
class Failed:
    reason: str


@dataclass(frozen=True, slots=True)
class MembersChanged:
    """A new membership is in effect. The change may not be committed yet."""

    members: Members


Event: TypeAlias = StateApplied | LeaderChanged | PeerRefused | MembersChanged | Failed
