"""Clients that run random SERIALIZABLE transactions on a few lists, on every host and by every route to the primary."""

import itertools
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.errors import FeatureNotSupported

from tests.chaos.clients import Client, Role
from tests.chaos.field import Field
from tests.chaos.history import Append, Read, Step, Transaction
from tests.chaos.ledger import Outcome
from tests.chaos.tables import Tables
from tests.harness.network import CLIENT
from tests.harness.node import Node
from tests.harness.router import Router

ACTIVE_LISTS = 4
APPENDS_PER_LIST = 32
MOST_STEPS = 4
APPEND_SHARE = 0.3
PAUSE_S = 0.1
"""A window of stale reads must be about this long to be found."""
REMOTE_PAUSE_S = 0.25
IDLE_S = 4.0
"""An idle reader can send its query to a frozen primary after a successor has committed. A busy one waits by then."""
ROLLED_BACK = frozenset({"40001", "40P01", "25006", "0A000"})
"""Serialization failure, deadlock and the refusals of a standby. A pooler can send other errors after a commit."""

_keys, _values, _processes = itertools.count(), itertools.count(1), itertools.count()


class Workload:
    """The lists that all clients of a segment share. A full list is replaced by a new one."""

    def __init__(self, tables: Tables, rng: Random) -> None:
        self.tables = tables
        self._rng = rng
        self._lock = threading.Lock()
        self._keys = [next(_keys) for _ in range(ACTIVE_LISTS)]
        """every key so far"""
        self._room = dict.fromkeys(self._keys, APPENDS_PER_LIST)
        """by active key, the appends that are left"""

    def transactions(self, *, writes: bool) -> Iterator[tuple[Step, ...]]:
        """Yield random transactions.

        Each one of a writer has an append. Otherwise a `LocalWriter` could read from a standby that was promoted
        with pg_ctl, which acknowledges no write but answers reads until its node stops it.
        """
        while True:
            with self._lock:
                more = [writes and self._rng.random() < APPEND_SHARE for _ in range(self._rng.randrange(MOST_STEPS))]
                steps = [self._step(appends=appends) for appends in (*more, writes)]
            # Locks in the order of the keys prevent deadlocks, each of which would stop the writers for a second.
            yield tuple(sorted(steps, key=lambda step: step.key))

    def final_read(self, primary: Node) -> Transaction:
        """Read every list. Call it after the clients have stopped."""
        begun_s = time.monotonic()
        lists = dict(primary.sql(f"SELECT key, items FROM {self.tables.schema}.history"))
        steps = tuple(Read(key, tuple(lists.get(key, ()))) for key in self._keys)
        return Transaction(
            next(_processes), begun_s, time.monotonic(), Outcome.ACKNOWLEDGED, steps, "final", server=primary.name
        )

    def _step(self, *, appends: bool) -> Step:
        key = self._rng.choice(list(self._room))
        if not appends:
            return Read(key)
        self._room[key] -= 1
        if self._room[key] == 0:
            del self._room[key]
            self._keys.append(next(_keys))
            self._room[self._keys[-1]] = APPENDS_PER_LIST
        return Append(key, next(_values))


class HistoryClient(Client):
    """Keeps its connection for as long as it works, and records its transactions instead of a ledger."""

    def __init__(self, role: Role, directory: Path, *, tables: Tables, host: str) -> None:
        super().__init__(role, directory)
        self.history: list[Transaction] = []
        self._tables = tables
        self._host = host
        self._process = next(_processes)

    def _work(self) -> None:
        self.role.enter()
        while not self._over.is_set():
            with suppress(psycopg.Error), closing(self.connect()) as connection:
                self._prepare(connection)
                while not self._over.is_set() and not connection.closed:
                    self._record(connection, next(self.role.requests))
                    self._over.wait(self.role.pause_s)
            self._over.wait(self.role.again_s)

    def _prepare(self, connection: psycopg.Connection) -> None:
        """Run before the first transaction of a connection."""

    def _record(self, connection: psycopg.Connection, steps: tuple[Step, ...]) -> None:
        begun_s, outcome, server = time.monotonic(), Outcome.ACKNOWLEDGED, ""
        try:
            server, steps = self._transact(connection, steps)
        except psycopg.Error as error:
            outcome = Outcome.FAILED if error.sqlstate in ROLLED_BACK else Outcome.UNKNOWN
        self.history.append(
            Transaction(self._process, begun_s, time.monotonic(), outcome, steps, self.role.name, self._host, server)
        )
        if outcome is Outcome.UNKNOWN:
            self._process = next(_processes)

    def _transact(self, connection: psycopg.Connection, steps: tuple[Step, ...]) -> tuple[str, tuple[Step, ...]]:
        """Return the member that answered, and the steps with their results."""
        try:
            (server, _), *rows = self._run_steps(connection, "SERIALIZABLE", steps)
        except FeatureNotSupported:
            # A standby refuses SERIALIZABLE. That must not hide what it answers to other clients of a write port.
            (server, in_recovery), *rows = self._run_steps(connection, "REPEATABLE READ READ ONLY", steps)
            if not in_recovery:  # a primary does not promise a serial order at this level
                raise
        results = zip(steps, rows, strict=True)
        return server, tuple(replace(s, values=tuple(row[0])) if isinstance(s, Read) else s for s, row in results)

    def _run_steps(self, connection: psycopg.Connection, level: str, steps: Sequence[Step]) -> list[tuple]:
        """Send the transaction as one query, so that a partitioned client cannot leave a list locked."""
        statements = (
            f"SET TRANSACTION ISOLATION LEVEL {level}",
            "SELECT current_setting('cluster_name'), pg_is_in_recovery()",
            *map(self._statement, steps),
        )
        return self._query(connection, "; ".join(statements))

    def _statement(self, step: Step) -> str:
        table = f"{self._tables.schema}.history"
        if isinstance(step, Read):
            return f"SELECT coalesce((SELECT items FROM {table} WHERE key = {step.key}), '{{}}')"
        return (
            f"INSERT INTO {table} VALUES ({step.key}, ARRAY[{step.value}])"
            " ON CONFLICT (key) DO UPDATE SET items = history.items || excluded.items RETURNING key"
        )

    def _query(self, connection: psycopg.Connection, query: str) -> list[tuple]:
        """Return the row of each statement that has one. `watch` ends the wait at the role's time limit."""
        self._connection, self._begun_s = connection, time.monotonic()
        try:
            cursor = connection.execute(query)
        finally:
            self._begun_s = None
        return [result.fetchone() for result in cursor.results() if result.description]


class LocalWriter(HistoryClient):
    """Waits on a standby for its promotion.

    A read on the old primary is stale only after a commit on the new one. Clients that must first give up their
    connection to the old primary would make that commit seconds too late.
    """

    def _prepare(self, connection: psycopg.Connection) -> None:
        while self._query(connection, "SELECT pg_is_in_recovery()") == [(True,)] and not self._over.wait(PAUSE_S):
            pass


def history_roles(field: Field, workload: Workload, routers: Mapping[str, Router]) -> list[Role]:
    """Place clients on every host, so that any partition has some on both sides. `routers` are by host.

    Some only read, because a partitioned primary blocks every writer in its commit.
    """

    def role(name: str, host: str, dsn: str, pause_s: float, kind: type = HistoryClient) -> Role:
        client = partial(kind, tables=workload.tables, host=host)
        requests = workload.transactions(writes=name.endswith("writer"))
        return Role(f"{name}@{host}", dsn, requests, pause_s, field.network.enter(host), again_s=1.0, client=client)

    everywhere = field.cluster.dsn(field.cluster.data())
    roles = [
        role("direct-writer", CLIENT, everywhere, PAUSE_S),
        role("direct-reader", CLIENT, everywhere, REMOTE_PAUSE_S),
    ]
    for node in field.cluster.data():
        local = make_conninfo(field.cluster.dsn([node]), target_session_attrs="any")
        roles.append(role("direct-writer", node.name, local, PAUSE_S, LocalWriter))
        roles.append(role("direct-reader", node.name, everywhere, PAUSE_S))
        roles.append(role("direct-idler", node.name, everywhere, IDLE_S))
    for host, router in routers.items():
        for route, port in (("pooled", "writes"), ("session", "sessions")):
            roles.append(role(f"{route}-writer", host, router.dsn(port), 2 * REMOTE_PAUSE_S))
            roles.append(role(f"{route}-reader", host, router.dsn(port), REMOTE_PAUSE_S))
    return roles
