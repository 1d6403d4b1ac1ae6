"""Reduce PostgreSQL's log to what cannot contain a statement or a value, for `appliance report`.

A secret can be spelled in too many ways to search for it. So this keeps what it recognizes, and hides the rest.
"""

import errno
import os
import re
from collections.abc import Iterator
from itertools import groupby

from appliance.cluster.redaction import HIDDEN
from appliance.frozen import frozen
from appliance.postgres.log.entries import LABELS, OUTPUT, entries

_QUOTES = "\"'`$«»\u2018-\u201f\u2039\u203a\u300c-\u300f\uff02"
_TIME = re.compile(r"\d{4}-\d\d-\d\d [\d:.]+ [A-Z\d+-]{3,5}[ ,](\[\d+\] )?")
_PREFIX = re.compile(r"[\w .:@,=+/()\[\]<>|-]*")
_OF_THE_SERVER = frozenset({"LOG", "FATAL", "PANIC"})
_LEVELS = _OF_THE_SERVER | {"ERROR", "WARNING", "NOTICE", "INFO"}
_NOTES = frozenset({"DETAIL", "HINT", "LOCATION"})
_TRANSLATED_LABEL = re.compile(r"([^\x00-\x7f]|[A-Z]{5}) ?:|:  ")
_HARMLESS_START = re.compile(r"([0-9A-Z]{2}[0-9P][0-9A-Z]{2}: )?(duration: [\d.]+ ms *)?")
_FIGURES = re.compile(r"(checkpoint|restartpoint) (starting|complete): [\w ().,;%=/-]*")
_QUOTE = re.compile(f"[{_QUOTES}]")
_VALUE_FOLLOWS = re.compile(r"[=\uff1a{]|(?<!\d\d):|:(?!\d\d)")
_CAUSES = (*map(os.strerror, errno.errorcode), "Killed", "Aborted", "Segmentation fault", "Bus error")
_CAUSE = re.compile(rf": ({'|'.join(map(re.escape, _CAUSES))}|child process exited with exit code \d+)$")
_PLAIN_WORDS = re.compile(
    rf"(?:\(?(?:[A-Za-z][a-z_]*|[A-Z]+|read-only|\d+|\w+(?:/[\dA-F]+)+|{re.escape(HIDDEN)})\)?[,.;:]?(?: +|$))*"
)
_USER_CODE = re.compile(r"\bRAISE\b|\bASSERT\b|PL/(?!pgSQL)", re.IGNORECASE)
_TOOL_ERROR = re.compile(r"(?:[\d :.-]+P\d+ +)?(?:ERROR|WARN): \[\d{3}\]: ")
"""pgBackRest's error code."""


@frozen
class _Part:
    prefix: str
    label: str
    """empty if it is translated, or the line is not PostgreSQL's"""
    text: str


def without_statements(log: str) -> str:
    """Keep times, levels and the fixed words of messages. `log` must begin at the start of a line."""
    lines = (line for record in _records(log) for line in _reduced(record))
    return "".join(f"{line}\n" for line, _ in groupby(lines))


def _records(log: str) -> Iterator[list[_Part]]:
    """Yield each message with all that follows it up to the next English level, which may be its translated parts."""
    record: list[_Part] = []
    for part in _parts(log):
        if record and part.label in _LEVELS:
            yield record
            record = []
        record.append(part)
    yield from [record] if record else []


def _parts(log: str) -> Iterator[_Part]:
    for entry in entries(log):
        is_plain = _PREFIX.fullmatch(entry.prefix) and not _TRANSLATED_LABEL.search(entry.prefix)
        message = f"{entry.state}: {entry.message}" if entry.state else entry.message
        for label, text in ((entry.level, message), *entry.parts):
            if is_plain and label in LABELS:
                yield _Part(f"{entry.prefix}{label}:  ", label, text)
                continue
            line = text if label == OUTPUT else entry.prefix + text
            start = _TOOL_ERROR.match(line) or _TIME.match(line)
            yield _Part(start[0] if start else "", "", line)


def _reduced(record: list[_Part]) -> Iterator[str]:
    first = record[0]
    sources = [part for part in record[1:] if part.label not in _NOTES]
    of_the_server = first.label in _OF_THE_SERVER and not any(part.label for part in sources)
    is_raised = any(_USER_CODE.search(part.text) for part in sources) or first.text.startswith("P000")
    for part in record:
        if of_the_server and part.label:
            yield part.prefix + _without_values(part.text)
        elif part.label in _LEVELS and not (is_raised and part.label != "LOG"):
            yield part.prefix + _without_values(part.text, only_words=True)
        else:
            yield part.prefix + HIDDEN


def _without_values(message: str, *, only_words: bool = False) -> str:
    """Hide from the first quote to the last, and all after a colon. PostgreSQL does not escape what it quotes."""
    start = _matched(_HARMLESS_START, message)
    text, more_lines, _ = message.removeprefix(start).partition("\n")
    if _FIGURES.fullmatch(text):
        return start + text
    cause = "" if more_lines or not (found := _CAUSE.search(text)) else found[0]
    text = text.removesuffix(cause)
    before, *quoted = _QUOTE.split(text)
    if value := _VALUE_FOLLOWS.search(before):
        text = f"{before[: value.end()]} {HIDDEN}"
    elif quoted:
        is_closed = len(quoted) % 2 == 0 and not more_lines and not _VALUE_FOLLOWS.search(text)
        text = before + HIDDEN + (quoted[-1] if is_closed else "")
    if only_words and (words := _matched(_PLAIN_WORDS, text)) != text:
        text = words + HIDDEN
    return start + text + cause


def _matched(pattern: re.Pattern[str], text: str) -> str:
    found = pattern.match(text)
    return found[0] if found else ""
