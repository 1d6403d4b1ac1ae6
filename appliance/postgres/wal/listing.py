"""Find files in pg_wal at a cost that does not grow with a backlog.

A small directory is listed. In a large one, names are probed, as PostgreSQL's recovery does.
"""

import os
import re
from itertools import islice
from pathlib import Path

LISTED = 2048
_SKIPPED = 64
"""A member has every history file from its oldest WAL on (R14). This many may be missing all the same."""
_FILE = re.compile(r"[0-9A-F]{8}(?:[0-9A-F]{16}|\.history)")


def some_names(directory: Path) -> list[str]:
    """Return at most LISTED names, in no order. Fewer are all that there are."""
    with os.scandir(directory) as entries:
        return [entry.name for entry in islice(entries, LISTED)]


class WalFiles:
    """Raises OSError if the directory cannot be read."""

    def __init__(self, wal_dir: Path) -> None:
        self._directory, self.names = wal_dir, some_names(wal_dir)
        self.complete, self._timelines = len(self.names) < LISTED, range(0)
        if self.complete:
            return
        newest = number = int(max(filter(_FILE.fullmatch, self.names), default="0")[:8], 16)
        while (number := number + 1) <= newest + _SKIPPED:
            newest = number if self._has(f"{number:08X}.history") else newest
        if 0 < newest < LISTED:
            self._timelines = range(newest, 0, -1)
        else:
            self.names, self.complete = os.listdir(wal_dir), True

    def ending(self, suffix: str) -> list[str]:
        """Return the files whose name is a timeline and this suffix, the newest timeline first."""
        if self.complete:
            return sorted((name for name in self.names if name[8:] == suffix and _FILE.fullmatch(name)), reverse=True)
        return [name for timeline in self._timelines if self._has(name := f"{timeline:08X}{suffix}")]

    def _has(self, name: str) -> bool:
        return exists(f"{self._directory}/{name}")


def exists(path: str) -> bool:
    """Unlike `os.path.exists`, raise OSError if the answer is unknown."""
    try:
        os.lstat(path)
    except FileNotFoundError:
        return False
    return True
