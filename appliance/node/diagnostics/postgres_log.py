"""Read the newest entries of the local PostgreSQL's log, for `appliance logs --postgres`."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from appliance.cluster.pg_syntax import conf_settings
from appliance.cluster.redaction import redacted
from appliance.postgres.log.entries import OUTPUT, Entry
from appliance.postgres.log.files import collector_file, last_entries
from appliance.postgres.util.files import read_text
from appliance.status.local_server import AskServerLog, ServerLogLines
from appliance.status.snapshot import LogLine

ENTRIES_SENT = 1000
SCAN_LIMIT_BYTES = 16 << 20
_FIRST_READ_BYTES = 64 << 10
_ANSWER_LIMIT_BYTES = 700_000
"""An answer to another member has at most 1 MiB."""
_TEXT_LIMIT = 4000
_LEVELS = ("debug", "info", "warning", "error")
_LEVEL_OF = {
    **dict.fromkeys(("DEBUG", "DEBUG1", "DEBUG2", "DEBUG3", "DEBUG4", "DEBUG5"), "debug"),
    **dict.fromkeys(("LOG", "INFO", "NOTICE", OUTPUT), "info"),
    "WARNING": "warning",
}
"""Any other severity counts as an error, so that no filter hides one that `lc_messages` has translated."""
_AT_START_OR_STOP = re.compile(
    r"terminating connection due to administrator command"
    r"|the database system is (starting up|shutting down|not (yet )?accepting connections)"
)
_OWN_USER = re.compile(r"(?:^|\s)(?:postgres@postgres|appliance_\w+@)")
_ROUTINE = re.compile(r"terminating (walreceiver|autovacuum) process due to administrator command")
_SUFFIXES = {"jsonlog": ".json", "csvlog": ".csv", "stderr": ""}
_TIME = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})?) ([A-Za-z]+|[+-]\d{2,4})\b|\b(\d{10}\.\d{3})\b")
_SETTINGS_FILES = ("postgresql.conf", "appliance.conf", "postgresql.auto.conf")


class _Timed(NamedTuple):
    unix_s: float | None
    """None if neither it nor an earlier entry has a time"""
    entry: Entry


def read_log(member: str, data_dir: Path, log_file: Path, asked: AskServerLog) -> ServerLogLines:
    settings = _settings(data_dir)
    reader = _Reader(asked, _zones(settings))
    # The server's standard error has the failures of a start, also if a logging collector takes the rest.
    own = [file for file in (log_file, log_file.with_name(f"{log_file.name}.1")) if file.is_file()]
    found = reader.read(own, "stderr")
    compressed = log_file.parent.glob(f"{log_file.name}*.gz")
    if any(_changed_s(file) > asked.after_s for file in compressed):
        reader.notes.append(f"older entries are in the compressed files beside {log_file}")
    form, collected = _collector_files(data_dir, settings)
    found += reader.read(collected, form)
    if not re.search("stderr|csvlog|jsonlog", destination := settings.get("log_destination", "stderr"), re.IGNORECASE):
        reader.notes.append(f"log_destination is {destination}, so PostgreSQL's messages are in the system's journal")
    if any(unix_s is None and entry.level != OUTPUT for unix_s, entry in found):
        reader.notes.append("entries without a time are shown whatever their age; add %m to log_line_prefix")
    found.sort(key=lambda each: each.unix_s or 0.0)
    lines = list(_newest_lines(member, found))[::-1]
    if len(lines) < len(found) or reader.has_more:
        reader.notes.append(
            f"only the newest {len(lines)} entries are shown; use --level, or read the files on the host"
        )
    return ServerLogLines(tuple(lines), tuple(f"{member}: {note}" for note in reader.notes))


class _Reader:
    def __init__(self, asked: AskServerLog, zones: list[tzinfo]) -> None:
        self._after_s = asked.after_s
        self._levels = _LEVELS[_LEVELS.index(asked.level) :]
        self._zones = zones
        self.notes = list[str]()
        self.has_more = False

    def read(self, files: list[Path], form: str) -> list[_Timed]:
        """Return the wanted entries of one series of files, which are given newest first."""
        found = list[_Timed]()
        left_bytes = SCAN_LIMIT_BYTES
        for file in (file for file in files if _changed_s(file) >= self._after_s - 1):
            try:
                wanted, read_bytes, is_complete = self._tail(file, form, left_bytes)
            except OSError as error:
                self.notes.append(f"cannot read {file}: {error.strerror}")
                continue
            found[:0] = wanted
            left_bytes -= read_bytes
            if len(found) > ENTRIES_SENT:
                self.has_more = True
                break
            if not is_complete:
                self.notes.append(f"only the last {SCAN_LIMIT_BYTES >> 20} MiB were searched; the rest is in {file}")
                break
        return found

    def _tail(self, file: Path, form: str, limit_bytes: int) -> tuple[list[_Timed], int, bool]:
        """Read ever more of the file's end, so that following a large log costs little."""
        length = _FIRST_READ_BYTES
        while True:
            length = min(length, limit_bytes)
            wanted, has_older = self._select(last_entries(file, form, length))
            size = file.stat().st_size
            is_complete = has_older or length >= size
            if is_complete or length == limit_bytes or len(wanted) > ENTRIES_SENT:
                return wanted, min(length, size), is_complete
            length *= 16

    def _select(self, parsed: list[Entry]) -> tuple[list[_Timed], bool]:
        wanted = list[_Timed]()
        has_times = has_older = False
        unix_s = None
        for entry in parsed:
            unix_s = _unix_s(entry.prefix, self._zones) or unix_s
            if unix_s is not None and not has_times:
                has_times = True
                if unix_s <= self._after_s:
                    wanted.clear()  # the lines without a time before it are older still
            if unix_s is not None and unix_s <= self._after_s:
                has_older = True
            elif _level(entry) in self._levels:
                wanted.append(_Timed(unix_s, entry))
        return wanted[-ENTRIES_SENT - 1 :], has_older


def _level(entry: Entry) -> str:
    """PostgreSQL logs the node's own checks as FATAL at every start and stop. They would bury the errors."""
    is_own_check = _OWN_USER.search(entry.prefix) and _AT_START_OR_STOP.match(entry.message)
    if entry.level == "FATAL" and (is_own_check or _ROUTINE.match(entry.message)):
        return "info"
    return _LEVEL_OF.get(entry.level, "error")


def _newest_lines(member: str, found: list[_Timed]) -> Iterator[LogLine]:
    left_bytes = _ANSWER_LIMIT_BYTES
    for unix_s, entry in reversed(found[-ENTRIES_SENT:]):
        text = "\n".join([entry.message, *(f"{label}:  {part}" for label, part in entry.parts)])
        message = redacted(text[:_TEXT_LIMIT]) + ("…" if len(text) > _TEXT_LIMIT else "")
        fields = {"origin": _TIME.sub("", entry.prefix, count=1).strip(), "message": message}
        left_bytes -= len(json.dumps(fields)) + len(member) + 120
        if left_bytes < 0:
            return
        yield LogLine(member, _rfc_3339(unix_s), _level(entry), entry.level, fields)


def _unix_s(prefix: str, zones: list[tzinfo]) -> float | None:
    """`zones` are the candidates for `log_timezone`."""
    if not (found := _TIME.search(prefix)):
        return None
    if found[3]:
        return float(found[3])
    with suppress(ValueError, OverflowError):
        written = found[1]
        name = found[2]
        if name[0] in "+-":
            return datetime.fromisoformat(f"{written}{name}").timestamp()
        local = datetime.fromisoformat(written)
        if name in {"UTC", "GMT"}:
            return local.replace(tzinfo=UTC).timestamp()
        # An abbreviation alone is ambiguous. It also tells the two readings of the hour that autumn repeats apart.
        readings = [local.replace(tzinfo=zone, fold=fold) for zone in zones for fold in (0, 1)]
        return next((each for each in readings if each.tzname() == name), local).timestamp()
    return None


def _rfc_3339(unix_s: float | None) -> str:
    with suppress(ValueError, OverflowError):
        if unix_s is not None:
            return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return ""


def _settings(data_dir: Path) -> dict[str, str]:
    """Read the files, because the log is needed most when the server does not run."""
    texts = (read_text(data_dir / name) or "" for name in _SETTINGS_FILES)
    return {name: value.strip() for text in texts for name, value in conf_settings(text)}


def _zones(settings: Mapping[str, str]) -> list[tzinfo]:
    with suppress(KeyError, ValueError, OSError, ZoneInfoNotFoundError):
        return [ZoneInfo(settings["log_timezone"])]
    return []


def _collector_files(data_dir: Path, settings: Mapping[str, str]) -> tuple[str, list[Path]]:
    """Return the format, and the logging collector's files with the newest first."""
    if (current := collector_file(data_dir)) is None:
        return "stderr", []
    newest, form = current
    name = settings.get("log_filename", "postgresql-%Y-%m-%d_%H%M%S.log")
    if _SUFFIXES[form]:
        name = name.removesuffix(".log") + _SUFFIXES[form]
    pattern = re.compile(".+".join(map(re.escape, re.split("(?:%.)+", name))))
    rotated = list[Path]()
    with suppress(OSError):
        rotated = [file for file in newest.parent.iterdir() if pattern.fullmatch(file.name) and file != newest]
    return form, [file for file in (newest, *sorted(rotated, key=_changed_s, reverse=True)) if file.is_file()]


def _changed_s(file: Path) -> float:
    with suppress(OSError):
        return file.stat().st_mtime
    return 0.0
