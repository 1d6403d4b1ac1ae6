"""Find and remove the objects of `upgrade --keep-current`, which any restored backup may contain."""
# ruff: noqa: S608

from appliance.postgres.config.credentials import REPLICATION_ROLE

MUTE = """
PERFORM set_config('appliance.unmute', concat(
  string_agg(format('ALTER EVENT TRIGGER %I ENABLE %s;', evtname,
    CASE evtenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END), ''),
  'SET LOCAL session_replication_role = ', quote_literal(current_setting('session_replication_role'))
), true) FROM pg_event_trigger WHERE evtenabled IN ('A', 'R');
EXECUTE (SELECT concat(string_agg(format('ALTER EVENT TRIGGER %I DISABLE;', evtname), ''),
  'SET LOCAL session_replication_role = replica') FROM pg_event_trigger WHERE evtenabled IN ('A', 'R'));
"""
UNMUTE = "EXECUTE current_setting('appliance.unmute');"
"""PL/pgSQL. Both belong in one transaction, so that no other session finds a trigger disabled."""
NAME = "appliance_upgrade"
"""Of the publication, the subscription, the event triggers and their schema."""
FUNCTION = f"to_regprocedure('{NAME}.note_change()')"
OLD_MARKS = f"FROM pg_largeobject WHERE pageno = 0 AND position('{NAME}:'::bytea IN data) = 1"
"""Those of release 0.3.0."""
PUBLICATION = f"SELECT tableoid, oid FROM pg_publication WHERE pubname = '{NAME}'"
TRIGGERS = f"SELECT tableoid, oid FROM pg_event_trigger WHERE evtfoid = {FUNCTION}"
DETACH = "DELETE FROM pg_depend WHERE deptype = 'e' AND (classid, objid) IN"
_UNPUBLISH = f"""
  {DETACH} ({PUBLICATION});
  {DETACH} ({TRIGGERS});
  DROP EVENT TRIGGER IF EXISTS {NAME}, {NAME}_drop;
  {MUTE}
  DROP PUBLICATION IF EXISTS {NAME};
  PERFORM lo_unlink(loid) {OLD_MARKS};
"""
UNPUBLISH = f"DO $$BEGIN IF {FUNCTION} IS NOT NULL THEN {_UNPUBLISH} {UNMUTE} END IF; END$$"
REMOVE = f"""
DO $$BEGIN IF {FUNCTION} IS NOT NULL THEN
  {_UNPUBLISH}
  {DETACH} (('pg_proc'::regclass, {FUNCTION}), ('pg_namespace'::regclass, to_regnamespace('{NAME}')));
  DROP FUNCTION {NAME}.note_change();
  BEGIN
    DROP SCHEMA {NAME};
  EXCEPTION WHEN dependent_objects_still_exist THEN NULL;  -- a migration has visited every schema
  END;
  IF (SELECT datacl IS NOT NULL FROM pg_database WHERE datname = current_database()) THEN
    EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM {REPLICATION_ROLE}', current_database());
  END IF;
  {UNMUTE}
END IF; END$$
"""
"""Removes all objects of any release from one database. It can be repeated."""
