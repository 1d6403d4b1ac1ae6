"""Clients that set their session once, and then check in every transaction that they still have it."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from threading import Event

import psycopg

from tests.lab.host import wait_until

_WATCHED = (
    *("search_path", "TimeZone", "statement_timeout", "lock_timeout", "IntervalStyle", "client_min_messages", "jit"),
    *("row_security", "check_function_bodies", "default_statistics_target", "vacuum_cost_delay"),
)
"""The frameworks and PostgreSQL's programs set these."""
_SETTINGS = ", ".join(f"current_setting('{name}')" for name in _WATCHED)
_SESSION = f"SELECT pg_backend_pid(), nullif(current_setting('app.tenant', true), ''), {_SETTINGS}"


class Client:
    def __init__(self, url):
        self.url = url
        self.steps = 0

    def run(self, over):
        with closing(psycopg.connect(self.url, autocommit=True, prepare_threshold=None)) as connection:
            self.prepare(connection)
            while not over.wait(0.03):
                self.step(connection)
                self.steps += 1


class Neighbor(Client):
    """Expects the settings that it gets on a direct connection. Number 0 sets nothing."""

    def __init__(self, url, direct_url, number):
        super().__init__(url)
        self.number = number
        self.servers = set()
        with psycopg.connect(direct_url) as connection:
            self.prepare(connection)
            self.expected = connection.execute(_SESSION).fetchone()[1:]

    def prepare(self, connection):
        if self.number:
            connection.execute(f"SET search_path = neighbor_{self.number}")
            connection.execute(f"SET TimeZone = 'Etc/GMT+{self.number}'")
            connection.execute(f"SET statement_timeout = '{100 + self.number}s'")
            connection.execute(f"SET app.tenant = 'neighbor {self.number}'")

    def step(self, connection):
        server, *settings = connection.execute(_SESSION).fetchone()
        assert tuple(settings) == self.expected
        self.servers.add(server)


def share_a_server(neighbors):
    users = Counter(server for neighbor in neighbors for server in neighbor.servers)
    return max(users.values()) > 1


class SecuredTenant(Client):
    """Writes and reads a table whose policy reads `app.tenant`."""

    TABLE = """
        CREATE TABLE secrets (id serial, tenant text DEFAULT current_setting('app.tenant'), writer text);
        ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own ON secrets USING (tenant = current_setting('app.tenant'));
    """

    def __init__(self, url, name):
        super().__init__(url)
        self.name = name

    def prepare(self, connection):
        connection.execute(f"SET app.tenant = '{self.name}'")

    def step(self, connection):
        connection.execute("INSERT INTO secrets (writer) VALUES (%s)", [self.name])
        visible = connection.execute("SELECT tenant, writer, count(*) FROM secrets GROUP BY 1, 2").fetchall()
        assert visible == [(self.name, self.name, self.steps + 1)]


@contextmanager
def running(clients):
    """Run the clients from before the block until after it, and raise their errors. Yield a wait for their progress."""
    over = Event()

    def await_progress():
        goals = [client.steps + 2 for client in clients]

        def has_progressed():
            served = all(client.steps >= goal for client, goal in zip(clients, goals, strict=True))
            return served or any(run.done() for run in runs)

        wait_until(has_progressed, 60, "every client is served")
        for run in runs:
            if run.done():
                run.result()

    with ThreadPoolExecutor(len(clients)) as pool:
        runs = [pool.submit(client.run, over) for client in clients]
        try:
            await_progress()
            yield await_progress
            await_progress()
        finally:
            over.set()
    for run in runs:
        run.result()
