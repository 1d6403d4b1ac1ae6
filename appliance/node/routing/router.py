"""Apply the routing decisions of targets.py whenever the control loop publishes a new status snapshot."""

from collections.abc import Callable, Mapping
from concurrent.futures import Future
from threading import Condition

from appliance.cluster.joint.roles import drains
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.values import OPEN_LIMIT_S
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.model.reports import Report
from appliance.node.routing import targets
from appliance.node.routing.control import PAUSE_TAKES_S
from appliance.node.routing.pooler import Pooler
from appliance.node.routing.vip import VirtualIp
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import CloseBackends, PauseForRestart, PausePooler, encode
from appliance.postgres.util.binaries import Binaries
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot
from raft import Replica

PATIENCE_S = 3.0
"""Shorter problems are not reported: the previous holder may be releasing an address, or PgBouncer restarting."""


class Router:
    """Used by the control loop only, except for `pause`."""

    def __init__(
        self,
        config: NodeConfig,
        vips: Mapping[str, VirtualIp],
        binaries: Binaries,
        replica: Replica[ClusterState],
        events: EventLog,
    ) -> None:
        """`vips`: by their key in node.yml."""
        self._config, self._vips, self._replica, self._events = config, vips, replica, events
        self._pooler = None if config.pgbouncer is None else Pooler(config, binaries.directory / "psql")
        self._heard: tuple[str, ...] = ()
        self._draining: tuple[object, list[Future[bytes]]] = (None, [])
        self._restarting, self._restart_changed = "", Condition()
        self._addresses: tuple[str, ...] = ()
        self._problem = ""
        self._frozen = False
        self._demotes = False
        self._ending = False
        self._expects_primary = False
        self._began_s = self._well_s = boottime_s()

    def use(self, binaries: Binaries) -> None:
        if self._pooler is not None:
            self._pooler.psql = binaries.directory / "psql"

    def see(self, snapshot: NodeSnapshot) -> None:
        now_s = boottime_s()
        status = CurrentStatus.at(snapshot, now_s)
        if vip := self._vips.get("primary"):
            vip.hold(now_s, targets.primary_address_s(status))
        if vip := self._vips.get("replica"):
            vip.hold(now_s, targets.replica_address_s(status, vip.address))
        self._ending = snapshot.report.ending
        self._follow_stops(snapshot.state)
        heard = status.heard().items()
        self._heard = tuple(name for name, seen in heard if seen.report.has_pooler)
        if self._pooler is not None:
            self._pooler.system_identifier = snapshot.state.system_identifier or None
            self._pooler.hba = snapshot.policy.hba_of(in_recovery=False)
            if self._pooler.paused and targets.primary_progresses(status):
                self._pooler.note_progress()
            cut_off = targets.is_cut_off(status, now_s - self._began_s)
            self._pooler.follow(
                targets.NOWHERE if cut_off else targets.destination(status), targets.settings_version(status)
            )
        self._log_changes(now_s)

    def _follow_stops(self, state: ClusterState) -> None:
        """End the pause for a stop that is over within the same epoch, or was given up."""
        has_successor = targets.hands_over(state) is not None or bool(targets.restarting(state))
        self._expects_primary = has_successor or self.awaits_primary
        frozen = state.frozen or drains(state) or state.catches_up
        if self._frozen and not frozen:
            self._allow_resume()
        self._frozen = frozen
        demotes = targets.demotes(state)
        if self._demotes and not demotes:
            self._allow_resume(needs_primary=False)  # a standby cluster has none
        self._demotes = demotes
        if (restarting := targets.restarting(state)) != self._restarting:
            with self._restart_changed:
                if self._restarting and targets.hands_over(state) is None:
                    self._allow_resume()
                self._restarting = restarting
                self._restart_changed.notify_all()

    def _allow_resume(self, *, needs_primary: bool = True) -> None:
        self._draining = (None, [])
        if self._pooler is not None:
            self._pooler.allow_resume(needs_primary=needs_primary)

    def _log_changes(self, now_s: float) -> None:
        addresses = tuple(vip.address for vip in self._vips.values() if vip.held)
        if addresses != self._addresses:
            self._addresses = addresses
            self._events.emit("vip.changed", addresses=addresses)
        problem = "; ".join(part.problem for part in (*self._vips.values(), self._pooler) if part and part.problem)
        if not problem:
            self._problem, self._well_s = "", now_s
        elif problem != self._problem and now_s - self._well_s > PATIENCE_S:
            self._problem = problem
            self._events.emit("routing.failed", "error", problem=problem)

    def pooler_tls_problem(self) -> str:
        """Callable from any thread."""
        return "" if self._pooler is None else self._pooler.tls_problem

    def amend(self, report: Report) -> Report:
        if self._pooler is not None:
            report = replace(
                report,
                has_pooler=True,
                pooler_limit=self._pooler.sessions.not_pooled,
                full_pools=self._pooler.full_pools,
                pooler_hba=self._pooler.rules,
                pooler_closed=self._pooler.sessions.closed,
            )
        return replace(report, addresses=self._addresses, routing_problem=self._problem)

    def drained(self, state: ClusterState) -> bool:
        """Return whether PostgreSQL may stop. A primary first waits, with a timeout, for all PgBouncers to pause."""
        section, appointment = self._config.pgbouncer, state.appointment
        if appointment is None or state.primary != self._config.name:
            return True
        epoch, restarting = targets.hands_over(state), targets.restarting(state)
        if epoch is None and not restarting:
            if targets.fails_over(state) or not (self._ending or targets.demotes(state)):
                return True
            epoch = appointment.epoch
        message = PauseForRestart(appointment.epoch, restarting) if epoch is None else PausePooler(epoch)
        if message != self._draining[0]:
            order = encode(message)
            limit_s = PAUSE_TAKES_S + targets.drain_timeout_s(state, section)
            self._draining = (
                message,
                [self._replica.request(name, order, limit_s) for name in self._heard],
            )
        return all(asked.done() for asked in self._draining[1])

    def pause(self, message: PausePooler | PauseForRestart) -> bytes:
        """Pause the local PgBouncer. Call it on a thread that may block."""
        if self._pooler is None:
            return b""
        self._pooler.drain_timeout_s = targets.drain_timeout_s(self._replica.view().state, self._config.pgbouncer)
        if isinstance(message, PauseForRestart):
            with self._restart_changed:  # the end of the restart ends the pause, so this node must have seen its start
                if not self._restart_changed.wait_for(lambda: self._restarting == message.postmaster_start, PATIENCE_S):
                    return b""
            problem = self._pooler.pause(message.epoch)
            if self._restarting != message.postmaster_start:
                self._pooler.allow_resume()
        else:
            state = self._replica.view().state
            upgrade = state.upgrade if state.running_operation() is None else None
            problem = self._pooler.pause(message.epoch, upgrade.plan.max_stop_s + OPEN_LIMIT_S if upgrade else 0.0)
        self._events.emit("pgbouncer.paused", "warning" if problem else "info", epoch=message.epoch, problem=problem)
        return b""

    def leave(self, hurried: Callable[[], bool]) -> None:
        """Release the addresses and close PgBouncer's port, because the node is shutting down."""
        for vip in self._vips.values():
            vip.hold(boottime_s(), 0)
        if self._pooler is not None:
            state = self._replica.view().state
            self._pooler.drain_timeout_s = targets.drain_timeout_s(state, self._config.pgbouncer)
            self._pooler.leave(self._close_backends, hurried)

    def _close_backends(self, address: str, pids: tuple[int, ...]) -> None:
        """Ask the member at this PostgreSQL address, without waiting. The caller watches the connections."""
        for member in self._replica.view().state.members.values():
            if member.postgres == address:
                self._replica.request(member.name, encode(CloseBackends(pids)), PATIENCE_S)

    @property
    def awaits_primary(self) -> bool:
        """Whether the local PgBouncer holds clients for a stop that a primary will follow."""
        return self._expects_primary and self._pooler is not None and self._pooler.paused

    @property
    def failure(self) -> str:
        """A failure that needs a new node process: this one no longer has the capabilities to start a VIP helper."""
        if self._pooler is not None and not self._pooler.thread.is_alive():
            return "the thread that manages PgBouncer has exited"
        return next((f"the VIP helper for {vip.address} has exited" for vip in self._vips.values() if vip.ended), "")
