"""Sessions that hang, as an application's do."""

import time
from contextlib import ExitStack, suppress

import psycopg

ORDERS = "CREATE TABLE orders (id serial PRIMARY KEY, n int)"


class Sessions(ExitStack):
    """Opens sessions with `connect`, and closes them at the end. A statement that blocks needs no thread."""

    def __init__(self, connect):
        super().__init__()
        self._connect = connect

    def open(self, *statements):
        """Run the statements, and leave the session open."""
        connection = self._connect()
        self.callback(connection.close)
        for statement in statements:
            connection.execute(statement.encode())
        return connection

    def send(self, statement, *before):
        """Send a statement without waiting for its result."""
        connection = self.open(*before)
        connection.pgconn.send_query(statement.encode())
        connection.pgconn.flush()
        return connection


def pid_of(connection):
    """Ask the server, because a pooler reports a process ID of its own."""
    return connection.execute("SELECT pg_backend_pid()").fetchone()[0]


def error_of(connection, limit_s=30):
    """Wait for the result of `Sessions.send`. Return its error, or an empty string."""
    until_s = time.monotonic() + limit_s
    wire = connection.pgconn
    with suppress(psycopg.OperationalError):
        while wire.consume_input() or wire.is_busy():
            assert time.monotonic() < until_s, "the statement still waits"
            time.sleep(0.02)
    failed = (each for each in iter(wire.get_result, None) if each.status == psycopg.pq.ExecStatus.FATAL_ERROR)
    return "".join(result.get_error_message() for result in failed)
