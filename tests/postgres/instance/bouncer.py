"""A real PgBouncer with the configuration that `appliance config pgbouncer` prints."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event, Thread
from unittest.mock import patch

from appliance.postgres.client.conninfo import keywords
from tests.harness.places import give
from tests.suite.debian import stable_pgbouncer


def printed(node, program=None) -> str:
    """Return the member's configuration for this program. The default is the oldest that pools by transaction."""
    with patch.dict(os.environ, PATH=f"{Path(program or stable_pgbouncer()).parent}:{os.environ['PATH']}"):
        return node.command("config", "pgbouncer").stdout


class Bouncer:
    """Restarts the process whenever it ends, as `Restart=always` does."""

    def __init__(self, directory: Path, port: int, configuration: str, enter=lambda: None, program=None) -> None:
        """`enter` moves the calling thread to the host's network."""
        self.directory, self.port = directory, port
        self._program = program or stable_pgbouncer()
        self.file = directory / "pgbouncer.ini"
        self.file.write_text(configuration)
        give(self.file)
        self.console = keywords({"host": str(directory), "port": str(port), "user": "pgbouncer", "dbname": "pgbouncer"})
        self._ended = Event()
        with ThreadPoolExecutor(1, initializer=enter) as there:
            self._process = there.submit(self._start).result()
        self._thread = Thread(target=self._supervise, args=(enter,), daemon=True)
        self._thread.start()

    def _start(self) -> subprocess.Popen[bytes]:
        owner = self.directory.stat()
        user = {"user": owner.st_uid, "group": owner.st_gid} if os.geteuid() == 0 else {}
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen([self._program, self.file], cwd=self.directory, stderr=log, **user)

    def _supervise(self, enter) -> None:
        enter()
        while not self._ended.wait(0.05):
            if self._process.poll() is not None:
                self._process = self._start()

    def send(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def log(self) -> str:
        return (self.directory / "log").read_text()

    def stop(self) -> None:
        self._ended.set()
        self._thread.join(10)
        self._process.kill()
        self._process.wait(10)
