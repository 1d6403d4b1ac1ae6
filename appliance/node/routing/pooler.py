"""The PgBouncer of this host: led to the primary, told who may log in, and paused while the primary changes on purpose.

https://www.pgbouncer.org/usage.html#admin-console. `appliance config pgbouncer` prints the file that belongs to this.
"""

import os
import signal
import socket
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from threading import Event, Lock, Thread

from appliance.node.config import NodeConfig
from appliance.node.config_values import split_address
from appliance.node.routing.wanted import NOWHERE, Destination
from appliance.postgres.certificate import Certificate
from appliance.postgres.conninfo import keywords
from appliance.postgres.credentials import REWIND_ROLE
from appliance.postgres.errors import PostgresError, PostgresUnreachable
from appliance.postgres.files import write_if_changed
from appliance.postgres.monitor import Monitor
from appliance.postgres.unix_socket import socket_file
from appliance.postgres.wire import Row, Wire

DATABASES, USERS, LISTEN = "databases.ini", "users.txt", "listen.ini"
LOOK_S = 2.0
ORDER_LIMIT_S = 1.0
_LOGINS = """
SELECT rolname, rolpassword FROM pg_authid
WHERE rolcanlogin AND NOT (rolsuper OR rolreplication) AND rolname <> $1 AND rolname !~ '[\\n\\r]'
  AND rolpassword IS NOT NULL AND coalesce(rolvaliduntil, 'infinity') > now()
ORDER BY 1
"""


class Pooler:
    """`follow` is for the control loop and returns at once; a thread of its own speaks to PgBouncer."""

    def __init__(self, config: NodeConfig, psql: Path) -> None:
        assert config.pgbouncer is not None
        self._section, self._directory, self._tls = config.pgbouncer, config.pgbouncer_dir, config.tls
        self._psql = psql
        place = {"host": str(self._directory), "port": str(self._section.port)}
        self._console = keywords({**place, "user": "pgbouncer", "dbname": "pgbouncer", "connect_timeout": "10"})
        self._monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        self._lock, self._news = Lock(), Event()
        self._wanted: Destination | None = None
        self._users: str | None = None
        self._loaded: object = None
        self._resumed_epoch = 0
        self._paused_epoch = 0
        self._deadline: subprocess.Popen[bytes] | None = None
        self.problem = ""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for name in (DATABASES, USERS, LISTEN):  # it does not start without them
            (self._directory / name).touch()
        self.thread = Thread(target=self._work, name="pooler", daemon=True)
        self.thread.start()

    def follow(self, wanted: Destination | None) -> None:
        """None: nobody takes writes, and things stay as they are."""
        if wanted != self._wanted:
            self._wanted = wanted
            self._news.set()

    @property
    def paused(self) -> bool:
        return (deadline := self._deadline) is not None and deadline.poll() is None

    def pause(self, epoch: int) -> str:
        """Until the next epoch. Waits `drain_timeout` for transactions to end; answers what went wrong, or nothing."""
        with self._lock:
            if epoch < self._resumed_epoch or epoch <= self._paused_epoch:
                return ""
            self._paused_epoch = epoch
            try:
                self._set_deadline()
                self._order("PAUSE", self._section.drain_timeout)
            except (PostgresError, OSError) as error:
                return str(error)
            return ""

    def _set_deadline(self) -> None:
        """First, and in a process of its own: it outlives this one."""
        self._drop_deadline()
        script = f'sleep {self._section.pause_timeout}; exec "$0" -Xq "$1" -c RESUME >/dev/null 2>&1'
        self._deadline = subprocess.Popen(["sh", "-c", script, self._psql, self._console], start_new_session=True)

    def _drop_deadline(self) -> None:
        if self._deadline is not None and self.paused:
            os.killpg(self._deadline.pid, signal.SIGKILL)
            self._deadline.wait()

    def _work(self) -> None:
        while True:
            if not self._news.wait(LOOK_S) or self._users is None:  # with news, clients are waiting
                self._read_users()
            self._news.clear()
            self.look()

    def look(self) -> None:
        """Have it as it is wanted, and wait for that."""
        try:
            with self._lock:
                wanted = self._wanted
                if wanted is NOWHERE:
                    self._loaded = None
                    self._listen("")
                elif wanted is not None and wanted.epoch > self._paused_epoch:
                    self._lead_to(wanted)
            self.problem = ""
        except (PostgresError, OSError) as error:
            self.problem = f"cannot lead PgBouncer: {' '.join(str(error).split())}"

    def _listen(self, where: str) -> bool:
        """Whether it does so already; else it is ended, and does when it was started again.

        Only a closed port sends libpq on to the next host, and no reload opens or closes one.
        """
        write_if_changed(self._directory / LISTEN, f"listen_addr = {where}\n")
        if any(name == "listen_addr" and bool(value) == bool(where) for name, value, *_ in self._order("SHOW CONFIG")):
            return True
        with suppress(PostgresUnreachable):
            self._order("SHUTDOWN")
        return False

    def _read_users(self) -> None:
        """With PostgreSQL's own SCRAM secrets PgBouncer needs no password. While that is down the last ones stay."""
        with suppress(PostgresError):
            rows = self._monitor.execute(_LOGINS, [REWIND_ROLE], limit_s=ORDER_LIMIT_S)
            self._users = "".join(f"{_quoted(name)} {_quoted(secret)}\n" for name, secret in rows)

    def _lead_to(self, wanted: Destination) -> None:
        host, port = split_address(wanted.address)
        write_if_changed(self._directory / DATABASES, f"[databases]\n* = host={host} port={port}\n")
        if self._users is not None:
            write_if_changed(self._directory / USERS, self._users)
        tls = self._tls
        files = (wanted, self._users, None if tls is None else Certificate.found(tls.ca, tls.cert, tls.key))
        self._knock()
        if files != self._loaded:
            if not self._listen("*"):
                return
            self._order("RELOAD")
            self._loaded = files
        if wanted.epoch > self._resumed_epoch:  # also what an earlier node process has paused
            self._resume()
            self._resumed_epoch = wanted.epoch

    def _knock(self) -> None:
        """Every login to the console is a line in its log; this is none."""
        file = socket_file(self._directory, self._section.port)
        with socket.socket(socket.AF_UNIX) as door:
            door.settimeout(ORDER_LIMIT_S)
            if door.connect_ex(str(file)) != 0:
                raise OSError(f"it does not run, nobody listens at {file}")

    def _resume(self) -> None:
        try:
            self._order("RESUME")
        except PostgresError as error:
            if "not paused" not in str(error):
                raise
        self._drop_deadline()

    def _order(self, command: str, limit_s: float = ORDER_LIMIT_S) -> list[Row]:
        until_s = time.monotonic() + limit_s
        with closing(Wire.connect(self._console, until_s, plain=True)) as wire:
            return wire.ask(command, (), until_s)


def _quoted(text: str | None) -> str:
    return '"' + (text or "").replace('"', '""') + '"'
