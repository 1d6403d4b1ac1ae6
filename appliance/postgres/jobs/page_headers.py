"""Find the damaged pages that pg_basebackup lets pass (R12).

It skips the checksum of a page whose header says that it is unused or newer than the backup, as a damaged header
usually does. The layout is in https://www.postgresql.org/docs/current/storage-page-layout.html.
"""

import json
import re
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TypeVar

from appliance.cluster.causes import Failure
from appliance.cluster.lsn import parse_lsn
from appliance.ha.model.disk.damage import DAMAGED_PAGES
from appliance.postgres.datadir.control import read_control
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run, stream
from appliance.postgres.wal.segments import segment_name, waldump_range

T = TypeVar("T")
Reference = tuple[str, str, str]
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
    # A page that was written while it was copied may be torn. Recovery replaces it from the backup's WAL.
    spans = [(each["Timeline"], each["Start-LSN"], each["End-LSN"]) for each in ranges]
    if damaged := without_replayed(binaries, copy, suspects, spans if 0 < len(suspects) < _MOST_PAGES else ()):
        raise PostgresError(DAMAGED_PAGES, None, damaged[:5], cause=Failure.DAMAGED_PAGES)


def without_replayed(
    binaries: Binaries, copy: Path, suspects: Mapping[Reference, T], spans: Iterable[tuple[int, str, str]]
) -> list[T]:
    """Return the suspects that the copy's WAL does not write. A span is a timeline with its start and end."""
    left = dict(suspects)

    def overwritten(line: str) -> None:
        for page in _REFERENCE.findall(line):
            left.pop(page, None)

    for timeline, start, end in spans:
        with suppress(PostgresError, OSError):  # the remaining pages count as damaged
            wal_dir, size = copy / "pg_wal", read_control(binaries, copy).wal_segment_bytes
            start_lsn, end_lsn = parse_lsn(start), parse_lsn(end)
            while end_lsn > start_lsn and not (wal_dir / segment_name(timeline, end_lsn, size)).exists():
                end_lsn = (end_lsn - 1) // size * size  # a rewind may not have copied the last segments
            span = waldump_range(wal_dir, timeline, start_lsn, end_lsn, size)
            stream([binaries.tool("pg_waldump"), *span], overwritten)
    return list(left.values())


def page_layout(binaries: Binaries, copy: Path) -> tuple[int, int]:
    """Return the bytes in a page, and the pages in a full file."""
    control = run([binaries.tool("pg_controldata"), "-D", str(copy)], limit_s=_LIMIT_S)
    page_bytes, file_pages = map(int, re.findall(r"(?:Database block size|of large relation): *(\d+)", control))
    return page_bytes, file_pages


def reference(path: str, block: int, file_pages: int) -> Reference:
    """Return a page's database, file number and block as pg_waldump prints them."""
    *_, database, name = path.split("/")
    relation, _dot, part = name.partition(".")
    return database.replace("global", "0"), relation, str(int(part or 0) * file_pages + block)


def _suspects(binaries: Binaries, copy: Path, end_lsn: int, progress: Progress) -> Iterator[tuple[Reference, str]]:
    page_bytes, file_pages = page_layout(binaries, copy)
    for pattern in ("global/*", "base/[0-9]*/*", f"pg_tblspc/*/PG_{binaries.major}_*/[0-9]*/*"):
        for path in (path for path in copy.glob(pattern) if _MAIN_FORK.fullmatch(path.name)):
            progress.detail("checking pages")
            for block in invalid_blocks(path, page_bytes, end_lsn):
                name = str(path.relative_to(copy))
                yield reference(name, block, file_pages), f"invalid header in block {block} of {name}"


def invalid_blocks(path: Path, page_bytes: int, end_lsn: int) -> Iterator[int]:
    first = 0
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_PAGES * page_bytes):
            yield from (first + number for number in invalid_pages(chunk, page_bytes, end_lsn))
            first += _CHUNK_PAGES


def invalid_pages(chunk: bytes, page_bytes: int, end_lsn: int) -> list[int]:
    """List the pages that are not all zeros, and have an inconsistent header or a position after `end_lsn`."""
    whole = memoryview(chunk)[: len(chunk) - len(chunk) % page_bytes]  # the file may have been growing
    headers = struct.iter_unpack(f"=II2xHHHH{page_bytes - 18}x", whole)
    return [
        number
        for number, (high, low, flags, lower, upper, special) in enumerate(headers)
        if not (upper and lower <= upper <= special <= page_bytes and flags < 8 and high << 32 | low <= end_lsn)
        and not chunk.startswith(bytes(page_bytes), number * page_bytes)
    ]
