"""At every interval, the primary lists its cached blocks and each standby loads the last list."""

from collections.abc import Iterator
from functools import partial

from appliance.features.prewarm import blocks
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_ROUND_LIMIT_S = 6 * 3600.0


class PrewarmService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._monitor = Monitor(node.config.postgresql.socket_dir, node.config.postgresql.port)
        self._due_s = 0.0
        self._without_extension: dict[str, None] = {}
        self._failure = ""

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        if _is_settled(snapshot):
            yield Job("round", partial(self._run, snapshot), _ROUND_LIMIT_S, snapshot.state.epoch)

    def _run(self, snapshot: NodeSnapshot, is_current: IsCurrent) -> float:
        if (began_s := boottime_s()) >= self._due_s:  # an election does not bring the next round forward
            try:
                self._round(snapshot, is_current)
                self._failure = ""
            except PostgresError as error:
                if str(error) != self._failure and is_current():
                    self._failure = str(error)
                    self.node.events.emit("prewarm.failed", "warning", error=self._failure)
            self._due_s = began_s + self.node.config.postgresql.prewarm_interval
        return self._due_s - boottime_s()

    def _round(self, snapshot: NodeSnapshot, is_current: IsCurrent) -> None:
        state, me = snapshot.state, snapshot.observation.me
        if me.nofailover and state.primary != me.name:
            return
        failures: blocks.Failures = {}
        databases = blocks.databases(self._monitor, self._without_extension, failures)
        if databases and state.primary == me.name:
            blocks.dump(self._monitor, databases, failures)
        elif databases and state.primary is not None:
            source, began_s = self.node.local.connections.database_of(state, state.primary), boottime_s()
            count = blocks.load(self._monitor, databases, source, is_current, failures)
            self.node.events.emit("prewarm.loaded", blocks=count, seconds=round(boottime_s() - began_s, 3))
        if failures:
            raise PostgresError("; ".join(f"database {name}: {failures[name][0]}" for name in list(failures)[:5]))


def _is_settled(snapshot: NodeSnapshot) -> bool:
    """Return whether PostgreSQL runs in its role, and the primary is not about to change."""
    state, instance, appointment = snapshot.state, snapshot.observation.instance, snapshot.state.appointment
    if (
        appointment is None
        or not appointment.opened
        or state.election is not None
        or state.running_operation() is not None
    ):
        return False
    return instance is not None and instance.gets_wal and snapshot.observation.adoption is None
