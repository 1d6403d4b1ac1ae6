"""`appliance query`: run SQL on one member, like `patronictl query`. Unlike there, an error sets the exit code."""

import os
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from getpass import getpass
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from appliance.cli.client.api import Client, Document
from appliance.cli.client.target import Target, find_target
from appliance.cli.handlers.dsn import UNREADABLE_KEY, current_login, find_member, own_certificate, read_application
from appliance.cli.handlers.restart import role_of
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.frozen import frozen, replace
from appliance.input import InputError, decode, read_file, read_stream
from appliance.words import escaped


@frozen
class Login:
    """Empty values come from libpq's environment variables, or else from `bootstrap.application` in node.yml."""

    user: str
    database: str
    ask_password: bool


@frozen
class Query:
    sql: str
    member: str
    role: str | None
    output: Format
    delimiter: str


def statements(command: str | None, file: str | None) -> str:
    if command is not None and file is None:
        return command
    if file is None or command is not None:
        raise CommandError(Code.USAGE, "give the SQL with either --command or --file")
    try:
        return decode(read_stream(sys.stdin.buffer) if file == "-" else read_file(Path(file)))
    except InputError as error:
        raise CommandError(Code.USAGE, f"{file}: {error}") from None


def query(asked: Query, login: Login, interval_s: float | None) -> None:
    """Run the query once, or every `interval_s` until interrupted. Each run selects the member again."""
    target = find_target()
    password = getpass("Password: ") if login.ask_password else ""
    if interval_s is None:
        _run(target, asked, login, password)
        return
    try:
        while True:
            try:
                _run(target, asked, login, password)
            except CommandError as error:
                if error.code is Code.USAGE:
                    raise
                say(sys.stderr, f"appliance: {error}")
            time.sleep(interval_s)
    except KeyboardInterrupt:
        return


def _conninfo(login: Login, password: str, target: Target, view: Document) -> str:
    configs, ca = target.configs or target.other_configs, target.endpoints[0].ca
    application = current_login(read_application(configs), view)
    if target.other_configs:  # this host's certificate is valid in every group, but its password may not be
        application = replace(application, password="")
    user = login.user or os.environ.get("PGUSER") or application.user
    own = user == application.user
    given = {
        "user": user,
        "dbname": login.database or os.environ.get("PGDATABASE") or (application.database if own else "postgres"),
        "password": password if login.ask_password else application.password if own else "",
        "connect_timeout": "5",
        "client_encoding": "UTF8",
        "fallback_application_name": "appliance query",
        **own_certificate(view, configs),
    }
    if ca and "PGSSLMODE" not in os.environ:
        given |= {"sslmode": "verify-full", "sslrootcert": ca}
    return make_conninfo("", **{key: value for key, value in given.items() if value})


def _run(target: Target, asked: Query, login: Login, password: str) -> None:
    view = Client(target.endpoints).cluster()
    member, conninfo = find_member(view, asked.member, asked.role), _conninfo(login, password, target, view)
    wanted = "" if asked.member else role_of("primary" if asked.role is None else asked.role)
    session = {"primary": "primary", "": "any"}.get(wanted, "standby")  # libpq verifies the role
    try:
        place = {"host": member["host"], "port": member["port"], "target_session_attrs": session}
        with closing(psycopg.connect(conninfo, autocommit=True, **place)) as connection:
            cursor = connection.execute(asked.sql.encode(errors="surrogateescape"))
            while cursor.nextset():
                pass  # print the result of the last statement
            names = [column.name for column in cursor.description or ()]
            result = cursor.pgresult
            assert result is not None
            # PostgreSQL's own text of each value, so that no type is converted twice.
            cells = [[result.get_value(row, n) for n in range(len(names))] for row in range(result.ntuples)]
    except psycopg.Error as error:
        state = f" (SQLSTATE {error.sqlstate})" if error.sqlstate else ""
        problem = error.diag.message_primary or " ".join(str(error).split())
        hints = [UNREADABLE_KEY] if view.get("citus") and "valid client certificate" in problem else []
        raise CommandError(Code.FAILED, f"{member['name']}: {problem}{state}", hints) from None
    if names:
        _show(
            asked, names, [[None if cell is None else cell.decode(errors="replace") for cell in row] for row in cells]
        )


def _show(asked: Query, names: Sequence[str], rows: Sequence[Sequence[str | None]]) -> None:
    table = Table(names, [[cell or "" for cell in row] for row in rows], whole=True)
    if asked.output is Format.TSV:
        say(sys.stdout, *(asked.delimiter.join(map(escaped, row)) for row in (names, *table.rows)))
    else:
        emit([dict(zip(names, row, strict=True)) for row in rows], table, asked.output)
