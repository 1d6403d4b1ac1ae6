"""Compare a running server's parameters with its configuration files."""

import re
from collections.abc import Mapping, Sequence
from math import isclose
from typing import NamedTuple

from appliance.cluster.pg_syntax import SIZE_UNITS_BYTES, TIME_UNITS_MS
from appliance.cluster.spelling import pg_boolean, pg_integer

_FILE = "configuration file"
_OF_THE_SESSION = frozenset({"client", "session", "user", "database", "database user", "global"})
_SHOWN_OTHERWISE = re.compile("archive_command|tcp_keepalives_.*|tcp_user_timeout")
"""SHOW prints `(disabled)` for the first without archive_mode, and zero for the others on a Unix socket."""
_CUSTOM_OPTION = re.compile(r"(?:--|-c)?(\w+\.[\w.]+)=(.*)", re.DOTALL)
_NOT_APPLIED = re.compile("setting could not be applied|parameter .* cannot be changed without restarting the server")
"""pg_file_settings does not translate its errors."""
_UNITS = {"": 1, "8kB": 8 << 10, **SIZE_UNITS_BYTES}
_UNITS |= {"us": 1, **{unit: 1000 * length_ms for unit, length_ms in TIME_UNITS_MS.items()}}


class Parameter(NamedTuple):
    """A row of pg_settings."""

    name: str
    shown: str
    source: str
    default: str | None
    raw: str | None
    """the value as a multiple of `unit`"""
    unit: str | None
    context: str


class FileEntry(NamedTuple):
    """A row of pg_file_settings."""

    name: str | None
    text: str
    loaded: str | None
    error: str | None
    file: str | None
    line: int | None


def in_force(
    parameters: Sequence[Parameter],
    entries: Sequence[FileEntry],
    arguments: Sequence[str],
    variables: Mapping[str, str],
) -> tuple[dict[str, str], frozenset[str]]:
    """Return every value, and the names of the configured parameters.

    A value comes from the files or the arguments only if this session hides the server's own, or pg_settings omits it.
    """
    given = {entry.name: entry.text for entry in entries if entry.name and entry.loaded is not None}
    given |= {found[1].lower(): found[2] for found in map(_CUSTOM_OPTION.fullmatch, arguments) if found}
    known = {each.name for each in parameters}
    running = {name: text for name, text in given.items() if name not in known}
    configured = set(running)
    for name, shown, source, default, raw, *_ in parameters:
        hidden, value = source in _OF_THE_SESSION, (raw or "") if _SHOWN_OTHERWISE.fullmatch(name) else shown
        running[name] = given.get(name, default or "") if hidden else value
        if source in {_FILE, "command line"} or (hidden and name in given):
            configured.add(name)
        if name in {"lc_monetary", "lc_numeric", "lc_time"} and not running[name]:  # the environment decides
            running[name] = next(filter(None, map(variables.get, ("LC_ALL", name.upper(), "LANG"))), "C")
    return running, frozenset(configured)


def unapplied(
    parameters: Sequence[Parameter], entries: Sequence[FileEntry], *, edited: bool, patroni: bool
) -> tuple[str, ...]:
    """Return the parameters that a reload or a restart would change. `edited`: a file is newer than the last reload.

    `pending_restart` is of no use: only a reload sets it, and it can stay set after the change was withdrawn.
    """
    last, found = {entry.name: entry for entry in entries if entry.name}, set[str]()
    for each in parameters:
        if (entry := last.pop(each.name, None)) is None:
            differs = each.source == _FILE and each.raw != each.default
        elif each.source == "command line":  # it overrides the files, but Patroni builds it from what it has written
            differs = patroni and bool(entry.error) and (entry.file or "").endswith("/postgresql.conf")
        else:
            comparable = edited and each.context != "postmaster" and each.source not in {*_OF_THE_SESSION, "override"}
            differs = bool(entry.error) or (comparable and not _has_value(each, entry.text))
        if differs:
            found.add(each.name)
    custom = {name for name, entry in last.items() if edited and "." in name and entry.text != entry.loaded}
    return tuple(sorted(found | custom))


def _has_value(parameter: Parameter, text: str) -> bool:
    raw = parameter.raw or ""
    if raw in {"on", "off"}:
        return pg_boolean(text) == (raw == "on")
    if text in {raw, parameter.shown} or str(pg_integer(text)) == raw:
        return True
    number = re.fullmatch(r"\s*(-?\d*\.?\d+)\s*([A-Za-z]*)\s*", text)
    if number and number[2] in _UNITS and re.fullmatch(r"-?\d+(\.\d+)?", raw):
        factor = _UNITS[number[2]] / _UNITS.get(parameter.unit or "", 1) if number[2] else 1
        return isclose(float(number[1]) * factor, float(raw))
    return text.lower().replace(" ", "") == raw.lower().replace(" ", "")


def file_errors(entries: Sequence[FileEntry]) -> tuple[str, ...]:
    """Return the errors that would keep the server from starting with its old files."""
    return tuple(
        f"{entry.file} line {entry.line}: {entry.error}" if entry.file else entry.error
        for entry in entries
        if entry.error and not _NOT_APPLIED.fullmatch(entry.error)
    )
