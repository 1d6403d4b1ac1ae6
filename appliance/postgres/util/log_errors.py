"""Extract error messages for the operator from PostgreSQL's log or from a tool's output."""

import csv
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.redaction import hidden_message

_TAIL_BYTES = 16384
_LIMIT_CHARACTERS = 500
_STARTING = "starting PostgreSQL"
_BEGIN = f"LOG:  {_STARTING}"
_REDIRECTED = ("redirecting log output", "ending log output")
"""The postmaster's last messages on stderr if the logging collector or syslog gets the later ones."""
_CSV_RECORD = re.compile(r"\n(?=\d{4}-\d\d-\d\d \d\d:)")
_MESSAGE = re.compile(r"(.*?)\b(LOG|WARNING|ERROR|FATAL|PANIC|DETAIL|HINT|CONTEXT|QUERY|STATEMENT):\s+(.*)")
_SEVERE = frozenset({"WARNING", "ERROR", "FATAL", "PANIC"})
_FATAL = frozenset({"FATAL", "PANIC"})
_REDO = re.compile(r"\bWAL redo at ([0-9A-F]{1,8}/[0-9A-F]{1,8}) for ")
_EXPLAINS = frozenset({"DETAIL", "HINT", "CONTEXT"})
_LOGGED_STATEMENT = re.compile(r"(\w{5}: )?(statement: |execute |duration: |AUDIT: )")
_ROW = re.compile(r"Key |Failing row |COPY |SQL statement ")
"""Background workers, such as those of a subscription, quote values without a STATEMENT line."""
_CRASH = re.compile(
    r"(?!background worker .* exit code 1$).* \(PID \d+\) (was terminated by signal|exited with exit code) "
)
"""The postmaster logs the death of a child at level LOG. Exit code 1 is a background worker's normal end."""
_OWN_EXIT = re.compile(
    r"database system is shut down|configuration file .* contains errors|lock file |could not \w+ (lock )?file "
)
"""Without a crashed child, these show that the postmaster has ended for a reason of its own."""
_EARLY = re.compile(r"postgres: (.*)")
"""A message that the postmaster prints before logging is set up."""
_OF_A_CLIENT = re.compile(r"\S@\S* $")
"""The log prefix of a client session: our log_line_prefix has user@database just before the level."""
_USUAL = (
    *_REDIRECTED,
    "database system was ",
    "specified neither primary_conninfo nor restore_command",
    'could not write external PID file ""',
)
"""Harmless messages with an alarming hint, logged at every start of a standby or after a crash."""


@dataclass
class _Message:
    severe: bool
    text: str
    explained: list[str] = field(default_factory=list)
    fatal: bool = False


def last_words(log_file: Path, begin: int = 0, data_dir: Path | None = None) -> str:
    """Return the errors of the last start; empty if the log has none or uses another format.

    `begin` is the size of the log before that start, or 0 if unknown. With `data_dir`, the logging collector's file is
    read too. Long text is cut at the front, because the cause comes last.
    """
    messages = _of_last_start(log_file, begin, data_dir)
    moved = [message for message in messages if message.text.startswith(_REDIRECTED)]
    text = "; ".join(dict.fromkeys(_complaints(messages)))
    if moved and not text:
        where = "; ".join(moved[-1].explained) or "see log_destination"
        text = f"the cause is in PostgreSQL's own log ({where}); see `appliance logs --postgres`"
    return text if len(text) <= _LIMIT_CHARACTERS else f"…{text[1 - _LIMIT_CHARACTERS :]}"


def failed_record(log_file: Path, begin: int = 0, data_dir: Path | None = None) -> int:
    """Return the LSN of the WAL record whose replay has ended the last start; 0 if the log names none."""
    for message in reversed(_of_last_start(log_file, begin, data_dir)):
        if message.fatal and (found := _REDO.search(" ".join(message.explained))):
            return parse_lsn(found[1])
    return 0


def failed_in_recovery(log_file: Path, begin: int = 0, data_dir: Path | None = None) -> bool | None:
    """Return whether recovery has ended the last start; None if the log does not say, as in syslog or in German."""
    messages = _of_last_start(log_file, begin, data_dir)
    crash = next((message.text for message in messages if _CRASH.match(message.text)), None)
    if crash is not None:
        return crash.startswith("startup process") and "signal 9" not in crash  # a kill says nothing about the WAL
    return False if any(_OWN_EXIT.match(message.text) for message in messages) else None


def _of_last_start(log_file: Path, begin: int, data_dir: Path | None) -> list[_Message]:
    log = _tail(log_file, begin)
    messages = _messages((log if begin else log.rpartition(_BEGIN)[2]).split("\n"))
    moved = [message for message in messages if message.text.startswith(_REDIRECTED)]
    if moved:
        messages = _from_last(messages, moved[-1].text)
        messages += _from_last(_collected(data_dir), _STARTING) if data_dir is not None else ()
    return messages


def crash_cause(log_file: Path, begin: int = 0, data_dir: Path | None = None) -> str:
    """Return which process ended a running server and how, with its last severe error; empty if the log lacks it."""
    logged = _messages(_tail(log_file, begin).split("\n")) + (_collected(data_dir) if data_dir is not None else [])
    before = _Message(False, "")
    for message in _from_last(logged, _STARTING):
        if _CRASH.match(message.text):
            explains = before.severe and "signal 9" not in message.text
            return (message.text + f", after: {before.text}" * explains)[:_LIMIT_CHARACTERS]
        before = message
    return ""


def last_complaint(log_file: Path, data_dir: Path | None = None) -> str:
    """Return the running server's last warning or error; empty if the tail of the log has none."""
    messages = (_collected(data_dir) if data_dir is not None else []) or _messages(_tail(log_file).split("\n"))
    severe = [message.text for message in messages if message.severe]
    return severe[-1][:_LIMIT_CHARACTERS] if severe else ""


def _tail(file: Path, begin: int = 0) -> str:
    try:
        size = file.stat().st_size
        with file.open("rb") as log:
            begin = begin if begin <= size else 0
            is_cut = log.seek(max(begin, size - _TAIL_BYTES)) > begin
            text = log.read(_TAIL_BYTES).decode(errors="replace")
            return text.partition("\n")[2] if is_cut else text
    except (OSError, ValueError):  # a power failure can leave zeros in a name in current_logfiles
        return ""


def _from_last(messages: list[_Message], text: str) -> list[_Message]:
    return messages[max((n for n, message in enumerate(messages) if message.text.startswith(text)), default=0) :]


def _collected(data_dir: Path) -> list[_Message]:
    """Return the last messages in the logging collector's current file.

    https://www.postgresql.org/docs/current/runtime-config-logging.html#GUC-LOG-DESTINATION
    """
    files = dict(line.split(" ", 1) for line in _tail(data_dir / "current_logfiles").splitlines() if " " in line)
    # Prefer the structured formats, which tell a client's messages apart whatever log_line_prefix is.
    for form, lines in (("jsonlog", _json_lines), ("csvlog", _csv_lines), ("stderr", str.splitlines)):
        if form in files:
            return _messages(lines(_tail(data_dir / files[form])))
    return []


def _json_lines(log: str) -> Iterator[str]:
    for line in log.split("\n"):
        with suppress(ValueError, KeyError, TypeError, AttributeError):  # the last line may be cut
            found = json.loads(line)
            parts = (found.get(key, "") for key in ("message", "detail", "hint", "context"))
            yield from () if found.get("user") else _as_stderr(found["error_severity"], *parts)


def _csv_lines(log: str) -> Iterator[str]:
    for record in _CSV_RECORD.split(log):
        with suppress(csv.Error, IndexError, StopIteration):
            row = next(csv.reader([record]))
            yield from () if row[1] else _as_stderr(row[11], *row[13:16], *row[18:19])


def _as_stderr(level: str, *parts: str) -> list[str]:
    return [f"{name}:  {text}" for name, text in zip((level, "DETAIL", "HINT", "CONTEXT"), parts, strict=False) if text]


def plain(lines: Iterable[str]) -> str:
    """Join the output of a PostgreSQL program into one line, without timestamps, process IDs and levels."""
    matches = ((line, _MESSAGE.match(line)) for line in lines if line.strip())
    texts = (line if match is None else match[3] for line, match in matches)
    return "; ".join(dict.fromkeys(map(_tidy, texts)))


def _complaints(messages: Iterable[_Message]) -> Iterator[str]:
    """Yield warnings and errors, and LOG messages with a detail, hint or context, such as a port that is in use."""
    for message in messages:
        killed = ") was terminated by signal " in message.text
        if (message.severe or message.explained or killed) and not message.text.startswith(_USUAL):
            yield f"{message.text} ({'; '.join(message.explained)})" if message.explained else message.text


def _messages(lines: Iterable[str]) -> list[_Message]:
    """Parse the server's messages, each with its DETAIL, HINT and CONTEXT lines.

    A message about a statement may quote it, and is left out whatever log_line_prefix is.
    """
    messages: list[_Message] = []
    is_open = False
    for line in lines:
        early, match = _EARLY.match(line), _MESSAGE.match(line)
        if early is not None:
            messages.append(_Message(True, _tidy(early[1])))
        elif match is None or line.startswith("\t") or _OF_A_CLIENT.search(match[1]):
            continue
        elif match[2] in {"QUERY", "STATEMENT"}:
            messages, is_open = messages[:-1] if is_open else messages, False
        elif match[2] not in _EXPLAINS:
            is_open = not _LOGGED_STATEMENT.match(match[3])
            messages += [_Message(match[2] in _SEVERE, _tidy(match[3]), fatal=match[2] in _FATAL)] if is_open else []
        elif is_open and not _ROW.match(match[3]):
            messages[-1].explained.append(_tidy(match[3]))
    return messages


def _tidy(text: str) -> str:
    return hidden_message(text.strip().rstrip("."))
