"""`appliance dsn`: build multi-host connection strings, with which a client finds the primary itself."""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from dataclasses import field
from enum import StrEnum
from pathlib import Path

from appliance.cli.client.api import Client, Document
from appliance.cli.client.demo_layout import HOST, ROUTER_PORT, Layout
from appliance.cli.client.node_file import load
from appliance.cli.client.target import Target, find_target, own_file
from appliance.cli.handlers import dsn_router
from appliance.cli.handlers.declared import database_of, expect_connect_privilege, read_declarations
from appliance.cli.handlers.dsn_drivers import JDBC_UNPINNED, SPELLINGS, pooling_note
from appliance.cli.handlers.dsn_sites import check_bundle, peer_hosts, site_link, write_bundle
from appliance.cli.handlers.restart import role_of, with_role
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cluster.addresses import reachable_address
from appliance.cluster.config import Policy
from appliance.cluster.declared.values import GENERATED
from appliance.cluster.dsn import CLIENT_PATIENCE
from appliance.cluster.dsn import dsn as uri
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.errors import PostgresError


class Role(StrEnum):
    RW = "rw"
    RO = "ro"
    ANY = "any"


class Form(StrEnum):
    URI = "uri"
    KV = "kv"
    ENV = "env"
    SERVICE = "service"
    JDBC = "jdbc"
    NPGSQL = "npgsql"
    SQLALCHEMY = "sqlalchemy"
    DJANGO = "django"


class Via(StrEnum):
    MEMBERS = "members"
    VIP = "vip"
    PGBOUNCER = "pgbouncer"
    ROUTER = "router"


_ROUTER_PORTS = {"rw": 0, "any": 0, "ro": 1, "session": 2}
_BULK = {"keepalives_count": "5", "tcp_user_timeout": ""}
_SESSION: Mapping[Role, str] = {Role.RW: "read-write", Role.RO: "prefer-standby", Role.ANY: "any"}
# libpq has no variables for keepalives and tcp_user_timeout.
_ENVIRONMENT = {
    "host": "PGHOST",
    "port": "PGPORT",
    "dbname": "PGDATABASE",
    "user": "PGUSER",
    "password": "PGPASSWORD",
    "target_session_attrs": "PGTARGETSESSIONATTRS",
    "connect_timeout": "PGCONNECT_TIMEOUT",
    "sslmode": "PGSSLMODE",
    "sslrootcert": "PGSSLROOTCERT",
    "sslcert": "PGSSLCERT",
    "sslkey": "PGSSLKEY",
}
NEEDS_CERTIFICATE = "from a member's host, a Citus database accepts TCP connections only with the node's certificate"
UNREADABLE_KEY = f"{NEEDS_CERTIFICATE}; run this as root or as the node's user, with its node.yml"


@frozen
class Application:
    """The application role and database created at bootstrap, as far as the current user can read them."""

    user: str = ""
    database: str = "postgres"
    password: str = ""
    ca: str = ""
    """The path of the CA file on the client. Empty if the members have no certificates."""
    hint: str = ""
    certificate: Mapping[str, str] = field(default_factory=dict)
    """The result of `node_certificate`, if the client needs it."""
    options: Mapping[str, str] = field(default_factory=dict)
    """Replaces the usual connection options. An empty value omits one."""

    @property
    def verification(self) -> Mapping[str, str]:
        """Return the TLS options that make a client accept only cluster members, and its own certificate."""
        return {"sslmode": "verify-full", "sslrootcert": self.ca, **self.certificate} if self.ca else {}


@frozen
class Login:
    """The options --user, --dbname and --bulk."""

    user: str = ""
    database: str = ""
    bulk: bool = False


def role_option(text: str) -> Role:
    try:
        return Role(text.lower())
    except ValueError:
        problem = f"--role: {text!r} is not one of {', '.join(Role)}"
        raise CommandError(Code.USAGE, f"{problem}; select a database user with --user") from None


def dsn(role: Role, form: Form, output: Format, ca: str, via: Via, login: Login) -> None:
    """Print a connection string. `ca` is a path on the client."""
    target = find_target()
    view = Client(target.endpoints).cluster()
    hosts = member_hosts(view)
    if via is not Via.MEMBERS:
        hosts = _by_way_of(via, role, hosts, own_file(f"--via {via}"))
    application = _printable(target, view, form, via, login)
    if via is Via.PGBOUNCER:
        application = _pooled(application, form, view, "poolers_unprotected")
    _print(hosts, application, role, form, output, ca)


def router(role: str, form: Form, output: Format, listen: str | None, login: Login, ca: str) -> None:
    """Print a string with only TLS options: the router finds the primary, verifies it, and ends lost connections.

    `ca` is the path on the client of the CA that has signed the router's own certificate.
    """
    if role not in _ROUTER_PORTS:
        raise CommandError(Code.USAGE, f"--role: a router has rw, ro and session, not {role!r}")
    try:
        host, port = (HOST, ROUTER_PORT) if listen is None else reachable_address(listen)
        reachable_address(f"localhost:{port + 2}")
    except ValueError as error:
        raise CommandError(Code.USAGE, f"--router: {error}") from None
    target = find_target()
    if listen is None and target.demo is not None:
        port = Layout.load(target.demo).router.port() or port
    view = Client(target.endpoints).cluster()
    application = _printable(target, view, form, Via.ROUTER, login)
    listed = dsn_router.read_routers(Client(target.endpoints))
    options = dict.fromkeys(("target_session_attrs", *CLIENT_PATIENCE), "")
    notes = [dsn_router.why_not_admitted(listed, host, port, application.user)]
    if ca:
        notes.append(dsn_router.why_not_verifiable(listed, host, port, application.user))
    else:
        options["sslmode"], tls_note = dsn_router.sslmode(listed, host, port, application.user)
        notes.append(tls_note)
    if sys.stdout.isatty():
        notes.append(_other_port(role, port))
    say(sys.stderr, *(f"appliance: {note}" for note in notes if note))
    plain = replace(application, ca="", options=options)
    if role != "session":
        plain = _pooled(plain, form, view, "routers_unprotected")
    _print([(host, port + _ROUTER_PORTS[role])], plain, Role.RW, form, output, ca)


def _other_port(role: str, port: int) -> str:
    if role == "session":
        return f"this is the session port; for more clients than connections, --role rw gives the pooled port {port}"
    session_port = port + _ROUTER_PORTS["session"]
    return f"this is a pooled port; start with the session port {session_port}, which --role session gives"


def _pooled(application: Application, form: Form, view: Document, field: str) -> Application:
    """Add what a pooled port needs to the string, or else name it. Django and Npgsql keep no statements."""
    causes = (view.get("pooled_sessions") or {}).get(field, ["the member that answered has no session module"])
    if causes:
        say(sys.stderr, f"appliance: clients of this port share their settings, role and locks: {'; '.join(causes)}")
    elif form is Form.JDBC:
        return replace(application, options={**application.options, **JDBC_UNPINNED})
    elif form not in {Form.DJANGO, Form.NPGSQL}:
        say(sys.stderr, *pooling_note())
    return application


def all_sites(role: Role, form: Form, output: Format, ca: str, bundle: str, login: Login) -> None:
    """Print a connection string for both sites, the primary site first. `bundle` is a file to write their CAs to."""
    target = find_target()
    view = Client(target.endpoints).cluster()
    link, application = site_link(view), chosen_login(target, view, login)
    own, theirs = member_hosts(view), peer_hosts(link)
    if bundle:
        write_bundle(Path(bundle), own_file("--write-ca"), link)
    elif ca:
        check_bundle(Path(ca), link)
    elif application.ca:
        message = f"--all-sites: {application.ca} does not verify the members of {link['peer']}"
        hint = "write the CAs of both sites to one file with --write-ca FILE, or name such a file with --ca"
        raise CommandError(Code.USAGE, message, [hint])
    hosts = own + theirs if view["site"]["role"] == "primary" else theirs + own
    _print(hosts, application, role, form, output, ca or (bundle and os.path.abspath(bundle)))


def one_member(name: str, role: str | None, form: Form | None, output: Format, ca: str, login: Login) -> None:
    """Print the address of one member like `patronictl dsn`, or with `form` a whole connection string for it."""
    target = find_target()
    view = Client(target.endpoints).cluster()
    member = find_member(view, name, role)
    host, port = member["host"], member["port"]
    if form is not None or login != Login():
        form = form or Form.KV
        _print([(host, port)], _printable(target, view, form, Via.MEMBERS, login), Role.ANY, form, output, ca)
        return
    table = Table(["HOST", "PORT"], [[host, str(port)]])
    emit({"host": host, "port": str(port)}, table, output, text=[f"host={_quoted(host)} port={port}"])


def find_member(view: Document, name: str, role: str | None) -> Document:
    """Return the named member, or else a running one with the role. The default is the primary."""
    if name and role is not None:
        raise CommandError(Code.USAGE, "--role cannot be combined with --member")
    wanted = "" if name else role_of("primary" if role is None else role)
    found = [member for member in with_role(view, wanted, [name] if name else []) if member["port"]]
    found = [m for m in found if name or m["state"] in {"running", "streaming", "in archive recovery"}]
    if not found:
        problem = f"{name} runs no PostgreSQL" if name else f"no {wanted or 'member'} is running"
        raise CommandError(Code.FAILED, f"{problem}; see `appliance status`")
    return min(found, key=lambda member: (member["maintenance"] is not None, member["state"] != "streaming"))


def chosen_login(target: Target, view: Document, login: Login) -> Application:
    """Return the login of `bootstrap.application`, or that of a declared role."""
    first = replace(read_application(target.configs), options=_BULK if login.bulk else {})
    is_known = not login.user or (login.user == first.user and first.password)
    policy = Policy() if is_known else read_declarations(Client(target.endpoints))
    role = policy.roles.get(login.user)
    if role is None and login.user in {"", first.user}:
        return replace(first, database=login.database or first.database)
    if role is None or role.absent or role.flags.get("login") is False:
        message = f"--user: {login.user!r} is not a declared login role; see `appliance config get roles`"
        raise CommandError(Code.REFUSED, message)
    chosen = Application(
        login.user,
        login.database or database_of(policy, login.user) or first.database,
        ca=first.ca,
        options=first.options,
    )
    if role.password != GENERATED:
        return replace(chosen, hint=f"password omitted: {login.user} is not declared with password: {GENERATED}")
    try:
        stored = [each for path in target.configs if (each := Credentials.load(load(path).credentials_file))]
    except PostgresError as error:
        denied = isinstance(error.__cause__, PermissionError)
        why = "credentials.json is unreadable; run this as root" if denied else error
        return replace(chosen, hint=f"password omitted: {why}")
    if not stored:
        return replace(chosen, hint="password omitted: it is available only on the host of a data member (--config)")
    newest = max(stored, key=lambda each: each.rotated_at)
    if login.user not in newest.roles or any((m["passwords_at"] or "") > newest.rotated_at for m in view["members"]):
        message = f"this host does not have the current password of {login.user}; see `appliance status`, and try again"
        hint = (
            "a password that was restored or adopted is unknown until `appliance passwords rotate --user` replaces it"
        )
        raise CommandError(Code.FAILED, message, [hint] if login.user not in newest.roles else [])
    return replace(chosen, password=newest.roles[login.user])


def _printable(target: Target, view: Document, form: Form, via: Via, login: Login) -> Application:
    """Return the login for applications. Only a demo's has the node's key, which is superuser in all Citus groups."""
    application = current_login(chosen_login(target, view, login), view)
    if login.user or login.database:
        expect_connect_privilege(target.configs, application.user, application.database)
    if via in {Via.PGBOUNCER, Via.ROUTER} or not is_citus_database(view, application.database):
        return application
    if target.demo is None:
        say(sys.stderr, f"appliance: {NEEDS_CERTIFICATE}; applications there must use PgBouncer or the Unix socket")
        return application
    if form is Form.JDBC:
        say(sys.stderr, f"appliance: {NEEDS_CERTIFICATE}; convert its key to PKCS-8 DER, and add sslcert and sslkey")
    return replace(application, certificate=node_certificate(target.configs))


def is_citus_database(view: Document, name: str) -> bool:
    return bool(view.get("citus")) and name in view["citus"]["databases"]


def current_login(application: Application, view: Document) -> Application:
    """Drop a Citus worker's own password: Citus copies the coordinator's roles when it registers the worker."""
    citus = view.get("citus")
    if not citus or citus["group"] == 0 or not application.password:
        return application
    why = f"Citus gives {application.user} on a worker the coordinator's password; see `appliance dsn` there"
    if len(citus["groups"]) == 1 and not citus["removed"]:
        return replace(application, hint=f"this password is valid only until the group is first linked: {why}")
    return replace(application, password="", hint=f"password omitted: {why}")


def node_certificate(configs: Sequence[Path]) -> Mapping[str, str]:
    """Return libpq's options for a local node's certificate, or none if this user cannot read its key."""
    sections = (config.tls for config in map(load, configs) if config.tls is not None)
    tls = next((tls for tls in sections if os.access(tls.key, os.R_OK)), None)
    return {} if tls is None else {"sslcert": str(tls.cert), "sslkey": str(tls.key)}


def own_certificate(view: Document, configs: Sequence[Path]) -> Mapping[str, str]:
    """Return the certificate for the connections of `psql` and `query`, unless the user has chosen one."""
    return node_certificate(configs) if view.get("citus") and "PGSSLCERT" not in os.environ else {}


def _print(
    hosts: Sequence[tuple[str, int]], application: Application, role: Role, form: Form, output: Format, ca: str
) -> None:
    if application.hint:
        say(sys.stderr, f"appliance: {application.hint}")
    if ca:
        application = replace(application, ca=ca)
    elif application.ca and not os.access(application.ca, os.R_OK):
        say(sys.stderr, f"appliance: this user cannot read {application.ca}; copy it and pass the copy with --ca")
    document = {"dsn": write_uri(hosts, application, role), **_pairs(hosts, application, role)}
    table = Table([key.upper() for key in document], [list(document.values())])
    emit(document, table, output, text=render(hosts, application, role, form))


def _by_way_of(via: Via, role: Role, hosts: list[tuple[str, int]], config: NodeConfig) -> list[tuple[str, int]]:
    if via is Via.PGBOUNCER and config.pgbouncer is not None:
        return [(host, config.pgbouncer.port) for host, _ in hosts]
    key = "replica" if role is Role.RO else "primary"
    if via is Via.VIP and config.vip is not None and key in config.vip.addresses:
        return [(config.vip.addresses[key], config.postgresql.port)]
    missing = f"vip.{key}" if via is Via.VIP else via
    raise CommandError(
        Code.REFUSED,
        f"--via {via}: the node.yml of {config.name} has no {missing}; see docs/how-to/connect-without-a-router.md",
    )


def member_hosts(view: Document) -> list[tuple[str, int]]:
    """List hosts and ports with the primary first, so that a client normally succeeds on its first attempt."""
    members = sorted(view["members"], key=lambda m: (m["role"] != "primary", m["name"]))
    hosts = [(m["host"], m["port"]) for m in members if m["port"]]
    if not hosts:
        raise CommandError(Code.FAILED, "no member has reported a PostgreSQL address yet; see `appliance status`")
    return hosts


def read_application(configs: Sequence[Path]) -> Application:
    """Read the application's login from the local node.yml files, preferring one with a readable password."""
    if not configs:
        return Application(hint="the user and password are available only on a member's host (--config)")
    known = [_application(load(config)) for config in configs]
    return next((application for application in known if application.password), known[0])


def _application(config: NodeConfig) -> Application:
    wanted = config.bootstrap.application
    ca = str(config.server_tls.ca) if config.server_tls else ""
    if wanted is None:
        where = config.postgresql.socket_dir
        hint = f"{config.name} has no bootstrap.application; a superuser can connect locally through {where}"
        return Application(ca=ca, hint=hint)
    file = config.application_password_file
    try:
        return Application(wanted.user, wanted.database, file.read_text(encoding="utf-8").strip(), ca)
    except OSError as error:
        hint = f"password omitted: {file}: {(error.strerror or 'unreadable').lower()}"
        if isinstance(error, FileNotFoundError) and config.credentials_file.exists():
            hint += "; the role keeps a password that this cluster did not generate"
        return Application(wanted.user, wanted.database, ca=ca, hint=hint)


def render(hosts: Sequence[tuple[str, int]], application: Application, role: Role, form: Form) -> list[str]:
    if form is Form.URI:
        return [write_uri(hosts, application, role)]
    pairs = _pairs(hosts, application, role)
    if form in SPELLINGS:
        return SPELLINGS[form](pairs)
    if form is Form.ENV:
        known = ((_ENVIRONMENT[key], value) for key, value in pairs.items() if key in _ENVIRONMENT)
        return [f"{name}={shlex.quote(value)}" for name, value in known]
    return [" ".join(f"{key}={_quoted(value)}" for key, value in pairs.items())]


def without_password(hosts: Sequence[tuple[str, int]], application: Application, role: Role) -> str:
    """Build a connection string for a command line, which other users can see."""
    return render(hosts, replace(application, password=""), role, Form.KV)[0]


def _pairs(hosts: Sequence[tuple[str, int]], application: Application, role: Role) -> dict[str, str]:
    """Return the libpq keywords and their values, omitting unknown ones."""
    pairs = {
        "host": ",".join(host for host, _ in hosts),
        "port": ",".join(str(port) for _, port in hosts),
        "dbname": application.database,
        "user": application.user,
        "password": application.password,
        "target_session_attrs": _SESSION[role],
        **application.verification,
        **CLIENT_PATIENCE,
        **application.options,
    }
    return {key: value for key, value in pairs.items() if value}


def write_uri(hosts: Sequence[tuple[str, int]], application: Application, role: Role) -> str:
    options = {"target_session_attrs": _SESSION[role], **application.verification, **CLIENT_PATIENCE}
    return uri(
        hosts,
        dbname=application.database,
        user=application.user,
        password=application.password,
        target_session_attrs="",
        parameters={key: value for key, value in {**options, **application.options}.items() if value},
    )


def _quoted(value: str) -> str:
    """Quote a value for a libpq key=value string."""
    if value and not set(value) & set(" '\\"):
        return value
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"
