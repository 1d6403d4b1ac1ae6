"""Create and remove the table that `demo load --dsn` uses in a database of the user's."""

import sys
from collections.abc import Sequence
from contextlib import closing, suppress

import psycopg

from appliance.cli.demo.session import Session, reason
from appliance.cli.demo.table import OTHER_TABLES, TIMELINE, LoadTable
from appliance.cli.demo.target import Parameters
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import OutputError, say
from appliance.words import escaped


def connect(parameters: Parameters) -> Session:
    """Try only once: a wrong password must not be repeated."""
    try:
        return Session(parameters)
    except psycopg.ProgrammingError as error:
        raise CommandError(Code.USAGE, f"--dsn: {reason(error)}") from None
    except psycopg.Error as error:
        raise CommandError(Code.UNREACHABLE, f"cannot connect: {' '.join(str(error).split())}") from None


def announce(session: Session) -> LoadTable:
    """Choose the table's name, and print it before anything is written."""
    try:
        ((schema, read_only),), others, _ = session.run(
            "select current_schema(), current_setting('transaction_read_only')", OTHER_TABLES, TIMELINE
        )
    except psycopg.Error as error:
        raise _failure(f"cannot query {session.address}", error) from None
    if read_only == "on":
        raise CommandError(Code.REFUSED, f"{session.address} is read-only; use the connection string for writes")
    if not schema:
        raise CommandError(Code.REFUSED, "the role's search_path names no schema that it can use; choose another role")
    table = LoadTable.unique(schema)
    place = escaped(f"{table.name} in database {session.database}")
    say(sys.stderr, f"Writing only to the new table {place}. It is removed at the end; Ctrl-C ends the load.")
    for (other,) in others:
        say(sys.stderr, escaped(f"Another drill is running, or has left its table. If none runs: DROP TABLE {other};"))
    return table


def create(session: Session, table: LoadTable) -> None:
    """Create the table. After an error, close the session, which rolls back."""
    try:
        *_, publications = session.run("begin", table.create(), table.publications())
    except psycopg.Error as error:
        raise _failure(f"cannot create {table.name}", error) from None
    if publications:
        # A subscriber stops at the first row of a table that it lacks.
        problem = f"publication {publications[0][0]} includes new tables, and their rows would stop its subscribers"
        raise CommandError(Code.REFUSED, f"{problem}; use another database")


def commit(session: Session, table: LoadTable) -> None:
    """After an error, the table may exist."""
    try:
        session.run("commit")
    except psycopg.Error as error:
        raise _failure(f"cannot create {table.name}", error) from None


def remove(servers: Sequence[Parameters], table: LoadTable, *, is_current: bool) -> bool:
    """Drop the table on each server, or print the statement that does. Drops on former primaries alone do not count."""
    problem = "" if is_current else "the current primary is not known"
    for server in servers:
        try:
            with closing(Session(server)) as session:
                session.run(table.drop())
        except psycopg.Error as error:
            problem = reason(error)
        except KeyboardInterrupt:
            problem = "interrupted"
            break
    left = f"The table may still exist ({problem}). To remove it, run on the primary: {table.drop()};"
    with suppress(OutputError, BrokenPipeError):  # the terminal may be gone
        say(sys.stderr, escaped(left if problem else f"Removed the table {table.name}."))
    return not problem


def _failure(action: str, error: psycopg.Error) -> CommandError:
    is_denied = isinstance(error, psycopg.errors.InsufficientPrivilege)
    return CommandError(Code.NOT_ALLOWED if is_denied else Code.FAILED, f"{action}: {reason(error)}")
