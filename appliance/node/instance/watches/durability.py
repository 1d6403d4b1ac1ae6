"""Verify on the running PostgreSQL that commits are as durable as the cluster state assumes (R7b)."""

import re
from contextlib import suppress

from appliance.cluster.config import Policy
from appliance.ha.model.observation import Durability
from appliance.postgres.client import durability, local_confirmer
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.settings import NOBODY
from appliance.postgres.util.errors import PostgresError

CHECK_S = 1.0
QUIET_S = 0.7
"""A failover is a quick series of reloads, and then a standby connects. Checks wait for its end."""
_VALID_S = 10.0

_REQUIRED = re.compile(r"\s*(?:ANY|FIRST)?\s*([1-9]\d*)\s*\(", re.IGNORECASE)
_WAITING = """
SELECT pid, backend_xid, (
  SELECT replay_lsn FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')
  ORDER BY replay_lsn DESC NULLS LAST OFFSET $1::int - 1 LIMIT 1
), query_start FROM pg_stat_get_activity(NULL) WHERE (wait_event_type, wait_event) = ('IPC', 'SyncRep')
"""
"""The waiting commits. A row stays the same only while replay stands still, which blocks `remote_apply`."""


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


def _required(answer: ServerStatus) -> int:
    """Return how many standbys must confirm a commit under the loaded settings."""
    if answer.in_recovery or not answer.synchronous_standby_names:
        return 0
    found = _REQUIRED.match(answer.synchronous_standby_names)
    return int(found[1]) if found else 1


def _confirmed_lsn(answer: ServerStatus, required: int) -> int:
    """Return the position that enough standbys have flushed. One that is still catching up confirms nothing."""
    positions = sorted(sender.flushed_lsn for sender in answer.walsenders if sender.sync_state in {"sync", "quorum"})
    return positions[-required] if len(positions) >= required else 0


class ConfirmationWatch:
    """Detects on the primary that its commits get no confirmation from the synchronous standbys (decision 0076)."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._server = 0.0
        self._confirmed_lsn = 0
        self._behind_since_s: float | None = None
        self._waiting_since_s: dict[object, float] = {}

    def stalled_s(self, answer: ServerStatus, now_s: float) -> float:
        """Return for how long a confirmation has been due without any arriving. Slow confirmations do not count."""
        required = _required(answer)
        if not required or answer.postmaster_start_time != self._server:
            self._server = answer.postmaster_start_time
            self._confirmed_lsn = 0
            self._behind_since_s = None
            self._waiting_since_s = {}
        if not required:
            return 0.0
        return max(self._unflushed_s(answer, required, now_s), self._unreplayed_s(required, now_s))

    def _unflushed_s(self, answer: ServerStatus, required: int, now_s: float) -> float:
        confirmed_lsn = _confirmed_lsn(answer, required)
        if confirmed_lsn >= answer.position_lsn:
            self._behind_since_s = None
        elif self._behind_since_s is None or confirmed_lsn > self._confirmed_lsn:
            self._behind_since_s = now_s
        # A standby that only reconnects makes no progress.
        self._confirmed_lsn = confirmed_lsn or self._confirmed_lsn
        return 0.0 if self._behind_since_s is None else now_s - self._behind_since_s

    def _unreplayed_s(self, required: int, now_s: float) -> float:
        with suppress(PostgresError):
            rows = map(tuple, self._monitor.execute(_WAITING, [str(required)], limit_s=ASIDE_LIMIT_S))
            self._waiting_since_s = {row: self._waiting_since_s.get(row, now_s) for row in rows}
            return now_s - min(self._waiting_since_s.values(), default=now_s)
        return 0.0
