"""The actions that `decide` can request from the executor. Each is frozen, and safe to repeat or interrupt."""

from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar

from appliance.cluster.commands import Command
from appliance.cluster.defects import Defect


class StopMode(StrEnum):
    FAST = "fast"
    IMMEDIATE = "immediate"
    KILL = "kill"
    """an immediate shutdown, then SIGKILL for whatever is left, because a stuck postmaster forwards no signals"""


@dataclass(frozen=True, slots=True)
class StopPostgres:
    mode: StopMode


@dataclass(frozen=True, slots=True)
class EndStray:
    """Immediately stop a postmaster that has no guard."""

    pid: int


@dataclass(frozen=True, slots=True)
class StartPrimary:
    """Start as the primary of `epoch`; the guard is armed with its lease before PostgreSQL runs (R4)."""

    epoch: int


@dataclass(frozen=True, slots=True)
class StartStandby:
    """Start read-only; `upstream` is a member's name, or empty for none."""

    upstream: str


@dataclass(frozen=True, slots=True)
class Follow:
    """Point a running standby at `upstream` with a reload; empty: receive no WAL at all (R6)."""

    upstream: str


@dataclass(frozen=True, slots=True)
class EndApplications:
    """Terminate the client sessions that connected before the gate closed (R5a)."""


@dataclass(frozen=True, slots=True)
class FreeReplay:
    """Unblock WAL replay on a standby: resume paused replay, and terminate the sessions that it waits for."""


@dataclass(frozen=True, slots=True)
class Promote:
    """Promote to primary on the assigned timeline (R14)."""

    epoch: int
    timeline: int


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Run a checkpoint in the background, and record its purpose when it has finished."""

    operation: str = ""
    sync_version: int = 0


@dataclass(frozen=True, slots=True)
class Pledge:
    """Write and fsync the pledge before any other step of that election (R6)."""

    election: int


@dataclass(frozen=True, slots=True)
class NoteFenced:
    """Remember that this epoch is over for this node (R4)."""

    epoch: int


@dataclass(frozen=True, slots=True)
class NoteNeedsClone:
    """Record that a clone is needed because a rewind would not help (R15), or clear that mark."""

    needed: bool = True


@dataclass(frozen=True, slots=True)
class BeginNotes:
    """Move the local state (notes.json) to the current history (R13a)."""

    recovery: int
    keep: bool
    """keep the contents; otherwise the file is renamed, and so is the guard's fence record"""


@dataclass(frozen=True, slots=True)
class MarkDirectory:
    """Write this recovery number and data directory ID into the data directory (R13a)."""

    incarnation: str
    recovery: int


@dataclass(frozen=True, slots=True)
class Propose:
    command: Command


@dataclass(frozen=True, slots=True)
class Initialise:
    """Run initdb and create the roles and the first database, as a job."""


@dataclass(frozen=True, slots=True)
class Clone:
    source: str


@dataclass(frozen=True, slots=True)
class Rewind:
    source: str
    timeline: int
    """the source's timeline; the rewind waits for the source's first checkpoint on it (R15)"""


@dataclass(frozen=True, slots=True)
class FinishJob:
    """Process a job's result: a new data directory ID, or the need for a clone."""


@dataclass(frozen=True, slots=True)
class DiscardReplaced:
    """Remove the directory that a clone replaced, as a job (R12)."""


@dataclass(frozen=True, slots=True)
class ForgetIncarnation:
    """Remove the data directory ID from disk, so that the directory can no longer vote (R13)."""


@dataclass(frozen=True, slots=True)
class RenewIncarnation:
    """Give the directory a new ID, as if it had just been copied (R13).

    It belongs to the member again, but inherits none of the guarantees of the old ID.
    """


@dataclass(frozen=True, slots=True)
class SettleHistory:
    """Remove timelines without WAL from the new primary's history file, before any standby reads it (R14)."""

    timeline: int


@dataclass(frozen=True, slots=True)
class ShowSync:
    """Ask on a new connection whether this synchronous version is loaded (R8)."""

    version: int


@dataclass(frozen=True, slots=True)
class MarkWal:
    """Write a WAL record, flush it locally without waiting for a standby, and remember the end of WAL (R8)."""

    version: int
    first: bool


@dataclass(frozen=True, slots=True)
class MendRoles:
    """Restore the appliance's own roles, with the passwords that the nodes have."""


@dataclass(frozen=True, slots=True)
class EndSenders:
    """Terminate these members' walsenders. A standby that reconnects gets one with the current settings (R8)."""

    members: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class EndWalsenders:
    """Terminate walsenders that serve no member (R7b)."""

    pids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class EndReceiver:
    """Terminate a WAL receiver that a blocked startup process does not stop (R6)."""

    pid: int
    resume: bool = False
    """also if the process is suspended"""


@dataclass(frozen=True, slots=True)
class SynchronizeSubscriptions:
    """Make these subscriptions wait for the synchronous standbys (R7b)."""

    subscriptions: tuple[tuple[str, str], ...]
    """database and name"""


@dataclass(frozen=True, slots=True)
class ApplySettings:
    """Render the configuration and reload."""


@dataclass(frozen=True, slots=True)
class Disarm:
    """Record that the primary is unguarded, then remove the guard's deadline (R17)."""

    epoch: int


@dataclass(frozen=True, slots=True)
class Arm:
    """Restore the guard's deadline from the lease of this epoch (R17)."""

    epoch: int


class FeatureAction:
    """Base of the frozen dataclasses in appliance/features/. The executor finds their handlers by type."""

    __slots__ = ()
    needs_disk: ClassVar[bool] = False
    """It writes to PostgreSQL's disk, so it is postponed while that disk hangs."""
    held_in_pause: ClassVar[bool] = False
    """It is postponed while the cluster is paused (R17)."""


Action = (
    StopPostgres
    | EndStray
    | StartPrimary
    | StartStandby
    | Follow
    | EndApplications
    | FreeReplay
    | Promote
    | Checkpoint
    | Pledge
    | NoteFenced
    | NoteNeedsClone
    | BeginNotes
    | MarkDirectory
    | Propose
    | Initialise
    | Clone
    | Rewind
    | FinishJob
    | DiscardReplaced
    | ForgetIncarnation
    | RenewIncarnation
    | SettleHistory
    | ShowSync
    | MarkWal
    | EndSenders
    | EndWalsenders
    | EndReceiver
    | SynchronizeSubscriptions
    | MendRoles
    | ApplySettings
    | Disarm
    | Arm
    | FeatureAction
)


@dataclass(frozen=True, slots=True)
class Decision:
    because: str
    """the reason, which is logged and shown in `status` as the member's activity; no code parses it"""
    actions: tuple[Action, ...] = ()
    rule: str = ""
    defects: tuple[Defect, ...] = ()
    halted: bool = False
    """a rule has raised while PostgreSQL is stopped, so this node starts nothing and renews no lease"""
