"""Verify on the running PostgreSQL that commits are as durable as the cluster state assumes (R7b)."""

from contextlib import suppress

from appliance.cluster.config import Policy
from appliance.ha.model.observation import Alert, Durability
from appliance.postgres.client import durability
from appliance.postgres.client.commit_probe import MARKER
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.settings import NOBODY
from appliance.postgres.util.errors import PostgresError

CHECK_S = 1.0
QUIET_S = 0.7
"""A failover is a quick series of reloads, and then a standby connects. Checks wait for its end."""
_VALID_S = 10.0
_WAITS = """SELECT DISTINCT wait_event_type FROM pg_stat_get_activity(NULL)
WHERE (wait_event_type, wait_event) = ('IPC', 'SyncRep')
  OR wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay')"""
_HELD = Alert(
    "sync.checkpoint",
    "commits are blocked: PostgreSQL keeps waiting for a synchronous standby until its running checkpoint ends",
    "wait for the checkpoint, or bring a synchronous standby back",
    critical=True,
)
_INTERIM = Alert(
    "sync.checkpoint",
    "commits wait for one standby, although synchronous_mode is off, until PostgreSQL's checkpoints are on schedule",
    "keep a standby running, and raise max_wal_size if this lasts",
)


class DurabilityWatch:
    """Used by the control loop only."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._loaded: tuple[object, float] = (None, 0.0)
        self._checked: object = None
        self._tried_s = self._verified_s = -_VALID_S
        self._exceptions: tuple[str, ...] | None = None
        self._applied: object = None
        """the settings under which the checkpointer was last seen idle"""
        self.checkpointer_late = False
        """commits waited although the set was empty, and the checkpointer has been busy since"""
        self.alerts: tuple[Alert, ...] = ()
        self.problem = ""
        self.seen: Durability | None = None
        """Set on a primary only; None if not verified."""
        self.weak_subscriptions: tuple[tuple[str, str], ...] = ()
        """Set only by the observation that has just found them."""

    def observe(self, answer: Answer | None, policy: Policy, now_s: float, *, has_interim: bool) -> None:
        self.weak_subscriptions = ()
        if answer is not None:
            loaded = (answer.postmaster_start_time, answer.conf_load_time, answer.in_recovery, policy.synchronous_mode)
            if loaded != self._loaded[0]:
                self._loaded, self._tried_s = (loaded, now_s), now_s + QUIET_S - CHECK_S
            if answer.in_recovery:
                self._exceptions, self.checkpointer_late = None, False
            if now_s - self._tried_s >= CHECK_S:
                self._check(loaded, now_s, primary=not answer.in_recovery)
                if not answer.synchronous_standby_names:
                    self.checkpointer_late = self._still_waits(loaded)
                elif self.checkpointer_late:
                    self.checkpointer_late = policy.synchronous_mode == "off" and self._still_busy()
            names = answer.synchronous_standby_names
            late = self.checkpointer_late and (not names or policy.synchronous_mode == "off")
            self.alerts = (_INTERIM if names and has_interim else _HELD,) if late else ()
            waits = answer.sync_version > 0 and names not in {"", NOBODY}
            self.seen = None if self._exceptions is None else Durability(waits, self.problem, self._exceptions)
        if now_s - self._verified_s > _VALID_S:
            self.seen, self.alerts = None, ()

    def _still_waits(self, loaded: object) -> bool:
        """Only the checkpointer can apply an empty set to commits (decision 0065)."""
        with suppress(PostgresError):
            rows = self._monitor.execute(_WAITS, limit_s=ASIDE_LIMIT_S) if loaded != self._applied else []
            waits = {kind for (kind,) in rows}
            self._applied = loaded if "Activity" in waits else self._applied
            return waits == {"IPC"}
        return False

    def _still_busy(self) -> bool:
        with suppress(PostgresError):
            waits = {kind for (kind,) in self._monitor.execute(_WAITS, limit_s=ASIDE_LIMIT_S)}
            if waits == {"IPC"}:
                # Only a standby's next reply releases the commits that already waited.
                self._monitor.execute(MARKER, limit_s=ASIDE_LIMIT_S)
            return waits <= {"IPC"}
        return True

    def _check(self, loaded: object, now_s: float, *, primary: bool) -> None:
        self._tried_s = now_s
        try:
            if loaded != self._checked:
                self.problem, self._checked = durability.server_problem(self._monitor), loaded
            if primary:
                self._exceptions, self.weak_subscriptions = durability.exceptions(self._monitor)
        except PostgresError:
            return
        self._verified_s = now_s
