"""The node's slot service: one job that keeps this member's copies of the logical slots (R21)."""

from collections.abc import Iterator

from appliance.cluster.lsn import format_lsn
from appliance.cluster.slots.commands import SlotCommand
from appliance.cluster.slots.values import is_table_sync
from appliance.features.slots.feature import FEATURE
from appliance.features.slots.runtime.keeper import Keeper
from appliance.features.slots.runtime.readiness import ReadinessWatch
from appliance.features.slots.runtime.workers import ROUND, Workers
from appliance.frozen import replace
from appliance.ha.model.logical_slots import LogicalReport, Readiness
from appliance.ha.model.observation import Alert, Pending
from appliance.ha.model.predicates import behind, needs_rebuild
from appliance.ha.model.reports import Report
from appliance.ha.slots.members import is_enabled
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

ROUND_S = 0.5
WARNING_S = 3600.0
"""How long `status` shows that a consumer may have a gap. The log and the events keep it."""
_PROPOSE_LIMIT_S = 2.0
_ROUND_LIMIT_S = 300.0
_TROUBLE_S = 5.0
_QUIET_S = 1.0
"""After a promotion, the first commits wait for the standbys to catch up. Advancing slots would compete with that."""


class SlotService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        section = node.config.postgresql
        self._data_dir, self._cluster, self._events = section.data_dir, node.cluster, node.events
        self._monitor = Monitor(section.socket_dir, section.port)
        self._workers = Workers(self._monitor, runtime)
        self._failure = ""
        self._latest: NodeSnapshot | None = None
        self._keeper: Keeper | None = None
        self._postmaster = ""
        self._adopted_at_start = 0
        self._worked_s = boottime_s()
        self._changed_s = 0.0
        self._ahead: dict[str, tuple[float, Alert]] = {}
        self._result: tuple[str, LogicalReport | None, tuple[Alert, ...]] = ("", None, ())
        """The postmaster that it is about, the report and the alerts. Replaced as a whole."""

    def observe(self, snapshot: NodeSnapshot) -> None:
        before = self._latest
        if before is None or before.observation.postmaster is None or before.observation.contact_s is None:
            self._adopted_at_start = snapshot.state.logical_slots.adoptions
        self._latest = snapshot

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        if self._is_needed(snapshot) or self._keeper is not None or self._failure:
            yield Job(ROUND, self._run, _ROUND_LIMIT_S, _trigger(snapshot))
        else:
            self._worked_s = boottime_s()

    def _is_needed(self, snapshot: NodeSnapshot) -> bool:
        in_use = bool(FEATURE.active(self.node.config, snapshot, 0.0))
        return in_use and is_enabled(snapshot.state) and snapshot.observation.postmaster is not None

    def amend(self, report: Report) -> Report:
        (postmaster, logical, alerts), snapshot = self._result, self._latest
        running = (
            snapshot is not None
            and snapshot.observation.postmaster is not None
            and report.running
            and report.incarnation
        )
        if snapshot is None or not running or report.postmaster_start not in {"", postmaster}:
            return report
        waiting = {copy.id for copy in logical.copies if copy.readiness is Readiness.RESTART} if logical else set()
        names = sorted(
            n for n, k in snapshot.state.logical_slots.kept.items() if k.id in waiting and not is_table_sync(n)
        )
        pending = {"logical_slots": Pending("missing", ", ".join(names))} if names else {}
        return replace(report, logical=logical, alerts=(*report.alerts, *alerts), pending={**report.pending, **pending})

    def _run(self, _: IsCurrent) -> float:
        try:
            self._step()
            self._worked_s, self._failure = boottime_s(), ""
        except (PostgresError, OSError) as error:
            text = str(error) if isinstance(error, PostgresError) else f"{type(error).__name__}: {error}"
            if boottime_s() - self._worked_s > _TROUBLE_S and text != self._failure:  # PostgreSQL may just have stopped
                self._failure = text
                self._events.emit("slots.error", "error", error=text)
                alert = Alert("slot.service", f"cannot keep its logical slots: {text}", "see `appliance logs`")
                self._result = (self._postmaster, None, (alert,))
        return ROUND_S

    def _step(self) -> None:
        snapshot = self._latest
        assert snapshot is not None
        observation = snapshot.observation
        if observation.postmaster is None or not self._is_needed(snapshot) or not snapshot.report.incarnation:
            self._monitor.close()
            self._keeper, self._result = None, ("", None, ())
            return
        if observation.instance is None or observation.stopping_s is not None:
            return
        if self._keeper is None or observation.postmaster.started != self._postmaster:
            self._monitor.close()
            self._workers.cancel()  # including those of an earlier node process
            readiness = ReadinessWatch(lambda: self._adopted_at_start)
            major = self.node.local.binaries.major
            self._keeper = Keeper(self._data_dir, major, self._monitor, self._workers, self._propose, readiness)
            self._postmaster = observation.postmaster.started
        if _changes_primary(snapshot):
            self._changed_s = boottime_s()
            if self._workers.busy:
                self._workers.cancel()
                self._workers.collect()
            return
        acts = self._is_current(snapshot) and boottime_s() - self._changed_s > _QUIET_S
        report = self._keeper.round(snapshot, self.node.local.installation.logical.fetch_errors, acts=acts)
        self._result = (self._postmaster, report, (*self._keeper.alerts, *self._gaps(snapshot, self._keeper)))

    def _is_current(self, snapshot: NodeSnapshot) -> bool:
        state, observation = snapshot.state, snapshot.observation
        in_contact = observation.contact_s is not None and observation.contact_s <= snapshot.policy.failure_timeout_s
        in_order = behind(state, observation) is None and needs_rebuild(state, observation) is None
        return in_contact and in_order and state.logical_slots is self._cluster.view().state.logical_slots

    def _gaps(self, snapshot: NodeSnapshot, keeper: Keeper) -> Iterator[Alert]:
        """Only the previous primary can have sent a position in the WAL that was left empty, or beyond the end."""
        appointment, now_s = snapshot.state.appointment, boottime_s()
        for name, lsn in keeper.started.items():
            unwritten = lsn < snapshot.observation.logical.skipped_to_lsn or lsn > keeper.end_lsn
            if appointment is not None and appointment.start.lsn < lsn and unwritten and name not in self._ahead:
                fork = format_lsn(appointment.start.lsn)
                self._events.emit("slot.consumer_ahead", "warning", slot=name, lsn=format_lsn(lsn), fork=fork)
                message = f"the consumer of slot {name} has received WAL after {fork}, which the failover has lost"
                gap = ", and it skips new commits" if lsn > keeper.end_lsn else ""
                hint = f"compare the consumer's data with the primary's: it may have rows that were lost{gap}"
                self._ahead[name] = (now_s, Alert("slot.consumer_ahead", message, hint))
        kept = snapshot.state.logical_slots.kept
        self._ahead = {
            name: found for name, found in self._ahead.items() if now_s - found[0] < WARNING_S and name in kept
        }
        return (alert for _, alert in self._ahead.values())

    def _propose(self, command: SlotCommand) -> object:
        return self._cluster.propose(command, _PROPOSE_LIMIT_S)


def _changes_primary(snapshot: NodeSnapshot) -> bool:
    """Return whether clients are waiting for an election or a promotion. The slots then stay as they are."""
    appointment, instance = snapshot.state.appointment, snapshot.observation.instance
    closed = instance is not None and not instance.admits and not snapshot.observation.logical.prepared
    return snapshot.state.election is not None or appointment is None or not appointment.opened or closed


def _trigger(snapshot: NodeSnapshot) -> object:
    return snapshot.state.logical_slots, snapshot.observation.logical.present, _changes_primary(snapshot)
