"""The files of one of the router's PgBouncers."""

import re
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from appliance.cluster.addresses import is_host, split_address
from appliance.features.router.process.local_settings import setting_in, settings_in
from appliance.features.router.process.store import Options
from appliance.features.router.rules.routing import ENDPOINTS, READS, SESSIONS
from appliance.features.router.rules.shares import Limits
from appliance.frozen import frozen
from appliance.node.routing import sessions
from appliance.node.routing.auth_file import auth_file
from appliance.node.routing.pgbouncer_version import Version, driver_settings
from appliance.node.routing.sessions import STATEMENTS, PoolOptions, Sessions

INI, USERS = "pgbouncer.ini", "users.txt"
LOG = "recent.log"
RELOAD_KEEPS_SERVERS = (1, 24)
"""Earlier versions replace all their TLS connections at each reload."""
MARKER = ("stats_period", "61")
"""The last line. It is in force only if PgBouncer has read the whole file."""
_NAMEABLE_ROLE = re.compile(r"[A-Za-z0-9_.-]+")
"""The [users] section has no way to quote other characters."""
_TEMPLATE = """\
; Written by `appliance router`. Put your own settings into ../local.ini.
[databases]
* = host={host} port={server_port}{connect_option}

[users]
{users}
[pgbouncer]
listen_addr = {options.host}
listen_port = {port}
unix_socket_dir = {directory}
auth_type = scram-sha-256
auth_file = {directory}/users.txt
pool_mode = {mode}
max_client_conn = 10000
listen_backlog = 1024
default_pool_size = {limits.pool_size}
max_user_connections = {other_roles}
server_idle_timeout = 60
server_login_retry = 0.05
server_tls_sslmode = verify-full
server_tls_ca_file = {directory}/ca.crt
query_wait_timeout = {route.wait_s:g}
client_login_timeout = {route.wait_s:g}
tcp_keepidle = 10
tcp_keepintvl = 5
tcp_keepcnt = 4
logfile = {directory}/recent.log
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

    server: str
    ca: str
    verifiers: Mapping[str, str] = field(repr=False)
    connections: int | None = None
    """the server's grant; None: unknown"""
    returns_idle: bool = False
    """another router waits for its unused connections"""
    pinned: frozenset[int] = frozenset()
    """the server's pinned backends, also those of other routers"""
    on_standby: bool = False
    sessions: Sessions = Sessions()
    settings: str = ""
    refuses_writes: bool = False
    wait_s: float = 120.0
    """after which a client that has no server gets an error; 0: never"""
    paused_until_s: float = 0.0
    draining: frozenset[str] = frozenset()
    drain_timeout_s: float = 3.0
    lost: frozenset[str] = frozenset()
    abandons: frozenset[str] = frozenset()
    """the servers that are asked to close this PgBouncer's sessions and pinned clients"""
    needs_primary: bool = False
    """a write port must not serve a server in recovery"""


@frozen
class Process:
    """What is fixed when a PgBouncer starts."""

    version: Version = ()
    tracked: tuple[str, ...] = ()
    is_pooled: bool = False
    """its pool_mode is transaction; otherwise each client keeps its server connection"""
    shares_statements: bool = False
    """its pooled clients know their statements by other names than the server"""


@frozen
class Pools:
    """How a PgBouncer is to size its pools."""

    limits: Limits
    closes_idle: bool = False
    closes_busy: bool = False
    """PgBouncer shrinks a pool only by its idle connections, and a saturated pool has none."""


def tracked_at_start(version: Version, route: Route, own: str) -> tuple[str, ...]:
    """The operator's list extends that of the router."""
    names = sessions.tracked_parameters(version, has_module=route.sessions.uses_module)
    return (*names, *sessions.parameter_names(setting_in(own, "track_extra_parameters") or ""))


def process_at_start(name: str, version: Version, route: Route, own: str) -> Process:
    tracked = tracked_at_start(version, route, own)
    is_pooled = name != SESSIONS and not sessions.why_not_pooled(version, tracked, route.sessions)
    statements = setting_in(sessions.statements_line(version, route.sessions) + own, STATEMENTS) or "0"
    return Process(version, tracked, is_pooled, shares_statements=is_pooled and statements != "0")


def files_of(name: str, route: Route, options: Options, process: Process, pools: Pools, own: str) -> dict[str, str]:
    """Return the contents by file name. Raises ValueError."""
    host, server_port = split_address(route.server)
    if not is_host(host):
        raise ValueError(f"{route.server!r} has an invalid host; correct postgresql.advertise in node.yml")
    if process.version < RELOAD_KEEPS_SERVERS:
        pools = Pools(Limits({}, 1))  # see limit_commands
    port = options.port + ENDPOINTS.index(name)
    pool = (
        PoolOptions(process.shares_statements, port, sessions.pool_size(settings_in(own)))
        if process.is_pooled
        else None
    )
    connect_option = sessions.connect_option(process.version, process.tracked, route.sessions, pool)
    if name == READS:
        connect_option = sessions.read_only(connect_option, on_standby=route.on_standby)
    elif route.needs_primary:
        connect_option = sessions.on_primary(connect_option)
    by_role = pools.limits.by_role
    named = [role for role in by_role if _NAMEABLE_ROLE.fullmatch(role)]
    text = _TEMPLATE.format(
        options=options,
        route=route,
        limits=pools.limits,
        host=host,
        server_port=server_port,
        connect_option=connect_option,
        users="".join(f"{role} = {_role_limit(by_role[role], own)}\n" for role in named),
        other_roles=max((count for role, count in by_role.items() if role not in named), default=1),
        port=port,
        directory=Path(options.directory, name),
        mode="transaction" if process.is_pooled else "session",
    )
    if process.version >= (1, 20) and "extra_float_digits" not in process.tracked:
        text += "ignore_startup_parameters = extra_float_digits\n"  # a router of 0.4.0 has started it
    text += driver_settings(process.version) + sessions.statements_line(process.version, route.sessions)
    text += own + _overriding_settings(route, process, pools, own)
    users = auth_file(route.verifiers, Path(options.directory, name, USERS))
    return {"ca.crt": route.ca, USERS: users, INI: f"{text}{' = '.join(MARKER)}\n"}


def limit_commands(process: Process, pools: Pools, own: str) -> list[str]:
    """Return the commands that size the pools of an older PgBouncer without a reload. Its roles get equal parts."""
    if process.version >= RELOAD_KEEPS_SERVERS:
        return []
    by_role = pools.limits.by_role
    wanted = {
        "default_pool_size": pools.limits.pool_size,
        "max_user_connections": max(1, pools.limits.for_pinned, sum(by_role.values()) // max(1, len(by_role))),
        "server_idle_timeout": 1 if pools.closes_idle and _sizes_pools(own) else 60,
    }
    if process.is_pooled:
        wanted["server_lifetime"] = 1 if pools.closes_busy and _sizes_pools(own) else 3600
    return [f"SET {key} = {value}" for key, value in wanted.items() if setting_in(own, key) is None]


def log_name(own: str) -> str:
    """Return the operator's logfile if the router can read it back. Only the log shows refused logins."""
    name = setting_in(own, "logfile") or LOG
    return LOG if name.startswith(("/dev/", "/proc/")) else name


def _sizes_pools(own: str) -> bool:
    return not any(setting_in(own, key) for key in ("max_user_connections", "default_pool_size"))


def _role_limit(count: int, own: str) -> str:
    """Always write the entry, because PgBouncer keeps one that has disappeared from its file."""
    return f"max_user_connections={setting_in(own, 'max_user_connections') or count}"


def _overriding_settings(route: Route, process: Process, pools: Pools, own: str) -> str:
    """Return the lines that follow those of local.ini."""
    text = sessions.tracking_line(process.tracked)
    if log_name(own) == LOG:
        text += f"logfile = {LOG}\n"
    sizes_pools = _sizes_pools(own)
    if pools.closes_idle and sizes_pools:
        text += "server_idle_timeout = 1\n"
    if not process.is_pooled:
        return text + _FRESH_SERVERS
    if pools.closes_busy and sizes_pools:
        text += "server_lifetime = 1\n"
    always_resets = setting_in(own, "server_reset_query_always") == "1" and setting_in(own, "server_reset_query") != ""
    if not route.sessions.uses_module and not always_resets:
        text += sessions.RESET_SETTINGS
    return text
