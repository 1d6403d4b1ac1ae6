"""Actions that the executor has started and that take time, which the next observation needs to know about."""

import math
from dataclasses import dataclass

from appliance.frozen import replace
from appliance.ha.model.actions import Checkpoint, StopMode, StopPostgres
from appliance.ha.model.activity import SHORT_CHECKPOINT_S, SHRINKS_BELOW, StopEstimate, Work
from appliance.ha.model.observation import NO_PROGRESS, InstanceSeen, Observation, SyncProgress
from appliance.ha.model.upgrade import UpgradeStep

_MEASURED_S = 15.0
_DRAIN_GAP_S = 2.0
"""A stop that is not requested again within this time was given up."""


@dataclass
class PendingActions:
    """The control loop's in-memory record of actions in progress.

    Losing it is harmless: a signal is then sent again.
    """

    stop_s: float | None = None
    kill_s: float | None = None
    killed: str = ""
    killed_in: Work | None = None
    promote_s: float | None = None
    start_refused: str = ""
    """Why the last start did not launch a postmaster. The next observation consumes it."""
    checkpointing: bool = False
    checkpoint: Checkpoint | None = None
    """The current or last requested checkpoint."""
    checkpointed_operation: str = ""
    sync: SyncProgress = NO_PROGRESS
    opened_lsn: int | None = None
    admitted: bool = True
    checkpoint_failed_s: float | None = None
    """When the last checkpoint failed; None if it is running, succeeded, or there was none."""
    checkpoint_error: str = ""
    slots_failed_s: float | None = None
    """When creating slots failed; None if the last attempt succeeded."""
    slots_error: str = ""
    not_promoted: tuple[int, float, str] | None = None
    """The epoch, time and reason of a promotion that the operator's program rejected."""
    upgrade_step: UpgradeStep | None = None
    """Requested in this iteration; the upgrade service takes it."""
    _role: tuple[bool, float | None] | None = None
    _checkpoint_s: float = -math.inf
    """When the requested checkpoint began or, once it has ended, when it did."""
    _series: str | None = None
    _took_s: float = math.inf
    """The duration of the last checkpoint of that series."""
    _drain_began_s: float = 0.0
    _drain_seen_s: float = 0.0

    def draining(self, now_s: float) -> float:
        """Record that a stop waits for the poolers, and return for how long it has."""
        if now_s - self._drain_seen_s > _DRAIN_GAP_S:
            self._drain_began_s = now_s
        self._drain_seen_s = now_s
        return now_s - self._drain_began_s

    def stopping(self, action: StopPostgres, now_s: float) -> None:
        if self.stop_s is None:
            self.stop_s, self.kill_s, self.killed = now_s, None, ""
            self.killed_in = None
        if action.mode is not StopMode.FAST and self.kill_s is None:
            self.kill_s, self.killed = now_s, action.cause
            self.killed_in = action.interrupts

    def checkpoint_began(self, action: Checkpoint, now_s: float) -> None:
        if action.repeat and action.operation != self._series:
            self._series, self._took_s = action.operation, math.inf
        self.checkpointing, self.checkpoint, self._checkpoint_s = True, action, now_s
        self.checkpoint_failed_s = None

    def checkpoint_ended(self, now_s: float) -> None:
        """Record a successful checkpoint."""
        assert self.checkpoint is not None
        took_s, self._checkpoint_s = now_s - self._checkpoint_s, now_s
        if not (self.checkpoint.repeat and SHORT_CHECKPOINT_S < took_s < SHRINKS_BELOW * self._took_s):
            self.checkpointed_operation = self.checkpoint.operation
        if self.checkpoint.repeat:
            self._took_s = took_s

    def with_stop(self, observation: Observation, now_s: float) -> Observation:
        """Add what is known of a planned stop. The last checkpoint of its series predicts the shutdown."""
        if self.stop_s is not None:
            observation = replace(observation, drained_s=self._drain_seen_s - self._drain_began_s)
        age_s = now_s - self._checkpoint_s
        ready = self.checkpointed_operation == self._series and (self.checkpointing or age_s < _MEASURED_S)
        if not (self.kill_s is not None or self.checkpointed_operation):
            return observation
        return replace(
            observation,
            killed=self.killed,
            killed_in=self.killed_in,
            killed_s=None if self.kill_s is None or self.stop_s is None else now_s - self.kill_s,
            checkpointed_s=age_s,
            stop_estimate=StopEstimate(0.0, round(self._took_s, 1)) if ready else observation.stop_estimate,
        )

    def role_changed_s(self, now_s: float, *, primary: bool) -> float | None:
        """Track whether PostgreSQL runs as a primary, and return the time since that last changed."""
        if self._role is None or self._role[0] != primary:
            self._role = primary, None if self._role is None else now_s
        return None if self._role[1] is None else now_s - self._role[1]

    def track_gate(self, instance: InstanceSeen | None, *, runs: bool) -> None:
        """Track this postmaster's connection gate (R5a). A restarted node process uses a later LSN, which is safe."""
        if instance is not None:
            self.admitted = instance.admits
            if instance.in_recovery:
                self.opened_lsn = None
            elif self.opened_lsn is None:
                self.opened_lsn = instance.lsn
        elif not runs:
            self.admitted, self.opened_lsn = False, None
