"""Five drivers with the options for a pooled port. Each writes through one URI and reads through another."""

import re
import subprocess
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

from tests.lab.host import wait_until
from tests.netns.drivers.programs import java, node_js, python


class Applications:
    """The programs print `write ID`, `read` or `error TEXT` for each transaction. They need the table `written`."""

    def __init__(self, files):
        self._files = files

    def printed(self, word):
        return {name: re.findall(rf"(?m)^{word} ?(.*)\n", file.read_text()) for name, file in self._files.items()}

    @property
    def errors(self):
        return [f"{name}: {text}" for name, texts in self.printed("error").items() for text in texts]

    def await_progress(self, limit_s=120):
        for word in ("write", "read"):
            for name, before in self.printed(word).items():
                served = lambda: len(self.printed(word)[name]) > len(before) + 12  # noqa: B023, E731
                wait_until(served, limit_s, f"{name} has not printed {word}: {self._files[name].read_text()[-600:]}")

    def expect_no_loss(self, primary):
        acknowledged = {row for rows in self.printed("write").values() for row in rows}
        assert acknowledged <= {row for (row,) in primary.sql("SELECT id::text FROM written")}


def _jdbc(uri):
    part = urlsplit(uri)
    options = f"user={part.username}&password={part.password}&prepareThreshold=0"
    return f"jdbc:postgresql://{part.hostname}:{part.port}{part.path}?{options}"


@contextmanager
def applications(directory, *uris, enter=()):
    programs = {
        "psycopg": [*python("defaults.py", "psycopg-pool~=3.2"), "psycopg", *uris],
        "asyncpg": [*python("defaults.py", "asyncpg"), "asyncpg", *uris],
        "Django": [*python("defaults.py", "django"), "django", *uris],
        "HikariCP": [*java("Defaults.java", "postgresql", "HikariCP", "slf4j-api", "slf4j-nop"), *map(_jdbc, uris)],
        "node-postgres": [*node_js("defaults.js", "pg@8"), *uris],
    }
    with ExitStack() as stack:
        for name, argv in programs.items():
            log = stack.enter_context((directory / f"{name}.out").open("wb"))
            stack.callback(stack.enter_context(subprocess.Popen([*enter, *argv], stdout=log, stderr=log)).kill)
        running = Applications({name: directory / f"{name}.out" for name in programs})
        running.await_progress()
        yield running
