"""Run pg_waldump over a long range of the archive, while the next segments are downloaded."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.features.backup.jobs.archived_wal import UnreadableError, segment_path
from appliance.features.backup.repository import Repository
from appliance.features.backup.windows import History
from appliance.frozen import frozen
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import environment
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import waldump_range

_BATCH_BYTES = 64 << 20
_CHUNK_BYTES = 512 << 10
_BATCH_LIMIT_S = 3600.0
_POSITION = re.compile(rb"\nrmgr: [^\n]*? lsn: ([0-9A-F]{1,8}/[0-9A-F]{1,8}),")


@frozen
class WalStream:
    repository: Repository
    binaries: Binaries
    history: History
    directory: Path

    def lines(self, segments: range) -> Iterator[tuple[int, bytes]]:
        """Yield a position, and whole lines up to there. Each record appears once, after a line break."""
        size = self.history.segment_bytes
        step, last_lsn, kept = max(1, _BATCH_BYTES // size), 0, segments.start
        with ThreadPoolExecutor(4) as pool:
            downloads = pool.map(self._download, segments[:step])
            for at in range(0, len(segments), step):
                list(downloads)
                downloads = pool.map(self._download, segments[at + step : at + 2 * step])
                # The record after the last one may have crossed the end of the batch.
                end_lsn = segments[at : at + step].stop * size
                for text in self._dump(last_lsn or segments.start * size, end_lsn, skip_first=bool(last_lsn)):
                    if last := _POSITION.match(text, text.rfind(b"\nrmgr: ")):
                        last_lsn = parse_lsn(last[1].decode())
                    yield last_lsn, text
                while kept < last_lsn // size:
                    self._path(kept).unlink()
                    kept += 1

    def record(self, lsn: int, length: int) -> bytes:
        """Return the bytes of a record in the lines that were last yielded."""
        content, size = b"", self.history.segment_bytes
        for segment in (lsn // size, lsn // size + 1):
            with opened(self._path(segment)) as file:
                content += b"" if file is None else file.read(max(lsn, file.begin_lsn), length - len(content))
            if len(content) >= length:
                break
        return content

    def _path(self, segment: int) -> Path:
        return segment_path(self.history, segment, self.directory)

    def _download(self, segment: int) -> None:
        name = self.history.file_of(segment)
        try:
            self.repository.fetch(name, self._path(segment))
        except PostgresError as error:
            raise UnreadableError(f"cannot read WAL segment {name}: {error}") from None

    def _dump(self, start_lsn: int, end_lsn: int, *, skip_first: bool) -> Iterator[bytes]:
        argv = [
            "timeout",
            str(_BATCH_LIMIT_S),
            *(("stdbuf", "--output=64K") if shutil.which("stdbuf") else ()),  # it would wake this process every 4 kB
            self.binaries.tool("pg_waldump"),
            *waldump_range(self.directory, self.history.timeline, start_lsn, end_lsn, self.history.segment_bytes),
        ]
        pipe, env = subprocess.PIPE, environment({"TZ": "UTC"})
        with subprocess.Popen(argv, stdout=pipe, stderr=pipe, env=env, pipesize=2 * _CHUNK_BYTES) as process:
            assert process.stdout is not None
            if skip_first:
                process.stdout.readline()
            while chunk := process.stdout.read(_CHUNK_BYTES):
                yield b"".join((b"\n", chunk, process.stdout.readline()))
            errors = process.communicate()[1].decode(errors="replace").strip()
        if process.returncode:
            raise UnreadableError(f"cannot read the WAL after {format_lsn(start_lsn)}: {errors[-200:] or 'timed out'}")
