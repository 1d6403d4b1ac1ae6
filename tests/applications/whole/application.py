"""What the test needs from a whole application, and the processes and HTTP requests that all of them share."""

import json
import os
import signal
import subprocess
from abc import ABC, abstractmethod
from contextlib import ExitStack, suppress
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

from psycopg.conninfo import conninfo_to_dict

from tests.harness.places import free_ports, give
from tests.lab.host import wait_until

HANG_S = 300


class OperationError(Exception):
    """The application answered with an error."""


class Application(ABC):
    """An application with its own database, directory and HTTP port. As a context, it ends its processes."""

    STORED: str
    """A query for the key and the text of everything that `store` has written."""
    WIDENED: tuple[str, str, str]
    """A table that `store` writes, one of its columns, and a wider type for it."""
    PINS = ()
    """The reasons for which a pooled port may pin its connections."""
    LISTENERS = 0
    """The connections that stay pinned while it is idle."""
    QUERIES_AFTER_COMMIT = False
    """Whether `store` runs more transactions after the one that writes, so that it can fail with its text stored."""
    WRITES_UNLOGGED = False
    """Whether `store` writes to an unlogged table, so that a switchover ends its pooled connections."""
    NESTS_CONNECTIONS = False
    """Whether `store` uses a second connection within a transaction. A switchover holds that one, so both wait."""

    def __init__(self, url, directory):
        self.url = url
        self.login = conninfo_to_dict(url)
        self.directory = directory
        (self.port,) = free_ports(1)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "LANG": "C.UTF-8"}
        self.headers = {}
        self.user = None
        self.exits = []
        """A message for each worker that has exited and was started again."""
        self._log = directory / "output.log"
        self._processes = ExitStack()

    @abstractmethod
    def migrate(self):
        """Write the application's configuration, and let it create its schema."""

    @abstractmethod
    def start(self):
        """Start the application, and return when it is ready for `store`."""

    @abstractmethod
    def store(self, key, text):
        """Have the application store the text under a new key. Raises OperationError."""

    @abstractmethod
    def read(self):
        """Return every pair of key and text, as the application reports them."""

    def settle(self):  # noqa: B027 - only job queues work in the background
        """Wait for the work that `store` has left to the background."""

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self._processes.close()
        if kind is not None and self._log.exists():
            print(self.log()[-12000:])

    def log(self):
        return self._log.read_text(errors="replace")

    def drop_root(self):
        give(self.directory)
        self.user = self.directory.stat().st_uid

    def spawn(self, *argv):
        with self._log.open("ab") as log:
            process = subprocess.Popen(
                list(map(str, argv)),
                env=self.environment,
                cwd=self.directory,
                user=self.user,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._processes.callback(_end_group, process)
        return process

    def run(self, *argv):
        assert self.spawn(*argv).wait(HANG_S) == 0, argv

    def serve(self, *argv, ready):
        """Start a server, and wait until it answers at the path `ready`."""
        server = self.spawn(*argv)

        def has_started():
            with suppress(OperationError):
                return server.poll() is not None or self.request(ready) is not None

        wait_until(has_started, HANG_S, "the application answers")
        assert server.poll() is None, argv

    def request(self, path, body=None, *, form=None, method=None):
        """Send `body` as JSON, or a form. Return the answer, which is decoded if it is JSON."""
        headers, data = dict(self.headers), None
        if body is not None:
            headers["Content-Type"] = "application/json"
            data = json.dumps(body).encode()
        elif form is not None:
            data = urlencode(form).encode()
        request = Request(f"http://127.0.0.1:{self.port}{path}", data, headers, method=method)
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=HANG_S) as answer:
                return json.load(answer) if "json" in answer.headers.get_content_type() else answer.read()
        except HTTPError as error:
            with error:
                raise OperationError(f"{error.code}: {error.read()[:500]}") from None


def _end_group(process):
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
