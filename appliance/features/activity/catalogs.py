"""Read what only a session in a user's database can see: the names of relations, and the values of sequences."""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from appliance.cluster.activity.exemptions import Name
from appliance.cluster.pg_syntax import quoted
from appliance.features.activity.rules.sequences import SequenceUse
from appliance.features.activity.rules.words import NAMED
from appliance.features.activity.sql import array
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import HEALTH_CHECK, keywords
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import login_of
from appliance.postgres.util.errors import PostgresError

_NEAREST_KEPT = 4 * NAMED
_NAME_LIMIT_S = 1.0
_BATCH_LIMIT_S = 30.0
_LOGIN_LIMIT_S = 300.0
"""A backend that waits for a catalog's lock during its start outlives its client, so retries would pile up."""
_LOCK_NOT_AVAILABLE = "55P03"
# Citus hides shards from queries of pg_class. The regclass of an unknown relation is its number.
_NAMES = "SELECT oid, oid::regclass FROM unnest($1::oid[]) AS oid WHERE oid::regclass::text <> oid::text"
_SEQUENCES = """
WITH RECURSIVE batch AS MATERIALIZED (  -- each sequence stays locked until the statement ends
  SELECT s.* FROM pg_sequence AS s WHERE seqrelid > $1::oid ORDER BY seqrelid LIMIT 200
), fed AS (
  SELECT seqrelid, refobjid AS relation, refobjsubid AS number FROM batch JOIN pg_depend ON objid = seqrelid
  WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i')
    AND NOT EXISTS (SELECT FROM pg_attrdef WHERE adrelid = refobjid AND adnum = refobjsubid)
  UNION
  SELECT seqrelid, adrelid, adnum FROM batch JOIN pg_depend ON refobjid = seqrelid JOIN pg_attrdef AS d ON d.oid = objid
  WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass
    -- Only nextval() and casts. pg_get_expr() would wait for a lock on the table.
    AND adbin::text !~ 'OPEXPR|CASE|MINMAX|COERCEVIAIO|:funcformat 0.*:funcformat 0'
), columns AS (  -- and every column that gets its values, through any number of foreign keys and partitions
  SELECT seqrelid, relation, number::int2 FROM fed
  UNION
  SELECT seqrelid, next.* FROM columns, LATERAL (
    SELECT conrelid, conkey[array_position(confkey, number)]
    FROM pg_depend JOIN pg_constraint AS k ON k.oid = objid  -- pg_constraint has no index on confrelid
    WHERE refclassid = 'pg_class'::regclass AND refobjid = relation AND refobjsubid = number
      AND classid = 'pg_constraint'::regclass AND contype = 'f' AND confrelid = relation AND number = ANY (confkey)
    UNION ALL
    SELECT child.attrelid, child.attnum FROM pg_inherits
      JOIN pg_attribute AS parent ON parent.attrelid = inhparent AND parent.attnum = number
      JOIN pg_attribute AS child ON child.attrelid = inhrelid AND child.attname = parent.attname
    WHERE inhparent = relation
  ) AS next
), types AS (  -- a domain is followed to its base type
  SELECT seqrelid, relation, attname, atttypid AS type, atttypmod AS modifier
  FROM columns JOIN pg_attribute ON attrelid = relation AND attnum = number
  UNION ALL
  SELECT seqrelid, relation, attname, typbasetype, typtypmod FROM types JOIN pg_type AS t ON t.oid = type
  WHERE typtype = 'd'
), narrowest AS (
  SELECT DISTINCT ON (seqrelid) seqrelid, relation, attname, highest,
    CASE WHEN type = 'numeric'::regtype THEN -highest ELSE -highest - 1 END AS lowest
  FROM types, LATERAL (
    SELECT CASE type WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647
      -- The modifier holds the precision, and the scale as a signed number of 11 bits.
      WHEN 'numeric'::regtype THEN CASE WHEN modifier >= 4 THEN trunc(
        10::numeric ^ greatest(((modifier - 4) >> 16) - ((((modifier - 4) & 2047) # 1024) - 1024), 0)) - 1 END
      END AS highest) AS bound
  WHERE highest < 1e18
  ORDER BY seqrelid, highest, relation, attname
), limits AS MATERIALIZED (
  SELECT seqrelid, format('%s.%I', relnamespace::regnamespace, relname) AS name, seqincrement, relation, attname,
    pg_sequence_last_value(seqrelid) AS value,
    CASE WHEN seqincrement > 0 THEN least(seqmax, highest) ELSE greatest(seqmin, lowest) END AS last,
    CASE WHEN highest IS NULL THEN seqstart WHEN seqincrement > 0 THEN least(seqstart, 0) ELSE greatest(seqstart, 0)
      END AS first,
    CASE WHEN seqincrement > 0 THEN highest <= seqmax ELSE lowest >= seqmin END AS by_column
  FROM batch LEFT JOIN narrowest USING (seqrelid) JOIN pg_class AS c ON c.oid = seqrelid
  WHERE relpersistence <> 't' AND seqrelid <> ALL ($2::oid[])
    AND (NOT seqcycle OR CASE WHEN seqincrement > 0 THEN highest < seqmax ELSE lowest > seqmin END)
), shares AS (
  SELECT *, least(1, coalesce((value::numeric - first) / nullif(last - first, 0), 1)) AS share,
    (value::numeric + seqincrement - last) * sign(seqincrement::numeric) > 0 AS exhausted
  FROM limits WHERE value IS NOT NULL
)
SELECT (SELECT max(seqrelid::int8) FROM batch), share, name, value, last::int8,
  CASE WHEN by_column THEN format('%s.%I', relation::regclass, attname) END, exhausted,
  seqrelid IN (SELECT seqrelid FROM fed), pg_stat_get_blocks_fetched(seqrelid)
FROM (SELECT) AS one LEFT JOIN (
  SELECT * FROM shares WHERE exhausted
  UNION ALL (SELECT * FROM shares WHERE NOT exhausted ORDER BY share DESC, seqrelid LIMIT $3::int)
) AS fullest ON true
"""
_ANY_AFTER = "SELECT 1 FROM pg_sequence WHERE seqrelid > $1::oid LIMIT 1"
_TYPE_LIMITS = frozenset(limit for bits in (15, 31, 63) for limit in (2**bits - 1, -(2**bits)))
_BY_NAME = "SELECT seqrelid FROM pg_sequence WHERE seqrelid = to_regclass($1)"
_UNTRANSLATABLE = "22"
_HAS_CITUS = "SELECT 1 FROM pg_extension WHERE extname = 'citus'"
_CLOSED_BY_CITUS = """
SELECT seqrelid FROM pg_sequence
WHERE seqtypid <> 'int8'::regtype AND (SELECT groupid FROM pg_dist_local_group) <> 0 AND seqrelid IN (
  SELECT objid FROM pg_dist_object WHERE classid = 'pg_class'::regclass
  UNION ALL
  SELECT objid FROM pg_depend JOIN pg_dist_partition ON logicalrelid = refobjid
  WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass)
"""
"""A worker cannot get its own part of so small a range, so Citus sets these to their maximum there."""
_LOCKED = """
SELECT DISTINCT relation FROM pg_locks JOIN pg_sequence ON seqrelid = relation
WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
"""


@contextmanager
def _session(monitor: Monitor, database: str, limit_s: float) -> Iterator[SqlConnection]:
    until_s = time.monotonic() + limit_s
    # DROP DATABASE and the checks for idle databases expect short sessions of this name.
    conninfo = monitor.conninfo("lock_timeout=500ms", dbname=database, application_name=HEALTH_CHECK)
    with closing(SqlConnection.connect_with_reserve(keywords(login_of(conninfo, until_s)), until_s)) as wire:
        if wire.server_encoding == "SQL_ASCII":
            wire.ask("SET client_encoding = SQL_ASCII", (), until_s)
        yield wire


def relation_names(monitor: Monitor, database: str, oids: Collection[int]) -> dict[int, str]:
    """Raises PostgresError. This needs no lock on the relations."""
    with _session(monitor, database, _NAME_LIMIT_S) as wire:
        rows = wire.ask(_NAMES, [array(oids)], time.monotonic() + _NAME_LIMIT_S)
    return {int(oid or 0): name or "" for oid, name in rows}


class Sequences(NamedTuple):
    fullest: list[SequenceUse]
    """those that are nearest to their end, and all that have reached it: an abandoned one must not hide one in use"""
    missing: list[Name]
    """the exempted ones that do not exist"""


def read_sequences(
    monitor: Monitor, database: str, exempted: Collection[Name], is_current: Callable[[], bool]
) -> Sequences:
    """Raises PostgresError."""
    found = list[SequenceUse]()
    after: str | None = "0"
    locked = list[int]()
    with _session(monitor, database, _LOGIN_LIMIT_S) as wire:
        # The planner overestimates the recursion, and compiling the query would take longer than running it.
        wire.ask("SET jit = off", (), time.monotonic() + _BATCH_LIMIT_S)
        oids = {name: _oid_of(wire, name) for name in exempted if name[0] == database}
        skipped = [*filter(None, oids.values()), *_closed_by_citus(wire)]
        while after is not None and is_current() and _has_more(wire, after):
            until_s = time.monotonic() + _BATCH_LIMIT_S
            try:
                rows = wire.ask(_SEQUENCES, [after, array(skipped + locked), str(_NEAREST_KEPT)], until_s)
            except PostgresError as error:
                if error.sqlstate != _LOCK_NOT_AVAILABLE or locked:
                    raise
                locked = [0, *(int(oid or 0) for (oid,) in wire.ask(_LOCKED, (), until_s))]
                continue
            after = rows[0][0]
            found += (_use(database, [value or "" for value in row[1:]]) for row in rows if row[2] is not None)
    nearest = sorted(each for each in found if not each.exhausted)[-_NEAREST_KEPT:]
    exhausted = [each for each in found if each.exhausted]
    return Sequences(nearest + exhausted, [name for name, oid in oids.items() if not oid])


def _has_more(wire: SqlConnection, after: str) -> bool:
    """Planning the query for a batch costs more than running it, so an empty batch is not worth asking for."""
    return bool(wire.ask(_ANY_AFTER, [after], time.monotonic() + _BATCH_LIMIT_S))


def _oid_of(wire: SqlConnection, name: Name) -> int:
    """Return 0 if there is no such sequence."""
    try:
        rows = wire.ask(_BY_NAME, [".".join(map(quoted, name[1:]))], time.monotonic() + _BATCH_LIMIT_S)
    except PostgresError as error:
        if not error.sqlstate.startswith(_UNTRANSLATABLE):  # the database's encoding lacks a character
            raise
        return 0
    return int(rows[0][0] or 0) if rows else 0


def _closed_by_citus(wire: SqlConnection) -> list[int]:
    until_s = time.monotonic() + _BATCH_LIMIT_S
    if not wire.ask(_HAS_CITUS, (), until_s):
        return []
    return [int(oid or 0) for (oid,) in wire.ask(_CLOSED_BY_CITUS, (), until_s)]


def _use(database: str, row: list[str]) -> SequenceUse:
    share, name, value, limit, column, exhausted, fills_column, reads = row
    is_exhausted = exhausted == "t"
    return SequenceUse(
        share=1.0 if is_exhausted else float(share),
        database=database,
        sequence=name,
        last_value=int(value),
        limit=int(limit),
        column=column,
        exhausted=is_exhausted,
        fills_column=fills_column == "t",
        has_chosen_limit=not column and int(limit) not in _TYPE_LIMITS,
        reads=int(reads),
    )
