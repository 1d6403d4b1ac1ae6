"""Patroni's best route: a PgBouncer in front of HAProxy, which a script pauses for a switchover."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg
from psycopg.conninfo import make_conninfo

from tests.bench.against.systems import LIMIT_S
from tests.harness.node import APPLICATION
from tests.harness.old_clusters import AS_POSTGRES, PASSWORD
from tests.harness.places import free_ports, give
from tests.harness.router import current_pgbouncer

_CONFIGURATION = """
[databases]
{database} = host=127.0.0.1 port={proxy_port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir = {directory}
auth_type = scram-sha-256
auth_file = {directory}/users
pool_mode = transaction
server_tls_sslmode = require
server_connect_timeout = 5
server_login_retry = 0.1
log_connections = 0
log_disconnections = 0
"""


class Pooler:
    """The process ends with the system."""

    def __init__(self, system):
        self._system = system
        self._directory = system.directory / "pgbouncer"
        self._directory.mkdir()
        (self._port,) = free_ports(1)
        values = {"database": APPLICATION, "proxy_port": system.proxy_port, "port": self._port}
        file = self._directory / "pgbouncer.ini"
        file.write_text(_CONFIGURATION.format(directory=self._directory, **values))
        (self._directory / "users").write_text(f'"{APPLICATION}" "{PASSWORD}"\n')
        give(self._directory)
        system.spawn([current_pgbouncer(), str(file)], self._directory, "log", **AS_POSTGRES)
        system.wait_until(lambda: _primary_port(self.dsn()), LIMIT_S, "PgBouncer reaches the primary")

    def dsn(self):
        return make_conninfo(self._system.dsn(()), port=self._port, tcp_user_timeout=0)

    def switch(self, old, target):
        """Resume as soon as HAProxy reaches the new primary, which can be before `patronictl` returns."""
        system = self._system
        self._order("PAUSE")
        with ThreadPoolExecutor(1) as pool:
            switching = pool.submit(system.switch, old, target)
            system.wait_until(
                lambda: _primary_port(system.dsn(())) == target.place.postgres_port, LIMIT_S, "HAProxy has followed"
            )
            self._order("RESUME")
            switching.result()

    def _order(self, command):
        console = f"host={self._directory} port={self._port} user=pgbouncer"
        argv = [self._system.binaries.tool("psql"), "-Xq", console, "-c", command]
        subprocess.run(argv, cwd="/", check=True, timeout=LIMIT_S, **AS_POSTGRES)


def _primary_port(dsn):
    """The connection string asks for a server that accepts writes."""
    with suppress(psycopg.OperationalError), psycopg.connect(dsn) as connection:
        return int(connection.execute("SHOW port").fetchone()[0])
