"""Parse the errors in PostgreSQL's log: stderr with any log_line_prefix, csvlog and jsonlog.

https://www.postgresql.org/docs/current/runtime-config-logging.html
"""

import csv
import json
import re
from collections.abc import Collection, Iterator
from contextlib import suppress

from appliance.features.activity.rules.error_kinds import Entry
from appliance.node.health.log_prefix import ERRORS, EXPLANATIONS, NAME, NO_ERRORS, RECORD_END, TIME, prefix_pattern

_TEXT_LIMIT = 1000
_POSITION = re.compile(r" at character \d+$")
_CSV_START = re.compile(rf"^{TIME},", re.MULTILINE)
_CSV_FIELD_LIMIT = 100_000
_QUOTED = re.compile(r'"[^"]*"')
_CLIENTS = frozenset({"client backend", "not initialized", ""})


def _is_error(level: str, state: str) -> bool:
    if level in ERRORS or level in NO_ERRORS:
        return level in ERRORS
    return bool(state) and not state.startswith(("00", "01", "02"))  # the level is translated


def stderr_entries(text: str, prefix: str, databases: Collection[str]) -> Iterator[Entry]:
    """`databases` decides where a name begins and ends if the prefix is ambiguous, as for `a@b@c`."""
    is_translatable = "%e" in prefix or "00000: " in text
    if not is_translatable and "ERROR:  " not in text and "FATAL:  " not in text:
        return
    entry = None
    head = ("", "")
    for record, found in _client_records(text, prefix, databases):
        fields = found.groupdict()
        level = fields["level"]
        body = record[found.end() : found.end() + _TEXT_LIMIT].replace("\n\t", "\n")
        line_prefix = record[: found.start("level")]
        is_translated_part = level not in ERRORS | NO_ERRORS and line_prefix == head[0] and level != head[1]
        if level in EXPLANATIONS or is_translated_part:
            if entry is not None and level == "CONTEXT":
                entry = entry._replace(context=body)
            elif entry is not None and level == "DETAIL":
                entry = entry._replace(detail=body)
            elif entry is not None and level == "STATEMENT":
                entry = entry._replace(statement=body)
            continue
        if entry is not None:
            yield entry
        head = (line_prefix, level)
        entry = _stderr_entry(fields, body)
    if entry is not None:
        yield entry


def _client_records(text: str, prefix: str, databases: Collection[str]) -> Iterator[tuple[str, re.Match[str]]]:
    general = prefix_pattern(prefix)
    exact = prefix_pattern(prefix, "|".join(map(re.escape, sorted(databases, key=len, reverse=True))) or NAME)
    for record in RECORD_END.split(text):
        found = general.match(record) if ":  " in record else None
        if found is None or found.groupdict().get("background") is not None:
            continue
        if "database" in general.groupindex and found["database"] not in databases:
            # The limit keeps a name in the message from being taken for the one in the prefix.
            found = exact.match(record, 0, found.end()) or found
        yield record, found


def _stderr_entry(fields: dict[str, str], message: str) -> Entry | None:
    state = fields.get("state") or fields["verbose_state"] or ""
    is_background = fields.get("database") == "" or fields.get("role") == ""
    if is_background or not _is_error(fields["level"], state):
        return None
    pid_in_session_id = fields.get("session", ".0").partition(".")[2]
    return Entry(
        message=_POSITION.sub("", message),
        state=state,
        is_fatal=fields["level"] == "FATAL",
        pid=int(fields.get("pid", "0")[:10]) or int(pid_in_session_id, 16),
        database=fields.get("database", ""),
        role=fields.get("role", ""),
    )


def csv_entries(text: str) -> Iterator[Entry]:
    for record in _csv_records(text):
        if len(record) > _CSV_FIELD_LIMIT:  # the csv module refuses a long field
            record = _QUOTED.sub(_shortened, record.replace('""', ""))  # noqa: PLW2901
        with suppress(csv.Error, ValueError, IndexError):
            row = next(csv.reader([record]))
            if _is_error(row[11], row[12]) and row[1] and "".join(row[23:24]) in _CLIENTS:
                yield Entry(
                    message=row[13][:_TEXT_LIMIT],
                    state=row[12],
                    is_fatal=row[11] == "FATAL",
                    pid=int(row[3]),
                    database=row[2],
                    role=row[1],
                    detail=row[14][:_TEXT_LIMIT],
                    context=row[18][:_TEXT_LIMIT],
                    statement=row[19][:_TEXT_LIMIT],
                )


def _shortened(field: re.Match[str]) -> str:
    return f'"{field[0][1:-1][:_TEXT_LIMIT]}"'


def _csv_records(text: str) -> Iterator[str]:
    """A line within quotes belongs to a statement, however much it looks like a record."""
    first = _CSV_START.search(text)  # the text of a flood may begin within a record
    lines = list[str]()
    quotes = 0
    for line in text[first.start() :].split("\n") if first else ():
        lines.append(line)
        quotes += line.count('"')
        if quotes % 2 == 0:
            yield "\n".join(lines)
            lines = []
    if lines:  # the beginning of a flood may end within a statement
        yield "\n".join(lines) + '"'


def json_entries(text: str) -> Iterator[Entry]:
    for line in text.split("\n"):
        if '"state_code"' not in line:  # it is left out for 00000
            continue
        with suppress(ValueError, KeyError, TypeError, AttributeError):
            row = json.loads(line)
            is_of_client = row.get("user") and row.get("backend_type", "") in _CLIENTS
            if is_of_client and _is_error(row["error_severity"], row["state_code"]):
                yield Entry(
                    message=row.get("message", "")[:_TEXT_LIMIT],
                    state=row["state_code"],
                    is_fatal=row["error_severity"] == "FATAL",
                    pid=row["pid"],
                    database=row.get("dbname", ""),
                    role=row["user"],
                    detail=row.get("detail", "")[:_TEXT_LIMIT],
                    context=row.get("context", "")[:_TEXT_LIMIT],
                    statement=row.get("statement", "")[:_TEXT_LIMIT],
                )
