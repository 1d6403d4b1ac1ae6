"""Name what an extract does not carry."""

from appliance.features.backup.jobs.notes import grouped
from appliance.features.backup.recovery.scope import Scope, oid_array
from appliance.postgres.client.database import Database
from appliance.postgres.client.unprivileged import Reader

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


def omissions(database: Database, scope: Scope, *, into: bool) -> list[str]:
    return grouped(
        database.ask(_OMITTED, oid_array(scope.filled), oid_array(scope.relations - scope.filled), str(into))
    )


def large_object_columns(database: Database, read: Reader, tables: list[str]) -> list[str]:
    refers = "SELECT FROM ONLY {} t JOIN pg_largeobject_metadata l ON l.oid = t.{} LIMIT 1"
    columns = database.ask(_OID_COLUMNS, oid_array(tables))
    return [".".join(each) for each in columns if read(refers.format(*each))]
