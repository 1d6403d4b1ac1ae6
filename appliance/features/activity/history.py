"""Keep summaries for a day: one file for each hour, and one compressed line for each summary.

The format is described in docs/reference/files-and-ports.md. A line that cannot be read is a gap.
"""

import json
import re
import time
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from appliance.cluster.json_values import from_json, shallow_json
from appliance.features.activity.rules.summary import Summary
from appliance.frozen import replace
from appliance.postgres.util.disk_space import measure

FORMAT = 1
HOUR_S = 3600
KEPT_S = 24 * HOUR_S
LINE_LIMIT_BYTES = 2600
FILE_LIMIT_BYTES = 2_000_000
"""An hour has 360 of the member's own lines, and as many from the primary."""
FILES_KEPT = 25
RESERVE_BYTES = 64 << 20
"""The Raft journal is on the same disk."""
_INFLATED_LIMIT_BYTES = 1 << 20
_NAME = re.compile(r"[0-9]{10}\.history")
_JSON = json.JSONEncoder(separators=(",", ":"), default=shallow_json)


class History:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def append(self, summary: Summary) -> None:
        """Raises OSError."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        file = self._file(summary.start_s)
        if not file.exists():
            self.prune(time.time(), keep=FILES_KEPT - 1, by_age=False)  # this host's clock may have jumped
        if measure(self._directory).free_bytes < RESERVE_BYTES:
            raise OSError(f"less than {RESERVE_BYTES >> 20} MiB are free in {self._directory}")
        line = encode(summary)
        with file.open("ab") as opened:
            if opened.tell() + len(line) > FILE_LIMIT_BYTES:
                raise OSError(f"{file} has reached its size limit")
            opened.write(line)

    def prune(self, now_s: float, keep: int = FILES_KEPT, *, by_age: bool = True) -> None:
        """Delete what is too old. Files from the future, after a change of the clock, are deleted first if need be."""
        oldest = self._file(now_s - KEPT_S).name
        newest = self._file(now_s + HOUR_S).name
        names = sorted(self._names(), key=lambda name: (name <= newest, name))
        for name in {*names[:-keep], *(name for name in names if by_age and name < oldest)}:
            with suppress(OSError):
                (self._directory / name).unlink()

    def read(self, start_s: float, end_s: float) -> Iterator[Summary]:
        """Yield the summaries that begin in this range."""
        for hour in range(int(start_s // HOUR_S), int(end_s // HOUR_S) + 1):
            yield from decode(self._lines(self._file(hour * HOUR_S)), start_s, end_s)

    def read_json(self, start_s: float, end_s: float) -> Iterator[dict[str, Any]]:
        """Yield the same as `read`, in JSON form, which is several times quicker."""
        for hour in range(int(start_s // HOUR_S), int(end_s // HOUR_S) + 1):
            yield from _documents(self._lines(self._file(hour * HOUR_S)), start_s, end_s)

    def first_s(self) -> float | None:
        for name in sorted(self._names()):
            for summary in decode(self._lines(self._directory / name), 0, float("inf")):
                return summary.start_s
        return None

    def _lines(self, file: Path) -> list[bytes]:
        with suppress(OSError), file.open("rb") as opened:
            return opened.read(2 * FILE_LIMIT_BYTES).split(b"\n")
        return []

    def _names(self) -> list[str]:
        with suppress(OSError):
            return [file.name for file in self._directory.iterdir() if _NAME.fullmatch(file.name)]
        return []

    def _file(self, unix_s: float) -> Path:
        return self._directory / time.strftime("%Y%m%d%H.history", time.gmtime(unix_s))


def encode(summary: Summary) -> bytes:
    """The line begins with a line break, so that a write that was cut off damages only itself."""
    while True:
        body = b64encode(zlib.compress(_JSON.encode(summary).encode()))
        line = b"\n%d %d %s" % (FORMAT, summary.start_s, body)
        shorter = _shortened(summary)
        if len(line) <= LINE_LIMIT_BYTES or shorter == summary:
            return line
        summary = shorter


def _shortened(summary: Summary) -> Summary:
    """Drop the last third of each list. The totals by wait remain."""
    return replace(
        summary,
        groups=summary.groups[: len(summary.groups) * 2 // 3],
        blockers=summary.blockers[: max(1, len(summary.blockers) * 2 // 3)],
        oldest=summary.oldest[: len(summary.oldest) * 2 // 3],
        holders=summary.holders[: len(summary.holders) * 2 // 3],
    )


def decode(lines: Iterable[bytes], start_s: float, end_s: float) -> Iterator[Summary]:
    for document in _documents(lines, start_s, end_s):
        with suppress(ValueError, RecursionError):
            yield from_json(Summary, document)


def _documents(lines: Iterable[bytes], start_s: float, end_s: float) -> Iterator[dict[str, Any]]:
    for line in lines:
        with suppress(ValueError, zlib.error, RecursionError):
            version, began, body = line.rstrip(b"\0").split(b" ")  # a crash can leave zeros
            if int(version) == FORMAT and start_s - 1 <= int(began) <= end_s:
                inflater = zlib.decompressobj()
                text = inflater.decompress(b64decode(body), _INFLATED_LIMIT_BYTES)
                if inflater.eof:  # only then was the checksum verified
                    yield json.loads(text)
