"""Find what would prevent the next clone, rewind or vote of this member, with the checks that those jobs run."""

import json
import os
import sys
from contextlib import suppress
from dataclasses import astuple
from itertools import islice
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.datadir.host_files import check_readable
from appliance.postgres.datadir.layout import check_replaceable, entries_below, inaccessible, size_of
from appliance.postgres.datadir.parking import check_parkable
from appliance.postgres.datadir.swap import check_place
from appliance.postgres.datadir.tablespaces import check_mounted
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import environment, run

_SMALL_ENTRIES = 5000
"""Up to this size, the check costs less than the start of a child process."""


@frozen
class Readiness:
    obstacle: str = ""
    """Why the data directory cannot be replaced or rewound, with the remedy after a semicolon; empty if it can."""
    has_waldump: bool = True
    copy_bytes: int | None = None
    """The space that a new copy needs beside the data directory, without WAL; None if it is unknown."""
    incomplete: str = ""
    """Which data are missing, with the remedy after a semicolon; empty if none are."""


def check_readiness(binaries: Binaries, data_dir: Path) -> Readiness:
    """Check a large directory in a child process. Raises OSError if the result is unknown."""
    if not _is_large(data_dir):
        return _check(binaries, data_dir)
    argv = [sys.executable, "-P", "-m", __name__, str(binaries.directory), str(binaries.major), str(data_dir)]
    try:
        output = run(argv, limit_s=Stall(), env=environment({"PYTHONPATH": str(Path(__file__).parents[3])}))
        return Readiness(*json.loads(output))
    except (PostgresError, ValueError, TypeError) as error:  # another version may have been installed meanwhile
        raise OSError(str(error)) from error


def _is_large(data_dir: Path) -> bool:
    with suppress(OSError):  # the check ends at the same entry
        return any(islice(entries_below(data_dir), _SMALL_ENTRIES, None))
    return False


def _check(binaries: Binaries, data_dir: Path) -> Readiness:
    has_waldump, real = os.access(binaries.tool("pg_waldump"), os.X_OK), data_dir.resolve()
    try:
        check_mounted(real, binaries.major)
    except PostgresError as error:
        return Readiness("", has_waldump, incomplete=str(error))
    try:
        check_place(real)
        copy_bytes = _checked_size(real)
        check_readable(real)
        check_parkable(real)
        return Readiness("", has_waldump, copy_bytes)
    except PermissionError as error:
        return Readiness(str(inaccessible(Path(error.filename))), has_waldump)
    except PostgresError as error:
        return Readiness(str(error), has_waldump)


def _checked_size(data_dir: Path) -> int:
    """Check the layout and return the bytes in `base`, in one pass."""
    base, total_bytes = f"{data_dir}/base/", 0
    os.stat(base)  # without it, the size is unknown

    def add(entry: os.DirEntry[str]) -> None:
        nonlocal total_bytes
        total_bytes += size_of(entry) if entry.path.startswith(base) else 0

    check_replaceable(data_dir, add)
    return total_bytes


if __name__ == "__main__":
    json.dump(
        astuple(_check(Binaries(Path(sys.argv[1]), sys.argv[2], int(sys.argv[2])), Path(sys.argv[3]))), sys.stdout
    )
