"""Two job queues. A small program sends the jobs, and each job appends its arguments to the file `finished`."""

import json
import time
from uuid import uuid4

from tests.applications.cases import PROGRAMS
from tests.applications.whole import packages
from tests.applications.whole.application import Application
from tests.lab.host import wait_until


class Queue(Application):
    def __init__(self, url, directory):
        super().__init__(url, directory)
        self.environment["DATABASE_URL"] = url
        self.sent = set()
        self.finished = directory / "finished"
        self.finished.touch()

    def store(self, key, text):
        assert self.request("/record", {"key": key, "text": text})
        self.sent.add((key, text))

    def read(self):
        return [tuple(json.loads(line)) for line in self.finished.read_text().split("\n")[:-1]]

    def settle(self):
        wait_until(lambda: self.sent <= set(self.read()), 120, "the worker has run every job")


class Procrastinate(Queue):
    """Its worker polls once an hour, so only a notification starts a job."""

    STORED = "SELECT args ->> 'key', args ->> 'text' FROM procrastinate_jobs WHERE task_name = 'record'"
    WIDENED = ("procrastinate_jobs", "task_name", "varchar(500)")
    PINS = ("listen", "prepare")
    LISTENERS = 1

    def migrate(self):
        self.programs = packages.python_application("procrastinate") / "bin"
        self.environment |= {"PYTHONPATH": str(PROGRAMS / "procrastinate"), "PYTHONDONTWRITEBYTECODE": "1"}
        self.environment["PROCRASTINATE_APP"] = "shop.app"
        self.run(self.programs / "procrastinate", "schema", "--apply")

    def start(self):
        self.start_worker()
        self.serve(self.programs / "python", "-m", "shop", self.port, ready="/")

    def start_worker(self):
        self.worker = self.spawn(self.programs / "procrastinate", "worker", "--fetch-job-polling-interval", 3600)

    def restart_worker(self):
        """Act as a service manager, because the worker exits when a query finds its connection closed."""
        if self.worker.poll() is not None:
            self.exits.append(f"the worker has exited with code {self.worker.returncode}")
            self.start_worker()

    def settle(self):
        """Wake the worker twice, because a busy worker finds the first job without a notification."""
        self.wake()
        time.sleep(1)
        self.wake()
        super().settle()

    def wake(self):
        signal = self.directory / f"woken-{uuid4()}"

        def has_woken():
            self.restart_worker()
            # The worker ignores a notification that arrives during its last empty fetch, so each attempt sends a job.
            self.request("/touch", {"path": str(signal)})
            return signal.exists()

        wait_until(has_woken, 60, "a notification wakes the worker")


class PgBoss(Queue):
    """Its worker polls, through node-postgres."""

    STORED = "SELECT data ->> 'key', data ->> 'text' FROM pgboss.job WHERE name = 'record'"
    WIDENED = ("pgboss.job", "retry_limit", "bigint")

    def migrate(self):
        self.environment["NODE_PATH"] = str(packages.pg_boss() / "node_modules")
        self.run("node", PROGRAMS / "pg_boss/main.js", "migrate")

    def start(self):
        self.serve("node", PROGRAMS / "pg_boss/main.js", self.port, ready="/")
