"""Work of PostgreSQL that grows with the database, and whether it progresses.

Outside fencing, such work is ended only when it stands still, or when that brings writes back sooner and loses nothing.
"""

from enum import StrEnum

from appliance.frozen import frozen

STALL_LIMIT_S = 60.0
"""Work without any progress for this long is taken for hung, where ending it costs a crash recovery or a copy."""


class Work(StrEnum):
    CHECKPOINT = "checkpoint"
    """a checkpoint or restartpoint that the node has requested"""
    SHUTDOWN = "shutdown"
    RECOVERY = "recovery"
    """the startup process runs, and the server does not answer SQL"""
    REPLAY = "replay"
    """a standby that answers SQL has WAL left to replay, or is being promoted"""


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

    @property
    def left_s(self) -> float | None:
        """The time left at the average rate so far; None: unknown."""
        if not self.done_bytes or self.total_bytes is None or self.total_bytes < self.done_bytes:
            return None
        return self.seconds * (self.total_bytes - self.done_bytes) / self.done_bytes


def progresses(activity: Activity | None, limit_s: float = STALL_LIMIT_S) -> bool:
    """Return whether PostgreSQL has work that advanced within `limit_s`."""
    return activity is not None and activity.stalled_s <= limit_s


@frozen
class StopEstimate:
    """What a planned stop of this server would take, from the rates that its node has measured."""

    checkpoints_s: float
    """the checkpoints before the stop, during which clients still write"""
    shutdown_s: float
    """the shutdown after those checkpoints"""
