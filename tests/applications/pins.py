"""Read what the session module reports about one database, as the node does."""

from collections import Counter
from contextlib import suppress

import psycopg


class Pins:
    """Samples the pinned clients. It runs like a client, and follows a switchover when `node` is replaced."""

    def __init__(self, node, database):
        self.node = node
        self.database = database
        ((self._oid,),) = node.order(f"SELECT oid FROM pg_database WHERE datname = '{database}'")
        self.steps = 0
        self.most = Counter()
        """The most clients that were pinned at once, by reason. A short pin can fall between two samples."""

    def run(self, over):
        while not over.is_set():
            node = self.node
            with suppress(psycopg.OperationalError), node.superuser("postgres") as connection:
                while node is self.node and not over.wait(0.05):
                    self.most |= self._pinned(connection)
                    self.steps += 1
            over.wait(0.2)

    def now(self):
        with self.node.superuser("postgres") as connection:
            return self._pinned(connection)

    def refusals(self):
        with self.node.superuser("postgres") as connection:
            refused = _lists(connection)["refused"]
        return {reason: number for database, _role, reason, number in refused if database == self._oid}

    def _pinned(self, connection):
        pinned = _lists(connection)["pinned"]
        return Counter(reason for _pid, database, _role, reason in pinned if database == self._oid)


def _lists(connection):
    return connection.execute("SELECT current_setting('appliance.session_clients')::json").fetchone()[0]
