"""Actions that the executor has started and that take time, which the next observation needs to know about."""

from dataclasses import dataclass

from appliance.ha.model.observation import NO_PROGRESS, InstanceSeen, SyncProgress
from appliance.ha.model.upgrade import UpgradeStep


@dataclass
class PendingActions:
    """The control loop's in-memory record of actions in progress.

    Losing it is harmless: a signal is then sent again.
    """

    stop_s: float | None = None
    promote_s: float | None = None
    start_refused: str = ""
    """Why the last start did not launch a postmaster. The next observation consumes it."""
    checkpointing: bool = False
    checkpoint_operation: str = ""
    """The operation that requested the current or last checkpoint."""
    checkpointed_operation: str = ""
    sync: SyncProgress = NO_PROGRESS
    opened_lsn: int | None = None
    admitted: bool = True
    checkpoint_failed_s: float | None = None
    """When the last checkpoint failed; None if it is running, succeeded, or there was none."""
    slots_failed_s: float | None = None
    """When creating slots failed; None if the last attempt succeeded."""
    slots_error: str = ""
    not_promoted: tuple[int, float, str] | None = None
    """The epoch, time and reason of a promotion that the operator's program rejected."""
    upgrade_step: UpgradeStep | None = None
    """Requested in this iteration; the upgrade service takes it."""
    _role: tuple[bool, float | None] | None = None

    def role_changed_s(self, now_s: float, *, primary: bool) -> float | None:
        """Track whether PostgreSQL runs as a primary, and return the time since that last changed."""
        if self._role is None or self._role[0] != primary:
            self._role = primary, None if self._role is None else now_s
        return None if self._role[1] is None else now_s - self._role[1]

    def look_at_gate(self, instance: InstanceSeen | None, *, runs: bool) -> None:
        """Track this postmaster's connection gate (R5a). A restarted node process uses a later LSN, which is safe."""
        if instance is not None:
            self.admitted = instance.admits
            if instance.in_recovery:
                self.opened_lsn = None
            elif self.opened_lsn is None:
                self.opened_lsn = instance.lsn
        elif not runs:
            self.admitted, self.opened_lsn = False, None
