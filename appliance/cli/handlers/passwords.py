"""`passwords rotate`: write new passwords on the primary's host. The nodes distribute them."""

import json
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import closing, suppress

from psycopg import sql

from appliance.cli.client.api import Client, connect, expect_features
from appliance.cli.client.node_file import load
from appliance.cli.client.target import find_target
from appliance.cli.handlers.audit import record_local
from appliance.cli.handlers.declared import read_declarations
from appliance.cli.handlers.operation import ChangeRequest, confirm, expect_terminal, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit, say
from appliance.cli.term.progress import waiting
from appliance.cluster.declared.values import GENERATED
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.node.tls.certificates import write_secret
from appliance.postgres.client.connection import ask
from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import (
    PASSFILE,
    REPLICATION_ROLE,
    REWIND_ROLE,
    Credentials,
    contradicts_passfile,
    new_password,
    passfile_in_transition,
    passfile_text,
)
from appliance.postgres.config.roles import OLD_SESSIONS
from appliance.postgres.config.scram import shows, verifier
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError

_WHAT = "passwords rotate"
_WORKERS_LIMIT_S = 60.0
_LOOK_S = 0.2
_POOLERS_S = 5.0


def rotate(application: bool, users: Sequence[str], options: RunOptions) -> None:
    client = connect()
    config = _of_the_primary(client)
    _expect_own_file(config)
    first = config.bootstrap.application.user if config.bootstrap.application else None
    role = first if application or first in users else None
    if declared := sorted(set(users) - {first}):
        _expect_generated(client, declared)
    if application and not role:
        raise CommandError(Code.REFUSED, f"--application: {config.name} has no bootstrap.application; use ALTER ROLE")
    databases = _citus_databases(client) if role else []
    reload = ChangeRequest(_WHAT, "/api/v1/reloads", {"members": [config.name], "reason": "new passwords"}, "")
    if options.dry_run:
        request(client, reload, options)
        return
    if not options.yes:
        expect_terminal(_WHAT)
        names = ", ".join(filter(None, (role, *declared)))
        warning = f" The old password of {names} will stop working." if names else ""
        confirm(_WHAT, f"Generate new passwords?{warning}")
    with closing(Monitor(config.postgresql.socket_dir, config.postgresql.port)) as monitor:
        try:
            old = Credentials.load(config.credentials_file)
            new = _after(old, declared, application=bool(role), own=application or not users)
            if old is not None:
                write_secret(config.state_dir / PASSFILE, passfile_in_transition(old, new))
            write_secret(config.credentials_file, json.dumps(new.to_json()) + "\n")
            write_secret(config.state_dir / PASSFILE, passfile_text(new))
            rotated = [*([REPLICATION_ROLE, REWIND_ROLE] if application or not users else ()), role, *declared]
            record_local(config.name, config.state_dir, _WHAT, {"roles": ", ".join(filter(None, rotated))})
            if role:  # first, so that the old password is withdrawn even if a later step fails
                change = sql.SQL("ALTER ROLE {} PASSWORD {}").format(
                    sql.Identifier(role), verifier(new.application or "")
                )
                monitor.execute(change.as_string())
                _propagate(config, databases, change.as_string())
            request(client, reload, replace(options, yes=True))
        except (PostgresError, CommandError) as error:
            raise CommandError(Code.FAILED, f"{error}; run the command again") from None
        try:
            _wait(client, monitor, new, declared, options.timeout_s)
        finally:
            if new.replication_rotated_at == new.rotated_at:
                _end_old_sessions(client, monitor, new.rotated_at)
    if role or declared:
        _wait_for_poolers(client, config)
    at = new.rotated_at
    emit({"rotated_at": at}, Table(["ROTATED"], [[at]]), options.output, text=["✓ every member has the new passwords"])
    changed = filter(None, (role, *declared))
    say(sys.stderr, *(f"  `appliance dsn --user {shlex.quote(user)}` prints the new password" for user in changed))


def _end_old_sessions(client: Client, monitor: Monitor, rotated_at: str) -> None:
    """An open session outlives its password. A member's base backup is one too; `doctor` names what remains."""
    with suppress(CommandError, PostgresError):
        if not any(member["copying"] or member["rebuilding"] for member in client.cluster()["members"]):
            monitor.execute(f"SELECT pg_terminate_backend(pid) {OLD_SESSIONS}", [rotated_at])


def _citus_databases(client: Client) -> list[str]:
    citus = client.cluster().get("citus")
    if citus and citus["group"] and len(citus["groups"]) > 1:
        raise CommandError(
            Code.REFUSED, "--application: a Citus worker has the coordinator's password; rotate it there"
        )
    return citus["databases"] if citus else []


def _propagate(config: NodeConfig, databases: list[str], statement: str) -> None:
    """Citus sends ALTER ROLE to the workers only from a database in which the role is distributed."""
    target = {"host": str(config.postgresql.socket_dir), "port": str(config.postgresql.port), "user": SUPERUSER}
    target["options"] = " ".join(f"-c {option}" for option in SESSION_DEFAULTS)
    for database in databases:
        ask(keywords({**target, "dbname": database}), statement, limit_s=_WORKERS_LIMIT_S)


def _of_the_primary(client: Client) -> NodeConfig:
    view = expect_features(client.cluster(), "standby", "citus", "declared")
    if view.get("standby"):
        raise CommandError(Code.REFUSED, f"{_WHAT} refused: a standby cluster has its source's; rotate them there")
    if not view["quorum"] or not view["primary"]:
        raise CommandError(Code.UNREACHABLE, f"{_WHAT} needs a quorum and a primary: {view['summary']}")
    if busy := view["operation"]:
        raise CommandError(Code.REFUSED, f"{_WHAT} refused: {busy['kind']} {busy['id']} is in progress; wait for it")
    for config in map(load, find_target().configs):
        if config.name == view["primary"]:
            return config
    raise CommandError(Code.REFUSED, f"{_WHAT} refused: run it on the host of {view['primary']}, the primary")


def _expect_own_file(config: NodeConfig) -> None:
    """A rotation would spread the applications' passwords of another cluster's file."""
    passfile = config.state_dir / PASSFILE
    with suppress(PostgresError):  # the rotation itself reports an unreadable file
        stored = Credentials.load(config.credentials_file)
        if stored is not None and contradicts_passfile(stored, passfile):
            problem = f"{config.credentials_file} lacks the replication password that {config.name} last had"
            remedy = f"run `appliance reload` to restore the file, or remove {passfile} if the file is right"
            raise CommandError(Code.REFUSED, f"{_WHAT} refused: {problem}; {remedy}")


def _expect_generated(client: Client, users: Sequence[str]) -> None:
    roles = read_declarations(client).roles
    for user in users:
        if user not in roles or roles[user].password != GENERATED:
            raise CommandError(Code.REFUSED, f"--user: {user!r} is not declared in `roles` with password: {GENERATED}")
    if (view := client.cluster()["declared"]) and view["state"] == "suspended":
        raise CommandError(Code.REFUSED, f"--user refused: {view['detail']}")


def _after(old: Credentials | None, users: Sequence[str], *, application: bool, own: bool) -> Credentials:
    """`own` selects the replication and rewind roles."""
    old = old or Credentials.generate()
    new = replace(old, replication=new_password(), rewind=new_password()) if own else old
    new = replace(new, application=new_password()) if application else new
    new = replace(new, roles={**new.roles, **{user: new_password() for user in users}}).stamped_after(old)
    return replace(new, replication_rotated_at=new.rotated_at) if own else new


@waiting("waiting for the poolers to read the new passwords")
def _wait_for_poolers(client: Client, config: NodeConfig) -> None:
    """Members read the roles every 2 s, and PgBouncer then reloads. Neither reports that."""
    if config.pgbouncer is not None or client.cluster().get("routers"):
        time.sleep(_POOLERS_S)


@waiting("waiting until every member has the new passwords")
def _wait(client: Client, monitor: Monitor, new: Credentials, users: Sequence[str], timeout_s: float) -> None:
    until_s, late = time.monotonic() + timeout_s, ["the members"]
    while time.monotonic() < until_s:
        with suppress(CommandError, PostgresError):
            members = (member for member in client.cluster()["members"] if member["port"])
            written = {row[0]: row[1] for row in monitor.execute("SELECT rolname, rolpassword FROM pg_authid")}
            roles = [*monitor.wrong_roles(new), *(u for u in users if not shows(written.get(u) or "", new.roles[u]))]
            late = [*(m["name"] for m in members if m["passwords_at"] < new.rotated_at), *roles]
        if not late:
            return
        time.sleep(_LOOK_S)
    message = f"new passwords have not reached {', '.join(late)}; offline members fetch them when they reconnect"
    raise CommandError(Code.UNKNOWN, message)
