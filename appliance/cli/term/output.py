"""Command output. Stdout gets one document in the requested format; all other messages go to stderr."""

import os
import re
import sys
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import TextIO

from appliance.cli.term.columns import Layout, arranged, terminal_width
from appliance.frozen import frozen
from appliance.words import CONTROLS, escaped


class Format(StrEnum):
    TABLE = "table"
    JSON = "json"
    YAML = "yaml"
    TSV = "tsv"
    NAME = "name"


@frozen
class Table:
    """Rows of text under a header. The first column identifies the row and is what `-o name` prints."""

    header: Sequence[str]
    rows: Sequence[Sequence[str]]
    whole: bool = False
    """Keep every column on a narrow terminal too, for example because a confirmation depends on them."""

    def lines(self, indent: int = 0) -> list[str]:
        """Format the table so that it fits the terminal, if stdout is one. The caller indents it by `indent`."""
        layout = self.layout(indent)
        return [layout.header, *(line for row in layout.rows for line in row), *layout.note]

    def layout(self, indent: int = 0) -> Layout:
        header, *rows = ([escaped(cell) for cell in row] for row in (self.header, *self.rows))
        width = None if self.whole else terminal_width()
        return arranged(header, rows, None if width is None else max(1, width - indent))


def emit(document: object, table: Table, wanted: Format, *, text: Sequence[str] | None = None) -> None:
    """Print `document` or `table` in the wanted format. If given, `text` replaces the table in the default format."""
    say(sys.stdout, *rendered(document, table, wanted, text=text))


def rendered(document: object, table: Table, wanted: Format, *, text: Sequence[str] | None = None) -> Sequence[str]:
    """Return the output. JSON and YAML keep every value exactly. Elsewhere, each row or line of text stays one line."""
    match wanted:
        case Format.JSON:
            import json

            lines = json.dumps(document, indent=2, ensure_ascii=False).split("\n")
            return [CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", line) for line in lines]
        case Format.YAML:
            import yaml

            dumped = yaml.safe_dump(document, sort_keys=False, allow_unicode=True)
            readable = escaped(dumped, keep="\n") == dumped
            return [(dumped if readable else yaml.safe_dump(document, sort_keys=False)).rstrip()]
        case Format.TSV:
            # A tab or line break inside a cell would be read as a separator.
            return ["\t".join(escaped(" ".join(cell.split())) for cell in row) for row in [table.header, *table.rows]]
        case Format.NAME:
            return [escaped(row[0]) for row in table.rows]
        case Format.TABLE:
            return table.lines() if text is None else [escaped(with_selection(line)) for line in text]


selection: dict[str, str] = {}
"""The options with which this command selected one of several clusters."""


def with_selection(line: str) -> str:
    """Add those options to each suggested command, which would otherwise act on another cluster."""
    for option, value in selection.items():
        line = f"`appliance {option} {value} ".join(re.split(rf"`appliance (?![^`]*{option})", line))
    return line


class OutputError(Exception):
    """The output could not be written, for example because the disk is full."""


def say(stream: TextIO, *lines: str) -> None:
    """Write text, escaping control characters except line breaks and tabs. Raise OutputError or BrokenPipeError.

    Pass text from users or other members through `escaped` first if it must stay on one line.
    """
    try:
        for line in lines:
            _encoded(stream, f"{harmless(with_selection(line) if stream is sys.stderr else line)}\n")
        stream.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        raise OutputError(f"cannot write the output: {(error.strerror or str(error)).lower()}") from error


def redraw(lines: Sequence[str]) -> None:
    """Overwrite the screen in a single write, so that it neither flickers nor scrolls."""
    columns, rows = os.get_terminal_size()
    kept, room = list[str](), (rows or 24) - 1
    for line in "\n".join(lines).split("\n"):
        room -= 1 + len(_PAINT.sub("", line)) // (columns or 80)
        if room < 0:
            break
        kept.append(f"{harmless(line)} \x1b[K\n")  # the space keeps the erase off a character at the right margin
    _encoded(sys.stdout, f"\x1b[H{''.join(kept)}{'…' * (room < 0)}\x1b[J")
    sys.stdout.flush()


def harmless(line: str) -> str:
    """Escape control characters except line breaks and tabs, and turn the marks of `painted` into colours."""
    return _PAINT.sub("\x1b[\\1m", escaped(line, keep="\n\t"))


def _encoded(stream: TextIO, text: str) -> None:
    """Write text, falling back to ASCII if the encoding lacks a symbol."""
    try:
        stream.write(text)
    except UnicodeEncodeError:
        stream.write(text.translate(_PLAIN).encode("ascii", "replace").decode())


_MARK = os.urandom(8).hex()
"""Stands for a colour until the text is written. It is random, so that no other text can set a colour."""
_PAINT = re.compile(rf"{_MARK}([0-9]+)m")
_PLAIN = str.maketrans({"✓": "+", "✗": "x", "●": "*", "·": "-", "→": ">", "…": "."})
_COLOURS: Mapping[str, str] = {"good": "32", "warn": "33", "bad": "31", "bold": "1", "dim": "2"}


def painted(text: str, colour: str) -> str:
    """Colour text for `say` if stdout is a terminal. Callers must not convey meaning by colour alone."""
    plain = bool(os.environ.get("NO_COLOR")) or os.environ.get("TERM") == "dumb" or not sys.stdout.isatty()
    return text if plain else f"{_MARK}{_COLOURS[colour]}m{text}{_MARK}0m"
