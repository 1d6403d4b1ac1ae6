"""The progress file, which a job's child process writes and the node polls."""

import json
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from appliance.cluster.causes import Failure
from appliance.frozen import frozen, replace
from appliance.postgres.util.files import read_text, write_unsynced

_EVERY_S = 0.5
"""Minimum interval between updates of the byte counts."""


@frozen
class ProgressRecord:
    phase: str = "starting"
    done_bytes: int | None = None
    total_bytes: int | None = None
    ended: bool = False
    error: str = ""
    """Empty if the job succeeded."""
    needs_clone: bool = False
    """The rewind cannot succeed, or it left the directory unusable."""
    source_away: bool = False
    """The job failed because its source did not respond. Nothing was changed, and a retry may succeed."""
    note: str = ""
    """For the operator: what the job kept, or could not keep or verify."""
    cause: Failure | None = None


def read_told(path: Path) -> ProgressRecord:
    """Return the latest progress record, or an empty one if the file is missing or from another version."""
    try:
        record = ProgressRecord(**json.loads(read_text(path) or "{}"))
    except (TypeError, ValueError):
        return ProgressRecord()
    if record.error:
        with suppress(ValueError):  # it has no cause, or one of a later release
            record = replace(record, cause=Failure(read_text(cause_file(path)) or ""))
    return replace(record, note=read_text(note_file(path)) or "")


def note_file(path: Path) -> Path:
    """The note has its own file, because another release takes a record with an unknown field for a failure."""
    return path.with_suffix(".note")


def cause_file(path: Path) -> Path:
    """The cause of a failure has its own file for the same reason as the note."""
    return path.with_suffix(".cause")


def _replace(path: Path, content: str) -> None:
    """Write without a sync, which would wait for the job's own data. The file is not read after a reboot."""
    write_unsynced(partial := path.with_name(f"{path.name}.tmp"), content)
    partial.replace(path)


class ByteCount:
    """Finds when a job's current count of bytes began, so that earlier phases do not lower the estimated rate."""

    def __init__(self) -> None:
        self._done_bytes, self._polled_s, self._began_s = 0, 0.0, 0.0

    def began_s(self, done_bytes: int | None, now_s: float) -> float:
        """Call this at every poll. The times are measured from the start of the job."""
        if done_bytes is None:
            self._began_s = now_s
        elif done_bytes < self._done_bytes:
            self._began_s = self._polled_s
        self._done_bytes, self._polled_s = done_bytes or 0, now_s
        return self._began_s


class Progress:
    """The writing side, in the child process."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.directory = path.parent
        self._record = ProgressRecord()
        self._written_s = 0.0

    def phase(self, name: str, done: int | None = None, total: int | None = None) -> None:
        self._write(replace(self._record, phase=name, done_bytes=done, total_bytes=total))

    def bytes(self, done: int, total: int) -> None:
        self._record = replace(self._record, done_bytes=done, total_bytes=total)
        if time.monotonic() - self._written_s >= _EVERY_S:
            self._write(self._record)

    def detail(self, phase: str) -> None:
        """Set a phase that may change many times a second."""
        if time.monotonic() - self._written_s >= _EVERY_S:
            self.phase(phase)

    def note(self, text: str) -> None:
        """Add to the job's report, which is also printed to its output."""
        with suppress(OSError):
            print(text, flush=True)  # noqa: T201
        self._record = replace(self._record, note=f"{self._record.note}; {text}" if self._record.note else text)
        _replace(note_file(self._path), self._record.note)

    def done(self) -> None:
        self._write(replace(self._record, ended=True))

    def failed(
        self, error: str, *, needs_clone: bool = False, source_away: bool = False, cause: Failure | None = None
    ) -> None:
        if cause is not None:
            _replace(cause_file(self._path), cause)
        self._write(replace(self._record, ended=True, error=error, needs_clone=needs_clone, source_away=source_away))

    def _write(self, record: ProgressRecord) -> None:
        self._record, self._written_s = record, time.monotonic()
        fields = {name: value for name, value in asdict(record).items() if name not in {"note", "cause"}}
        _replace(self._path, json.dumps(fields))
