"""The holder's side of the lease (R3). It counts on this host's clock, from before the renewal was requested."""

import math

from appliance.cluster.config import Policy
from appliance.frozen import frozen, replace
from appliance.guard.client import Deadline, GuardStatus
from appliance.ha.model import read_lease
from appliance.ha.model.observation import LeaseSeen


@frozen
class Lease:
    epoch: int
    until_s: float
    """CLOCK_BOOTTIME"""
    adopted: bool = False
    reads_until_s: float = 0.0
    """the end of the read lease (R9a)"""
    unopposed_until_s: float = 0.0
    """no other member can collect enough votes before this, so it extends the read lease"""

    def seen(self, now_s: float) -> LeaseSeen:
        return LeaseSeen(self.epoch, self.until_s - now_s, self.adopted)

    def renewed(
        self, epoch: int, asked_s: float, policy: Policy, grant_s: float | None = None, limit_s: float = math.inf
    ) -> "Lease":
        """Return the lease after a request sent at `asked_s` was confirmed. It never shortens within an epoch."""
        until_s = min(asked_s + policy.lease_s, limit_s)
        reads_until_s = asked_s + read_lease.trusted_s(grant_s, policy)
        if epoch == self.epoch:
            until_s = max(self.until_s, until_s)
            reads_until_s = max(self.reads_until_s, reads_until_s)
        return replace(self, epoch=epoch, until_s=until_s, adopted=False, reads_until_s=reads_until_s)

    def deadline(self, policy: Policy) -> Deadline:
        """Return when the guard must stop PostgreSQL: a safety margin before the lease expires (R4)."""
        reads_until_s = min(self.until_s, max(self.reads_until_s, self.unopposed_until_s))
        return Deadline(self.epoch, self.until_s - policy.guard_margin_s, policy.guard_margin_s / 2, reads_until_s)


NO_LEASE = Lease(0, 0.0)


def adopted(status: GuardStatus) -> Lease:
    """Return the lease of an earlier node process, ending at its guard's deadline.

    The margin after the deadline is omitted. This process has not read the log yet, so it does not know the margin that
    was in force, and a guess could extend the lease.
    """
    if status.deadline_s is None or status.deadline_epoch is None:
        return NO_LEASE
    return Lease(status.deadline_epoch, status.deadline_s, adopted=True)
