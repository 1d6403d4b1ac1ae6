"""Read the operator's `[databases]` entries of a member's PgBouncer. No command of PgBouncer shows a connect_query."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from appliance.node.routing.sessions import STATEMENTS

_ENTRY = re.compile(r"""("(?:[^"]|"")+"|'(?:[^']|'')+'|[\w.-]+|\*)\s*=(.*)""")
_POOL_MODE = re.compile(r"(?:^|\s)pool_mode\s*=\s*'?(\w+)")
_DEEPEST_INCLUDE = 10


def own_entries(conffile: Path, nodes_file: Path) -> dict[str, str] | None:
    """Return the text of each entry by its name, without the node's own. None if the file cannot be read."""
    if not os.access(conffile, os.R_OK):  # PgBouncer may run in another mount namespace
        return None
    nodes_lines = set(_lines(nodes_file, _DEEPEST_INCLUDE))
    entries = {}
    for section, line in _by_section(conffile):
        if section == "databases" and line not in nodes_lines and (entry := _ENTRY.fullmatch(line)):
            entries[entry[1].strip("\"'")] = entry[2]
    return entries


def global_pool_mode(conffile: Path) -> str:
    """Return the pool_mode that the file sets for all entries; empty if it leaves PgBouncer's default."""
    modes = [pool_mode(line) for section, line in _by_section(conffile) if section == "pgbouncer"]
    return next(filter(None, reversed(modes)), "")


def has_chosen_statements(conffile: Path, nodes_file: Path, auth_type: str) -> bool:
    """Return whether the operator has set max_prepared_statements.

    The file that 0.6.0 has printed sets it once, to 200. It is known by its lack of pg_hba.
    """
    nodes_lines = set(_lines(nodes_file, _DEEPEST_INCLUDE))
    lines = [line for _, line in _by_section(conffile) if line.startswith(STATEMENTS)]
    for line in nodes_lines.intersection(lines):
        lines.remove(line)
    return bool(lines) and (auth_type == "hba" or lines != [f"{STATEMENTS} = 200"])


def _by_section(conffile: Path) -> Iterator[tuple[str, str]]:
    section = ""
    for line in _lines(conffile, 0):
        if line.startswith("["):
            section = line[1:].partition("]")[0]
        elif not line.startswith((";", "#")):
            yield section, line


def pool_mode(entry: str) -> str:
    """Return the entry's own pool_mode; empty if it has none."""
    found = _POOL_MODE.search(entry)
    return found[1].lower() if found else ""


def _lines(file: Path, depth: int) -> Iterator[str]:
    try:
        text = file.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return
    for line in map(str.strip, text.splitlines()):
        if not line.startswith("%include"):
            yield line
        elif depth < _DEEPEST_INCLUDE:
            yield from _lines(file.parent / line.removeprefix("%include").strip(), depth + 1)
