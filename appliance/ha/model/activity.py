"""Work of PostgreSQL that grows with the database, and whether it progresses.

Outside fencing, such work is ended only when it stands still, or when that brings writes back sooner and loses nothing.
"""

from enum import StrEnum

from appliance.frozen import frozen

STALL_LIMIT_S = 60.0
"""Work without any progress for this long is taken for hung, where ending it costs a crash recovery or a copy."""
SHORT_CHECKPOINT_S = 1.0
SHRINKS_BELOW = 0.8
"""Checkpoints before a stop are repeated until one is short, or takes this share of the one before it."""
_NAMED_SESSIONS = 2


class Work(StrEnum):
    CHECKPOINT = "checkpoint"
    """a checkpoint or restartpoint that the node has requested"""
    SHUTDOWN = "shutdown"
    RECOVERY = "recovery"
    """the startup process runs, and the server does not answer SQL"""
    REPLAY = "replay"
    """a standby that answers SQL has WAL left to replay, or is being promoted"""


@frozen
class Session:
    pid: int
    name: str
    """its process title: role, database, client address and kind of command, but no statement text"""


def describe_sessions(sessions: tuple[Session, ...]) -> str:
    more = " and others" if len(sessions) > _NAMED_SESSIONS else ""
    return ", ".join(f"session {each.pid} ({each.name})" for each in sessions[:_NAMED_SESSIONS]) + more


@frozen
class Activity:
    """What PostgreSQL is working on. The evidence comes from its processes, and needs no SQL."""

    work: Work
    seconds: float
    """since this work began"""
    stalled_s: float = 0.0
    """since its last progress"""
    done_bytes: int = 0
    total_bytes: int | None = None
    """an estimate; null: unknown"""
    busy: bool = False
    """one of its processes runs or waits for a disk"""
    awaits_wal: bool = False
    """the startup process may have waited for more WAL within STALL_LIMIT_S, and has not advanced since"""
    lacks_standby: bool = False
    """a shutdown waits for commits (R5b) and has no walsender; it accepts neither connections nor a reload"""
    clients: tuple[Session, ...] = ()
    """the oldest sessions that a shutdown has told to exit, and still waits for; `stalled_s` ignores their work"""
    clients_stalled_s: float | None = None
    """since one of these sessions last advanced, as it does in dropping its temporary tables; null: none has"""
    consumers: tuple[Session, ...] = ()
    """the walsenders that hold up a shutdown, because their peers read nothing"""
    idle_consumers: tuple[Session, ...] = ()
    """the walsenders of other clients than members that have nothing to send"""
    stuck_members: tuple[Session, ...] = ()
    """like `consumers`, but of members and linked sites, which may need the rest of the WAL"""
    sent_all: bool = False
    """in a shutdown: the walsender of some member has nothing left to send"""

    @property
    def left_s(self) -> float | None:
        """The time left at the average rate so far; None: unknown."""
        if not self.done_bytes or self.total_bytes is None or self.total_bytes < self.done_bytes:
            return None
        return self.seconds * (self.total_bytes - self.done_bytes) / self.done_bytes

    @property
    def standstill_s(self) -> float:
        """The time since any of its processes advanced, sessions included."""
        if self.clients_stalled_s is None:
            return self.stalled_s
        return min(self.stalled_s, self.clients_stalled_s)

    @property
    def holders(self) -> tuple[Session, ...]:
        """The sessions that a shutdown waits for now. It turns to the walsenders when the clients have exited."""
        return self.clients or self.consumers + self.stuck_members

    def __str__(self) -> str:
        parts = [f"{self.work} running for {self.seconds:.0f} s"]
        if self.holders:
            parts.append(f"held up by {describe_sessions(self.holders)}")
        elif self.left_s is not None and self.total_bytes:
            share = f"{100 * self.done_bytes / self.total_bytes:.0f} % of about {self.total_bytes / 2**20:.0f} MiB"
            parts += [share, f"{self.left_s:.0f} s left" if self.left_s < 120 else f"{self.left_s / 60:.0f} min left"]
        elif self.done_bytes:
            parts.append(f"{self.done_bytes / 2**20:.1f} MiB done")
        if self.standstill_s > 3:
            parts.append(f"no progress for {self.standstill_s:.0f} s")
        return ", ".join(parts)


def progresses(activity: Activity | None, limit_s: float = STALL_LIMIT_S) -> bool:
    """Return whether PostgreSQL has work that advanced within `limit_s`."""
    return activity is not None and activity.standstill_s <= limit_s


def is_working(activity: Activity | None, blocked_s: float) -> bool:
    """Return whether it progresses, with the shorter limit `blocked_s` if no process runs or waits for a disk."""
    return activity is not None and progresses(activity, STALL_LIMIT_S if activity.busy else blocked_s)


@frozen
class StopEstimate:
    """What a planned stop of this server would take, from the rates that its node has measured."""

    checkpoints_s: float
    """the checkpoints before the stop, during which clients still write"""
    shutdown_s: float
    """the shutdown after those checkpoints"""
    unlogged_s: float = 0.0
    """the part of the shutdown that unlogged relations take if they are dirty"""
