"""Run the operator's callbacks when the local PostgreSQL changes state, with Patroni's names and arguments.

Callbacks run one at a time, each with a timeout. A new callback never kills a running one, and the node never waits for
them.
"""

from collections.abc import Mapping
from queue import Full, Queue
from threading import Thread
from typing import Literal

from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.hooks import run_and_tell
from appliance.status.snapshot import NodeSnapshot

WAITING_LIMIT = 64

Action = Literal["on_start", "on_stop", "on_restart", "on_reload", "on_role_change"]


@frozen
class Stand:
    """The part of the local PostgreSQL's state that callbacks depend on."""

    running: bool
    role: str
    """`primary`, `standby_leader` or `replica`; the last known role while PostgreSQL is stopped"""
    started: str = ""
    loaded: str = ""
    """when PostgreSQL last loaded its configuration files"""
    asked: tuple[int, str] = (0, "")
    """the operator's reasons for a reload: the configuration version, and the last reload operation for this node"""


def stand(snapshot: NodeSnapshot, before: Stand | None) -> Stand | None:
    """Return the current state, or None if PostgreSQL is starting or does not respond."""
    postmaster, instance = snapshot.observation.postmaster, snapshot.observation.instance
    if postmaster is None:
        return Stand(running=False, role="" if before is None else before.role)
    if instance is None:
        return None
    standby = "standby_leader" if snapshot.state.standby_leader == snapshot.node else "replica"
    role = standby if instance.in_recovery else "primary"
    asked = snapshot.state.config.version, _reload_of(snapshot.state, snapshot.node)
    return Stand(True, role, postmaster.started, instance.conf_load_time, asked)


def _reload_of(state: ClusterState, node: str) -> str:
    reloads = (o for o in state.operations if o.kind is OperationKind.RELOAD)
    asked = [o.id for o in reloads if any(step.member == node and step.replaces for step in o.steps)]
    return asked[-1] if asked else ""


def due(before: Stand | None, now: Stand) -> Action | None:
    """Return the callback for a change. There is none at the first observation, when the previous state is unknown."""
    if before is None:
        return None
    if not now.running:
        return "on_stop" if before.running else None
    if before.role not in {"", now.role}:
        return "on_role_change"
    if not before.running:
        return "on_start"
    if before.started != now.started:
        return "on_restart"
    # The node also reloads PostgreSQL on its own, whenever the synchronous standbys change.
    return "on_reload" if before.loaded != now.loaded and before.asked != now.asked else None


def kept(before: Stand | None, now: Stand) -> Stand:
    """Return the baseline for the next observation. A reload that PostgreSQL has not performed yet stays pending."""
    same = before is not None and before.running and now.running and before.started == now.started
    if same and before is not None and before.loaded == now.loaded:
        return replace(now, asked=before.asked)
    return now


class Callbacks:
    """Queues and runs callbacks. The control loop calls `see`, which never blocks."""

    def __init__(
        self,
        programs: Mapping[str, tuple[str, ...]],
        cluster: str,
        timeout_s: float,
        events: EventLog,
        primary_role: str = "primary",
    ) -> None:
        self._programs = programs
        self._primary_role = primary_role
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._events = events
        self._stand: Stand | None = None
        self._waiting: Queue[list[str]] = Queue(WAITING_LIMIT)
        if programs:
            Thread(target=self._work, name="callbacks", daemon=True).start()

    def see(self, snapshot: NodeSnapshot) -> None:
        if not self._programs or not snapshot.state.initialised:
            return
        now = stand(snapshot, self._stand)
        if now is None:
            return
        action, self._stand = due(self._stand, now), kept(self._stand, now)
        if action is not None and action in self._programs:
            role = self._primary_role if now.role == "primary" else now.role
            self._call([*self._programs[action], action, role, self._cluster])

    def _call(self, command: list[str]) -> None:
        try:
            self._waiting.put_nowait(command)
        except Full:
            problem = f"skipped: {WAITING_LIMIT} other callbacks are already queued"
            self._events.emit("callback.ended", "error", command=command, problem=problem)

    def _work(self) -> None:
        while True:
            run_and_tell(self._waiting.get(), self._timeout_s, self._events.emit)
