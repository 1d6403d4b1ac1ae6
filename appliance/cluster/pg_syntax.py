"""PostgreSQL's units, its quoting, and the lines of its configuration files.

The replay of old Raft logs uses the units and the quoting of names, so neither may change.
https://www.postgresql.org/docs/current/config-setting.html
"""

import re

SIZE_UNITS_BYTES = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
TIME_UNITS_MS = {"ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
"""Shortest first. PostgreSQL also has `us`, which the cluster configuration does not accept."""
_LINE = re.compile(r"\s*(?P<name>\w[\w$.]*)\s*=?\s*(?:'(?P<string>(?:[^'\\]|\\.|'')*)'|(?P<word>[^\s#]*))")
_ESCAPE = re.compile(r"\\([0-7]{1,3})|\\(.)|''")
_CONTROLS = dict(zip("bfnrt", "\b\f\n\r\t", strict=True))


def quoted(name: str) -> str:
    """Quote a name for SQL, or for PgBouncer's commands and files."""
    return '"' + name.replace('"', '""') + '"'


def unquoted(name: str) -> str:
    """Reverse `quoted`."""
    return name[1:-1].replace('""', '"')


def literal(text: str) -> str:
    """Quote a string for PgBouncer's configuration, or for a session that has standard_conforming_strings on."""
    return "'" + text.replace("'", "''") + "'"


def conf_string(value: str) -> str:
    """Quote a value for postgresql.conf, where a backslash is an escape and a string cannot span lines."""
    return literal(value.replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r"))


def conf_setting(line: str) -> tuple[str, str] | None:
    """Return the name (lower case) and the value that a line sets. Does not check that PostgreSQL accepts the line."""
    found = _LINE.match(line)
    if found is None:
        return None
    value = found["word"] if found["string"] is None else _ESCAPE.sub(_unescaped, found["string"])
    return found["name"].lower(), value


def conf_settings(text: str) -> list[tuple[str, str]]:
    """Return the names and values of a file in their order. An include counts as a setting, and is not followed."""
    return list(filter(None, map(conf_setting, text.split("\n"))))  # not splitlines: a value may contain a form feed


def _unescaped(found: re.Match[str]) -> str:
    return chr(int(found[1], 8)) if found[1] else _CONTROLS.get(found[2], found[2] or "'")
