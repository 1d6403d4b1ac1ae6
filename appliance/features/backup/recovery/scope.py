"""Find the objects that an extract takes, and name those that it leaves out.

An object is identified by its catalog's OID and its own.
"""

import difflib
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from appliance.cluster.pg_syntax import unquoted
from appliance.features.backup.jobs.notes import grouped
from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.client.unprivileged import Reader
from appliance.postgres.util.errors import PostgresError

_RELATION, _FUNCTION, _EXTENSION = "1259 ", "1255 ", "3079 "
_NAME = r'"(?:[^"\n]|"")+"|\w+|[-+*/<>=~!@#%^&|`?]+'
_QUALIFIED = re.compile(rf"(?:({_NAME})\.)?({_NAME})")
_TABLES = """
    SELECT c.oid, format('%I.%I', nspname, relname), relname, nspname || '.' || relname, quote_ident(relname)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind = ANY ($1::"char"[]) AND relpersistence <> 't' AND c.oid >= 16384
"""
_WITH_CHILDREN = """
    WITH RECURSIVE chosen(oid) AS (
        SELECT unnest($1::oid[]) UNION SELECT inhrelid FROM pg_inherits, chosen WHERE inhparent = oid
    )
    SELECT oid, oid::regclass, CASE
        WHEN relkind = 'S' THEN 'is a sequence; name a table that uses it, or omit --table'
        WHEN relkind = 'v' THEN 'is a view, which stores no rows; name its tables, or omit --table'
        WHEN relpersistence = 'u' THEN 'is unlogged, so no backup has its rows; ' || fix
        WHEN relkind = 'f' THEN 'is a foreign table, so no backup has its rows; ' || fix
        WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
            THEN 'belongs to an extension; read it with `appliance backup open` and the same target'
        WHEN relkind = 'm' AND NOT $2 THEN 'is a materialized view, whose rows no dump file can hold; use --into' END
    FROM chosen JOIN pg_class c USING (oid), LATERAL (SELECT CASE WHEN oid = ANY ($1::oid[])
        THEN 'omit --table to get its definition' ELSE 'name the other children of its parent, or omit --table' END
    ) AS hint (fix) WHERE relpersistence <> 't' ORDER BY 1
"""
_NEEDS = """
    SELECT classid || ' ' || objid, refclassid || ' ' || refobjid FROM pg_depend
    WHERE objid >= 16384 AND (refobjid >= 16384 OR refclassid = 'pg_namespace'::regclass)
    UNION SELECT refclassid || ' ' || refobjid, classid || ' ' || objid FROM pg_depend
    WHERE refobjid >= 16384 AND deptype IN ('a', 'i') AND CASE classid::regclass::text
        WHEN 'pg_class' THEN (SELECT relkind NOT IN ('r', 'p', 'f') FROM pg_class WHERE oid = objid)
        WHEN 'pg_constraint' THEN (SELECT contype NOT IN ('f', 't') FROM pg_constraint WHERE oid = objid)
        WHEN 'pg_rewrite' THEN deptype = 'i'
        ELSE classid::regclass::text IN ('pg_attrdef', 'pg_statistic_ext', 'pg_policy', 'pg_amop', 'pg_amproc') END
    UNION SELECT '1247 ' || greatest(castsource, casttarget), tableoid || ' ' || oid FROM pg_cast WHERE oid >= 16384
    UNION SELECT '1247 ' || greatest(oprleft, oprright), tableoid || ' ' || oid FROM pg_operator WHERE oid >= 16384
    UNION SELECT '1255 ' || castfunc, tableoid || ' ' || oid FROM pg_cast WHERE oid >= 16384
"""
_READS = """
    SELECT '1259 ' || inhparent, '1259 ' || inhrelid FROM pg_inherits
    UNION SELECT '3079 ' || oid, '1259 ' || unnest(extconfig) FROM pg_extension
    UNION SELECT reader, '1259 ' || refobjid FROM pg_depend JOIN (
        SELECT tableoid, oid, '1259 ' || polrelid FROM pg_policy
        UNION ALL SELECT tableoid, oid, '1255 ' || oid FROM pg_proc WHERE oid >= 16384
        UNION ALL SELECT r.tableoid, r.oid, '1259 ' || ev_class FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
        WHERE relkind = 'v' AND ev_type = '1'
    ) AS readers (classid, objid, reader) USING (classid, objid) WHERE refclassid = 1259 AND refobjid >= 16384
"""
_BODIES = """
    SELECT '1255 ' || p.oid, nspname, prosrc FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE p.oid >= 16384 AND prolang > 13
        AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))
    UNION ALL SELECT '2604 ' || d.oid, nspname, found[1]
    FROM pg_attrdef d JOIN pg_class c ON c.oid = adrelid JOIN pg_namespace n ON n.oid = relnamespace,
        regexp_matches(pg_get_expr(adbin, adrelid), $$'([^']+)'::text[)]::regclass$$, 'g') found
    WHERE relpersistence <> 't'
"""
_NAMED = """
    SELECT class || ' ' || id, nspname, name FROM (
        SELECT tableoid, oid, relnamespace, relname FROM pg_class WHERE relkind NOT IN ('i', 'I', 't')
        UNION ALL SELECT tableoid, oid, pronamespace, proname FROM pg_proc
        UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
        UNION ALL SELECT tableoid, oid, collnamespace, collname FROM pg_collation
        UNION ALL SELECT tableoid, oid, cfgnamespace, cfgname FROM pg_ts_config
        UNION ALL SELECT tableoid, oid, dictnamespace, dictname FROM pg_ts_dict
        UNION ALL SELECT tableoid, oid, oprnamespace, oprname FROM pg_operator
        WHERE greatest(oprleft, oprright) < 16384
    ) AS named (class, id, schema, name) JOIN pg_namespace n ON n.oid = schema
    WHERE id >= 16384 AND nspname !~ '^pg_temp'
"""
_NAMING_COLUMNS = """
    SELECT format('SELECT DISTINCT ''%s '' || u.id FROM ONLY %3$s t, unnest(ARRAY[t.%2$I]::oid[]) u (id)'
        ' WHERE u.id >= 16384',
        catalog::regclass::oid, attname, attrelid::regclass)
    FROM pg_attribute JOIN (VALUES ('regclass', 'pg_class'), ('regtype', 'pg_type'), ('regproc', 'pg_proc'),
        ('regprocedure', 'pg_proc'), ('regnamespace', 'pg_namespace'), ('regconfig', 'pg_ts_config'),
        ('regdictionary', 'pg_ts_dict'), ('regcollation', 'pg_collation'), ('regoperator', 'pg_operator')
    ) AS types (type, catalog) ON atttypid IN (type::regtype, (type || '[]')::regtype)
    JOIN pg_class c ON c.oid = attrelid
    WHERE attrelid = ANY ($1::oid[]) AND relispopulated
"""
"""Their values are dumped as names, which must exist for the load."""
_OMITTED = """
    WITH given AS (SELECT $1::oid[] = '{}' AS whole, $3::bool AS loads), taken AS (
        SELECT c.*, oid::regclass::text AS name FROM pg_class c, given
        WHERE oid >= 16384 AND relpersistence <> 't' AND (whole OR oid IN (SELECT unnest($1::oid[])))
    )
    SELECT omitted.* FROM given, LATERAL (
        SELECT 'materialized views that pg_restore computes again (--into keeps their rows)', name FROM taken
        WHERE relkind = 'm' AND relispopulated AND NOT loads
        UNION ALL SELECT 'extensions left out, which only one database can have', 'pg_cron (cron.job)'
        FROM pg_extension WHERE extname = 'pg_cron' AND whole AND loads
        UNION ALL SELECT 'unlogged tables, which are empty', name FROM taken
        WHERE (relkind, relpersistence) = ('r', 'u')
        UNION ALL SELECT 'unlogged sequences, which start again', name FROM taken
        WHERE (relkind, relpersistence) = ('S', 'u')
        UNION ALL SELECT 'foreign tables, whose rows are in no backup', name FROM taken WHERE relkind = 'f'
        UNION ALL SELECT 'created without their other rows', oid::regclass::text FROM pg_class c
        WHERE oid IN (SELECT unnest($2::oid[])) AND relkind IN ('r', 'p', 'm')
        UNION ALL SELECT 'subscriptions left out', subname::text FROM pg_subscription JOIN pg_database d
        ON d.oid = subdbid WHERE datname = current_database() AND whole
        UNION ALL SELECT 'publications left out', pubname::text FROM pg_publication WHERE whole AND loads
        UNION ALL SELECT 'invalid indexes left out', i.oid::regclass::text FROM pg_index
        JOIN taken t ON t.oid = indrelid JOIN pg_class i ON i.oid = indexrelid WHERE NOT indisvalid AND i.relkind = 'i'
        UNION ALL SELECT 'tables whose inherited columns move to the front', name FROM taken t
        WHERE relkind = 'r' AND NOT relispartition AND (
            SELECT array_agg(attnum ORDER BY attnum) <> array_agg(attnum ORDER BY (
                SELECT min(ARRAY[inhseqno, p.attnum]) FROM pg_inherits JOIN pg_attribute p ON p.attrelid = inhparent
                WHERE inhrelid = a.attrelid AND p.attname = a.attname), attnum)
            FROM pg_attribute a WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped)
        UNION ALL SELECT 'moved to the default tablespace', name FROM taken
        WHERE reltablespace <> 0 AND loads AND relnamespace <> 'pg_toast'::regnamespace
        UNION ALL SELECT kind || ' left out', part::text FROM taken JOIN (
            SELECT 'foreign keys', conname, conrelid FROM pg_constraint WHERE contype = 'f'
            UNION ALL SELECT 'triggers', tgname, tgrelid FROM pg_trigger WHERE NOT tgisinternal
            UNION ALL SELECT 'rules', rulename, ev_class FROM pg_rewrite WHERE ev_type <> '1'
        ) AS parts (kind, part, oid) USING (oid) WHERE loads AND NOT whole
    ) omitted
"""
_OID_COLUMNS = """
    SELECT attrelid::regclass, quote_ident(attname) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
    WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 AND 'oid'::regtype IN (t.oid, typbasetype)
"""


@frozen
class Scope:
    """Empty for a whole database."""

    objects: frozenset[str] = frozenset()
    filled: frozenset[str] = frozenset()
    """the OIDs of the relations that come with their rows"""

    @property
    def relations(self) -> set[str]:
        return _relations(self.objects)


def oid_array(oids: Iterable[str]) -> str:
    return f"{{{','.join(oids)}}}"


def chosen_tables(database: Database, names: Sequence[str], *, into: bool) -> list[str]:
    """Return the OIDs of the tables and of their partitions and children. A table wins over a view of its name."""
    tables, others = (database.ask(_TABLES, kinds) if names else [] for kinds in ("{r,p}", "{m,v,f,S}"))
    oids = (table_oid(name, tables if any(name in row[1:] for row in tables) else tables + others) for name in names)
    found = database.ask(_WITH_CHILDREN, oid_array(oids), str(into))
    if unusable := next((f"table {name} {problem}" for _, name, problem in found if problem), None):
        raise PostgresError(unusable)
    return [row[0] for row in found]


def scope_of(database: Database, read: Reader, tables: Sequence[str]) -> Scope:
    """Add what the tables depend on, and the rows that their policies and functions read."""
    if not tables:
        return Scope()
    mentions = list(_mentions(database))
    needs, reads = (graph_of([*database.ask(sql), *mentions]) for sql in (_NEEDS, _READS))
    filled = {_RELATION + oid for oid in tables}
    queries = database.column(_NAMING_COLUMNS, oid_array(tables))
    named = {each for sql in queries for (each,) in read(sql)}
    while True:
        objects = reachable(needs, filled | named)
        more = reachable(reads, filled | {each for each in objects if each.startswith((_FUNCTION, _EXTENSION))})
        if more == filled:
            return Scope(frozenset(objects), frozenset(_relations(filled)))
        filled = more


def names_in(source: str) -> set[tuple[str, str]]:
    """Return all that could be a name, with its qualifier. Strings count too, since they may be executed."""

    def plain(name: str) -> str:
        return unquoted(name) if name.startswith('"') else name.encode().lower().decode()

    return {(plain(schema), plain(name)) for schema, name in _QUALIFIED.findall(source)}


def _mentions(database: Database) -> Iterator[tuple[str, str]]:
    """PostgreSQL records no dependencies for a function whose body is a string, or for `nextval('name'::text)`."""
    named = defaultdict[str, dict[str, list[str]]](dict)
    for identity, schema, name in database.ask(_NAMED):
        named[name].setdefault(schema, []).append(identity)
    for function, home, source in database.ask(_BODIES):
        for qualifier, name in names_in(source):
            places = named.get(name, {})
            for schema in places.keys() & {qualifier} or places.keys() & {home, "public"} or places:
                yield from ((function, each) for each in places[schema])


def graph_of(edges: Iterable[Sequence[str]]) -> dict[str, list[str]]:
    graph = defaultdict[str, list[str]](list)
    for source, target in edges:
        graph[source].append(target)
    return graph


def reachable(graph: Mapping[str, Sequence[str]], start: set[str]) -> set[str]:
    found, new = set(start), start
    while new := {target for source in new for target in graph.get(source, ())} - found:
        found |= new
    return found


def _relations(objects: Iterable[str]) -> set[str]:
    return {each.removeprefix(_RELATION) for each in objects if each.startswith(_RELATION)}


def table_oid(name: str, known: Sequence[Sequence[str]]) -> str:
    """Find a table by its name as typed or as PostgreSQL quotes it. Each row has the OID, and then the spellings."""
    found = [row for row in known if row[1] == name] or [row for row in known if name in row[2:]]
    if len(found) > 1:
        raise PostgresError(f"table {name!r} is ambiguous; name one of {', '.join(row[1] for row in found[:10])}")
    if not found:
        spellings = {each.casefold(): row[1] for row in known for each in row[1:]}
        near = difflib.get_close_matches(name.casefold(), spellings, n=1)
        hint = f"did you mean {spellings[near[0]]}?" if near else "check the target with `appliance backup find`"
        raise PostgresError(f"table {name!r} does not exist at the target; {hint}")
    return found[0][0]


def omissions(database: Database, scope: Scope, *, into: bool) -> list[str]:
    """Name what an extract does not carry."""
    return grouped(
        database.ask(_OMITTED, oid_array(scope.filled), oid_array(scope.relations - scope.filled), str(into))
    )


def large_object_columns(database: Database, read: Reader, tables: list[str]) -> list[str]:
    refers = "SELECT FROM ONLY {} t JOIN pg_largeobject_metadata l ON l.oid = t.{} LIMIT 1"
    columns = database.ask(_OID_COLUMNS, oid_array(tables))
    return [".".join(each) for each in columns if read(refers.format(*each))]
