"""`appliance psql`: open psql on a member as the application user or another role, or locally as the superuser."""

import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from appliance.cli import psql_arguments
from appliance.cli.client.api import Client, Document
from appliance.cli.client.node_file import load
from appliance.cli.client.target import Target, expect_local_group, find_target
from appliance.cli.handlers import dsn
from appliance.cli.handlers.declared import read_declarations
from appliance.cli.psql_arguments import Arguments
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.frozen import replace
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.util.binaries import installed_directories

_SUPERUSER = "postgres"
_STANDBY_ONLY = frozenset({"standby", "replica"})
_PRIMARY = frozenset({"primary", "leader", "master"})
_THIS_HOST = ("localhost", "127.0.0.1", "::1")
_OTHER_SERVER = (
    "psql: the cluster determines the host and port; use --role, or run psql itself with `appliance dsn --member NAME`"
)


def psql(role_name: str, superuser: bool, user: str | None, words: Sequence[str]) -> None:
    """Replace this process with psql. The password is passed in the environment, not on the command line."""
    role, session = _wanted_member(role_name)
    arguments = psql_arguments.read(words)
    if _is_connection_string(arguments) and not arguments.has_dbname_option:
        raise CommandError(Code.USAGE, _OTHER_SERVER)  # only a connection string in -d replaces ours
    user = _one_user(user, arguments.user, _SUPERUSER if superuser else None)
    database = "" if _is_connection_string(arguments) else arguments.database or ""
    program = shutil.which("psql") or _installed()
    expect_local_group("psql")
    target = find_target()
    view = Client(target.endpoints).cluster()
    _expect_same_server(arguments, view, target.configs, role)
    if user == _SUPERUSER:
        local = _socket(view, target.configs, role)
        place = keywords({**local, "user": _SUPERUSER, "dbname": database or "postgres", **session})
        os.execv(program, command_line(place, arguments))  # noqa: S606
    hosts = dsn.member_hosts(view)
    application = dsn.current_login(_login(target, view, dsn.Login(user, database)), view)
    if not application.user:
        raise CommandError(Code.FAILED, f"{application.hint}; use --superuser on a member's host")
    application = replace(application, certificate=dsn.own_certificate(view, target.configs), options=session)
    if dsn.is_citus_database(view, application.database) and not dsn.node_certificate(target.configs):
        say(sys.stderr, f"appliance: {dsn.UNREADABLE_KEY}")
    secret = {"PGPASSWORD": application.password} if application.password else {}
    place = dsn.without_password(hosts, application, role)
    os.execve(program, command_line(place, arguments), {**os.environ, **secret})  # noqa: S606


def _wanted_member(name: str) -> tuple[dsn.Role, Mapping[str, str]]:
    """Return the role, and the connection options that narrow it."""
    if name.lower() in _STANDBY_ONLY:
        return dsn.Role.RO, {"target_session_attrs": "standby"}
    return dsn.role_option("rw" if name.lower() in _PRIMARY else name), {}


def _is_connection_string(arguments: Arguments) -> bool:
    name = arguments.database or ""
    return "=" in name or name.startswith(("postgres://", "postgresql://"))


def _expect_same_server(arguments: Arguments, view: Document, configs: Sequence[Path], role: dsn.Role) -> None:
    """Our connection string overrides -h and -p. Accept them only if they name the server that it leads to."""
    if _is_connection_string(arguments) or (arguments.host is None and arguments.port is None):
        return
    primary = next((member for member in view["members"] if member["name"] == view["primary"]), None)
    if primary is None or role is not dsn.Role.RW:
        raise CommandError(Code.USAGE, _OTHER_SERVER)
    hosts = {primary["host"]}
    for config in map(load, configs):
        if config.name == primary["name"]:
            hosts |= {*_THIS_HOST, str(config.postgresql.socket_dir)}
    if arguments.host not in {None, *hosts} or arguments.port not in {None, str(primary["port"])}:
        raise CommandError(Code.USAGE, _OTHER_SERVER)


def _one_user(*given: str | None) -> str:
    names = list(dict.fromkeys(name for name in given if name is not None))
    if len(names) > 1:
        raise CommandError(Code.USAGE, f"psql: both {names[0]!r} and {names[1]!r} are named as the user; name one")
    if names and not (names[0].strip() and names[0].isprintable()):
        raise CommandError(Code.USAGE, f"--user: {names[0]!r} is not a name")
    return names[0] if names else ""


def _login(target: Target, view: Document, login: dsn.Login) -> dsn.Application:
    """For a role that is not declared, psql finds the password itself: in PGPASSWORD or ~/.pgpass, or at a prompt."""
    first = dsn.read_application(target.configs)
    if login.user in {"", first.user} or login.user in read_declarations(Client(target.endpoints)).roles:
        return dsn.chosen_login(target, view, login)
    return dsn.Application(login.user, login.database or first.database, ca=first.ca)


def command_line(place: str, arguments: Arguments) -> list[str]:
    """`place` includes the database and the user. It overrides -U, but -d would replace it unless it comes last."""
    place += " hostaddr=''"  # otherwise PGHOSTADDR, or the address of PGSERVICE, would override the host
    if arguments.has_dbname_option and not _is_connection_string(arguments):
        return ["psql", *arguments.options, f"--dbname={place}"]
    return ["psql", place, *arguments.options]


def _socket(view: Document, configs: Sequence[Path], role: dsn.Role) -> dict[str, str]:
    """Return the local host and port. The superuser has no password and connects only over the Unix socket."""
    primary = role is dsn.Role.RW
    for config in map(load, configs):
        if not primary or config.name == view["primary"]:
            return {"host": str(config.postgresql.socket_dir), "port": str(config.postgresql.port)}
    where = view["primary"] if primary else "a member's host"
    raise CommandError(Code.FAILED, f"--superuser connects only locally; run this on {where}, or add --role any")


def _installed() -> str:
    found = [program for directory in installed_directories() for program in directory.glob("psql")]
    if not found:
        raise CommandError(Code.FAILED, "psql was not found in PATH; install PostgreSQL's client programs")
    return str(found[0])
