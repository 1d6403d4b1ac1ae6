"""Extract error messages for the operator from PostgreSQL's log or from a tool's output."""

import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.redaction import hidden_message
from appliance.frozen import frozen
from appliance.postgres.log.entries import ERRORS, OUTPUT, Entry, entries
from appliance.postgres.log.files import collector_file, current_file, last_entries

_TAIL_BYTES = 16384
_LIMIT_CHARACTERS = 500
_STARTING = "starting PostgreSQL"
_REDIRECTED = ("redirecting log output", "ending log output")
"""The postmaster's last messages on stderr if the logging collector or syslog gets the later ones."""
_SEVERE = ERRORS | {"WARNING"}
_REDO = re.compile(r"WAL redo at ([0-9A-F]{1,8}/[0-9A-F]{1,8}) for ")
_EXPLAINS = frozenset({"DETAIL", "HINT", "CONTEXT"})
_LOGGED_STATEMENT = re.compile(r"statement: |execute |duration: |AUDIT: ")
_ROW = re.compile(r"Key |Failing row |COPY |SQL statement ")
"""Background workers, such as those of a subscription, quote values without a STATEMENT line."""
_CRASH = re.compile(
    r"(?!background worker .* exit code 1$).* \(PID (\d{1,10})\) (was terminated by signal|exited with exit code) "
)
"""The postmaster logs the death of a child at level LOG. Exit code 1 is a background worker's normal end."""
_OWN_EXIT = re.compile(
    r"database system is shut down|configuration file .* contains errors|lock file |could not \w+ (lock )?file "
)
"""Without a crashed child, these show that the postmaster has ended for a reason of its own."""
_EARLY = re.compile(r"postgres: (.*)")
"""A message that the postmaster prints before logging is set up."""
_USUAL = (
    *_REDIRECTED,
    "database system was ",
    "specified neither primary_conninfo nor restore_command",
    'could not write external PID file ""',
)
"""Harmless messages with an alarming hint, logged at every start of a standby or after a crash."""


@frozen
class Ending:
    """What the log says about a postmaster that has exited."""

    words: str
    """the error of the record that failed, or else as `last_words`"""
    crash: str = ""
    """which child ended and how, with its last severe error"""
    record_lsn: int = 0
    """of the WAL record whose replay has failed"""
    in_recovery: bool | None = None
    """recovery has failed; None if the log does not say, as in syslog or in German"""


def ending(log_file: Path, begin: int, data_dir: Path | None, postmaster: int) -> Ending:
    """Read the log of the last start. Where entries have a process ID, those of other processes decide nothing."""
    logged = _of_last_start(log_file, begin, data_dir)
    own = [entry for entry in logged if entry.pid == postmaster] or logged
    crashes = [(entry, found) for entry in own if (found := _CRASH.match(entry.message))]
    if not crashes:
        is_own_exit = any(_OWN_EXIT.match(entry.message) for entry in own)
        return Ending(_words(logged), in_recovery=False if is_own_exit else None)
    report, found = crashes[-1]
    crash = _tidy(report.message)
    if "signal 9" in crash:  # a kill says nothing about the WAL
        return Ending(_words(logged), crash, in_recovery=False)
    in_recovery = crash.startswith("startup process")
    errors = [entry for entry in logged if entry.pid in {0, int(found[1])} and entry.level in _SEVERE]
    if not errors:
        return Ending(_words(logged), crash, in_recovery=in_recovery)
    last = errors[-1]
    crash = f"{crash}, after: {_tidy(last.message)}"[:_LIMIT_CHARACTERS]
    if in_recovery and last.level in {"FATAL", "PANIC"} and (record := _REDO.match(last.part("CONTEXT"))):
        return Ending(_words([last]), crash, parse_lsn(record[1]), in_recovery=True)
    return Ending(_words(logged), crash, in_recovery=in_recovery)


def last_words(log_file: Path, begin: int = 0, data_dir: Path | None = None) -> str:
    """Return the errors of the last start; empty if the log has none.

    `begin` is the size of the log before that start, or 0 if unknown. With `data_dir`, the logging collector's file is
    read too. Long text is cut at the front, because the cause comes last.
    """
    return _words(_of_last_start(log_file, begin, data_dir))


def last_complaint(log_file: Path, data_dir: Path | None = None) -> str:
    """Return the running server's last warning or error; empty if the tail of the log has none."""
    file, form = (log_file, "stderr") if data_dir is None else current_file(data_dir, log_file)
    severe = [entry for entry in _of_the_server(file, form) if entry.level in _SEVERE]
    return _tidy(severe[-1].message)[:_LIMIT_CHARACTERS] if severe else ""


def plain(lines: Iterable[str]) -> str:
    """Join the output of a PostgreSQL program into one line, without timestamps, process IDs and levels."""
    texts = (text for entry in entries("\n".join(lines)) for text in (entry.message, *dict(entry.parts).values()))
    return "; ".join(dict.fromkeys(_tidy(text) for text in texts if text.strip()))


def _words(logged: list[Entry]) -> str:
    text = "; ".join(dict.fromkeys(filter(None, map(_complaint, logged))))
    moved = [entry for entry in logged if entry.message.startswith(_REDIRECTED)]
    if moved and not text:
        where = _explanation(moved[-1]) or "see log_destination"
        text = f"the cause is in PostgreSQL's own log ({where}); see `appliance logs --postgres`"
    return text if len(text) <= _LIMIT_CHARACTERS else f"…{text[1 - _LIMIT_CHARACTERS :]}"


def _complaint(entry: Entry) -> str:
    """Describe a warning or an error, or a LOG message with an explanation, such as a port that is in use."""
    explanation = _explanation(entry)
    is_kill = ") was terminated by signal " in entry.message
    if entry.message.startswith(_USUAL) or not (entry.level in _SEVERE or explanation or is_kill):
        return ""
    return f"{_tidy(entry.message)} ({explanation})" if explanation else _tidy(entry.message)


def _explanation(entry: Entry) -> str:
    return "; ".join(_tidy(text) for label, text in entry.parts if label in _EXPLAINS and not _ROW.match(text))


def _of_last_start(log_file: Path, begin: int, data_dir: Path | None) -> list[Entry]:
    logged = _of_the_server(log_file, "stderr", begin)
    if not begin:
        logged = _from_last(logged, _STARTING)
    if any(entry.message.startswith(_REDIRECTED) for entry in logged):
        logged = _from_last(logged, _REDIRECTED)
        if data_dir is not None and (collected := collector_file(data_dir)):
            logged += _from_last(_of_the_server(*collected), _STARTING)
    return logged


def _from_last(logged: list[Entry], start: str | tuple[str, ...]) -> list[Entry]:
    return logged[max((n for n, entry in enumerate(logged) if entry.message.startswith(start)), default=0) :]


def _of_the_server(file: Path, form: str, begin: int = 0) -> list[Entry]:
    """Return the last entries without those of clients. One about a statement may quote it, whatever the prefix is."""
    found = list[Entry]()
    with suppress(OSError):
        for entry in last_entries(file, form, _TAIL_BYTES, begin):
            has_statement = entry.part("STATEMENT") or entry.part("QUERY") or _LOGGED_STATEMENT.match(entry.message)
            if entry.level == OUTPUT:
                found += [Entry(early[1], "FATAL")] if (early := _EARLY.match(entry.message)) else []
            elif not entry.role and not has_statement:
                found.append(entry)
    return found


def _tidy(text: str) -> str:
    return hidden_message(text.partition("\n")[0].strip().rstrip("."))
