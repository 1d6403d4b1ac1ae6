"""Fetch the files of logical slots from another member, for a standby that is stopped (R21).

The state file alone is not enough. If transactions were running at restart_lsn, decoding skips them without an error
unless it finds the serialized snapshot of that position.
"""

import base64
import os
import re
import shutil
import struct
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path

from appliance.cluster.slots.values import KeptSlot
from appliance.cluster.values import Position
from appliance.frozen import frozen
from appliance.ha.model.disk.free_space import spare_after_copy
from appliance.ha.model.logical_slots import Mark
from appliance.node.slots.marks import MARK_FILE, parse_mark, slot_directory, write_mark
from appliance.postgres.client.connection import Row, SqlConnection
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import sync_directory
from appliance.postgres.wal.segments import is_segment, segment_number, segment_numbers

_LIMIT_S = 5.0
_CHUNK_BYTES = 1 << 20
_TRIES = 5
_POSITIONS = struct.Struct("=96xQ8xQ")
"""src/backend/replication/slot.c, ReplicationSlotOnDisk: restart_lsn and confirmed_flush, the same in 14 to 18"""
_SNAPSHOT = re.compile(r"([0-9A-F]+)-([0-9A-F]+)\.snap")
_PARTIAL = "pgsql_tmp.appliance.fetched"


@frozen
class Source:
    conninfo: str
    timeline: int
    slots: Sequence[KeptSlot]


class SlotFetch:
    """Runs in its own thread and prepares each slot as `NAME.tmp`, which PostgreSQL would remove at its start."""

    def __init__(self, data_dir: Path, control: ControlData, sources: Sequence[Source]) -> None:
        self._data_dir = data_dir
        self._control = control
        self._abandoned = False
        self.fetched: list[str] = []
        self.errors: dict[str, str] = {}
        self.thread = threading.Thread(target=self._run, args=(sources,), name="slot-files", daemon=True)

    def abandon(self) -> None:
        self._abandoned = True

    def place(self) -> None:
        """Call only while PostgreSQL is stopped."""
        for name in self.fetched:
            slot_directory(self._data_dir, f"{name}.tmp").rename(slot_directory(self._data_dir, name))
        sync_directory(self._data_dir / "pg_replslot")

    def _run(self, sources: Sequence[Source]) -> None:
        for source in sources:
            try:
                with closing(SqlConnection.connect_with_reserve(source.conninfo, time.monotonic() + _LIMIT_S)) as wire:
                    for kept in source.slots:
                        self._try(_Remote(wire, lambda: self._abandoned), kept, source.timeline)
            except PostgresError as error:
                self.errors |= {kept.name: str(error) for kept in source.slots}

    def _try(self, remote: "_Remote", kept: KeptSlot, timeline: int) -> None:
        try:
            self._fetch(remote, kept, timeline)
        except (PostgresError, OSError, struct.error) as error:
            self.errors[kept.name] = str(error)

    def _fetch(self, remote: "_Remote", kept: KeptSlot, timeline: int) -> None:
        """The source keeps the files for a restart_lsn only until its slot has moved on, so check that it has not."""
        for _ in range(_TRIES):
            state = remote.state(kept)
            restart_lsn, confirmed_lsn = _POSITIONS.unpack_from(state)
            self._fetch_snapshots(remote, restart_lsn, confirmed_lsn)
            unmoved = _POSITIONS.unpack_from(remote.state(kept))[0] == restart_lsn
            if self._fetch_wal(remote, restart_lsn) and unmoved:
                self._stage(kept.name, state, Mark(kept.id, placed=Position(timeline, confirmed_lsn)))
                return
        raise PostgresError("the source has removed files that the slot needs")

    def _fetch_snapshots(self, remote: "_Remote", restart_lsn: int, confirmed_lsn: int) -> None:
        for name in remote.names("pg_logical/snapshots"):
            found = _SNAPSHOT.fullmatch(name)
            if found and restart_lsn <= int(found[1], 16) << 32 | int(found[2], 16) <= confirmed_lsn:
                self._copy(remote, f"pg_logical/snapshots/{name}")
        for name, size in remote.sizes("pg_logical/mappings").items():
            own = self._data_dir / "pg_logical/mappings" / name
            if name.startswith("map-") and (not own.exists() or own.stat().st_size < size):
                self._copy(remote, f"pg_logical/mappings/{name}")

    def _fetch_wal(self, remote: "_Remote", restart_lsn: int) -> bool:
        """Fetch the segments before this standby's own WAL. Return whether none is missing now."""
        wal_dir, size = self._data_dir / "pg_wal", self._control.wal_segment_bytes
        needed = set(range(restart_lsn // size, self._control.checkpoint_lsn // size)) - segment_numbers(wal_dir, size)
        space = disk_space.measure(wal_dir)
        keep_bytes = space.free_bytes // 2
        too_much = f"its {len(needed) * size >> 20} MiB of WAL would take over half of the free disk space"
        if not space.may_fit(len(needed) * size, keep_bytes=keep_bytes):
            raise PostgresError(too_much)
        keep_bytes = max(keep_bytes, spare_after_copy(space.total_bytes))  # each attempt would take another half
        is_certain = space.fits(len(needed) * size, keep_bytes=space.free_bytes // 2)
        for name in remote.names("pg_wal") if needed else ():
            if not is_segment(name) or segment_number(name, size) not in needed:
                continue
            if not is_certain and not disk_space.measure(wal_dir).fits(size, keep_bytes=keep_bytes):
                raise PostgresError(too_much)
            if self._copy(remote, f"pg_wal/{name}"):
                self._write(wal_dir / "archive_status" / f"{name}.done", iter(()))  # as pg_basebackup does
        return needed <= segment_numbers(wal_dir, size)

    def _copy(self, remote: "_Remote", path: str) -> bool:
        try:
            self._write(self._data_dir / path, remote.chunks(path))
        except _RemovedError:
            return False
        return True

    def _stage(self, name: str, state: bytes, mark: Mark) -> None:
        staged = slot_directory(self._data_dir, f"{name}.tmp")
        shutil.rmtree(staged, ignore_errors=True)
        staged.mkdir()
        staged.chmod(self._data_dir.stat().st_mode & 0o750)
        self._write(staged / "state", iter((state,)))
        write_mark(staged, mark)
        self.fetched.append(name)

    def _write(self, path: Path, chunks: Iterator[bytes]) -> None:
        partial = path.with_name(_PARTIAL)
        try:
            with partial.open("wb") as file:
                os.fchmod(file.fileno(), self._data_dir.stat().st_mode & 0o640)
                file.writelines(chunks)
                file.flush()
                os.fsync(file.fileno())
            partial.rename(path)
        finally:
            partial.unlink(missing_ok=True)
        sync_directory(path.parent)


class _RemovedError(PostgresError):
    pass


class _Remote:
    """Reads another member's files with the functions that pg_rewind uses."""

    def __init__(self, wire: SqlConnection, abandoned: Callable[[], bool]) -> None:
        self._wire = wire
        self._abandoned = abandoned

    def _ask(self, sql: str, *parameters: object) -> list[Row]:
        rows = self._wire.ask(sql, list(map(str, parameters)), time.monotonic() + _LIMIT_S)
        if self._abandoned():
            raise PostgresError("PostgreSQL had to start first")
        return rows

    def names(self, directory: str) -> list[str]:
        return [name or "" for (name,) in self._ask("SELECT pg_ls_dir($1, true, false)", directory)]

    def sizes(self, directory: str) -> Mapping[str, int]:
        sql = "SELECT name, (pg_stat_file($1 || '/' || name, true)).size FROM pg_ls_dir($1, true, false) AS name"
        return {name or "": int(size or 0) for name, size in self._ask(sql, directory)}

    def chunks(self, path: str) -> Iterator[bytes]:
        offset, size = 0, _CHUNK_BYTES
        while size == _CHUNK_BYTES:
            ((text,),) = self._ask("SELECT encode(pg_read_binary_file($1, $2, $3, true), 'base64')", path, offset, size)
            if text is None:
                raise _RemovedError(f"the source no longer has {path}")
            chunk = base64.b64decode(text)
            offset, size = offset + len(chunk), len(chunk)
            yield chunk

    def state(self, kept: KeptSlot) -> bytes:
        state, text = (b"".join(self.chunks(f"pg_replslot/{kept.name}/{file}")) for file in ("state", MARK_FILE))
        if (mark := parse_mark(text)) is None or mark.id != kept.id:
            raise PostgresError("the source has another slot of that name")
        return state
