"""Run the health checks on their own thread, and add their last result to each observation."""

import math
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress

from appliance.cluster.config import Policy
from appliance.cluster.defects import Defect
from appliance.cluster.state import ClusterState
from appliance.cluster.zones.policy import SECTION as ZONE_FAILOVER
from appliance.frozen import replace
from appliance.ha.election.fitness import holds_gate
from appliance.ha.model.commit_wait import with_requirement
from appliance.ha.model.health import Health, fault_subjects
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.pooling.session_protection import members_need_module, with_missing_module
from appliance.ha.model.reports import ReportSeen
from appliance.node.health.checker import ROUND_S, Checker, Server
from appliance.node.health.damage import with_known_damage
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.defect_log import contained

_UNCHECKED_LIMIT_S = 10.0
_STEP_LIMIT_S = 45.0
_HINT = (
    "this ends when every database has been checked;"
    " if it lasts, look for locks, load, or errors in `appliance logs --postgres`"
)


class HealthWatch:
    """The control loop calls `observe`, which does not wait."""

    def __init__(self, checker: Checker, on_defect: Callable[[Defect], None]) -> None:
        self._checker, self._on_defect = checker, on_defect
        self._server: Server | None = None
        self._wake, self._started = threading.Event(), False
        self._began_s = self._unchecked_s = math.inf
        self._elected = (0, -math.inf)
        self._accepted: frozenset[str] = frozenset()
        """The faults that it had when an operation named it as the next primary."""
        self.alerts: tuple[Alert, ...] = ()

    @property
    def unlogged_bytes(self) -> int:
        return self._checker.result.unlogged_bytes

    def observe(
        self,
        observation: Observation,
        state: ClusterState,
        policy: Policy,
        reports: Mapping[str, ReportSeen],
        pid: int,
        major: int,
    ) -> Observation:
        """`pid` is the postmaster's, or 0. `major` is 0 while PostgreSQL is not ready for connections."""
        now_s, result = boottime_s(), self._checker.result
        current, stuck = result.pid == pid, now_s - self._began_s > _STEP_LIMIT_S
        health = result.health if current and not stuck else replace(result.health, checked=False)
        health = with_requirement(
            with_known_damage(health, state, observation.me.name), observation.commit_wait, policy.commit_wait
        )
        needs_module = members_need_module(state, policy, reports)
        health = with_missing_module(health, observation.me.name, observation.session_module, is_needed=needs_module)
        runs = pid and major and state.initialised and not state.frozen and observation.stopping_s is None
        # Clients wait for an election, and a restarted node needs its CPU time for the first lease renewal.
        if runs and observation.contact_s is not None and not (current and state.election is not None):
            leader = reports.get(state.leader or "")
            theirs = leader.report.health if leader is not None else None
            self._server = Server(pid, major, state.leader == observation.me.name, theirs.reference if theirs else None)
            if not current:
                self._start()
        else:
            self._server = None
        self._unchecked_s = min(self._unchecked_s, now_s) if self._server and not health.checked else math.inf
        self.alerts = result.alerts if current else ()
        if now_s - self._unchecked_s > _UNCHECKED_LIMIT_S:
            why = "a login or a query does not return" if stuck else result.problem or "they are still running"
            self.alerts += (Alert("health.unchecked", f"the fitness checks are incomplete: {why}", _HINT),)
        storage = observation.storage
        if current and storage is not None and result.logins is not None:
            storage = replace(storage, logins=result.logins)
        health = self._as_primary(health, observation, state, policy, reports)
        return replace(observation, storage=storage, health=health, dead_rows=result.dead_rows if current else {})

    def _as_primary(
        self,
        health: Health,
        observation: Observation,
        state: ClusterState,
        policy: Policy,
        reports: Mapping[str, ReportSeen],
    ) -> Health:
        me, appointment, operation = observation.me.name, state.appointment, state.running_operation()
        subjects, instance = fault_subjects(health), observation.instance
        if operation is not None and operation.target == me and operation.requester != ZONE_FAILOVER:
            self._accepted = subjects
        elif state.primary != me:
            self._accepted = frozenset()
        if appointment is None or state.primary != me:
            return health
        if not appointment.opened and self._elected[0] != appointment.epoch:
            self._elected = (appointment.epoch, boottime_s())
        if subjects <= self._accepted:
            return health
        is_open = (
            appointment.opened and observation.admitted
            if instance is None
            else not instance.in_recovery and instance.admits
        )
        return replace(
            health,
            holds_gate=not is_open and holds_gate(state, reports, policy, subjects, boottime_s() - self._elected[1]),
            wants_switchover=health.checked and bool(self._checker.result.lasting - self._accepted),
        )

    def _start(self) -> None:
        self._wake.set()
        if not self._started:
            with suppress(RuntimeError):  # out of threads: the next observation tries again
                threading.Thread(target=self._run, name="health", daemon=True).start()
                self._started = True

    def _run(self) -> None:
        while True:
            pause_s = ROUND_S
            if (server := self._server) is not None:
                self._began_s = boottime_s()
                with contained("the fitness checks", self._on_defect):
                    pause_s = self._checker.step(server)
                self._began_s = math.inf
            self._wake.clear()
            self._wake.wait(pause_s)
