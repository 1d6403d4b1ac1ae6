"""Close sessions and pinned clients between two transactions, before a planned stop of this member's PostgreSQL.

A paused PgBouncer holds only the clients that have no server connection. The others keep theirs, and only the session
module knows when one of their transactions ends. See docs/internals/sessions.md.
"""

import time
from collections.abc import Callable, Iterable
from contextlib import closing
from threading import Event, Thread

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.node.routing import targets
from appliance.node.routing.control import PAUSE_TAKES_S
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_LEASE_MS = 1000
"""The module ends the drain by itself after this time, so a killed or frozen node cannot keep closing sessions."""
_RENEW_S = 0.25
_POLL_S = 0.01
_COUNT_S = 0.02
"""The control loop waits this long for the last count, which saves a stop without sessions another iteration."""
_ABANDONED_S = 2.0
"""A stop that the control loop has not asked for within this time was given up."""
_REMAINING = """
SELECT (clients->>'sessions')::int + json_array_length(clients->'pinned')
FROM (SELECT nullif(current_setting('appliance.session_clients', true), '')::json) AS module(clients)
"""
"""NULL without the module, and before its revision 3."""


def close_backends(monitor: Monitor, pids: Iterable[int]) -> None:
    """Close these backends between two transactions, if they serve a session or a pinned client.

    Without the module this has no effect. Raises PostgresError.
    """
    if listed := " ".join(f"{pid:d}" for pid in pids):
        monitor.execute(f"SET appliance.drain_backends = '{listed}'")


class SessionDrain:
    """Used by the control loop only, except for `close`. Each drain has its own thread and connection."""

    def __init__(self, config: NodeConfig, events: EventLog, wake: Callable[[], None]) -> None:
        self._config, self._events, self._wake = config, events, wake
        self._snapshot: NodeSnapshot | None = None
        self._run: _Run | None = None
        self._stop: object = None
        """identifies the stop that `_run` prepares"""
        self._asked_s = 0.0

    def see(self, snapshot: NodeSnapshot) -> None:
        """End the drain of a stop that was given up."""
        self._snapshot = snapshot
        if self._run is None:
            return
        if self._stop != self._stop_in(snapshot.state) or time.monotonic() - self._asked_s > _ABANDONED_S:
            self._end()

    def drained(self, state: ClusterState, *, paused: bool) -> bool:
        """Start or continue the drain, and return whether PostgreSQL may stop.

        `paused` means that the routers and the members' PgBouncers have confirmed their pause, or are past their time.
        That alone is not enough: the sessions on the server may still be at work.
        """
        if (stop := self._stop_in(state)) != self._stop:
            self._end()
        if stop is None:
            return True
        self._asked_s = time.monotonic()
        if self._run is None:
            limit_s = targets.drain_timeout_s(state, self._config.pgbouncer)
            self._run = _Run(self._monitor(), limit_s, self._events, self._wake)
            self._stop = stop
        if targets.fails_over(state):  # the drain only keeps pinned clients from holding up the PgBouncers' pause
            return True
        if paused:
            self._run.note_pause()
        return self._run.done.is_set()

    def close(self, pids: tuple[int, ...]) -> bytes:
        """Answer a member whose PgBouncer is about to stop. Call it on a thread that may block."""
        with closing(self._monitor()) as monitor:
            close_backends(monitor, pids)
        return b""

    def _monitor(self) -> Monitor:
        return Monitor(self._config.postgresql.socket_dir, self._config.postgresql.port)

    def _stop_in(self, state: ClusterState) -> object:
        """Identify the stop of this server that needs a drain. Return None if there is none."""
        snapshot = self._snapshot
        if snapshot is None or snapshot.observation.postmaster is None or not _has_marked_connections(snapshot):
            return None
        reason = targets.stop_reason(state, snapshot.node, ending=snapshot.report.ending)
        if reason is None and state.primary == snapshot.node:
            reason = targets.hands_over(state)  # a failover that an operator has requested
        return None if reason is None else (reason, snapshot.observation.postmaster.started)

    def _end(self) -> None:
        if self._run is not None:
            self._run.end()
        self._run, self._stop = None, None


def _has_marked_connections(snapshot: NodeSnapshot) -> bool:
    module = snapshot.report.session_module
    if module is None or not module.loaded:
        return False
    has_routers = any(not token.revoked for token in snapshot.state.router_tokens)
    return (
        has_routers or snapshot.report.has_pooler or any(seen.report.has_pooler for seen in snapshot.reports.values())
    )


class _Run:
    """One drain. It never reconnects, so it cannot reach the server that starts after the stop."""

    def __init__(self, monitor: Monitor, limit_s: float, events: EventLog, wake: Callable[[], None]) -> None:
        self._monitor, self._limit_s, self._events, self._wake = monitor, limit_s, events, wake
        self.done = Event()
        self._news = Event()
        self._is_paused = False
        self._is_over = False
        self._began_s = time.monotonic()
        self._most = 0
        """the highest count of sessions and pinned clients"""
        Thread(target=self._work, name="drain", daemon=True).start()

    def note_pause(self) -> None:
        if not self._is_paused:
            self._is_paused = True
            self._news.set()
            self.done.wait(_COUNT_S)

    def end(self) -> None:
        self._is_over = True
        self._news.set()

    def _work(self) -> None:
        try:
            with closing(self._monitor):
                self._drain()
        except PostgresError as error:
            self._finish(f"cannot close them: {error}")
        finally:
            self.done.set()

    def _drain(self) -> None:
        self._count()
        # A client that is closed before its PgBouncer has paused would connect to this server again. But the
        # confirmation cannot be awaited, because pinned clients hold it up.
        self._news.wait(max(0.0, self._began_s + PAUSE_TAKES_S - time.monotonic()))
        until_s = time.monotonic() + self._limit_s
        renew_s = 0.0
        while not self._is_over:
            if time.monotonic() >= renew_s:
                renew_s = time.monotonic() + _RENEW_S
                self._monitor.execute(f"SET appliance.drain = {_LEASE_MS}")
            if not self.done.is_set():
                self._check(until_s)
            self._news.wait(_RENEW_S if self.done.is_set() else _POLL_S)
            self._news.clear()
        self._monitor.execute("SET appliance.drain = 0")

    def _check(self, until_s: float) -> None:
        was_paused = self._is_paused  # read first: before the pause, a new session can follow any count
        remaining = self._count()
        if was_paused and not remaining:
            self._finish("")
        elif time.monotonic() > until_s:
            self._finish(f"{remaining} still had a transaction after drain_timeout" if remaining else "")

    def _count(self) -> int:
        ((remaining,),) = self._monitor.execute(_REMAINING)
        self._most = max(self._most, int(remaining or 0))
        return int(remaining or 0)

    def _finish(self, problem: str) -> None:
        if self.done.is_set():
            return
        self.done.set()
        self._wake()
        if self._most:
            seconds = round(time.monotonic() - self._began_s, 3)
            self._events.emit(
                "sessions.drained",
                "warning" if problem else "info",
                sessions=self._most,
                seconds=seconds,
                problem=problem,
            )
