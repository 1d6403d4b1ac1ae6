"""Show on a scratch server that the session module works with one build of PostgreSQL. Prints the problem, if any."""

import os
import sys
import tempfile
import time
from pathlib import Path

from psycopg import pq

from appliance.node.routing.sessions import PIECES
from appliance.node.runtime.privileges import drop
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.config.modules import revision_of
from appliance.postgres.jobs.scratch_server import LIMIT_S, scratch_server
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError

_VALUE = "Tenant " * 40
_FEATURE_NOT_SUPPORTED = "0A000"
_NOT_DEFINED = "55000"
_SCHEMA = """
CREATE SEQUENCE counter CACHE 10;
CREATE TABLE places AS SELECT 1 AS zip;
CREATE FUNCTION as_zip(text) RETURNS text LANGUAGE plpgsql AS 'DECLARE zip places.zip%TYPE = $1; BEGIN RETURN zip; END'
"""


def _hand_over(conninfo: str) -> None:
    """Move a session from one connection to another, as PgBouncer does."""
    until_s = time.monotonic() + LIMIT_S
    first, second = (SqlConnection.connect(conninfo, until_s) for _ in range(2))
    for connection in (first, second):
        connection.ask("SET appliance.pooler = 'refuse search_path'", (), until_s)
    second.ask("SET app.other = 'private'", (), until_s)
    first.ask("SELECT set_config('app.tenant', $1, false)", [_VALUE], until_s)
    second.ask("BEGIN", (), until_s)
    for name in PIECES:
        second.ask(f"SET {name}='{first.parameter(name)}'", (), until_s)
    second.ask("COMMIT", (), until_s)
    found = second.ask("SELECT current_setting('app.tenant', true), current_setting('app.other')", (), until_s)
    if list(found[0]) != [_VALUE, ""]:
        raise PostgresError("a session's settings do not move to another connection")
    for statement in ("LISTEN news", "SELECT pg_advisory_lock(1)", "CREATE TEMPORARY TABLE kept ()"):
        _expect_refusal(second, statement, until_s)


def _expire_unnamed_statement(conninfo: str) -> None:
    """The module finds and changes this statement in PostgreSQL's memory, so try that with each build."""
    connection = pq.PGconn.connect(conninfo.encode())
    connection.exec_(b"SET appliance.pooler = 'refuse'")
    if connection.exec_params(b"SELECT $1", [b"1"]).status != pq.ExecStatus.TUPLES_OK:
        raise PostgresError("the unnamed statement does not work")
    for result in (connection.describe_prepared(b""), connection.exec_prepared(b"", [])):
        if result.error_field(pq.DiagnosticField.SQLSTATE) != _FEATURE_NOT_SUPPORTED.encode():
            raise PostgresError("the unnamed statement outlives its transaction")
    connection.finish()


def _check_private_structures(conninfo: str) -> None:
    """Try each part that relies on more than PostgreSQL's interfaces. A second client is simulated by a handover."""
    connection = pq.PGconn.connect(conninfo.encode())
    connection.exec_(b"SET appliance.pooler = 'report'")
    new_client = "".join(f"SET {name}='{_parameter(connection, name)}';" for name in PIECES)

    def expect(statement: str, expected: str) -> None:
        if (found := _outcome(connection.exec_(statement.encode()))) != expected:
            raise PostgresError(f"{statement[-60:]} gives {found!r} instead of {expected!r}")

    expect(_SCHEMA, "")
    expect("SELECT nextval('counter')", "1")
    expect("SELECT nextval('counter')", "2")
    expect("SELECT currval('counter') || ' ' || lastval()", "2 2")
    expect("SELECT nextval('counter')", "11")
    expect(new_client, "")
    expect("SELECT currval('counter')", _NOT_DEFINED)

    expect("SELECT as_zip('007')", "7")
    expect("ALTER TABLE places ALTER zip TYPE text", "")
    expect("SELECT as_zip('007')", "007")

    connection.prepare(b"own", b"SELECT 1")
    for statement, pins in (
        ("SELECT 1", True),
        ("DEALLOCATE own", False),
        ("LISTEN news", True),
        ("UNLISTEN news", False),
        ("DECLARE kept CURSOR WITH HOLD FOR SELECT 1", True),
        ("CLOSE kept", False),
        ("SELECT pg_advisory_lock(1)", True),
    ):
        connection.exec_(statement.encode())
        if (",p" in _parameter(connection, PIECES[-1])) != pins:
            raise PostgresError(f"the client's pin is wrong after {statement}")
    connection.finish()


def _parameter(connection: pq.abc.PGconn, name: str) -> str:
    return (connection.parameter_status(name.encode()) or b"").decode()


def _outcome(result: pq.abc.PGresult) -> str:
    """Return the SQLSTATE of an error, or else the first value."""
    value = result.get_value(0, 0) if result.ntuples else None
    return (result.error_field(pq.DiagnosticField.SQLSTATE) or value or b"").decode()


def _expect_refusal(connection: SqlConnection, statement: str, until_s: float) -> None:
    try:
        connection.ask(statement, (), until_s)
    except PostgresError as error:
        if error.sqlstate != _FEATURE_NOT_SUPPORTED:
            raise
    else:
        raise PostgresError(f"{statement} is not refused")


if __name__ == "__main__":
    os.chdir("/")
    drop()
    try:
        with (
            tempfile.TemporaryDirectory() as directory,
            scratch_server(find(Path(sys.argv[1])), Path(sys.argv[2]), Path(directory)) as superuser,
        ):
            _hand_over(superuser)
            revision = revision_of(Path(sys.argv[2]))  # an older module must pass, or the server would run without any
            if revision > 1:
                _expire_unnamed_statement(superuser)
            if revision > 2:
                _check_private_structures(superuser)
    except (OSError, PostgresError) as error:
        sys.stdout.write(str(error))
