"""Applications for the tests of alarms. Each has a database and a role of its own, and records what its clients got."""

import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import psycopg

from tests.harness.incidents import Sessions

PASSWORD = "workload"
OK = "ok"
LOGIN = "login"
"""The outcome of a failed login, for which libpq has no SQLSTATE."""
_TABLES = """
CREATE TABLE users (id int PRIMARY KEY, email text, visits int DEFAULT 0);
INSERT INTO users SELECT n, 'user' || n FROM generate_series(1, 100) AS n;
CREATE TABLE orders (id serial PRIMARY KEY, n int)
"""


@dataclass(frozen=True)
class Workload:
    database: str
    run: Callable[["Application"], object]
    outcomes: frozenset[str]
    """what its clients must have got: OK, LOGIN or SQLSTATEs. This proves that the workload is what it claims."""
    code: str = ""
    """of the finding that names an outage, or of the warning for a healthy workload that the server cannot recognize"""


class Caught(str):
    """A statement after whose error the request continues, without a rollback."""

    __slots__ = ()


def listed_in(table, *outcomes, code=""):
    """Add the decorated function to `table`. Its name becomes that of the database."""

    def add(run):
        table.append(Workload(run.__name__, run, frozenset(outcomes), code))
        return run

    return add


class Application(Sessions):
    def __init__(self, cluster, database):
        super().__init__(self.connect)
        self.cluster = cluster
        self.database = database
        self.outcomes = Counter()
        self._over = threading.Event()

    def create(self):
        primary = self.cluster.primary()
        primary.order(f"CREATE ROLE {self.database} LOGIN PASSWORD '{PASSWORD}'")
        primary.order(f"CREATE DATABASE {self.database} OWNER {self.database}")
        self.open(_TABLES).close()
        return self

    def dsn(self, target="read-write"):
        places = [node.place for node in self.cluster.data()]
        hosts = ",".join(f"{place.host}:{place.postgres_port}" for place in places)
        return f"postgresql://{self.database}:{PASSWORD}@{hosts}/{self.database}?target_session_attrs={target}"

    def connect(self, target="read-write"):
        return psycopg.connect(self.dsn(target), autocommit=True, prepare_threshold=None, connect_timeout=20)

    def admin(self, statement):
        return self.cluster.primary().order(statement, self.database)

    def sql(self, statement):
        self.open(statement).close()

    def clients(self, count, *statements, pause_s=0.2, reconnect=False, target="read-write"):
        """Repeat a request. It ends at its first error, and `reconnect` gives each request its own connection.

        A number among the statements is a pause in seconds.
        """
        for _ in range(count):
            current = []
            thread = threading.Thread(target=self._repeat, args=(statements, pause_s, reconnect, target, current))
            thread.start()
            self.callback(self._stop, thread, current)

    def _repeat(self, statements, pause_s, reconnect, target, current):
        while not self._over.wait(pause_s):
            if not current:
                try:
                    current.append(self.connect(target))
                except psycopg.OperationalError:
                    self.outcomes[LOGIN] += 1
                    continue
            self.outcomes[self._request(current[0], statements)] += 1
            if reconnect or current[0].closed:
                current.pop().close()
        for connection in current:
            connection.close()

    def _request(self, connection, statements):
        for statement in statements:
            if isinstance(statement, float):
                time.sleep(statement)
                continue
            try:
                connection.execute(statement.encode())
            except psycopg.Error as error:
                outcome = error.sqlstate or "disconnected"
                if isinstance(statement, Caught):
                    self.outcomes[outcome] += 1
                    continue
                with suppress(psycopg.OperationalError):  # the connection is lost
                    connection.rollback()
                return outcome
        return OK

    def refused_logins(self, role):
        """Keep logging in to the primary as a role that does not exist."""
        place = self.cluster.primary().place

        def repeat():
            while not self._over.wait(0.5):
                try:
                    psycopg.connect(host=place.host, port=place.postgres_port, user=role, password=PASSWORD).close()
                except psycopg.OperationalError:
                    self.outcomes[LOGIN] += 1

        thread = threading.Thread(target=repeat)
        thread.start()
        self.callback(self._stop, thread, [])

    def _stop(self, thread, current):
        self._over.set()
        while thread.is_alive():
            for connection in list(current):
                try:
                    connection.cancel_safe()
                except psycopg.Error:
                    continue  # the thread has closed it meanwhile
            thread.join(0.1)

    def await_waiter(self):
        waits = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        self.cluster.wait_until(lambda: self.admin(waits), 30, f"a session of {self.database} waits for a lock")


def naming(view, database, among="problems"):
    """Return the problems or the notices of a status view whose message names the database."""
    words = [f"database {database}{end}" for end in " ,;:)"]
    return [each for each in view[among] if any(word in f"{each['message']} " for word in words)]


def watch(nodes, seconds, until=lambda _: False):
    """Return the nodes' status views of each second."""
    views = []
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s and not (views and until(views[-1])):
        views += (node.view() for node in nodes)
        time.sleep(1)
    return views
