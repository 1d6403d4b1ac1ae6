"""Make a data directory durable, with its WAL directory and tablespaces."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from appliance.postgres.datadir.layout import storage_links
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.files import read_text
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run

_STALL_LIMIT_S = 3600.0
"""The kernel's threads do the work of syncfs, and a file system without a block device shows no evidence of it."""
_SYNCFS_REPORTS_ERRORS_SINCE = (5, 8)


def flush(binaries: Binaries, data_dir: Path) -> None:
    """Sync each file system once, which writes only what has changed. On an old kernel, sync every file."""
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < _SYNCFS_REPORTS_ERRORS_SINCE:
        run([binaries.tool("initdb"), "--sync-only", "-D", str(data_dir)], limit_s=Stall())
    else:
        places = file_systems(data_dir)
        devices = [os.stat(place).st_dev for place in places]
        stall = Stall(measure=lambda: completed_writes(devices), limit_s=_STALL_LIMIT_S)
        run(["sync", "--file-system", "--", *places], limit_s=stall)


def completed_writes(devices: list[int]) -> list[str]:
    files = (Path(f"/sys/dev/block/{os.major(each)}:{os.minor(each)}/stat") for each in devices)
    return [count for file in files for count in (read_text(file) or "").split()[4:5]]


def file_systems(data_dir: Path) -> list[str]:
    """Return one directory on each file system that holds a part of the data."""
    roots = (data_dir, *(link.resolve() for link in storage_links(data_dir)))
    return list({os.stat(place).st_dev: place for root in roots for place in _directories(str(root))}.values())


def _directories(path: str) -> Iterator[str]:
    """Skip a directory that is missing or unreadable, such as lost+found."""
    with suppress(OSError), os.scandir(path) as entries:
        yield path
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _directories(entry.path)
