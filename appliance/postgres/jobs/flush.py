"""Make a data directory durable, with its WAL directory and tablespaces."""

import os
import re
from pathlib import Path

from appliance.postgres.datadir.layout import storage_links
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.subprocesses import run

_LIMIT_S = 3600.0
_SYNCFS_REPORTS_ERRORS_SINCE = (5, 8)


def flush(binaries: Binaries, data_dir: Path) -> None:
    """Sync each file system once, which writes only what has changed. On an old kernel, sync every file."""
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < _SYNCFS_REPORTS_ERRORS_SINCE:
        run([binaries.tool("initdb"), "--sync-only", "-D", str(data_dir)], limit_s=_LIMIT_S)
    else:
        run(["sync", "--file-system", "--", *file_systems(data_dir)], limit_s=_LIMIT_S)


def file_systems(data_dir: Path) -> list[str]:
    """Return one directory on each file system that holds a part of the data."""
    roots = (data_dir, *(link.resolve() for link in storage_links(data_dir)))
    return list({os.stat(place).st_dev: place for root in roots for place, _, _ in os.walk(root)}.values())
