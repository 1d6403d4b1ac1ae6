"""Run a driver's program, and check its reports against the data.

A program has one concurrent client for each number in PAUSES_MS, until its input ends. A client numbers its operations
from 0, and passes that number to the statements in READ and WRITE. It reads, then writes, then does both in one
transaction, and so on. For each operation it prints its own number, the operation's, the answers and any error, with
tabs between them. It never repeats a failed operation. An answer is the first column.

With UNPINNED, a program turns off the statement cache of a driver that takes no such option in its string.
"""

import os
import subprocess
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from threading import Thread

from tests.lab.host import wait_until

PAUSES_MS = (0, 0, 1, 2, 5, 10, 20, 50, 100)
"""A stop meets some connections in a transaction, and others idle."""
CLIENTS = range(len(PAUSES_MS))
TABLES = "SET ROLE app;" + "".join(
    f"""
    DROP TABLE IF EXISTS label{client}, written{client};
    CREATE TABLE label{client} AS SELECT 'read{client}:' AS label, 42 AS amount;
    CREATE TABLE written{client} (label text DEFAULT 'wrote{client}:', key text);
    """
    for client in CLIENTS
)
DEPLOYMENT = ("ADD note text DEFAULT 'new'", "ALTER amount TYPE bigint", "ALTER amount SET NOT NULL")
_READ = "SELECT label || {parameter} AS answer, * FROM label{{client}}"
_WRITE = "INSERT INTO written{{client}} (key) VALUES ({parameter}) RETURNING label || key AS answer"
_OPERATIONS = (("read",), ("wrote",), ("wrote", "read"))


@dataclass(frozen=True)
class Operation:
    client: int
    number: int
    answers: tuple[str, ...]
    error: str

    @property
    def own_answers(self):
        return tuple(f"{verb}{self.client}:{self.number}" for verb in _OPERATIONS[self.number % 3])

    @property
    def writes(self):
        return "wrote" in _OPERATIONS[self.number % 3]


class Workload:
    def __init__(self, process):
        self._process = process
        self.operations = []
        self._successes = Counter()

    def read(self):
        for line in self._process.stdout:
            client, number, answers, error = line.rstrip("\n").split("\t")
            self.operations.append(Operation(int(client), int(number), tuple(answers.split()), error.strip()))
            self._successes[int(client)] += not error

    def await_progress(self):
        goals = [self._successes[client] + 12 for client in CLIENTS]

        def has_progressed():
            assert self._process.poll() is None, "the program has exited"
            return all(self._successes[client] >= goals[client] for client in CLIENTS)

        wait_until(has_progressed, 120, "every client is served")

    @property
    def failed(self):
        return [operation for operation in self.operations if operation.error]

    @property
    def misled(self):
        """The operations that succeeded with another answer than their own."""
        return [each for each in self.operations if not each.error and each.answers != each.own_answers]

    def expect_reported_data(self, node):
        """Each table holds the writes that succeeded, and none that failed. A failed one is thus safe to repeat."""
        succeeded = [each for each in self.operations if each.writes and not each.error]
        for client in CLIENTS:
            stored = [key for (key,) in node.sql(f"SELECT key::int FROM written{client} ORDER BY 1")]
            assert stored == [each.number for each in succeeded if each.client == client], self.failed


@contextmanager
def running(driver, url, *, unpinned=False, awaits_progress=True):
    variables = {"DATABASE_URL": url, "PAUSES_MS": " ".join(map(str, PAUSES_MS))}
    if unpinned:
        variables["UNPINNED"] = "1"
    for name, statement in (("READ", _READ), ("WRITE", _WRITE)):
        variables[name] = statement.format(parameter=driver.parameter) + " " * driver.padding_bytes
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(driver.argv(), env={"PATH": os.environ["PATH"], **variables}, **pipes) as process:
        workload = Workload(process)
        reader = Thread(target=workload.read)
        reader.start()
        try:
            if awaits_progress:
                workload.await_progress()
            yield workload
            process.stdin.close()
            assert process.wait(60) == 0
        finally:
            process.kill()
            reader.join()
