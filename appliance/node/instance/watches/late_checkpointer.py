"""Release the commits of a primary whose synchronous set is empty while its checkpointer has not noticed (R8).

Only the checkpointer can stop commits from waiting, and a busy one processes no reload (decision 0065).
"""

from appliance.ha.model.observation import Alert
from appliance.postgres.client import local_confirmer
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.util.errors import PostgresError

_CHECK_S = 0.25
_REPORT_S = 3.0
_WAITS = """SELECT bool_or(wait_event_type = 'IPC' AND wait_event = 'SyncRep'),
  bool_or(wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay')), bool_or(wait_event = 'CheckpointerMain')
FROM pg_stat_get_activity(NULL)"""
_BLOCKED = Alert(
    "sync.checkpoint",
    "commits are blocked: PostgreSQL keeps waiting for a synchronous standby until its running checkpoint ends",
    "check that the disk responds and max_wal_senders is not used up, or bring a synchronous standby back",
    critical=True,
)


class LateCheckpointerWatch:
    """Used by the control loop only."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._confirmer: local_confirmer.LocalConfirmer | None = None
        self._checked_s = 0.0
        self._passed_s = 0.0
        """when commits were last not known to be blocked"""
        self._applied = ""
        """the load time of the empty set under which the checkpointer was last seen idle"""
        self.alerts: tuple[Alert, ...] = ()

    @property
    def confirms(self) -> bool:
        """Whether synchronous_standby_names must list the local client."""
        return self._confirmer is not None

    def observe(self, answer: ServerStatus | None, now_s: float, *, set_is_empty: bool) -> None:
        if not set_is_empty or (answer is not None and answer.in_recovery):
            self._stop()
        elif answer is not None and answer.conf_load_time != self._applied and now_s - self._checked_s >= _CHECK_S:
            self._checked_s = now_s
            self._check(answer, now_s)

    def _check(self, answer: ServerStatus, now_s: float) -> None:
        try:
            (row,) = self._monitor.execute(_WAITS, limit_s=ASIDE_LIMIT_S)
        except PostgresError:
            return
        commits_wait, on_schedule, idle = (value == "t" for value in row)
        if idle and not commits_wait and not answer.synchronous_standby_names:
            self._applied = answer.conf_load_time
        is_late = commits_wait and answer.synchronous_standby_names in {"", local_confirmer.STANDBY_NAMES}
        if on_schedule or not (is_late or self.confirms):
            self._stop()
            return
        own = (sender for sender in answer.walsenders if sender.application_name == local_confirmer.APPLICATION_NAME)
        if not self.confirms or any(sender.sync_priority for sender in own):
            self._passed_s = now_s
        if self._confirmer is None or not self._confirmer.running:
            self._confirmer = local_confirmer.LocalConfirmer(self._monitor)
        self.alerts = (_BLOCKED,) if now_s - self._passed_s > _REPORT_S else ()

    def _stop(self) -> None:
        if self._confirmer is not None:
            self._confirmer.stop()
        self._confirmer = None
        self.alerts = ()
