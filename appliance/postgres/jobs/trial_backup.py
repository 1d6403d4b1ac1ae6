"""Receive and check a whole base backup without storing it, before a directory is removed for the real one (R12a).

`pg_basebackup --target=blackhole` would not do: it needs PostgreSQL 15, and lets damaged page headers pass.
The protocol is in https://www.postgresql.org/docs/current/protocol-replication.html.
"""

import re
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from tarfile import BLOCKSIZE, TarInfo

from appliance.cluster.causes import Failure
from appliance.cluster.config_parsers import size_bytes
from appliance.cluster.lsn import parse_lsn
from appliance.ha.model.disk.damage import DAMAGED_PAGES
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.status_query import COPY_NAME
from appliance.postgres.jobs.copy_space import max_rate, wal_position
from appliance.postgres.jobs.page_headers import invalid_pages
from appliance.postgres.jobs.source import accepts_replication
from appliance.postgres.jobs.specs import Clone
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall

_CONNECT_LIMIT_S = 60.0
_TYPED_MESSAGES_SINCE = 150000
_MAIN_FORK = re.compile(r"(\./)?(global|base/\d+|(pg_tblspc/\d+/)?PG_\d+_\d+/\d+)/\d+(\.\d+)?")
_CHUNK_BYTES = 1 << 20
_ANY_LSN = 1 << 64


def read_base_backup(
    spec: Clone, on_warning: Callable[[str], None], on_bytes: Callable[[int], None]
) -> tuple[int, int]:
    """Return the bytes of data and of WAL in the backup. Raise PostgresError if the source cannot be copied."""
    conninfo = f"{spec.source} replication=true application_name={COPY_NAME}"
    until_s = time.monotonic() + _CONNECT_LIMIT_S
    verifies = "--no-verify-checksums" not in spec.arguments
    with closing(SqlConnection.connect(conninfo, until_s, plain=True)) as wire:
        pages = _Pages(int(wire.ask("SHOW block_size", (), until_s)[0][0] or 0))
        segment_bytes = size_bytes("wal_segment_size", wire.ask("SHOW wal_segment_size", (), until_s)[0][0] or "")
        is_typed = wire.server_version >= _TYPED_MESSAGES_SINCE
        checkpoint = Stall(waits=lambda: accepts_replication(spec.source))
        start, _ = wire.leading_results(_command(spec, is_typed=is_typed, verifies=verifies), 2, checkpoint)
        messages = wire.remaining_copy_data(on_warning, Stall())
        archives = (each[1:] for each in messages if each.startswith(b"d")) if is_typed else messages
        done_bytes = 0
        for name, offset, chunk in _file_chunks(archives):
            if verifies and _MAIN_FORK.fullmatch(name):
                pages.check(name, offset, chunk)
            done_bytes += len(chunk)
            on_bytes(done_bytes)
    end_lsn = wal_position(spec)
    pages.check_newest(end_lsn)
    segments = (end_lsn - 1) // segment_bytes - parse_lsn(start[0][0] or "") // segment_bytes + 1
    return done_bytes, segments * segment_bytes


def _command(spec: Clone, *, is_typed: bool, verifies: bool) -> str:
    spread = "--checkpoint=spread" in spec.arguments
    rate = max_rate(spec.arguments)
    options = [f"MAX_RATE {int(rate) >> 10}"] if rate else []
    if is_typed:
        options += ["WAIT false", f"CHECKPOINT '{'spread' if spread else 'fast'}'", f"VERIFY_CHECKSUMS {verifies}"]
        return f"BASE_BACKUP ({', '.join(options)})"
    options += ["NOWAIT", "" if spread else "FAST", "" if verifies else "NOVERIFY_CHECKSUMS"]
    return f"BASE_BACKUP {' '.join(options)}"


def _file_chunks(archives: Iterator[bytes]) -> Iterator[tuple[str, int, bytes]]:
    """Yield the name, offset and content of each piece of the files in consecutive tar archives."""
    buffer = bytearray()

    def take(count: int) -> bytes:
        while len(buffer) < count and (more := next(archives, None)) is not None:
            buffer.extend(more)
        taken = bytes(buffer[:count])
        del buffer[:count]
        return taken

    while header := take(BLOCKSIZE):
        if any(header):  # zeros end an archive
            file = TarInfo.frombuf(header, "utf-8", "replace")
            for offset in range(0, file.size, _CHUNK_BYTES):
                yield file.name, offset, take(min(_CHUNK_BYTES, file.size - offset))
            take(-file.size % BLOCKSIZE)


class _Pages:
    """Checks the headers that the server skips. A page's WAL position can be checked only at the end."""

    def __init__(self, page_bytes: int) -> None:
        self._page_bytes = page_bytes
        self._newest = (0, "", 0)

    def check(self, name: str, offset: int, chunk: bytes) -> None:
        first = offset // self._page_bytes
        for number in invalid_pages(chunk, self._page_bytes, _ANY_LSN):
            raise _damaged(name, first + number)
        for number in range(len(chunk) // self._page_bytes):
            high, low = struct.unpack_from("=II", chunk, number * self._page_bytes)
            self._newest = max(self._newest, (high << 32 | low, name, first + number))

    def check_newest(self, end_lsn: int) -> None:
        lsn, name, block = self._newest
        if lsn > end_lsn:
            raise _damaged(name, block)


def _damaged(name: str, block: int) -> PostgresError:
    return PostgresError(
        DAMAGED_PAGES, None, [f"invalid header in block {block} of {name}"], cause=Failure.DAMAGED_PAGES
    )
