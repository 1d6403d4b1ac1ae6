"""Follow PostgreSQL's log, wherever and in whichever format it is written."""

import csv
import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from appliance.node.health.log_prefix import RECORD_END, prefix_pattern
from appliance.postgres.util.files import read_text

CORRUPT_STATES = ("XX001", "XX002")
READ_LIMIT_BYTES = 1 << 20
_HEAD_BYTES = 1 << 16
"""The beginning of a flood is read too, because its end may lie within one long statement."""
_LEVEL = re.compile(r"^(?!\t)(.*?)\b([A-Z]{3,9}\d?):  (?:(\w{5}): )?(.*)", re.MULTILINE)
_SECOND_LEVEL = re.compile(r"[A-Z]{3,9}\d?:  ")
_NAMES_CHARS = 300
"""More than a role, a database, an application's name and the rest of a prefix take."""
_INTERRUPTED = re.compile("canceling (the )?wait for synchronous replication")


class ServerLog:
    def __init__(self, data_dir: Path, log_file: Path) -> None:
        self._data_dir, self._log_file = data_dir, log_file
        self._read_to: dict[tuple[Path, str], int] = {}
        self.written_per_read: dict[str, float] = {}
        """by format, after `news`: more than 1 if only a part of a flood was read"""
        self.problem = ""
        """after `news`: why a current file could not be read"""

    def news(self) -> Iterator[tuple[str, str]]:
        """Yield the text and format of what was logged since the last call, also before a rotation."""
        listed = (read_text(self._data_dir / "current_logfiles") or "").splitlines()
        files = [
            (self._data_dir / line.partition(" ")[2], line.partition(" ")[0]) for line in listed if "\0" not in line
        ]
        current, before, self._read_to = files or [(self._log_file, "stderr")], self._read_to, {}
        self.written_per_read = {}
        self.problem = ""
        for file, form in dict.fromkeys((*before, *current)):
            try:
                with file.open("rb") as log:
                    size = log.seek(0, 2)
                    if (file, form) in current:
                        self._read_to[file, form] = size
                    start = before.get((file, form), 0 if before else size)
                    start = start if start <= size else 0
                    is_cut = size - start > READ_LIMIT_BYTES
                    log.seek(start)
                    texts = [log.read(_HEAD_BYTES if is_cut else size - start)]
                    if is_cut:
                        tail_bytes = READ_LIMIT_BYTES - _HEAD_BYTES
                        log.seek(size - tail_bytes)
                        texts.append(log.read(tail_bytes).partition(b"\n")[2])
            except OSError as error:
                if (file, form) in current:
                    self.problem = f"cannot read {file}: {error.strerror}"
                continue
            if is_cut:
                self.written_per_read[form] = (size - start) / READ_LIMIT_BYTES
            yield from ((text.decode(errors="replace"), form) for text in texts)


def interrupted_waits(log: ServerLog) -> int:
    """Count the new warnings about commits that stopped waiting for a standby. Each format has all of them."""
    counts = Counter(
        form
        for text, form in log.news()
        if _INTERRUPTED.search(text)
        for level, _, message in entries(text, form)
        if level == "WARNING" and _INTERRUPTED.match(message)
    )
    return max(counts.values(), default=0)


def entries(log: str, form: str, prefix: str | None = None) -> Iterator[tuple[str, str, str]]:
    """Yield each level, SQLSTATE and message. `prefix`: the log_line_prefix of all these lines, if that is known."""
    if form == "csvlog":
        with suppress(csv.Error):
            yield from ((row[11], row[12], row[13]) for row in csv.reader(log.splitlines(keepends=True)) if row[13:])
    elif form == "jsonlog":
        for line in log.split("\n"):
            with suppress(ValueError, KeyError, TypeError):
                entry = json.loads(line)
                yield entry["error_severity"], entry["state_code"], entry["message"]
    elif prefix is not None:
        yield from _prefixed_entries(log, prefix)
    else:
        for head, level, state, message in _LEVEL.findall(log):
            if not _SECOND_LEVEL.search(message):
                yield level, state or next((each for each in CORRUPT_STATES if each in head), ""), message


def _prefixed_entries(log: str, prefix: str) -> Iterator[tuple[str, str, str]]:
    """The names of a refused login are in the prefix unescaped, and can hold line breaks, a level and a message.

    The real level then follows before the next prefix does.
    """
    pattern = prefix_pattern(prefix)
    records: list[tuple[re.Match[str], list[str]]] = []
    for text in RECORD_END.split(log):
        if found := pattern.match(text):
            records.append((found, [text[found.end() :]]))
        elif records:
            records[-1][1].append(text)
    for found, texts in records:
        if not _SECOND_LEVEL.search("\n".join(texts), 0, _NAMES_CHARS):
            state = found.groupdict().get("state") or found["verbose_state"] or ""
            yield found["level"], state, texts[0].partition("\n")[0]
