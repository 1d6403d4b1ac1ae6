"""Verify on the running PostgreSQL that commits are as durable as the cluster state assumes (R7b)."""

from appliance.cluster.config import Policy
from appliance.ha.model.observation import Durability
from appliance.node.instance.watches.confirmations import ConfirmationWatch
from appliance.postgres.client import durability, local_confirmer
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.settings import NOBODY
from appliance.postgres.util.errors import PostgresError

CHECK_S = 1.0
QUIET_S = 0.7
"""A failover is a quick series of reloads, and then a standby connects. Checks wait for its end."""
_VALID_S = 10.0


class DurabilityWatch:
    """Used by the control loop only."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._confirmations = ConfirmationWatch(monitor)
        self._blocked = False
        self._loaded: tuple[object, float] = (None, 0.0)
        self._checked: object = None
        self._tried_s = self._verified_s = -_VALID_S
        self._exceptions: tuple[str, ...] | None = None
        self.unsafe_settings: dict[str, str] = {}
        self.problem = ""
        self.seen: Durability | None = None
        """Set on a primary only; None if not verified."""
        self.weak_subscriptions: tuple[tuple[str, str], ...] = ()
        """Set only by the observation that has just found them."""

    def observe(self, answer: Answer | None, policy: Policy, now_s: float) -> None:
        self.weak_subscriptions = ()
        if answer is not None:
            loaded = (answer.postmaster_start_time, answer.conf_load_time, answer.in_recovery, policy.synchronous_mode)
            if loaded != self._loaded[0]:
                self._loaded, self._tried_s = (loaded, now_s), now_s + QUIET_S - CHECK_S
            if answer.in_recovery:
                self._exceptions = None
            if now_s - self._tried_s >= CHECK_S:
                self._check(loaded, now_s, primary=not answer.in_recovery)
                # The Raft leader normally replaces a standby that confirms nothing after one failure_timeout.
                self._blocked = self._confirmations.stalled_s(answer, now_s) > 2 * policy.failure_timeout_s
            names = answer.synchronous_standby_names
            waits = answer.sync_version > 0 and names not in {"", NOBODY, local_confirmer.STANDBY_NAMES}
            found = Durability(waits, self.problem, self._exceptions or (), blocked=self._blocked and bool(names))
            self.seen = None if self._exceptions is None else found
        if now_s - self._verified_s > _VALID_S:
            self.seen = None

    def _check(self, loaded: object, now_s: float, *, primary: bool) -> None:
        self._tried_s = now_s
        try:
            if loaded != self._checked:
                self.unsafe_settings = durability.unsafe_settings(self._monitor)
                self.problem = ", ".join(f"{name} = {value}" for name, value in self.unsafe_settings.items())
                self._checked = loaded
            if primary:
                self._exceptions, self.weak_subscriptions = durability.exceptions(self._monitor)
        except PostgresError:
            return
        self._verified_s = now_s
