"""The deadline at which the guard stops PostgreSQL, and which epochs may still set it (safety.md R4).

There is no I/O and no clock here, so the cluster simulation runs this code too.
"""

from typing import NamedTuple


class Deadline(NamedTuple):
    """When the postmaster must stop, in which epoch, and how long after SIGQUIT it gets SIGKILL."""

    epoch: int
    at_s: float
    half_margin_s: float
    reads_until_s: float | None = None
    """the end of the read lease (R9a); None: statements never wait"""

    def has_passed(self, now_s: float) -> bool:
        return now_s >= self.at_s


class Refused(Exception):  # noqa: N818  an answer, not a fault
    """A refused request, with a machine-readable code and a message."""

    def __init__(self, code: str, because: str) -> None:
        super().__init__(because)
        self.code = code


class HeldDeadline:
    """The guard's single deadline, if any. Epochs never decrease, and a fenced epoch never resumes."""

    __slots__ = ("_lowest_epoch", "deadline", "fenced_epoch")

    def __init__(self, fenced_epoch: int | None) -> None:
        self._lowest_epoch = 0
        self.deadline: Deadline | None = None
        self.fenced_epoch = fenced_epoch
        """The epoch of the last fence. An earlier guard's fence blocks no epoch here: the node's local state does that,
        and a new cluster starts at epoch 1."""

    def hold(self, deadline: Deadline | None) -> None:
        """Replace the deadline. If its epoch is over, raise Refused and change nothing."""
        if deadline is not None:
            if deadline.epoch < self._lowest_epoch:
                raise self._refusal_of(deadline.epoch)
            self._lowest_epoch = deadline.epoch
        self.deadline = deadline

    def _refusal_of(self, epoch: int) -> Refused:
        if epoch == self.fenced_epoch:
            return Refused("fenced", f"epoch {epoch} was fenced and cannot be resumed")
        return Refused("old_epoch", f"epoch {epoch} is over; the lowest valid epoch is {self._lowest_epoch}")

    def expire(self, now_s: float, *, alive: bool) -> Deadline | None:
        """Clear and return a deadline that has passed. If the postmaster is alive, that is a fence."""
        passed = self.deadline
        if passed is None or not passed.has_passed(now_s):
            return None
        self.deadline = None
        if alive:
            self._lowest_epoch = passed.epoch + 1
            self.fenced_epoch = passed.epoch
        return passed
