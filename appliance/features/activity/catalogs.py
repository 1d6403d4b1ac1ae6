"""Read what only a session in a user's database can see: the names of relations, and the values of sequences."""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager

from appliance.features.activity.rules.findings import SequenceUse
from appliance.features.activity.sql import array
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import HEALTH_CHECK, keywords
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import login_of
from appliance.postgres.util.errors import PostgresError

_NAME_LIMIT_S = 1.0
_BATCH_LIMIT_S = 30.0
_LOGIN_LIMIT_S = 300.0
"""A backend that waits for a catalog's lock during its start outlives its client, so retries would pile up."""
_LOCK_NOT_AVAILABLE = "55P03"
_NAMES = "SELECT oid, oid::regclass FROM pg_class WHERE oid = ANY ($1::oid[])"
_SEQUENCES = """
WITH batch AS MATERIALIZED (  -- each sequence stays locked until the statement ends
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
), columns AS (
  SELECT * FROM fed
  UNION
  SELECT seqrelid, conrelid, conkey[1] FROM fed JOIN pg_constraint ON confrelid = relation
  WHERE contype = 'f' AND confkey = ARRAY[number::int2]
), narrowest AS (
  SELECT DISTINCT ON (seqrelid) seqrelid, relation, attname,
    CASE typlen WHEN 2 THEN 32767 ELSE 2147483647 END::int8 AS highest
  FROM columns JOIN pg_attribute ON attrelid = relation AND attnum = number JOIN pg_type AS t ON t.oid = atttypid
  WHERE typoutput IN ('int2out'::regproc, 'int4out'::regproc)  -- a domain has that of its base type
  ORDER BY seqrelid, typlen, relation, attname
), limits AS MATERIALIZED (
  SELECT seqrelid, seqincrement, relation, attname, pg_sequence_last_value(seqrelid) AS value,
    CASE WHEN seqincrement > 0 THEN least(seqmax, highest) ELSE greatest(seqmin, -highest - 1) END AS last,
    CASE WHEN highest IS NULL THEN seqstart WHEN seqincrement > 0 THEN least(seqstart, 0) ELSE greatest(seqstart, 0)
      END AS first,
    CASE WHEN seqincrement > 0 THEN highest <= seqmax ELSE -highest - 1 >= seqmin END AS by_column
  FROM batch LEFT JOIN narrowest USING (seqrelid) JOIN pg_class AS c ON c.oid = seqrelid
  WHERE relpersistence <> 't' AND (NOT seqcycle OR highest < seqmax) AND seqrelid <> ALL ($2::oid[])
)
SELECT (SELECT max(seqrelid::int8) FROM batch), fullest.* FROM (SELECT) AS one LEFT JOIN (
  SELECT DISTINCT ON (exhausted) least(1, coalesce((value::numeric - first) / nullif(last::numeric - first, 0), 1)),
    seqrelid::regclass, value, last, CASE WHEN by_column THEN format('%s.%I', relation::regclass, attname) END,
    (value::numeric + seqincrement - last) * sign(seqincrement::numeric) > 0 AS exhausted
  FROM limits WHERE value IS NOT NULL ORDER BY exhausted, 1 DESC, 2
) AS fullest ON true
"""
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


def fullest_sequences(monitor: Monitor, database: str, is_current: Callable[[], bool]) -> list[SequenceUse]:
    """Return the sequence that is nearest to its end, and one that has reached it. Raises PostgresError.

    An abandoned sequence at its end must not hide one that is in use.
    """
    found = list[SequenceUse]()
    after: str | None = "0"
    locked = list[int]()
    with _session(monitor, database, _LOGIN_LIMIT_S) as wire:
        while after is not None and is_current():
            until_s = time.monotonic() + _BATCH_LIMIT_S
            try:
                rows = wire.ask(_SEQUENCES, [after, array(locked)], until_s)
            except PostgresError as error:
                if error.sqlstate != _LOCK_NOT_AVAILABLE or locked:
                    raise
                locked = [0, *(int(oid or 0) for (oid,) in wire.ask(_LOCKED, (), until_s))]
                continue
            after = rows[0][0]
            found += (_use(database, [value or "" for value in row[1:]]) for row in rows if row[2] is not None)
    return list({each.exhausted: each for each in sorted(found)}.values())


def _use(database: str, row: list[str]) -> SequenceUse:
    share, name, value, limit, column, exhausted = row
    is_exhausted = exhausted == "t"
    return SequenceUse(
        1.0 if is_exhausted else float(share), database, name, int(value), int(limit), column, is_exhausted
    )
