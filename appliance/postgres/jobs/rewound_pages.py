"""Check the pages that pg_rewind has copied, and no others (R12). It verifies nothing itself.

pg_checksums cannot do this: it reads whole relations, and only after a clean shutdown.
"""

import re
import struct
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from pathlib import Path

from appliance.cluster.causes import Failure
from appliance.cluster.lsn import format_lsn
from appliance.ha.model.disk.damage import DAMAGED_PAGES
from appliance.postgres.client.connection import ask
from appliance.postgres.datadir.checksum import checksum
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.jobs.page_headers import invalid_pages, page_layout, reference, without_replayed
from appliance.postgres.jobs.specs import Rewind
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.timeline_history import TimelineSwitch, read_history, without_empty

Chunk = tuple[str, int, int]
"""A file's name, and the offset and size in bytes of a copied part."""
_MAIN_FORK = re.compile(r"((?:global|base/\d+|pg_tblspc/\d+/PG_\w+/\d+)/\d+)(?:\.\d+)?")
_READ_PAGE = "SELECT encode(pg_read_binary_file('{}', {}, {}, true), 'hex')"
_ASK_LIMIT_S = 30.0


def verify_rewound(spec: Rewind, copied: Iterable[Chunk], control: ControlData, start_lsn: int) -> None:
    """Raise PostgresError for a damaged page that replay from `start_lsn` does not replace."""
    data_dir = spec.data_dir.resolve()
    page_bytes, file_pages = page_layout(spec.binaries, data_dir)
    suspects = {}
    for name, block, page in _pages(data_dir, copied, page_bytes):
        key = reference(name, block, file_pages)
        if not _is_sound(page, int(key[2]), control, start_lsn):
            suspects[key] = (name, block * page_bytes, page_bytes)
    if not suspects:
        return
    left = without_replayed(spec.binaries, data_dir, suspects, _wal_ranges(data_dir, control, start_lsn))
    damaged = (
        f"pg_rewind copied the invalid block {block} of {name}"
        for name, block, page in _pages(data_dir, left, page_bytes)
        if _is_unchanged(spec, name, block, page)
    )
    if lines := list(islice(damaged, 5)):
        raise PostgresError(DAMAGED_PAGES, None, lines, cause=Failure.DAMAGED_PAGES)


def _pages(data_dir: Path, copied: Iterable[Chunk], page_bytes: int) -> Iterator[tuple[str, int, bytes]]:
    """Leave out unlogged relations, which recovery empties, and those that were dropped during the rewind."""
    for name, chunks in groupby(copied, lambda chunk: chunk[0]):
        relation = _MAIN_FORK.fullmatch(name)
        if relation is None or (data_dir / f"{relation[1]}_init").exists() or not (data_dir / name).exists():
            continue
        with (data_dir / name).open("rb") as file:
            for _, offset, size in chunks:
                file.seek(offset - offset % page_bytes)
                for block in range(offset // page_bytes, (offset + size) // page_bytes):
                    if len(page := file.read(page_bytes)) == page_bytes:
                        yield name, block, page


def _is_sound(page: bytes, block: int, control: ControlData, start_lsn: int) -> bool:
    """A page that has changed since `start_lsn` needs no checksum, because the WAL has its full image."""
    if invalid_pages(page, len(page), control.min_recovery_lsn):
        return False
    high, low, stored, upper = struct.unpack_from("=IIH4xH", page)
    return bool(not (control.checksums and upper) or high << 32 | low > start_lsn or stored == checksum(page, block))


def _wal_ranges(data_dir: Path, control: ControlData, start_lsn: int) -> Iterator[tuple[int, str, str]]:
    last = TimelineSwitch(control.newest_timeline, control.min_recovery_lsn)
    for end in (*without_empty(read_history(data_dir / "pg_wal", last.timeline)), last):
        if end.switch_lsn > start_lsn:
            yield end.timeline, format_lsn(start_lsn), format_lsn(end.switch_lsn)
            start_lsn = end.switch_lsn


def _is_unchanged(spec: Rewind, name: str, block: int, page: bytes) -> bool:
    """A page that differs on the source was torn by a write. Its image may be in WAL that has not been copied yet."""
    query = _READ_PAGE.format(name, block * len(page), len(page))
    return ask(spec.source_database, query, limit_s=_ASK_LIMIT_S)[0][0] == page.hex()
