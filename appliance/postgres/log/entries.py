"""Parse PostgreSQL's log: stderr with any log_line_prefix, csvlog and jsonlog.

https://www.postgresql.org/docs/current/runtime-config-logging.html
"""

import csv
import json
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

NAME = ".{0,63}?"
TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})? [\w+:-]+?"
_ESCAPES = {
    **dict.fromkeys("adu", NAME),
    **dict.fromkeys("mst", TIME),
    **dict.fromkeys("hrL", r"\S{0,300}?"),
    **dict.fromkeys("plx", r"\d+"),
    "b": ".{0,96}?",
    "c": r"[0-9a-f]+\.[0-9a-f]+",
    "e": "[0-9A-Z]{5}",
    "i": r"[\w ()/.:-]{0,96}?",
    "n": r"\d+\.\d{3}",
    "P": r"\d*",
    "Q": r"-?\d+",
    "v": r"(?:-?\d+/\d+)?",
}
_GROUPS = {"d": "database", "u": "role", "p": "pid", "e": "state", "c": "session"}
_PIECE = re.compile(r"%(-?\d*)(.?)|([^%]+)", re.DOTALL)
LEVEL = r"(?P<level>[A-Z]{3,9}\d?|[^\W\d_a-z]{2,20}) ?:  (?:(?P<verbose_state>[0-9A-Z]{5}): )?"
ERRORS = frozenset({"ERROR", "FATAL", "PANIC"})
NO_ERRORS = frozenset({"WARNING", "NOTICE", "INFO", "LOG", "DEBUG"})
PARTS = frozenset({"DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE"})
LABELS = ERRORS | NO_ERRORS | PARTS
"""The words between the prefix and the text, unless lc_messages translates them."""

OUTPUT = "OUTPUT"
"""The level of a line that a program such as archive_command has printed."""
_LINE_END = re.compile(r"\n(?!\t)")
"""PostgreSQL puts a tab after each newline in a message or a statement, but not in the names in the prefix."""
_ANY_PREFIX = re.compile(
    rf"(?=(?:.{{0,100}}?\[(?P<pid>\d+)\])?).{{0,500}}?"
    rf"(?:(?<!\S)(?P<role>\S{{1,63}})@(?P<database>\S{{1,63}}) )?\b{LEVEL}"
)
_DIGITS = re.compile(r"\d+")
_CSV_FIELD = r'(?:"(?:[^"]++|"")*+(?:"|\Z)|[^",\n]*+)'
_CSV_RECORD = re.compile(rf"^{TIME}(?:,{_CSV_FIELD})++$", re.MULTILINE)
_CSV_PARTS = {"DETAIL": 14, "HINT": 15, "QUERY": 16, "CONTEXT": 18, "STATEMENT": 19}
_JSON_PARTS = {label: label.lower() for label in _CSV_PARTS} | {"QUERY": "internal_query"}
_CLIENTS = frozenset({"client backend", "not initialized", ""})

csv.field_size_limit(1 << 30)  # a statement can be that long


@lru_cache(maxsize=8)
def prefix_pattern(prefix: str, database: str = NAME) -> re.Pattern[str]:
    """Match a line up to its message. The group `background` matches if the prefix ends at %q."""
    parts = []
    has_stop = False
    unused = dict(_GROUPS)
    pieces = _PIECE.findall(prefix)
    for index, (padding, escape, literal) in enumerate(pieces):
        if literal or (escape == "%" and not padding):
            parts.append(re.escape(literal or "%"))
        elif escape == "q" and not has_stop and _has_text(pieces[index + 1 :]):
            has_stop = True
            # A session's prefix may go on with a word in capitals, which must not be taken for the level.
            parts.append(f"(?:(?P<background>)(?=(?:{'|'.join(sorted(LABELS))}):  )|")
        elif escape in _ESCAPES:  # PostgreSQL ignores any other
            part = database if escape == "d" else _ESCAPES[escape]
            if escape in unused:
                part = f"(?P<{unused.pop(escape)}>{part})"
            width = abs(int(padding.rstrip("-") or 0))
            spaces = f" {{0,{width}}}" if width else ""
            parts.append(part + spaces if padding.startswith("-") else spaces + part)
    return re.compile("".join(parts) + ")" * has_stop + LEVEL)


def _has_text(pieces: list[tuple[str, str, str]]) -> bool:
    """Return whether these pieces of a prefix are never empty."""
    return any(literal or escape in {"d", "u", "p"} for _, escape, literal in pieces)


class Entry(NamedTuple):
    """One message. What the log does not have is empty."""

    message: str
    level: str = "ERROR"
    state: str = ""
    """the SQLSTATE"""
    prefix: str = ""
    """the text before the level; for csvlog and jsonlog, as our default log_line_prefix would give it"""
    pid: int = 0
    database: str = ""
    role: str = ""
    is_background: bool = False
    """the log shows that it does not come from a client's backend"""
    parts: tuple[tuple[str, str], ...] = ()
    """DETAIL, HINT, CONTEXT and so on, each with its text"""

    def part(self, label: str) -> str:
        return next((text for name, text in self.parts if name == label), "")

    @property
    def is_error(self) -> bool:
        if self.level in ERRORS or self.level in NO_ERRORS:
            return self.level in ERRORS
        return bool(self.state) and not self.state.startswith(("00", "01", "02"))  # the level is translated


def entries(text: str, form: str = "stderr", prefix: str | None = None, databases: Collection[str] = ()) -> list[Entry]:
    """Parse `text`, which may begin and end within an entry.

    `prefix` is log_line_prefix, if it is known. `databases` decides where a name ends in a prefix like `a@b@c`.
    """
    if form == "jsonlog":
        return list(_from_json(text))
    if form == "csvlog":
        return list(_from_csv(text))
    found = list[Entry]()
    for line in _stderr_lines(text, prefix, databases):
        if found and _continues(found[-1], line):
            found[-1] = found[-1]._replace(parts=(*found[-1].parts, (line.level, line.message)))
        elif line.level not in PARTS:
            found.append(line)
    return found


def _continues(entry: Entry, line: Entry) -> bool:
    """Return whether the line is a part of the entry. The time and the line number in their prefixes can differ."""
    if OUTPUT in {entry.level, line.level} or entry.pid != line.pid:
        return False
    if line.level in PARTS:
        return line.prefix == entry.prefix or _DIGITS.sub("", line.prefix) == _DIGITS.sub("", entry.prefix)
    is_translated = line.level not in LABELS
    return is_translated and line.prefix == entry.prefix and entry.level not in {line.level, "LOG"}


def _stderr_lines(text: str, prefix: str | None, databases: Collection[str]) -> Iterator[Entry]:
    general = exact = _ANY_PREFIX if prefix is None else prefix_pattern(prefix)
    if prefix is not None and databases:
        exact = prefix_pattern(prefix, "|".join(map(re.escape, sorted(databases, key=len, reverse=True))))
    for line in _LINE_END.split(text):
        if not line or line.startswith("\t"):
            continue
        found = general.match(line) if ":  " in line else None
        if found is None:
            yield Entry(line.replace("\n\t", "\n"), OUTPUT)
            continue
        if exact is not general and found.groupdict().get("database") not in databases:
            # The limit keeps a name in the message from being taken for the one in the prefix.
            found = exact.match(line, 0, found.end()) or found
        yield _stderr_entry(line, found)


def _stderr_entry(line: str, found: re.Match[str]) -> Entry:
    fields = found.groupdict()
    pid_in_session_id = (fields.get("session") or ".0").partition(".")[2]
    return Entry(
        message=line[found.end() :].replace("\n\t", "\n"),
        level=fields["level"],
        state=fields.get("state") or fields["verbose_state"] or "",
        prefix=line[: found.start("level")],
        pid=int((fields.get("pid") or "0")[:10]) or int(pid_in_session_id[:8], 16),
        database=fields.get("database") or "",
        role=fields.get("role") or "",
        is_background="" in {fields.get("background"), fields.get("database"), fields.get("role")},
    )


def _from_csv(text: str) -> Iterator[Entry]:
    """A line within quotes belongs to its record. After damage, the search goes on at the next complete record."""
    for record in _CSV_RECORD.finditer(text):
        with suppress(csv.Error, ValueError):
            row = next(csv.reader([record[0]])) + [""] * 24  # the text may end within the record
            entry = Entry(
                message=row[13],
                level=row[11],
                state=row[12],
                pid=int(row[3] or 0),
                database=row[2],
                role=row[1],
                parts=tuple((label, row[column]) for label, column in _CSV_PARTS.items() if row[column]),
            )
            if entry.level:
                yield _with_origin(entry, row[0], row[23])


def _from_json(text: str) -> Iterator[Entry]:
    for line in text.split("\n"):
        with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):
            row = {key: str(value) for key, value in json.loads(line).items()}
            entry = Entry(
                message=row.get("message", ""),
                level=row["error_severity"],
                state=row.get("state_code", ""),
                pid=int(row.get("pid", 0)),
                database=row.get("dbname", ""),
                role=row.get("user", ""),
                parts=tuple((label, row[key]) for label, key in _JSON_PARTS.items() if key in row),
            )
            yield _with_origin(entry, row.get("timestamp", ""), row.get("backend_type", ""))


def _with_origin(entry: Entry, time: str, backend_type: str) -> Entry:
    names = f"{entry.role}@{entry.database} " if entry.role else ""
    is_client = bool(entry.role) and backend_type in _CLIENTS
    return entry._replace(prefix=f"{time} [{entry.pid}] {names}", is_background=not is_client)
