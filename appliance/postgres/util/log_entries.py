"""Split PostgreSQL's log into entries with a time and a severity, in each of its three formats.

https://www.postgresql.org/docs/current/runtime-config-logging.html
"""

import csv
import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo

_TIME = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})?) ([A-Za-z]+|[+-]\d{2,4})\b|\b(\d{10}\.\d{3})\b")
_SEVERITY = re.compile(r"\b([^\W\d_a-z]{2,20}\d?) ?:  ")
_CSV_RECORD = re.compile(r"\n(?=\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} [^,\n]+,)")
_PARTS = ("DETAIL", "HINT", "QUERY", "CONTEXT", "STATEMENT", "LOCATION", "BACKTRACE")
_CSV_COLUMNS = {"DETAIL": 14, "HINT": 15, "QUERY": 16, "CONTEXT": 18, "STATEMENT": 19}
_PREFIX_LIMIT = 500
OUTPUT = "OUTPUT"
"""The severity of a line that a program such as archive_command has printed."""


@dataclass(slots=True)
class Entry:
    unix_s: float | None
    """None if neither it nor an earlier line has a time"""
    severity: str
    origin: str
    """the rest of the prefix, such as the process ID, the user and the database"""
    lines: list[str]


def entries(text: str, form: str, zones: Sequence[tzinfo]) -> Iterator[Entry]:
    """`text` may begin and end within an entry. `zones` are the candidates for `log_timezone`."""
    if form == "jsonlog":
        return _from_json(text, zones)
    if form == "csvlog":
        return _from_csv(text, zones)
    return _from_stderr(text, zones)


def _from_stderr(text: str, zones: Sequence[tzinfo]) -> Iterator[Entry]:
    entry: Entry | None = None
    for line in text.split("\n"):
        if line.startswith("\t") or not line:
            if entry is not None and line:
                entry.lines.append(line[1:])
            continue
        found = _SEVERITY.search(line, 0, _PREFIX_LIMIT)
        if found and found[1] in _PARTS:
            if entry is not None:
                entry.lines.append(line[found.start() :])
            continue
        earlier_s = None if entry is None else entry.unix_s
        if entry is not None:
            yield entry
        if found:
            prefix = line[: found.start()]
            origin = _TIME.sub("", prefix, count=1).strip()
            entry = Entry(_unix_s(prefix, zones) or earlier_s, found[1], origin, [line[found.end() :]])
        else:
            entry = Entry(earlier_s, OUTPUT, "", [line])
    if entry is not None:
        yield entry


def _from_csv(text: str, zones: Sequence[tzinfo]) -> Iterator[Entry]:
    for record in _CSV_RECORD.split(text):
        with suppress(csv.Error, IndexError, StopIteration):
            row = next(csv.reader([record[: csv.field_size_limit()]]))  # a longer field would lose the whole entry
            parts = [
                f"{name}:  {row[column]}" for name, column in _CSV_COLUMNS.items() if any(row[column : column + 1])
            ]
            if (unix_s := _unix_s(row[0], zones)) is not None:
                yield Entry(unix_s, row[11], _origin(row[3], row[1], row[2]), [row[13], *parts])


def _from_json(text: str, zones: Sequence[tzinfo]) -> Iterator[Entry]:
    for line in text.split("\n"):
        with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):
            found = json.loads(line)
            parts = [f"{name}:  {found[name.lower()]}" for name in _PARTS if name.lower() in found]
            origin = _origin(found.get("pid", ""), found.get("user", ""), found.get("dbname", ""))
            unix_s = _unix_s(found["timestamp"], zones)
            yield Entry(unix_s, str(found["error_severity"]), origin, [str(found.get("message", "")), *parts])


def _origin(pid: object, user: str, database: str) -> str:
    return f"[{pid}] {user}@{database}" if user else f"[{pid}]"


def _unix_s(text: str, zones: Sequence[tzinfo]) -> float | None:
    if not (found := _TIME.search(text)):
        return None
    if found[3]:
        return float(found[3])
    with suppress(ValueError, OverflowError):
        written, name = found[1], found[2]
        if name[0] in "+-":
            return datetime.fromisoformat(f"{written}{name}").timestamp()
        local = datetime.fromisoformat(written)
        if name in {"UTC", "GMT"}:
            return local.replace(tzinfo=UTC).timestamp()
        # An abbreviation alone is ambiguous. It also tells the two readings of the hour that autumn repeats apart.
        readings = [local.replace(tzinfo=zone, fold=fold) for zone in zones for fold in (0, 1)]
        return next((each for each in readings if each.tzname() == name), local).timestamp()
    return None
