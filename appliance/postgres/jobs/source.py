"""The layout of the member that a clone or a rewind copies from, as its PostgreSQL reports it."""

import os
import re
import time
from collections.abc import Mapping
from pathlib import Path

from psycopg import pq

from appliance.frozen import frozen
from appliance.postgres.client.connection import SqlConnection, ask
from appliance.postgres.datadir.layout import CLUSTER_DIRECTORIES, CURRENT_LOGFILES, is_cluster_name
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.stall import Stall

_ASK_LIMIT_S = 10.0
_START_LIMIT_S = 2.0
_START_POLL_S = 0.1
_LAYOUT = """
SELECT name, setting FROM pg_settings WHERE name IN ('data_directory', 'log_directory', 'log_filename')
UNION ALL SELECT oid::text, pg_tablespace_location(oid) FROM pg_tablespace WHERE pg_tablespace_location(oid) <> ''
"""
_EMPTY_TABLESPACES = """
SELECT spcname FROM pg_tablespace WHERE pg_tablespace_location(oid) <> '' AND NOT EXISTS (
  SELECT FROM pg_ls_dir('pg_tblspc/' || oid, true, false) AS name
  WHERE starts_with(name, 'PG_' || current_setting('server_version_num')::int / 10000 || '_'))
"""
_READ_OTHER_FILES = f"""
WITH RECURSIVE files (path, isdir, size) AS (
  SELECT name, isdir, size FROM pg_ls_dir('.', true, false) AS name, pg_stat_file(name, true)
  WHERE name <> ALL ('{{{",".join(sorted(CLUSTER_DIRECTORIES))}}}') AND name !~ '^pgsql_tmp'
  UNION ALL
  SELECT path || '/' || name, child.isdir, child.size
  FROM (SELECT path FROM files WHERE isdir) AS parent, pg_ls_dir(path, true, false) AS name,
    pg_stat_file(path || '/' || name, true) AS child
)
SELECT count(pg_read_binary_file(path, 0, 1, true)) FROM files WHERE NOT isdir AND size > 0
"""  # noqa: S608
_USUAL_LOG_DIRECTORIES = ("log", "pg_log")
_HIDDEN = {"data_directory": "/unknown", "log_directory": "log", "log_filename": "postgresql-%Y-%m-%d_%H%M%S.log"}
"""Assumed for the source of a standby cluster, whose roles may not read these settings."""


@frozen
class Source:
    data_dir: Path
    tablespaces: Mapping[str, Path]
    """Locations by OID. In-place tablespaces are left out: they are ordinary directories in pg_tblspc."""
    has_in_place_tablespace: bool
    logs: tuple[str, ...]
    """Glob patterns, relative to the data directory, that match the logging collector's files."""
    size_bytes: int | None = None
    """The size of the data directory, if the server cannot be asked for it by SQL."""


def read_source(conninfo: str) -> Source:
    """Treat a source that has lost a tablespace as unreachable: a copy or a rewind would spread that loss."""
    for (name,) in ask(conninfo, _EMPTY_TABLESPACES, limit_s=_ASK_LIMIT_S):
        raise PostgresUnreachable(f"tablespace {name} has no data on the source; mount its volume there")
    values = _HIDDEN | {str(name): str(value) for name, value in ask(conninfo, _LAYOUT, limit_s=_ASK_LIMIT_S)}
    data_dir = Path(values["data_directory"])
    spaces = {oid: Path(place) for oid, place in values.items() if oid.isdecimal() and place != f"pg_tblspc/{oid}"}
    in_place = any(oid.isdecimal() and oid not in spaces for oid in values)
    return Source(data_dir, spaces, in_place, log_patterns(data_dir, values["log_directory"], values["log_filename"]))


def await_slot(conninfo: str, slot: str) -> None:
    """Give a primary that is just starting a moment to create the slot. If it does not, a later step says why."""
    until_s = time.monotonic() + _START_LIMIT_S
    while (left_s := until_s - time.monotonic()) > 0:
        try:
            if [slot] in ask(conninfo, "SELECT slot_name FROM pg_replication_slots", limit_s=left_s):
                return
        except PostgresError:
            if time.monotonic() >= until_s or _is_ready(conninfo):  # such as a wrong password
                return
        time.sleep(_START_POLL_S)


def _is_ready(conninfo: str) -> bool:
    target = f"{conninfo} connect_timeout=2".encode(errors="surrogateescape")
    return pq.PGconn.ping(target) == pq.Ping.OK


def read_replication_source(conninfo: str, *, spread: bool) -> Source:
    """Read the layout with nothing but a replication role: start a base backup, and abandon it after its header."""
    connection = SqlConnection.connect(f"{conninfo} replication=true", time.monotonic() + _ASK_LIMIT_S, plain=True)
    try:
        modern = f"(PROGRESS, CHECKPOINT '{'spread' if spread else 'fast'}')"
        options = modern if connection.server_version >= 150000 else f"PROGRESS{'' if spread else ' FAST'}"
        _, spaces = connection.leading_results(
            f"BASE_BACKUP {options}", 2, Stall(waits=lambda: accepts_replication(conninfo))
        )
    finally:
        connection.close()
    data_dir = Path(_HIDDEN["data_directory"])
    places = {oid: Path(place) for oid, place, _ in spaces if oid and place and Path(place).is_absolute()}
    size_bytes = sum(1024 * int(size_kb or 0) for oid, _, size_kb in spaces if oid not in places)
    logs = log_patterns(data_dir, _HIDDEN["log_directory"], _HIDDEN["log_filename"])
    return Source(data_dir, places, len(spaces) > len(places) + 1, logs, size_bytes)


def accepts_replication(conninfo: str) -> bool:
    """A checkpoint shows no progress to another host, so a base backup waits for it while its source responds."""
    try:
        SqlConnection.connect(f"{conninfo} replication=true", time.monotonic() + _ASK_LIMIT_S).close()
    except PostgresError:
        return False
    return True


def log_patterns(data_dir: Path, log_directory: str, log_filename: str) -> tuple[str, ...]:
    patterns = [CURRENT_LOGFILES, *(f"{name}/*" for name in _USUAL_LOG_DIRECTORIES)]
    directory = Path(os.path.normpath(data_dir / log_directory))
    if not directory.is_relative_to(data_dir):
        return tuple(patterns)
    place = directory.relative_to(data_dir)
    if place.parts and not is_cluster_name(str(place)):
        return (*patterns, f"{_literal(str(place))}/*")
    # The directory holds other files too, so only the names that the collector generates may match.
    name = re.sub(r"(%.)+", "[0-9A-Z]*", _literal(log_filename))
    stem = name.removesuffix(".log")
    names = (name, f"{stem}.csv", f"{stem}.json") if re.search(r"\.[a-z]+$", name) else ()
    return (*patterns, *(str(place / one) for one in names))


def _literal(text: str) -> str:
    return re.sub(r"([*?[])", r"[\1]", text)


def check_readable(conninfo: str) -> None:
    """Raise PostgresError if the source cannot read a file in its data directory.

    pg_rewind would fail on that file only after it has made the target unusable.
    """
    try:
        ask(conninfo, _READ_OTHER_FILES, limit_s=_ASK_LIMIT_S)
    except PostgresError as error:  # A timeout or any other failure is left to pg_rewind, which lists the same files.
        if "Permission denied" in str(error):
            raise unreadable(error) from error


def unreadable(error: PostgresError) -> PostgresError:
    hint = "on the source, make that file readable for PostgreSQL's user or move it out of the data directory"
    return PostgresError(error.command, error.exit_code, [*error.lines, hint])
