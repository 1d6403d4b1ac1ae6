"""A client that reads all the time on one connection, and records how long it had to wait."""

import threading
import time

import psycopg


class Reader:
    """A context. An error of the connection is raised at its end."""

    def __init__(self, dsn):
        self._connection = psycopg.connect(dsn, autocommit=True)
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._error = None
        self.answers = 0
        self.longest_s = 0.0

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self._thread.join(30)
        assert not self._thread.is_alive(), "a read still waits"
        self._connection.close()
        assert self._error is None, self._error

    def _read(self):
        try:
            while not self._over.wait(0.005):
                sent_s = time.monotonic()
                self._connection.execute("SELECT count(*) FROM pg_database")
                self.longest_s = max(self.longest_s, time.monotonic() - sent_s)
                self.answers += 1
        except psycopg.Error as error:
            self._error = error
