"""Pause, resume and redirect a PgBouncer without failing its clients. Members and routers share this."""

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from appliance.background import poll_until
from appliance.cluster.pg_syntax import quoted
from appliance.node.routing.console import Console, Row, Target
from appliance.node.routing.pgbouncer_version import parse_version
from appliance.postgres.util.errors import PostgresError

POLL_S = 0.005
LOGIN_LIMIT_S = 1.0
PAUSE_TAKES_S = 0.08
"""The time that the PgBouncers get to pause. `drain_timeout` counts from its end."""
CLOSE_IDLE_SESSIONS = ("SET server_fast_close = 1", "RECONNECT")
"""Until the next RELOAD, PgBouncer checks three times a second for sessions that are between two transactions, and
closes them. It needs no session module, but it can miss a busy session, and it never closes a pinned client."""
MOST_BACKENDS = 1000
"""in one request to close them"""
_PIDFD_OPEN, _PIDFD_GETFD = 434, 438
_SIGNAL = 'read name </proc/$0/comm && [ "$name" = "$1" ] && kill -USR2 $0'


class Control(Console):
    def __init__(self, directory: Path, port: int) -> None:
        super().__init__(directory, port)
        self.timer: subprocess.Popen[bytes] | None = None
        self.deadline_s = 0.0
        self._read_only = directory / "read_only"
        self._refuses_writes: bool | None = None
        """what the clients got at their login; the file passes it on to the next process"""

    @property
    def paused(self) -> bool:
        return (timer := self.timer) is not None and timer.poll() is None

    def resume_after(self, seconds: float, command: Sequence[str] = ()) -> None:
        """Schedule the end of a pause in a separate process, so that it also comes if this one dies or freezes."""
        if not command:
            command = ["sh", "-c", _SIGNAL, str(self.pid), Path(f"/proc/{self.pid}/comm").read_text().strip()]
        argv, null = ["sh", "-c", f'sleep {seconds:.3f}; exec "$@"', "sh", *command], subprocess.DEVNULL
        self.drop_timer(subprocess.Popen(argv, start_new_session=True, stdout=null, stderr=null))
        self.deadline_s = time.monotonic() + seconds

    def drop_timer(self, successor: subprocess.Popen[bytes] | None = None) -> None:
        timer, self.timer = self.timer, successor
        if timer is not None and timer.poll() is None:
            os.killpg(timer.pid, signal.SIGKILL)
            timer.wait()

    def resume(self) -> None:
        """End a pause, also one of an earlier process. PgBouncer logs a RESUME without a pause as an error."""
        try:
            if self.paused or self._needs_resume():
                self.run("RESUME")
        except PostgresError as error:
            if "not paused" not in str(error):
                raise
        self.drop_timer()

    def _needs_resume(self) -> bool:
        if parse_version(self.run("SHOW VERSION")[0]["version"]) >= (1, 19):
            return {row["key"]: row["value"] for row in self.run("SHOW STATE")}.get("active") != "yes"
        # 1.18 cannot show a pause. Its signal ends one too, and is no error without one.
        if self.pid:
            with suppress(OSError):
                os.kill(self.pid, signal.SIGUSR2)
                self.run("SHOW VERSION")  # PgBouncer handles the signal before any later command
                return False
        return True

    def await_logins(self) -> None:
        """Call this before PAUSE, RELOAD and RECONNECT, which abort the logins to a server.

        After an aborted login, a pool without server connections rejects clients until the next login succeeds.
        """
        self.await_pools(lambda pool: pool["sv_login"] == "0", LOGIN_LIMIT_S)

    def stop_logins(self) -> None:
        """Await the logins, and let no pool that has a server connection begin another until the next RELOAD."""
        self.run("SET default_pool_size = 1")
        self.await_logins()

    def await_pools(self, reached: Callable[[Row], bool], limit_s: float) -> bool:
        return poll_until(lambda: all(map(reached, self.pools())), limit_s, POLL_S)

    def close_servers(self, is_lost: Callable[[Row], bool]) -> None:
        """End the transactions that wait for a lost server. Other clients stay connected, if the system allows it.

        Call this after RESUME. The lost connections keep a pool from rejecting clients until it has a new one.
        """
        until_s = time.monotonic() + LOGIN_LIMIT_S
        while True:
            servers = self.servers()
            lost = [server for server in servers if server["state"] == "active" and is_lost(server)]
            logging_in = _pools(server for server in servers if server["state"] == "new")
            served = _pools(server for server in servers if server["state"] != "new" and not is_lost(server))
            if not (_pools(lost) & logging_in) - served or time.monotonic() > until_s:
                break
            time.sleep(POLL_S)
        if lost and "id" in lost[0]:  # KILL_CLIENT came with this column, in 1.24
            pointers = {server["ptr"] for server in lost}
            self.kill_clients(lambda client: client["link"] in pointers)
        elif lost and not _shut_down_sockets(self.pid, lost):
            for name in {server["database"] for server in lost}:
                self.run(f"KILL {quoted(name)}", f"RESUME {quoted(name)}")

    def follow_read_only(self, refuses_writes: bool, databases: Iterable[str]) -> None:
        """Disconnect the clients when the disk protection starts or ends. Call this after RECONNECT.

        From 1.26 on, PgBouncer restores the `default_transaction_read_only` that a client got at its login.
        """
        if self._refuses_writes is None:
            self._refuses_writes = self._read_only.exists()
        if refuses_writes == self._refuses_writes:
            return
        if parse_version(self.run("SHOW VERSION")[0]["version"]) >= (1, 26):
            names = set(databases)
            self.kill_clients(lambda client: client["database"] in names)
        self._refuses_writes = refuses_writes
        with suppress(OSError):  # the disk may be full, and the clients must not be disconnected at every check
            self._read_only.touch() if refuses_writes else self._read_only.unlink()

    def kill_clients(self, matches: Callable[[Row], bool]) -> None:
        """This has no effect before PgBouncer 1.24."""
        for client in (each for each in self.run("SHOW CLIENTS") if "id" in each and matches(each)):
            try:
                self.run(f"KILL_CLIENT {client['id']}")
            except PostgresError as error:
                if "not found" not in str(error):
                    raise


def address_of(server: Row) -> Target:
    return server["addr"], int(server["port"] or 0)


def backends(servers: Iterable[Row]) -> tuple[int, ...]:
    """Return the process IDs, in PostgreSQL, of the server connections that a client has."""
    return tuple(sorted(int(server["remote_pid"]) for server in servers if server["state"] == "active"))[:MOST_BACKENDS]


def resolve(target: Target) -> frozenset[Target]:
    """Return a server's addresses as SHOW SERVERS prints them. Raises OSError."""
    return frozenset((str(found[4][0]), target[1]) for found in socket.getaddrinfo(*target, type=socket.SOCK_STREAM))


def _pools(servers: Iterable[Row]) -> set[tuple[str, str]]:
    return {(server["database"], server["user"]) for server in servers}


def _shut_down_sockets(pid: int, servers: Sequence[Row]) -> bool:
    """Shut down sockets of another process. Return False without the permission to trace it."""
    import ctypes

    call = ctypes.CDLL(None).syscall
    left = {(int(server["local_port"]), address_of(server)) for server in servers}
    with suppress(OSError), ExitStack() as stack:
        stack.callback(os.close, process := call(_PIDFD_OPEN, pid, 0))
        os.close(call(_PIDFD_GETFD, process, 2, 0))
        for name in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError), ExitStack() as own:
                own.callback(os.close, copy := call(_PIDFD_GETFD, process, int(name), 0))
                connection = own.enter_context(socket.fromfd(copy, socket.AF_INET6, socket.SOCK_STREAM))
                local, remote = connection.getsockname(), connection.getpeername()
                if isinstance(local, tuple) and (local[1], remote[:2]) in left:
                    connection.shutdown(socket.SHUT_RDWR)
        return True
    return False
