"""A stand-in for size: adjustable delays in the checkpoints, recovery and replay of a real PostgreSQL."""

import os
import struct
import subprocess
from enum import IntEnum
from pathlib import Path
from typing import Self

from tests.harness.node import Node
from tests.harness.places import give

SOURCE = Path(__file__).with_suffix(".c")
HANG = -1.0
"""As a delay: the process does no I/O until the delay changes. Signals still reach it."""
_FIELD = struct.Struct("q")


class Delay(IntEnum):
    """The first three lengthen a whole checkpoint or restartpoint, during which the checkpointer keeps writing."""

    BACKLOG = 0
    """the next checkpoint of any kind; completing it resets the delay"""
    CHECKPOINT = 1
    """each checkpoint except the one at shutdown"""
    SHUTDOWN = 2
    """each shutdown checkpoint"""
    PAGE_WRITE = 3
    """each page that the checkpointer or a single-user server writes"""
    PAGE_READ = 4
    """each page of WAL or data that the startup process or a single-user server reads"""
    FILE_SYNC = 5
    """each fsync of those two or of a shutdown checkpoint; crash recovery begins with one for every file"""


class SlowPostgres:
    """Applies to every PostgreSQL that inherits `environment`. Its user must be able to enter `directory`."""

    def __init__(self, directory: Path, name: str = "postgres") -> None:
        library, self._file = directory / "slow_postgres.so", directory / f"{name}.delays"
        if not library.exists():
            subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, SOURCE, "-ldl"], check=True)
        self._file.touch()
        give(self._file)
        self.reset()
        self.environment = {"LD_PRELOAD": str(library), "SLOW_POSTGRES_FILE": str(self._file)}

    @classmethod
    def of(cls, node: Node) -> Self:
        """Attach a stand-in to a node that has not started yet."""
        slow = cls(node.directory.parent, node.name)
        libraries = f"{node.environment.get('LD_PRELOAD', '')} {slow.environment['LD_PRELOAD']}"
        node.environment |= slow.environment | {"LD_PRELOAD": libraries.strip()}
        return slow

    def set(self, delay: Delay, seconds: float) -> None:
        """Change a delay, also for work that is in progress."""
        self._write(delay, round(seconds * 1e6))

    def limit_to(self, postmaster: int) -> None:
        """Exempt all other servers, as a server that has just started has no dirty buffers."""
        self._write(len(Delay), postmaster)

    def reset(self) -> None:
        for field in range(len(Delay) + 1):
            self._write(field, 0)

    def _write(self, field: int, value: int) -> None:
        with self._file.open("r+b") as file:
            os.pwrite(file.fileno(), _FIELD.pack(value), field * _FIELD.size)
