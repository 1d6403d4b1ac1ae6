"""The wall-clock time for steps that delete or revoke by age. One member's wrong clock must not bring them forward."""

from statistics import median_low

from appliance.ha.election.clock_drift import WALL_LIMIT_S
from appliance.status.snapshot import NodeSnapshot

CONFIRM_S = 60.0
"""The Raft leader's comparison of the clocks reaches a member seconds after a jump, so a jump must last this long."""


class MajorityClock:
    """Follows the time that most members' clocks have reached. With two members, that is the earlier one."""

    def __init__(self) -> None:
        self._boot_unix_s: float | None = None
        self._jumped_s: float | None = None

    def boot_unix_s(self, snapshot: NodeSnapshot) -> float | None:
        """Return the time at which CLOCK_BOOTTIME was 0, or None until the clocks have been compared."""
        found, known = _compared_boot_unix_s(snapshot), self._boot_unix_s
        if found is None:
            return known
        if known is not None and found > known + WALL_LIMIT_S:
            if self._jumped_s is None:
                self._jumped_s = snapshot.taken_s
            if snapshot.taken_s - self._jumped_s < CONFIRM_S:
                return known
        self._boot_unix_s = found
        self._jumped_s = None
        return found

    def has_reached(self, snapshot: NodeSnapshot, unix_s: float) -> bool:
        now_s = self.now_s(snapshot)
        return now_s is not None and now_s >= unix_s

    def now_s(self, snapshot: NodeSnapshot) -> float | None:
        boot_unix_s = self.boot_unix_s(snapshot)
        return None if boot_unix_s is None else boot_unix_s + snapshot.taken_s


def _compared_boot_unix_s(snapshot: NodeSnapshot) -> float | None:
    own_s = snapshot.wall_time - snapshot.taken_s
    clocks = {name: seen.clock for name, seen in snapshot.reports.items() if name in snapshot.state.members}
    ahead_s = {name: clock.wall_ahead_s for name, clock in clocks.items() if clock is not None}
    if snapshot.node in ahead_s and len(ahead_s) > 1:
        return own_s - ahead_s[snapshot.node] + median_low(ahead_s.values())
    # A cluster with one voter keeps working however long its other members stay away.
    voters = {name for name, peer in snapshot.raft.members.items() if peer.role == "voter"}
    return own_s if voters == {snapshot.node} else None
