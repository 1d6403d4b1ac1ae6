"""Follow the running server's log. Each entry is read and parsed once, however many readers want it."""

import threading
from collections import deque
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple
from weakref import WeakSet

from appliance.postgres.log.entries import Entry, entries
from appliance.postgres.log.files import current_file

READ_LIMIT_BYTES = 1 << 20
_HEAD_BYTES = 1 << 16
"""The beginning of a flood is read too, because its end may lie within one long statement."""
_BATCHES_KEPT = 8
_SEVERE = ("WARNING:  ", "ERROR:  ", "FATAL:  ", "PANIC:  ", "00000: ")
"""The last one shows a verbose log, whose levels may be translated."""


class Batch(NamedTuple):
    entries: list[Entry]
    written_per_read: float = 1.0
    """more than 1 if only a part of a flood was read"""


class ServerLog:
    """Any thread may use it."""

    def __init__(self, data_dir: Path, log_file: Path) -> None:
        self._data_dir = data_dir
        self._log_file = log_file
        self._lock = threading.Lock()
        self._readers = WeakSet[LogReader]()
        self._read_to: dict[tuple[Path, str], int] = {}
        self.problem = ""
        """why the current file could not be read last time"""

    def poll(self, reader: "LogReader", prefix: str | None, databases: Collection[str]) -> None:
        """Pass what was logged since the last call, also before a rotation, to this reader and all earlier ones."""
        with self._lock:
            self._readers.add(reader)
            for text, form, written_per_read in self._new_texts():
                has_states = form != "stderr" or "%e" in (prefix or "")
                if has_states or any(word in text for word in _SEVERE):
                    batch = Batch(entries(text, form, prefix, databases), written_per_read)
                    for each in self._readers:
                        each.offer(batch)

    def _new_texts(self) -> list[tuple[str, str, float]]:
        current, before = current_file(self._data_dir, self._log_file), self._read_to
        self._read_to = {}
        self.problem = ""
        texts = []
        for file, form in dict.fromkeys((*before, current)):
            try:
                pieces, start, end = _read(file, before.get((file, form), 0 if before else None))
            except OSError as error:
                if (file, form) == current:
                    self.problem = f"cannot read {file}: {error.strerror}"
                continue
            if (file, form) == current:
                self._read_to[current] = end
            written_per_read = max(1.0, (end - start) / READ_LIMIT_BYTES)
            texts += [(piece.decode(errors="replace"), form, written_per_read) for piece in pieces if piece]
        return texts


def _read(file: Path, start: int | None) -> tuple[list[bytes], int, int]:
    """Return what follows `start`, with the offsets at which that begins and ends. None starts at the file's end."""
    with file.open("rb") as log:
        size = log.seek(0, 2)
        if start is None:
            return [], size, size
        start = log.seek(start if start <= size else 0)
        if size - start <= READ_LIMIT_BYTES:
            lines = b"".join(log.read(size - start).rpartition(b"\n")[:2])  # the last one may be incomplete
            return [lines], start, start + len(lines)
        head = log.read(_HEAD_BYTES)
        log.seek(size - READ_LIMIT_BYTES + _HEAD_BYTES)
        return [head, log.read(READ_LIMIT_BYTES - _HEAD_BYTES).partition(b"\n")[2]], start, size


class LogReader:
    """Receives the warnings and errors that `wants` selects, from its first call of `news` on."""

    def __init__(self, log: ServerLog, wants: Callable[[Entry], bool]) -> None:
        self._log = log
        self._wants = wants
        self._batches = deque[Batch](maxlen=_BATCHES_KEPT)

    def offer(self, batch: Batch) -> None:
        if wanted := list(filter(self._wants, batch.entries)):
            self._batches.append(batch._replace(entries=wanted))

    def news(self, prefix: str | None, databases: Collection[str] = ()) -> list[Batch]:
        """Return the entries since the last call. The arguments are those of `entries`."""
        self._log.poll(self, prefix, databases)
        return [self._batches.popleft() for _ in range(len(self._batches))]
