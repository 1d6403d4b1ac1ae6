"""Read what one database needs from its host, and how the host sorts its text."""

import re
from hashlib import sha256
from typing import Any

from appliance.frozen import frozen
from appliance.ha.model.health import Fault
from appliance.node.health.logins import HOST_ERRORS, Ask, Logins
from appliance.postgres.util.errors import PostgresError

REBUILT_FOR = "appliance.sort_order"
"""A setting of a database. By changing it, the operator states that the indexes were rebuilt."""
GONE = ("3D000", "55000")
"""Also the errors of a database that was just dropped, renamed or closed."""
_NO_LOCALE = ("22023", "0A000")
UNLOGGED_NAMED = 5
_NEEDS = f"""
WITH RECURSIVE
here AS (SELECT oid, to_jsonb(d) AS d FROM pg_database AS d WHERE datname = current_database()),
temporary AS (SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp_'),
sorted AS (
  SELECT id, count(*) AS count, (array_agg(relation ORDER BY relation))[:5]::regclass[] AS first FROM (
    SELECT indexrelid, unnest(indcollation) FROM pg_index WHERE indexrelid >= 16384
    UNION SELECT partrelid, unnest(partcollation) FROM pg_partitioned_table WHERE partstrat = 'r'
  ) AS keys (relation, id)
  WHERE id <> 0 AND (SELECT relpersistence <> 't' FROM pg_class WHERE oid = relation) GROUP BY id
), unlogged (path, segment, size) AS (  -- pg_relation_size() would wait for locks
  SELECT pg_relation_filepath(oid), 1, (pg_stat_file(pg_relation_filepath(oid), true)).size FROM pg_class
    WHERE oid >= 16384 AND relpersistence = 'u' AND NOT (SELECT pg_is_in_recovery())
  UNION ALL
  SELECT path, segment + 1, (pg_stat_file(path || '.' || segment, true)).size FROM unlogged WHERE size >= 1 << 30
)
SELECT json_build_object(
  'encoding', getdatabaseencoding(),
  'dead', CASE WHEN NOT pg_is_in_recovery() THEN (
    SELECT coalesce(sum(pg_stat_get_dead_tuples(oid)), 0) FROM pg_class
    WHERE oid >= 16384 AND relkind IN ('r', 'm')) END,
  'scanned', pg_relation_size('pg_index'),
  'unlogged', (SELECT coalesce(sum(size), 0) FROM unlogged),
  'filled', ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u'
    AND pg_relation_filepath(oid) IN (SELECT path FROM unlogged WHERE size > 0) ORDER BY oid LIMIT {UNLOGGED_NAMED}),
  'rebuilt', current_setting('{REBUILT_FOR}', true),
  'quoted', quote_ident(current_database()),
  'collations', ARRAY(
    SELECT json_build_object('name', format('%s.%I', collnamespace::regnamespace, collname), 'count', count,
      'first', first, 'row', CASE collprovider WHEN 'd' THEN (SELECT d FROM here) ELSE to_jsonb(c) END)
    FROM pg_collation AS c LEFT JOIN sorted ON id = c.oid
    WHERE collnamespace NOT IN (TABLE temporary) AND c.oid = ANY (ARRAY(
      SELECT 100::oid UNION SELECT id FROM sorted
      UNION SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND objid >= 16384
        AND CASE classid WHEN 'pg_class'::regclass THEN (SELECT relpersistence <> 't' FROM pg_class WHERE oid = objid)
          ELSE (pg_identify_object(classid, objid, 0)).identity !~ '(^| )pg_temp(_[0-9]+)?[.]' END
    )) ORDER BY c.oid),
  'libraries', (SELECT json_object_agg(probin, symbols) FROM (
    SELECT probin, array_agg(prosrc) AS symbols FROM pg_proc WHERE oid >= 16384 AND prolang = 13 GROUP BY 1
    UNION ALL SELECT '$libdir/plpgsql', '{{}}' FROM pg_language WHERE lanname = 'plpgsql') AS c_functions),
  'dictionaries', ARRAY(
    SELECT json_build_array(tmplname, dictinitoption) FROM pg_ts_dict AS d JOIN pg_ts_template AS t
      ON t.oid = dicttemplate AND (t.oid < 16384 OR tmplname = 'unaccent')
    WHERE d.oid >= 16384 AND dictnamespace NOT IN (TABLE temporary)),
  'extensions', CASE WHEN EXISTS (SELECT FROM pg_extension WHERE oid >= 16384) THEN ARRAY(
    SELECT json_build_array(name, installed_version, default_version) FROM pg_available_extensions
    WHERE installed_version <> default_version) ELSE '{{}}' END)
"""  # noqa: S608
"""Temporary objects do not count: any role can create them, and they end with a failover."""
_SAMPLE = """
WITH letters AS (
  SELECT n, chr(n) AS c FROM (
    SELECT generate_series(32, 126) UNION ALL
    SELECT generate_series(160, 255) WHERE getdatabaseencoding() ~ '^(UTF8|LATIN)' UNION ALL
    SELECT generate_series(low, high, step) FROM (VALUES (256, 1279, 7), (1280, 55295, 997), (127744, 129535, 257))
      AS blocks (low, high, step) WHERE getdatabaseencoding() = 'UTF8'
  ) AS numbers (n)
), words AS (
  SELECT c AS word FROM letters
  UNION ALL SELECT unnest(ARRAY['a' || c || 'b', c || 'a', '1' || c || '1']) FROM letters WHERE n < 127
  UNION ALL SELECT unnest('{{11,ab,aB,Ab,ae,af,ch,cs,cz,dz,ij,ll,lz,ss,st,vb,wb}}'::text[])
)
SELECT json_build_array({version}, left(encode(sha256(convert_to(
  string_agg(word, ' ' ORDER BY word COLLATE {name}, word COLLATE "C"), 'SQL_ASCII')), 'hex'), 12)) FROM words
"""
"""Members store and compare the digest, so the sample must never change."""
_KNOWS_VERSION = "SELECT count(*) FROM pg_available_extension_versions WHERE name = $1 AND version = $2"
_OPTION = re.compile(r"(\w+)\"? *= *E?'((?:[^']|'')*)'")
_SUFFIXES = {"dictfile": "dict", "afffile": "affix", "stopwords": "stop", "synonyms": "syn", "rules": "rules"}


@frozen
class SortOrder:
    key: str
    """equal for collations that must sort alike"""
    locale: str
    recorded_version: str
    version: str
    digest: str
    index_count: int
    """including tables that are partitioned by range"""
    first_indexes: tuple[str, ...]
    refresh: str
    """the statements that follow a REINDEX"""
    reindex: str

    @property
    def value(self) -> str:
        return f"{self.version} {self.digest}"


@frozen
class Database:
    faults: tuple[Fault, ...] = ()
    orders: tuple[SortOrder, ...] = ()
    libraries: frozenset[tuple[str, frozenset[str]]] = frozenset()
    """each with the functions that it must have"""
    search_files: frozenset[str] = frozenset()
    scanned_bytes: int = 0
    unlogged_bytes: int = 0
    unlogged_tables: tuple[str, ...] = ()
    """the first few that have pages"""
    dead_rows: int | None = None
    """an estimate, which only a primary has"""


def unusable(name: str, error: PostgresError) -> Fault | None:
    """Return the fault that an error of `examine` shows. None: the result is unknown."""
    if not error.sqlstate.startswith((*HOST_ERRORS, *GONE, *_NO_LOCALE)):
        return None
    hint = "install the missing locale and restart PostgreSQL, or correct the cause that the error names"
    return Fault("database.unusable", f"database {name}", f"database {name} cannot be used: {error}", hint, blocks=True)


def examine(logins: Logins, name: str) -> Database:
    with logins.session(name) as ask:
        needs, faults, orders = ask(_NEEDS), list[Fault](), list[SortOrder]()
        for collation in needs["collations"]:
            try:
                orders += _sort_order(ask, collation, needs)
            except PostgresError as error:
                if error.sqlstate not in _NO_LOCALE:
                    raise
                message = f"statements with collation {collation['name']} fail in database {name}: {error.lines[0]}"
                hint = "install that locale, and restart PostgreSQL"
                faults.append(Fault("collation.missing", f"collation {collation['name']}", message, hint, blocks=True))
        for extension, installed, default in needs["extensions"]:
            if _numbers(default) < _numbers(installed) and not ask(_KNOWS_VERSION, extension, installed):
                message = f"database {name} uses {extension} {installed}, but this host has only version {default}"
                hint = "update the extension's package"
                faults.append(Fault("extension.outdated", f"extension {extension}", message, hint, critical=False))
    libraries = frozenset((file, frozenset(symbols)) for file, symbols in (needs["libraries"] or {}).items())
    files = frozenset(
        f"{value}.{'ths' if template == 'thesaurus' else _SUFFIXES[option.lower()]}"
        for template, options in needs["dictionaries"]
        for option, value in _OPTION.findall(options or "")
        if value and option.lower() in _SUFFIXES
    )
    filled = tuple(f"{needs['quoted']}.{table}" for table in needs["filled"])
    return Database(
        tuple(faults), tuple(orders), libraries, files, needs["scanned"], needs["unlogged"], filled, needs["dead"]
    )


def _sort_order(ask: Ask, collation: dict[str, Any], needs: dict[str, Any]) -> list[SortOrder]:
    """Sort the sample. Return nothing for a collation that does not depend on the host."""
    name, is_default = collation["name"], "datname" in collation["row"]
    row = {re.sub("^(datloc(?=provider)|datcoll(?=version)|dat|coll)", "", k): v for k, v in collation["row"].items()}
    provider, recorded = row.get("provider", "c"), row.get("version") or ""
    locale = row.get("locale") or row.get("iculocale") or row["collate"] or ""
    if provider == "b" or (provider == "c" and locale in {"C", "POSIX"}):
        return []
    function = "pg_database_collation_actual_version" if is_default else "pg_collation_actual_version"
    actual = f"{function}({int(row['oid'])})" if "version" in row else "NULL"  # a database has none before release 15
    version, digest = ask(_SAMPLE.format(version=actual, name=name))
    parts = (provider, locale, row.get("icurules"), "version" in row, recorded, needs["encoding"], needs["rebuilt"])
    alter = f"ALTER DATABASE {needs['quoted']}"
    if recorded and recorded != version:
        refresh = f"{alter} REFRESH COLLATION VERSION" if is_default else f"ALTER COLLATION {name} REFRESH VERSION"
    else:
        refresh = f"{alter} SET {REBUILT_FOR} = '{_digest((parts, digest))}'"
    reindex = f"REINDEX DATABASE {needs['quoted']}"  # the name is required before release 16
    count, first = collation["count"] or 0, tuple(collation["first"] or ())
    return [SortOrder(_digest(parts), locale, recorded, version or "", digest, count, first, refresh, reindex)]


def _digest(value: object) -> str:
    return sha256(ascii(value).encode()).hexdigest()[:12]


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d{1,9}", version)]
