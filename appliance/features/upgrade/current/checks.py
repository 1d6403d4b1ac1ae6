"""Name what logical replication would not carry back to the old version."""
# ruff: noqa: S608

from collections.abc import Iterable, Iterator

from appliance.features.upgrade.current import sql
from appliance.features.upgrade.current.contents import COMPARED_BYTES, listed
from appliance.features.upgrade.jobs.prepare import parameters_for
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.postgres.client.primary_session import reason
from appliance.postgres.util.errors import PostgresError

_CODE = "upgrade.keep_current"
_APPLIES_AS_OWNER_SINCE = 16
_TRIGGERS = "EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgenabled IN ('A', 'R'))"
_REFERENCES = "EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'f')"
_LARGE_AMBIGUOUS = f"""
SELECT t FROM (SELECT t, sum(pg_table_size(t)) OVER (ORDER BY pg_table_size(t), t) FROM ({sql.AMBIGUOUS}) AS a (t)) AS a
WHERE sum > {COMPARED_BYTES}
"""
_RECOMPUTED = """EXISTS (SELECT FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
  WHERE adrelid = c.oid AND attgenerated <> '' AND adbin::text ~ 'funcid [0-9]{5}')"""
_UNVALIDATED = """
SELECT format('%I of domain %s', conname, contypid::regtype) FROM pg_constraint WHERE contypid <> 0 AND NOT convalidated
"""
_REVOKED = """EXISTS (SELECT FROM unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}'::text[]) AS needed
  WHERE NOT has_table_privilege(relowner, c.oid, needed) AND (needed = 'SELECT' OR EXISTS (
    SELECT FROM aclexplode(relacl) WHERE privilege_type = needed)))"""
_INPUT_SETTINGS = """
SELECT DISTINCT setting FROM pg_db_role_setting, unnest(setconfig) AS setting
WHERE setting ~* '^(array_nulls=(of|[fn0])|xmloption=document)' AND setrole IN (0, to_regrole(quote_ident(user))::oid)
  AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_catalog))
"""
_HAS_CRON = """
SELECT FROM pg_extension WHERE extname = 'pg_cron' AND current_setting('shared_preload_libraries') ~ 'pg_cron'
  AND coalesce(current_setting('cron.launch_active_jobs', true), 'on') = 'on'
"""
_JOBS = "SELECT concat_ws(' ', jobid, '(' || (to_jsonb(j) ->> 'jobname') || ')') FROM cron.job j WHERE active"
_FREQUENT = "schedule ~* '^ *[*](/1)? +[*] |second|@re'"
_Rule = tuple[bool, str, str]
"""Whether the objects are only named, the query for them, and the message."""
_NOTES = (
    "a change of the schema, the roles or the databases ends the lossless rollback",
    "until --finish, no database can be dropped, renamed or copied, and wal_level stays logical afterwards",
    "after a rollback, the consumers of logical slots must resynchronize, and the WAL archive has a gap",
)


def keep_current_checks(spec: UpgradeSpec, server: Server) -> Iterator[tuple[str, bool, str]]:
    databases = server.column(sql.DATABASES)
    yield from ((_CODE, False, problem) for problem in _limits(spec, server, len(databases)))
    if spec.member != spec.plan.primary:
        return
    for database in databases:
        yield from ((_CODE, *each) for each in _named(server, database, _rules(spec)))
        with server.session(database) as ask:
            for (table,) in ask(sql.KEYLESS):
                try:
                    # The parser looks up each column's equality. A plan would run the owner's functions.
                    ask(f"PREPARE comparable AS SELECT DISTINCT 1, * FROM ONLY {table}")
                    ask("DEALLOCATE comparable")
                except PostgresError as error:
                    yield _CODE, False, f"database {database}: {table} needs a primary key: {reason(error)}"
    if others := server.column(f"SELECT datname FROM pg_database WHERE datallowconn AND NOT ({sql.REPLICATED})"):
        yield _CODE, True, f"a rollback gives up the changes in template databases: {', '.join(others)}"
    yield from ((_CODE, True, note) for note in _NOTES)
    rights = "its owner's" if spec.plan.old_major >= _APPLIES_AS_OWNER_SINCE else "a superuser's"
    applied = f"the kept member runs the functions of a table in a superuser's session, with {rights} rights"
    yield "owner.code", True, applied


def rollback_checks(server: Server) -> Iterator[tuple[bool, str]]:
    prepared = "SELECT gid FROM pg_prepared_xacts WHERE database = current_catalog AND prepared < now() - interval '5s'"
    for database in server.column(sql.DATABASES):
        yield from _named(server, database, [(False, prepared, "commit or roll back the prepared transaction {}")])


def _named(server: Server, database: str, more: Iterable[_Rule]) -> Iterator[tuple[bool, str]]:
    """Apply these rules, and those that the upgrade and its rollback share."""
    rules = [*more, (True, sql.UNLOGGED, "a rollback empties unlogged {}")]
    rules.append((True, sql.AMBIGUOUS, "clients wait while a rollback compares all rows of keyless {}"))
    recomputed = "the kept member recomputes the generated columns of {}, so their functions must be truly immutable"
    rules.append((True, f"{sql.TABLES} AND {_RECOMPUTED}", recomputed))
    with server.session(database) as ask:
        if ask(_HAS_CRON):
            stop = "suspend it for this command with cron.alter_job(JOB_ID, active := false)"
            rules.append((False, f"{_JOBS} AND {_FREQUENT}", f"pg_cron job {{}} would write during the switch; {stop}"))
            rules.append((True, f"{_JOBS} AND NOT {_FREQUENT}", "the switch fails if pg_cron job {} runs during it"))
        for ok, query, text in rules:
            if names := [row[0] for row in ask(query)]:
                yield ok, f"database {database}: {text.format(listed(names))}"


def _rules(spec: UpgradeSpec) -> Iterator[_Rule]:
    identity = "add a primary key that is not deferrable, or set REPLICA IDENTITY FULL"
    yield False, f"{sql.TABLES} AND {sql.NO_IDENTITY}", f"UPDATE and DELETE would fail on {{}}; {identity}"
    generated = sql.GENERATED_IDENTITY if spec.plan.new_major >= 18 else sql.GENERATED_KEY
    other = "use a key without one, as with REPLICA IDENTITY USING INDEX"
    yield False, f"{sql.TABLES} AND {generated}", f"the replica identity of {{}} has a generated column; {other}"
    yield False, _LARGE_AMBIGUOUS, "different rows of {} can compare as equal; add a primary key"
    yield False, _UNVALIDATED, "the kept member would check old values against constraint {}; validate or drop it"
    yield False, _INPUT_SETTINGS, "the kept member would misread values with {}; set it for the application's role only"
    without = "upgrade without --keep-current"
    if spec.plan.old_major >= 15:
        forced = f"{sql.TABLES} AND relrowsecurity AND relforcerowsecurity"
        yield False, forced, f"{{}} forces row level security; set NO FORCE ROW LEVEL SECURITY, or {without}"
    if spec.plan.old_major >= 16:
        yield False, f"{sql.TABLES} AND {_REVOKED}", "changes are applied as the owner of {}; grant it all privileges"
    yield (
        False,
        f"{sql.TABLES} AND relam <> 2",
        f"only heap tables are replicated, and not {{}}; convert them, or {without}",
    )
    fired = "the ALWAYS or REPLICA triggers of {} would fire on the kept member; make them ordinary triggers"
    yield False, f"{sql.TABLES} AND {_TRIGGERS}", fired
    large = f"large objects, such as {{}}, are not replicated; remove them, or {without}"
    yield False, "SELECT oid FROM pg_largeobject_metadata LIMIT 1", large
    missing = "SELECT 'plpgsql' EXCEPT SELECT extname FROM pg_extension"
    yield False, missing, "schema changes cannot be detected without the extension {}; create it"
    subscriptions = (
        "SELECT subname FROM pg_subscription, pg_database d WHERE d.oid = subdbid AND datname = current_catalog"
    )
    yield False, subscriptions, "subscription {} would apply its changes twice after a rollback; drop it"
    yield False, f"SELECT nspname FROM pg_namespace WHERE nspname = '{sql.NAME}'", "the schema {} exists; rename it"
    empty = f"{sql.RELATIONS} AND relkind = 'm' AND NOT relispopulated"
    yield True, empty, "the first refresh of {} ends the lossless rollback"
    referring = f"{sql.RELATIONS} AND (relkind = 'p' OR relpersistence = 'u') AND {_REFERENCES}"
    yield True, referring, "truncating a table that {} references would stop the replication"


def _limits(spec: UpgradeSpec, server: Server, count: int) -> Iterator[str]:
    if spec.member == spec.plan.kept:
        if int(server.column("SHOW max_worker_processes")[0]) <= count:
            yield f"max_worker_processes must be at least {count + 1}; raise it, and restart"
        return
    wanted = parameters_for(spec, server, spec.new)
    if wanted["wal_level"] != "logical":
        yield "wal_level must be logical; remove it from node.yml and from --set"
    if "pg_partman_bgw" in wanted.get("shared_preload_libraries", "") and wanted.get("pg_partman_bgw.dbname"):
        remedy = "suspend it with --set postgresql.parameters.pg_partman_bgw.dbname=null, or in its own file"
        yield f"pg_partman_bgw would write and create partitions as soon as the new version starts; {remedy}"
    off = "SELECT FROM pg_db_role_setting, unnest(setconfig) AS s WHERE s ~* '^event_triggers=(of|[fn0])'"
    off += f" AND setrole::regrole::text NOT IN {sql.OWN_ROLES}"
    if wanted.get("event_triggers", "").lower().startswith(("of", "f", "n", "0")) or server.ask(off):
        yield "event_triggers = off would hide schema changes; reset it for the server, its roles and its databases"
    used = int(server.column("SELECT count(*) FROM pg_replication_slots")[0])
    # A standby needs a seed and two drafts to copy a slot, and a base backup two senders.
    for name, least in (("max_replication_slots", used + 2 * count + 2), ("max_wal_senders", used + count + 2)):
        if int(wanted[name]) < least:
            yield f"{name} must be at least {least}; use --set postgresql.parameters.{name}={least}"
