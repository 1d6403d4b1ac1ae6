"""Find the damaged pages that pg_basebackup lets pass (R12).

It skips the checksum of a page whose header says that it is unused or newer than the backup, as a damaged header
usually does. The layout is in https://www.postgresql.org/docs/current/storage-page-layout.html.
"""

import json
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.ha.model.damage import DAMAGED_PAGES
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run, stream

_MAIN_FORK = re.compile(r"\d+(\.\d+)?")
"""PostgreSQL rebuilds a damaged page of a free space map or a visibility map."""
_REFERENCE = re.compile(r"rel \d+/(\d+)/(\d+) blk (\d+)")
_CHUNK_PAGES = 128
_MOST_PAGES = 1000
_LIMIT_S = 600.0


def verify_pages(binaries: Binaries, copy: Path, progress: Progress) -> None:
    """Check a base backup that has not been started. Raise PostgresError if a page has an impossible header."""
    ranges = json.loads((copy / "backup_manifest").read_bytes())["WAL-Ranges"]
    end_lsn = max(parse_lsn(each["End-LSN"]) for each in ranges)
    suspects = dict(islice(_suspects(binaries, copy, end_lsn, progress), _MOST_PAGES))

    def overwritten(line: str) -> None:
        for reference in _REFERENCE.findall(line):
            suspects.pop(reference, None)

    # A page that was written while it was copied may be torn. Recovery replaces it from the backup's WAL.
    for each in ranges if 0 < len(suspects) < _MOST_PAGES else ():
        span = [f"--timeline={each['Timeline']}", f"--start={each['Start-LSN']}", f"--end={each['End-LSN']}"]
        with suppress(PostgresError, OSError):  # the remaining pages count as damaged
            stream([binaries.tool("pg_waldump"), f"--path={copy}/pg_wal", *span], overwritten, silence_limit_s=_LIMIT_S)
    if suspects:
        raise PostgresError(DAMAGED_PAGES, None, list(suspects.values())[:5])


def _suspects(binaries: Binaries, copy: Path, end_lsn: int, progress: Progress) -> Iterator[tuple[object, str]]:
    """Yield each page's database, file number and block as pg_waldump prints them, and its description."""
    control = run([binaries.tool("pg_controldata"), "-D", str(copy)], limit_s=_LIMIT_S)
    page_bytes, file_pages = map(int, re.findall(r"(?:Database block size|of large relation): *(\d+)", control))
    for pattern in ("global/*", "base/[0-9]*/*", f"pg_tblspc/*/PG_{binaries.major}_*/[0-9]*/*"):
        for path in (path for path in copy.glob(pattern) if _MAIN_FORK.fullmatch(path.name)):
            progress.detail("checking pages")
            database, (relation, _, part) = path.parent.name.replace("global", "0"), path.name.partition(".")
            for block in invalid_blocks(path, page_bytes, end_lsn):
                reference = (database, relation, str(int(part or 0) * file_pages + block))
                yield reference, f"invalid header in block {block} of {path.relative_to(copy)}"


def invalid_blocks(path: Path, page_bytes: int, end_lsn: int) -> Iterator[int]:
    """Yield the pages that are not all zeros, and have an inconsistent header or a position after `end_lsn`."""
    header, unused, first = struct.Struct(f"=II2xHHHH{page_bytes - 18}x"), bytes(page_bytes), 0
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_PAGES * page_bytes):
            whole = memoryview(chunk)[: len(chunk) - len(chunk) % page_bytes]  # the file may have been growing
            for number, (high, low, flags, lower, upper, special) in enumerate(header.iter_unpack(whole)):
                sane = upper and lower <= upper <= special <= page_bytes and flags < 8 and high << 32 | low <= end_lsn
                if not sane and not chunk.startswith(unused, number * page_bytes):
                    yield first + number
            first += _CHUNK_PAGES
