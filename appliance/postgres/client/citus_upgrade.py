"""The statements that carry Citus' metadata through pg_upgrade. Each is one transaction, and can be repeated.

Citus' two functions drop and create an aggregate that array_agg() needs. That is unnecessary from PostgreSQL 14 on, so
the aggregate is renamed meanwhile. The old version then still works after a failed upgrade or a rollback.
"""

_MARK = "saved by pg-appliance for a major upgrade"
_SAVED = f"""
SELECT oid FROM pg_class WHERE starts_with(relname, 'pg_dist_') AND obj_description(oid, 'pg_class') = '{_MARK}'
"""  # noqa: S608
_LOCALLY = "SET LOCAL citus.enable_ddl_propagation = off; SET LOCAL citus.use_citus_managed_tables = off;"
_HIDE = "ALTER AGGREGATE pg_catalog.array_cat_agg(anycompatiblearray) RENAME TO appliance_array_cat_agg;"
_SHOW = "ALTER AGGREGATE pg_catalog.appliance_array_cat_agg(anycompatiblearray) RENAME TO array_cat_agg;"
_DROP = f"FOR saved IN {_SAVED} LOOP {_LOCALLY} EXECUTE format('DROP TABLE %s', saved); END LOOP;"

SAVE = f"""
DO $$DECLARE saved regclass; BEGIN
  {_LOCALLY} {_DROP} {_HIDE}
  PERFORM pg_catalog.citus_prepare_pg_upgrade();
  {_SHOW}
  FOR saved IN SELECT oid FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace
    AND starts_with(relname, 'pg_dist_') AND xmin = pg_current_xact_id()::xid
  LOOP
    EXECUTE format('COMMENT ON TABLE %s IS %L', saved, '{_MARK}');
  END LOOP;
END$$
"""  # noqa: S608
LOAD = f"""
DO $$BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_dist_local_group) THEN
  {_LOCALLY} {_HIDE}
  PERFORM pg_catalog.citus_finish_pg_upgrade();
  {_LOCALLY}
  ALTER EXTENSION citus DROP AGGREGATE pg_catalog.array_cat_agg(anycompatiblearray);
  DROP AGGREGATE pg_catalog.array_cat_agg(anycompatiblearray);
  {_SHOW}
END IF; END$$
"""
DISCARD = f"""
DO $$DECLARE saved regclass; BEGIN IF EXISTS (SELECT FROM pg_catalog.pg_dist_local_group) THEN {_DROP} END IF; END$$
"""
