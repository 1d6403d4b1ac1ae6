"""The statements of --keep-current."""
# ruff: noqa: S608

from appliance.cluster.upgrade.values import SLOT_PREFIX
from appliance.postgres.config import upgrade_objects
from appliance.postgres.config.credentials import METRICS_ROLE, REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.settings import READER_ROLE
from appliance.postgres.config.upgrade_objects import DETACH, FUNCTION, MUTE, OLD_MARKS, PUBLICATION, TRIGGERS, UNMUTE

NAME, REMOVE, UNPUBLISH = upgrade_objects.NAME, upgrade_objects.REMOVE, upgrade_objects.UNPUBLISH
REPLICATED = "datallowconn AND datconnlimit <> -2 AND (NOT datistemplate OR datname = 'postgres')"
"""A connection to a template would make CREATE DATABASE fail."""
DATABASES = f"SELECT datname, '{SLOT_PREFIX}' || left(md5(datname), 16) FROM pg_database WHERE {REPLICATED} ORDER BY 1"
RELATIONS = "SELECT c.oid::regclass FROM pg_class c WHERE c.oid >= 16384"
TABLES = f"{RELATIONS} AND relkind = 'r' AND relpersistence = 'p'"
_IDENTITY = """
SELECT unnest(indkey) FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
  AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
"""
NO_IDENTITY = f"relreplident <> 'f' AND NOT EXISTS ({_IDENTITY})"
GENERATED_IDENTITY = f"""EXISTS (SELECT FROM pg_attribute
  WHERE attrelid = c.oid AND attgenerated <> '' AND (relreplident = 'f' OR attnum IN ({_IDENTITY})))"""
"""From PostgreSQL 18 on, a published table with it cannot be updated."""
_UNSAFE = f"({NO_IDENTITY} OR current_setting('server_version_num')::int >= 180000 AND {GENERATED_IDENTITY})"
PRIMARY_KEY = "SELECT unnest(indkey) FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate"
GENERATED_KEY = f"""EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''
  AND (attnum IN ({_IDENTITY}) OR relreplident = 'f' AND attnum IN ({PRIMARY_KEY})))"""
KEYLESS = f"{TABLES} AND relreplident = 'f' AND NOT EXISTS ({PRIMARY_KEY})"
_UNIQUE = """EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'u' AND NOT condeferrable
  AND conkey <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = c.oid AND attnotnull AND attgenerated = ''))"""
AMBIGUOUS = f"""{KEYLESS} AND NOT {_UNIQUE} AND EXISTS (
  SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_collation l ON l.oid = attcollation,
    coalesce(nullif(typbasetype, 0), nullif(typelem, 0), atttypid) AS base
  WHERE attrelid = c.oid AND attnum > 0 AND (NOT collisdeterministic OR NOT (typtype = 'e'
    OR base = ANY ('{{bool,int2,int4,int8,oid,text,varchar,bytea,uuid,date,time,timestamp,timestamptz}}'::regtype[])
    OR base = ANY ('{{inet,cidr,macaddr,money,bit,varbit,pg_lsn}}'::regtype[]) OR atttypid = 'name'::regtype
    OR base = ANY ('{{numeric,bpchar}}'::regtype[]) AND greatest(atttypmod, typtypmod) >= 0)))
"""
"""A subscriber changes the first equal row. In these tables that may be another one, as with 1.0 and 1.00."""
VIEWS = f"{RELATIONS} AND relkind = 'm' AND relispopulated"
UNLOGGED = f"{RELATIONS} AND relkind IN ('r', 'S') AND relpersistence = 'u'"

_MARKS = f"FROM pg_description WHERE (objoid, classoid) = ({FUNCTION}, 'pg_proc'::regclass) AND objsubid > 0"

PUBLISH = f"""
DO $do$BEGIN IF to_regnamespace('{NAME}') IS NULL THEN
  {MUTE}
  CREATE SCHEMA {NAME};
  IF NOT has_database_privilege('{REPLICATION_ROLE}', current_database(), 'CONNECT') THEN
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO {REPLICATION_ROLE}', current_database());
  END IF;
  CREATE PUBLICATION {NAME} FOR ALL TABLES;
  CREATE FUNCTION {NAME}.note_change() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
  SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $$
  DECLARE
    objects text[];
  BEGIN
    IF tg_tag IN ('REFRESH MATERIALIZED VIEW', 'REINDEX')
      OR (tg_tag, session_user, current_setting('application_name')) = ('GRANT', current_user, 'appliance') THEN
      RETURN;
    ELSIF tg_event = 'sql_drop' THEN
      objects := ARRAY(SELECT object_identity FROM pg_event_trigger_dropped_objects()
        WHERE NOT is_temporary AND original);
    ELSE
      objects := ARRAY(SELECT coalesce(object_identity, '') FROM pg_event_trigger_ddl_commands());
    END IF;
    IF NOT EXISTS (SELECT FROM unnest(objects) o WHERE o !~ '(^| on )pg_temp(_[0-9]+)?[.]') THEN
      RETURN;
    END IF;
    INSERT INTO pg_description
    SELECT {FUNCTION}, 'pg_proc'::regclass, txid_current() % 2147483647 + 1, trim(tg_tag || ' ' || objects[1])
    WHERE NOT EXISTS (SELECT {_MARKS});
    IF EXISTS ({PUBLICATION}) AND EXISTS ({TABLES} AND {_UNSAFE}) THEN
      {DETACH} ({PUBLICATION});
      IF FOUND THEN
        {MUTE}
        DROP PUBLICATION {NAME};
        {UNMUTE}
      END IF;
    END IF;
  END$$;
  CREATE EVENT TRIGGER {NAME} ON ddl_command_end EXECUTE FUNCTION {NAME}.note_change();
  CREATE EVENT TRIGGER {NAME}_drop ON sql_drop EXECUTE FUNCTION {NAME}.note_change();
  EXECUTE format('REVOKE ALL ON SCHEMA {NAME} FROM %s; REVOKE ALL ON FUNCTION {NAME}.note_change() FROM %1$s', (
    SELECT concat_ws(', ', 'PUBLIC', string_agg(DISTINCT grantee::regrole::text, ', '))
    FROM pg_default_acl, aclexplode(defaclacl) WHERE grantee NOT IN (0, to_regrole(quote_ident(user))::oid)));
  ALTER EXTENSION plpgsql ADD SCHEMA {NAME};
  ALTER EXTENSION plpgsql ADD FUNCTION {NAME}.note_change();
  INSERT INTO pg_depend SELECT own.*, 0, e.tableoid, e.oid, 0, 'e'
  FROM ({PUBLICATION} UNION {TRIGGERS}) AS own, pg_extension e WHERE extname = 'plpgsql';
  ALTER EVENT TRIGGER {NAME} ENABLE ALWAYS;
  ALTER EVENT TRIGGER {NAME}_drop ENABLE ALWAYS;
  {UNMUTE}
END IF; END$do$
"""
"""pg_dump leaves out the members of an extension. ALTER EXTENSION cannot add a publication.

A change of the schema leaves a numbered comment on the function as its mark: it takes no shared lock, and no consumer
or dump receives it. If the change could make UPDATE and DELETE fail, its own transaction drops the publication.
"""
CREATE_SLOT = """
SELECT pg_create_logical_replication_slot($1, 'pgoutput')
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)
"""
_OWN_SLOTS = f"FROM pg_replication_slots WHERE starts_with(slot_name, '{SLOT_PREFIX}')"
DROP_SLOTS = f"SELECT pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name) {_OWN_SLOTS}"
SLOTS = f"""
SELECT slot_name, active_pid, confirmed_flush_lsn, pg_current_wal_flush_lsn() {_OWN_SLOTS} AND wal_status <> 'lost'
"""
OWN_ROLES = f"('{REPLICATION_ROLE}', '{REWIND_ROLE}', '{METRICS_ROLE}', '{READER_ROLE}')"
_DATABASE_ACL = f"""CASE WHEN datacl IS NOT NULL THEN
  ARRAY(SELECT item FROM unnest(datacl) AS item WHERE NOT starts_with(item::text, '{READER_ROLE}=')) END"""
SHARED = f"""
SELECT md5(string_agg(line, ' ' ORDER BY line COLLATE "C")) FROM (
  SELECT (to_jsonb(r) - 'rolvaliduntil')::text || concat(extract(epoch FROM rolvaliduntil))
  FROM pg_authid r WHERE rolname NOT IN {OWN_ROLES}
  UNION ALL SELECT m::text FROM pg_auth_members m WHERE member::regrole::text NOT IN {OWN_ROLES}
  UNION ALL SELECT s::text FROM pg_db_role_setting s WHERE setrole::regrole::text NOT IN {OWN_ROLES}
  UNION ALL SELECT p::text FROM pg_parameter_acl p
  UNION ALL SELECT t::text FROM pg_tablespace t
  UNION ALL SELECT d::text FROM pg_shdescription d
  UNION ALL SELECT (oid, datname, datdba, datistemplate, datallowconn, datconnlimit, {_DATABASE_ACL})::text
  FROM pg_database
) AS lines (line)
"""
STANDING = f"""
SELECT coalesce(
  (SELECT 'the schema was changed by ' || left(description, 200) {_MARKS} ORDER BY objsubid LIMIT 1),
  (SELECT 'the schema was changed by ' || split_part(encode(data, 'escape'), ':', 2) {OLD_MARKS}
    ORDER BY loid LIMIT 1),
  (SELECT 'partition ' || inhrelid::regclass || ' is being detached' FROM pg_inherits WHERE inhdetachpending LIMIT 1),
  (SELECT 'a large object was created (OID ' || oid || ')' FROM pg_largeobject_metadata LIMIT 1)
), md5(concat(
  ARRAY(SELECT (oid, relowner, relispopulated) FROM pg_class
    WHERE relkind IN ('r', 'p', 'v', 'm', 'S') AND relpersistence <> 't' ORDER BY oid),
  ARRAY(SELECT (oid, nspowner) FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY oid),
  ARRAY(SELECT (oid, proowner) FROM pg_proc WHERE oid >= 16384 AND NOT pg_is_other_temp_schema(pronamespace)
    ORDER BY oid),
  ARRAY(SELECT (oid, xmin) FROM pg_event_trigger ORDER BY oid),
  ARRAY(SELECT (oid, xmin) FROM pg_publication ORDER BY oid)
))
"""
"""The digest covers what fires no event trigger: REASSIGN OWNED, and changes of the event triggers themselves."""

WRITERS = """
SELECT 'a session of ' || coalesce(usename, backend_type) || ' is still writing' FROM pg_stat_activity
WHERE backend_xid IS NOT NULL AND backend_type <> 'autovacuum worker'
UNION ALL SELECT 'a transaction is prepared' FROM pg_prepared_xacts
"""
SEQUENCES = f"{RELATIONS} AND relkind = 'S' AND relpersistence <> 't'"
HIGHEST_VALUES = """
SELECT DISTINCT seqrelid::regclass, format(
  'SELECT max(%I) FROM %s WHERE %1$I BETWEEN (SELECT last_value FROM %3$s) AND %4$s',
  attname, attrelid::regclass, seqrelid::regclass, seqmax)
FROM pg_sequence JOIN (
  SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = refclassid AND classid = 'pg_class'::regclass
  UNION SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON (classid, objid) = (d.tableoid, d.oid)
) AS used (seqrelid, attrelid, attnum) USING (seqrelid)
JOIN pg_attribute USING (attrelid, attnum)
WHERE seqincrement > 0 AND atttypid::regtype::text IN ('smallint', 'integer', 'bigint')
  AND EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indkey[0] = attnum)
"""
"""Returns each sequence with the query for the highest of its values that a column has."""
SUBSCRIPTION = f"""
SELECT FROM pg_subscription, pg_database d WHERE d.oid = subdbid AND (subname, datname) = ('{NAME}', current_database())
"""
