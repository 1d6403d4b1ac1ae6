"""Clients that record the outcome of each transaction, to show that a stop falls between two of them."""

import random
import threading
import uuid
from contextlib import closing

import psycopg

from tests.lab.host import wait_until

PIN = "SELECT pg_advisory_lock_shared(1)"
"""Pins a pooled client, also on a standby."""


class Outcomes:
    """Each client reconnects after an error. Half of the writers use transaction blocks, and half single statements."""

    def __init__(self, dsn, setup="SELECT 1", *, clients=4, longest_s=0.3, pause_s=0.0, writes=True):
        self._dsn, self._setup, self._writes = dsn, setup, writes
        self._longest_s, self._pause_s = longest_s, pause_s
        self.committed, self.failed = set(), set()
        self.cut = []
        """The errors inside a transaction block."""
        self.closed = []
        """The errors of a transaction's first statement."""
        self._counts = [0] * clients
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._work, args=(n,), daemon=True) for n in range(clients)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        self.await_progress()
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self.await_progress()
        finally:
            self._over.set()
        for thread in () if kind else self._threads:
            thread.join(30)
            assert not thread.is_alive(), "a client hangs"

    def await_progress(self):
        before = [count + 1 for count in self._counts]
        wait_until(lambda: all(map(int.__gt__, self._counts, before)), 90, "every client is served")

    def expect_safe_retries(self, primary):
        """No transaction was cut, each confirmed one exists, and no other one does."""
        assert self.cut == []
        if self._writes:
            stored = {row for (row,) in primary.sql("SELECT id FROM written")}
            assert self.committed <= stored
            assert not self.failed & stored

    def _work(self, number):
        chance = random.Random(number)
        while not self._over.wait(0.02):
            try:
                with closing(psycopg.connect(self._dsn, autocommit=True, prepare_threshold=None)) as connection:
                    connection.execute(self._setup)
                    while not self._over.wait(self._pause_s):
                        seconds = chance.choice((0, chance.uniform(0, self._longest_s)))
                        self._transact(connection, seconds, is_block=number % 2 == 0 or not self._writes)
                        self._counts[number] += 1
            except psycopg.OperationalError:
                continue

    def _transact(self, connection, seconds, *, is_block):
        key = uuid.uuid4()
        work = f"SELECT '{key}'::uuid FROM pg_sleep({seconds})"
        if self._writes:
            work = f"INSERT INTO written {work}"
        errors = self.closed
        try:
            for statement in ("BEGIN", work, "COMMIT") if is_block else (work,):
                connection.execute(statement)
                errors = self.cut
        except psycopg.Error as error:
            errors.append(str(error))
            self.failed.add(key)
            raise
        self.committed.add(key)
