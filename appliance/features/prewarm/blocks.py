"""List the primary's cached blocks with pg_prewarm, and load them on a standby.

The list is the file that autoprewarm writes: a count, then `database,tablespace,filenode,fork,block` in each line.
https://www.postgresql.org/docs/current/pgprewarm.html
"""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import NamedTuple

from appliance.cluster.pg_syntax import literal
from appliance.postgres.client.connection import Row, SqlConnection
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import open_session
from appliance.postgres.util.errors import PostgresError

Failures = dict[str, list[str]]
"""The errors by database."""
_ATTEMPTS = 3
"""A database is left for this round after so many failed pieces, because each may have waited for a lock."""
LIMIT_S = 60.0
RECHECKED = 10
PIECE_BYTES = 32_768
"""About 1,400 blocks. The statements are short, because replay may have to wait for one."""
_DATABASES = """
SELECT oid, datname FROM pg_database
WHERE datallowconn AND datconnlimit <> -2 AND (datname = 'postgres' OR NOT datistemplate) ORDER BY oid
"""
_SCHEMA = """
SELECT extnamespace::regnamespace, (SELECT json_object_agg(proname, json_build_array(oid, oid::regprocedure))
  FROM pg_proc WHERE pronamespace = extnamespace AND prolang = 13 AND probin ~ 'pg_prewarm')
FROM pg_extension WHERE extname = 'pg_prewarm'
"""
_BUFFERS = "SELECT setting FROM pg_settings WHERE name = 'shared_buffers'"
_READ = "SELECT encode(pg_read_binary_file('autoprewarm.blocks', $1::bigint, $2::bigint, true), 'escape')"
_LOAD = r"""
WITH listed AS MATERIALIZED (
  SELECT pg_filenode_relation(part[1]::oid, part[2]::oid) AS relation,
    (ARRAY['main', 'fsm', 'vm'])[part[3]::int + 1] AS fork, array_agg(part[4]::bigint) AS blocks
  FROM regexp_matches($1, '^' || $2 || ',(\d+),(\d+),([012]),(\d+)$', 'gn') AS part
  GROUP BY part[1], part[2], part[3]
), sized AS MATERIALIZED (
  SELECT *, pg_relation_size(relation, fork) / current_setting('block_size')::int AS size
  FROM listed WHERE (SELECT relpersistence FROM pg_class WHERE oid = relation) = 'p'
)
SELECT coalesce(sum({call}), 0)
FROM sized, unnest(blocks) AS block WHERE block < size
"""
_ARGUMENTS = "relation, 'buffer'::text, fork, block, block"
"""Their types are exactly those of the function, so no other can match better."""


class Database(NamedTuple):
    oid: str
    name: str
    schema: str
    """of the extension, quoted"""
    functions: str = ""
    """JSON with the OID and the signature of each of its functions"""

    def call(self, name: str, arguments: str = "") -> str:
        """Return an expression that calls the extension's function, and no other. Raises PostgresError.

        The schema's owner can rename it at any time, and give its name to a schema with functions of its own. So the
        same statement checks that the name still has the known OID.
        """
        if name not in (functions := json.loads(self.functions or "{}")):
            raise PostgresError(f"the extension pg_prewarm lacks the function {name}; update the extension")
        oid, signature = functions[name]
        is_replaced = f"{literal(signature)}::regprocedure::oid <> {int(oid)}"
        # A constant CASE drops the call before the planner could evaluate it.
        return f"CASE WHEN {is_replaced} THEN NULL ELSE {self.schema}.{name}({arguments}) END"


@contextmanager
def _noting(failures: Failures | None, database: str) -> Iterator[None]:
    """Record an error of one database, so that the others are still served."""
    try:
        yield
    except PostgresError as error:
        if failures is None:
            raise
        failures.setdefault(database, []).append(str(error))


def databases(
    monitor: Monitor, without: dict[str, None] | None = None, failures: Failures | None = None
) -> list[Database]:
    """Return the databases that have the extension.

    `without` keeps the OIDs of the others between calls. Only a few of them are checked again, in turn.
    """
    found, without = [], {} if without is None else without
    for due in list(without)[:RECHECKED]:
        del without[due]
    for oid, name in _ask(monitor, monitor.database, _DATABASES):
        if oid is None or oid in without:
            continue
        with _noting(failures, name or ""):
            if rows := _ask(monitor, name or "", _SCHEMA):
                found.append(Database(oid, name or "", *(value or "" for value in rows[0])))
            else:
                without[oid] = None
    return found


def dump(monitor: Monitor, wanted: Sequence[Database], failures: Failures | None = None) -> None:
    """Write the list, which covers all databases."""
    for database in wanted:
        with _noting(failures, database.name):
            _ask(monitor, database.name, f"SELECT {database.call('autoprewarm_dump_now')}")
            return


def load(
    monitor: Monitor,
    wanted: Sequence[Database],
    source: str,
    may_continue: Callable[[], bool],
    failures: Failures | None = None,
) -> int:
    """Load the blocks in the list of `source`, at most as many as fit into shared_buffers. Return their number."""
    room, loaded = int(_ask(monitor, monitor.database, _BUFFERS)[0][0] or 0), 0
    with closing(SqlConnection.connect_with_reserve(source, time.monotonic() + LIMIT_S)) as remote:
        for piece in _pieces(remote):
            for database in (each for each in wanted if f"\n{each.oid}," in f"\n{piece}"):
                if loaded >= room or not may_continue():
                    return loaded
                if len((failures or {}).get(database.name, ())) >= _ATTEMPTS:
                    continue
                with _noting(failures, database.name):
                    statement = _LOAD.format(call=database.call("pg_prewarm", _ARGUMENTS))
                    loaded += int(_ask(monitor, database.name, statement, (piece, database.oid))[0][0] or 0)
    return loaded


def _pieces(remote: SqlConnection) -> Iterator[str]:
    """Yield whole lines. If the file is replaced meanwhile, one line may be cut, which `_LOAD` ignores."""
    offset = 0
    while True:
        text = remote.ask(_READ, (str(offset), str(PIECE_BYTES)), time.monotonic() + LIMIT_S)[0][0] or ""
        if not (end := text.rfind("\n") + 1):
            return
        offset += end
        yield text[:end]


def _ask(monitor: Monitor, database: str, sql: str, parameters: Sequence[str] = ()) -> list[Row]:
    """Use a session for one statement only: an idle one would block DROP DATABASE."""
    until_s = time.monotonic() + LIMIT_S
    conninfo = monitor.conninfo(f"statement_timeout={LIMIT_S:g}s", dbname=database)
    with closing(open_session(conninfo, until_s)) as session:
        return session.ask(sql, parameters, until_s)
