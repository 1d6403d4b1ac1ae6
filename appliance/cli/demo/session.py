"""A connection of `demo load`, on which no statement waits forever.

It sends simple queries and keeps no session state, so a pooler in transaction mode can serve it.
"""

import math
import select
import time

import psycopg
from psycopg import pq
from psycopg.conninfo import make_conninfo

from appliance.cli.demo.target import Parameters, spellings

SILENCE_LIMIT_S = 10.0
"""TCP's timeouts notice neither a frozen server nor a dead one behind a proxy."""
Rows = list[list[str]]


class SilenceError(psycopg.OperationalError):
    """The statement was given up, and may still be running."""


class Session:
    """Connecting and `run` raise psycopg.Error. `patience` multiplies SILENCE_LIMIT_S, but not beyond `until_s`."""

    def __init__(self, parameters: Parameters, patience: int = 1, until_s: float = math.inf) -> None:
        self.patience = patience
        self._until_s = until_s
        self._connection = psycopg.connect(make_conninfo(**{**parameters, "client_encoding": "UTF8"}), autocommit=True)
        info = self._connection.info
        self.address = f"{info.host}:{info.port}"
        self.spellings = spellings((info.host, info.hostaddr), info.port)
        self.database = info.dbname

    def run(self, *statements: str) -> list[Rows]:
        """Run the statements as one transaction, and return the rows of each. Close the session after an error.

        psycopg's `execute` has no timeout, and at Ctrl-C it waits for the server to cancel the statement.
        """
        connection = self._connection.pgconn
        connection.send_query("; ".join(statements).encode())
        while connection.flush():
            self._wait(select.POLLOUT)
        results = []
        while (result := self._next_result()) is not None:
            if result.status not in {pq.ExecStatus.COMMAND_OK, pq.ExecStatus.TUPLES_OK}:
                raise psycopg.errors.error_from_result(result)
            rows = [
                [(result.get_value(row, column) or b"").decode() for column in range(result.nfields)]
                for row in range(result.ntuples)
            ]
            results.append(rows)
        return results

    def _next_result(self) -> pq.abc.PGresult | None:
        connection = self._connection.pgconn
        while connection.is_busy():
            self._wait(select.POLLIN)
            connection.consume_input()
        return connection.get_result()

    def _wait(self, event: int) -> None:
        poll = select.poll()
        poll.register(self._connection.pgconn.socket, event)
        limit_s = max(SILENCE_LIMIT_S, min(SILENCE_LIMIT_S * self.patience, self._until_s - time.monotonic()))
        if not poll.poll(limit_s * 1000):
            raise SilenceError(f"no answer for {round(limit_s, 1):g} s")

    def close(self) -> None:
        self._connection.close()


def reason(error: psycopg.Error) -> str:
    """Return the server's message, or else the error from the last server tried, without libpq's address prefix."""
    if message := error.diag.message_primary:
        return message
    # libpq indents its hints.
    lines = [line for line in str(error).splitlines() if line.strip() and not line.startswith("\t")]
    return lines[-1].rpartition("failed: ")[2].strip() if lines else type(error).__name__
