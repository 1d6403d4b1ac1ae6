"""Try the user's functions in the rehearsal's copy with an empty search_path.

An apply worker evaluates indexes, constraints, generated columns and partition keys that way. From PostgreSQL 17 on,
ANALYZE and REINDEX do so for indexes.
"""
# ruff: noqa: S608

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import groupby

from appliance.features.upgrade.current import rows
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.user_code import Ask, as_owner, muted
from appliance.postgres.client.primary_session import reason
from appliance.postgres.client.unprivileged import Reader
from appliance.postgres.util.errors import PostgresError

_EXPRESSIONS = r"""
WITH RECURSIVE parts (type, part) AS (
  SELECT contypid, contypid FROM pg_constraint WHERE contypid >= 16384
  UNION SELECT coalesce(nullif(c.reltype, 0), objid), part FROM parts
  JOIN pg_depend ON (refclassid, refobjid) = ('pg_type'::regclass, type)
  LEFT JOIN pg_class c ON (classid, objid) = (c.tableoid, c.oid) WHERE classid = refclassid OR c.reltype <> 0
), found (relation, kind, name, tree, domain) AS (
  SELECT indrelid, 'index', indexrelid::regclass::text, unnest(ARRAY[indexprs::text, indpred::text]), 0::oid,
    unnest(ARRAY[pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid)]) AS expression FROM pg_index
  UNION ALL SELECT conrelid, 'constraint', conname, conbin::text, 0, pg_get_expr(conbin, conrelid) FROM pg_constraint
  UNION ALL SELECT adrelid, 'column', attname, adbin::text, 0, pg_get_expr(adbin, adrelid)
    FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated <> ''
  UNION ALL SELECT partrelid, 'partition', 'key', partexprs::text, 0, pg_get_expr(partexprs, partrelid)
    FROM pg_partitioned_table
  UNION ALL SELECT typrelid, 'domain', part::regtype::text, conbin::text, part, pg_get_expr(conbin, 0)
    FROM parts JOIN pg_type t ON t.oid = type JOIN pg_constraint ON contypid = part
)
SELECT c.oid::regclass, kind || ' ' || name, expression,
  (SELECT format_type(typbasetype, typtypmod) FROM pg_type WHERE oid = domain), functions::regprocedure[], named,
  quote_ident(relname)
FROM found JOIN pg_class c ON c.oid = relation, LATERAL (
  SELECT array_agg(DISTINCT id[1]::oid),
    string_agg(DISTINCT id[1]::oid::regprocedure::text, ', ') FILTER (WHERE id[1]::oid >= 16384)
  FROM regexp_matches(tree, 'funcid (\d+)', 'g') AS id
  WHERE id[1]::oid >= 16384 OR id[1]::oid = 'current_setting(text)'::regprocedure
) AS used (functions, named)
WHERE functions IS NOT NULL AND (kind = 'index' AND $2 OR relkind IN ('r', 'p') AND relpersistence = 'p' AND $1)
ORDER BY 1, 2
"""
_UNQUALIFIED = r"""
SELECT word[1] FROM pg_proc p JOIN pg_language l ON l.oid = prolang AND lanname IN ('sql', 'plpgsql'),
  regexp_replace(lower(prosrc), $$--[^\n]*|/[*](?:[^*]|[*]+[^*/])*[*]+/|'[^']*'$$, ' ', 'g') AS body,
  regexp_matches(body, '(?<![.\w"])(\w+)[(]', 'g') AS word
WHERE p.oid = ANY ($1::regprocedure[]) AND concat(proconfig, prosrc) !~ 'search_path'
  AND (SELECT bool_and(pronamespace <> 'pg_catalog'::regnamespace) FROM pg_proc WHERE proname = word[1]::name)
  AND word[1] NOT IN (SELECT k.word FROM pg_get_keywords() k)
  AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))
"""
"""Finds calls in branches that no sample reaches."""
_GENERATED = """
SELECT quote_ident(attname), format_type(atttypid, atttypmod) FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
WHERE attrelid = $1::regclass AND 'column ' || attname = $2
  AND (relispartition OR c.oid NOT IN (SELECT inhrelid FROM pg_inherits))
"""
"""A dump can reorder the columns of a child table."""
_STALE = (
    "the stored values differ from today's result, and it would recompute them;"
    " update the columns that they depend on, or use ALTER COLUMN ... DROP EXPRESSION"
)
_DIVISION_BY_ZERO = "22012"
_TYPES = """
SELECT format_type(atttypid, atttypmod) FROM pg_attribute
WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum
"""
_DISCONNECT = """
WITH wrappers AS (UPDATE pg_foreign_data_wrapper SET fdwhandler = 0)
UPDATE pg_proc SET probin = '$libdir/no access to other servers' WHERE probin ~ '/(dblink|http)$'
"""
"""A function that would reach another server fails instead. The kept member must not run it either."""
_SCHEMAS = "SELECT string_agg(quote_ident(nspname), ',') FROM pg_namespace WHERE nspname !~ '^pg_'"
_GUESSES = ("'1'", "'{1}'", "'2000-01-01 00:00'", f"'{'0' * 32}'", "'{}'", "'127.0.0.1'", "'empty'", "'POINT(0 0)'")
_GUESSED_NAME = re.compile(r'[".]1" does not exist')
"""A column can hold a name, as of a text search configuration."""
_SAMPLES, _SAMPLE_BYTES = 10, 1 << 20
_ENVIRONMENT = frozenset({"42883", "42P01", "42704", "3F000", "55000", "58P01"})
"""An object or library is missing. Other errors can be due to a guessed value or to the copy's empty tables."""


def failing_expressions(source: Server, copy: Server, *, applied: bool, indexes: bool) -> Iterator[str]:
    """Yield a message for each failure. The values are rows of `source`, a guessed row, and nulls."""
    for database in copy.databases():
        with rows.session(copy, database) as ask, _sampler(source, database) as read:
            ask("SELECT set_config('timezone', $1, false)", *source.column("SHOW timezone", database))
            guesses = dict[str, str]()
            for table, found in groupby(ask(_EXPRESSIONS, str(applied), str(indexes)), key=lambda row: row[0]):
                real = _real_rows(read, table) if read else []
                with muted(ask, "ROLLBACK"):
                    ask(_DISCONNECT)
                    for _, name, expression, base, functions, named, alias in found:
                        if base:  # reading a real row checks its domains
                            values = _guessed_rows(ask, table, [base], guesses)
                            queries = [f"SELECT {expression} FROM (SELECT {each} AS value) t" for each in values]
                            queries += [f"SELECT {each}::{table}" for each in real]
                        else:
                            values = _guessed_rows(ask, table, [kind for (kind,) in ask(_TYPES, table)], guesses)
                            samples = (f"ARRAY[{each}::{table}]" for each in (*map("ROW({})".format, values), *real))
                            queries = [f"SELECT {expression} FROM unnest({each}) AS {alias}" for each in samples]
                        if problem := _problem(ask, table, queries, functions, applied=applied):
                            remedy = f"make {named} self-contained, as with ALTER FUNCTION ... SET search_path"
                            remedy = remedy if named else "call current_setting() with missing_ok, or drop the check"
                            yield f"database {database}: {name} of {table}: {problem}; {remedy}"
                        elif _is_stale(ask, table, name, expression, real):
                            yield f"database {database}: {name} of {table}: {_STALE}"


@contextmanager
def _sampler(source: Server, database: str) -> Iterator[Reader | None]:
    """Yield None if the reader cannot log in, as at the database's connection limit. The guessed rows remain."""
    with ExitStack() as stack:
        read = None
        with suppress(PostgresError):
            read = stack.enter_context(rows.reader(source, database, "-c lock_timeout=30s"))
        yield read


def _is_stale(ask: Ask, table: str, name: str, expression: str, real: list[str]) -> bool:
    """A subscriber computes a generated column in every update, the primary only if its input changes."""
    for column, kind in ask(_GENERATED, table, name):
        same = f'({expression})::{kind}::text IS NOT DISTINCT FROM {column}::text COLLATE "C"'
        errors = (_error(ask, table, f"SELECT 1 / ({same})::int FROM unnest(ARRAY[{row}::{table}])") for row in real)
        return any(error is not None and error.sqlstate == _DIVISION_BY_ZERO for error in errors)
    return False


def _real_rows(read: Reader, table: str) -> list[str]:
    if not read("SELECT FROM pg_class WHERE oid = to_regclass($1) AND relispopulated", table):
        return []
    text = "encode(convert_to(ROW(t.*)::text, getdatabaseencoding()), 'hex')"
    sample = f"SELECT {text} FROM ONLY {table} t LIMIT {_SAMPLES}"
    found = read(f"SELECT * FROM ({sample}) AS t (line) WHERE octet_length(line) < {_SAMPLE_BYTES}")
    return [f"convert_from(decode('{row}', 'hex'), getdatabaseencoding())" for (row,) in found]


def _guessed_rows(ask: Ask, table: str, types: list[str], guesses: dict[str, str]) -> list[str]:
    for kind in set(types) - guesses.keys():
        values = (*_GUESSES, f"enum_first(NULL::{kind})")
        accepted = (f"{each}::{kind}" for each in values if _error(ask, table, f"SELECT {each}::{kind}") is None)
        guesses[kind] = next(accepted, "")
    # A plain NULL would violate a domain's NOT NULL.
    return [", ".join(known.get(kind) or f"(SELECT NULL::{kind} LIMIT 0)" for kind in types) for known in (guesses, {})]


def _problem(ask: Ask, table: str, queries: list[str], functions: str, *, applied: bool) -> str:
    """Without an apply worker, only an error that a search_path avoids is due to the upgrade."""
    for query in queries:
        error = _error(ask, table, query)
        if error is None or error.sqlstate not in _ENVIRONMENT or _GUESSED_NAME.search(error.lines[0]):
            continue
        if (
            applied
            or (other := _error(ask, table, query, ask(_SCHEMAS)[0][0])) is None
            or other.lines[0] != error.lines[0]
        ):
            return re.split(r" LINE | CONTEXT:", reason(error))[0]  # they quote the sample row
    return next((f"{name}() is called without its schema" for (name,) in ask(_UNQUALIFIED, functions)), "")


def _error(ask: Ask, table: str, query: str, search_path: str = "") -> PostgresError | None:
    ask("SAVEPOINT trial")
    try:
        ask("SET LOCAL statement_timeout = '10s'")
        as_owner(ask, table, query, search_path)
    except PostgresError as error:
        return error
    finally:
        ask("ROLLBACK TO trial")
        ask("RELEASE trial")
    return None
