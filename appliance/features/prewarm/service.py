"""The prewarm thread: at every interval, the primary lists its cached blocks and each standby loads the last list."""

import threading
from collections.abc import Callable

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.features.prewarm import blocks
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot


class PrewarmService:
    """The control loop calls `see`, which never waits. Failover does not depend on anything here."""

    def __init__(self, config: NodeConfig, events: EventLog, conninfo: Callable[[ClusterState, str], str]) -> None:
        """`conninfo` returns the connection string of a member's PostgreSQL."""
        self._interval_s = config.postgresql.prewarm_interval
        self._monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        self._events = events
        self._conninfo = conninfo
        self._latest: NodeSnapshot | None = None
        self._thread = threading.Thread()
        self._began_s = boottime_s()
        self._failure = ""

    def see(self, shown: NodeSnapshot) -> None:
        self._latest, now_s = shown, boottime_s()
        if not self._interval_s or now_s - self._began_s < self._interval_s:
            return
        if _is_settled(shown) and not self._thread.is_alive():
            self._began_s = now_s
            self._thread = threading.Thread(target=self._run, args=(shown,), name="prewarm", daemon=True)
            self._thread.start()

    def _run(self, shown: NodeSnapshot) -> None:
        try:
            self._round(shown)
            self._failure = ""
        except PostgresError as error:
            if str(error) != self._failure and self._continues(shown):
                self._failure = str(error)
                self._events.emit("prewarm.failed", "warning", error=self._failure)

    def _round(self, shown: NodeSnapshot) -> None:
        state, me = shown.state, shown.seen.me
        if me.nofailover and state.primary != me.name:
            return
        databases = blocks.databases(self._monitor)
        if databases and state.primary == me.name:
            blocks.dump(self._monitor, databases[0])
        elif databases and state.primary is not None:
            source, began_s = self._conninfo(state, state.primary), boottime_s()
            count = blocks.load(self._monitor, databases, source, lambda: self._continues(shown))
            self._events.emit("prewarm.loaded", blocks=count, seconds=round(boottime_s() - began_s, 3))

    def _continues(self, began: NodeSnapshot) -> bool:
        latest = self._latest
        return latest is not None and _is_settled(latest) and latest.state.epoch == began.state.epoch


def _is_settled(shown: NodeSnapshot) -> bool:
    """Return whether PostgreSQL runs in its role, and the primary is not about to change."""
    state, instance, held = shown.state, shown.seen.instance, shown.state.appointment
    if held is None or not held.opened or state.election is not None or state.running_operation() is not None:
        return False
    return instance is not None and instance.gets_wal and shown.seen.adoption is None
