"""The files of one of the router's PgBouncers."""

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from appliance.cluster.addresses import is_host, split_address
from appliance.features.router.process.store import Options
from appliance.features.router.rules.routing import ENDPOINTS, READS, SESSIONS, pool_size
from appliance.frozen import frozen
from appliance.node.routing.auth_file import auth_file
from appliance.node.routing.pgbouncer_version import Version, driver_settings

INI, USERS = "pgbouncer.ini", "users.txt"
MARKER = ("stats_period", "61")
"""The last line. It is in force only if PgBouncer has read the whole file."""
_TEMPLATE = """\
; Written by `appliance router`. Put your own settings into ../local.ini.
[databases]
* = host={hosts} port={server_port}

[pgbouncer]
listen_addr = {options.host}
listen_port = {port}
unix_socket_dir = {directory}
auth_type = scram-sha-256
auth_file = {directory}/users.txt
pool_mode = {mode}
max_client_conn = 10000
listen_backlog = 1024
default_pool_size = {size}
max_user_connections = {size}
server_idle_timeout = 60
server_round_robin = {spreads:d}
server_login_retry = 0.05
server_tls_sslmode = {verify}
server_tls_ca_file = {directory}/ca.crt
query_wait_timeout = {route.wait_s:g}
client_login_timeout = {route.wait_s:g}
tcp_keepidle = 10
tcp_keepintvl = 5
tcp_keepcnt = 4
log_connections = 0
log_disconnections = 0
log_stats = 0
"""
_FRESH_SERVERS = "server_lifetime = 0\n"
"""Gives each session a new server connection. PgBouncer does not notice that DISCARD ALL resets a parameter that the
server does not report, such as search_path before PostgreSQL 18. It would not set it for the next client."""


@frozen
class Route:
    """What one PgBouncer is to do."""

    servers: tuple[str, ...]
    ca: str
    verifiers: Mapping[str, str] = field(repr=False)
    connections: int
    standbys: bool = False
    settings: str = ""
    refuses_writes: bool = False
    wait_s: float = 120.0
    """after which a client that has no server gets an error; 0: never"""
    paused_until_s: float = 0.0
    draining: frozenset[str] = frozenset()
    lost: frozenset[str] = frozenset()


def files_of(name: str, route: Route, options: Options, version: Version, own: str) -> dict[str, str]:
    """Return the contents by file name. Raises ValueError."""
    targets = [split_address(server) for server in route.servers]
    if not all(is_host(host) for host, _ in targets):
        raise ValueError(f"{route.servers!r} has an invalid host; correct postgresql.advertise in node.yml")
    text = _TEMPLATE.format(
        options=options,
        route=route,
        hosts=",".join(host for host, _ in targets),
        server_port=targets[0][1],
        port=options.port + ENDPOINTS.index(name),
        directory=Path(options.directory, name),
        mode="session" if name == SESSIONS else "transaction",
        size=pool_size(name, route.connections, len(route.verifiers), alone=route.standbys),
        spreads=name == READS,
        # Before 1.25, PgBouncer compares a certificate with the whole list of hosts.
        verify="verify-ca" if name == READS and version < (1, 25) else "verify-full",
    )
    if name == SESSIONS:
        own += _FRESH_SERVERS  # last, because a lifetime in local.ini is meant for the pooled ports
    users = auth_file(route.verifiers, Path(options.directory, name, USERS))
    return {"ca.crt": route.ca, USERS: users, INI: f"{text}{driver_settings(version)}{own}{' = '.join(MARKER)}\n"}
