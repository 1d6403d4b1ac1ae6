"""Read the operator's `[databases]` entries of a member's PgBouncer. No command of PgBouncer shows a connect_query."""

import re
from collections.abc import Iterator
from pathlib import Path

_ENTRY = re.compile(r"""("(?:[^"]|"")+"|'(?:[^']|'')+'|[\w.-]+)\s*=(.*)""")
_DEFAULT_ENTRY = re.compile(r"\*\s*=")
_POOL_MODE = re.compile(r"(?:^|\s)pool_mode\s*=\s*'?(\w+)")
_DEEPEST_INCLUDE = 10


def named_entries(conffile: Path) -> dict[str, str]:
    """Return the text of each entry but `*`, by its name."""
    entries = {}
    section = ""
    for line in _lines(conffile, 0):
        if line.startswith("["):
            section = line[1:].partition("]")[0]
        elif section == "databases" and (entry := _ENTRY.fullmatch(line)):
            entries[entry[1].strip("\"'")] = entry[2]
    return entries


def has_default_entry(conffile: Path) -> bool:
    """Return whether the operator has a `*` entry. The node's own is in an included file."""
    in_main_file = {line for line in _lines(conffile, _DEEPEST_INCLUDE) if _DEFAULT_ENTRY.match(line)}
    # A set, because the node's file can be included twice.
    in_all_files = {line for line in _lines(conffile, 0) if _DEFAULT_ENTRY.match(line)}
    return bool(in_main_file) or len(in_all_files) > 1


def pool_mode(entry: str) -> str:
    """Return the entry's own pool_mode; empty if it has none."""
    found = _POOL_MODE.search(entry)
    return found[1].lower() if found else ""


def _lines(file: Path, depth: int) -> Iterator[str]:
    try:
        text = file.read_text(encoding="utf-8", errors="replace")
    except OSError:  # PgBouncer may run in another mount namespace
        return
    for line in map(str.strip, text.splitlines()):
        if not line.startswith("%include"):
            yield line
        elif depth < _DEEPEST_INCLUDE:
            yield from _lines(file.parent / line.removeprefix("%include").strip(), depth + 1)
