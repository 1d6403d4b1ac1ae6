"""Name what logical replication would not carry back to the old version."""
# ruff: noqa: S608

from collections.abc import Iterator

from appliance.features.upgrade.current import sql
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.postgres.client.primary_session import reason
from appliance.postgres.config.settings import effective
from appliance.postgres.util.errors import PostgresError

_CODE = "upgrade.keep_current"
_SHOWN = 5
_TRIGGERS = "EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgenabled IN ('A', 'R'))"
_REFERENCES = "EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'f')"
_HAS_KEY = "EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)"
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
        for ok, query, text in _rules(spec):
            if names := server.column(query, database):
                more = f" and {len(names) - _SHOWN} more" * (len(names) > _SHOWN)
                yield _CODE, ok, f"database {database}: {text.format(', '.join(names[:_SHOWN]) + more)}"
        for table in server.column(f"{sql.TABLES} AND relreplident = 'f' AND NOT {_HAS_KEY}", database):
            try:
                server.ask(f"SELECT DISTINCT * FROM {table} LIMIT 0", database)
            except PostgresError as error:
                yield _CODE, False, f"database {database}: {table} needs a primary key: {reason(error)}"
    if others := server.column(f"SELECT datname FROM pg_database WHERE datallowconn AND NOT ({sql.REPLICATED})"):
        yield _CODE, True, f"a rollback gives up the changes in template databases: {', '.join(others)}"
    yield from ((_CODE, True, note) for note in _NOTES)


def _rules(spec: UpgradeSpec) -> Iterator[tuple[bool, str, str]]:
    identity = "add a primary key, or set REPLICA IDENTITY FULL"
    yield False, f"{sql.TABLES} AND {sql.NO_IDENTITY}", f"UPDATE and DELETE would fail on {{}}; {identity}"
    if spec.plan.new_major >= 18:
        yield False, f"{sql.TABLES} AND {sql.GENERATED_IDENTITY}", "the replica identity of {} has a generated column"
    if spec.plan.old_major >= 15:
        yield False, f"{sql.TABLES} AND relrowsecurity AND relforcerowsecurity", "{} forces row level security"
    yield False, f"{sql.TABLES} AND relam <> 2", "only heap tables are replicated, and not {}"
    yield False, f"{sql.TABLES} AND {_TRIGGERS}", "the ALWAYS or REPLICA triggers of {} would fire on the kept member"
    yield False, "SELECT oid FROM pg_largeobject_metadata LIMIT 1", "large objects, such as {}, are not replicated"
    subscriptions = (
        "SELECT subname FROM pg_subscription, pg_database d WHERE d.oid = subdbid AND datname = current_catalog"
    )
    yield False, subscriptions, "subscription {} would apply its changes twice after a rollback; drop it"
    yield False, f"SELECT nspname FROM pg_namespace WHERE nspname = '{sql.NAME}'", "the schema {} exists; rename it"
    yield True, f"{sql.RELATIONS} AND relkind = 'r' AND relpersistence = 'u'", "a rollback empties unlogged {}"
    yield True, sql.VIEWS, "a rollback refreshes {} after clients have connected"
    referring = f"{sql.RELATIONS} AND relkind = 'p' AND {_REFERENCES}"
    yield True, referring, "truncating a table that partitioned {} references would stop the replication"


def _limits(spec: UpgradeSpec, server: Server, count: int) -> Iterator[str]:
    if spec.member == spec.plan.kept:
        if int(server.column("SHOW max_worker_processes")[0]) <= count:
            yield f"max_worker_processes must be at least {count + 1}; raise it, and restart"
        return
    wanted = effective(spec.settings, spec.data_dir)
    if wanted["wal_level"] != "logical":
        yield "wal_level must be logical; remove it from node.yml and from --set"
    used = int(server.column("SELECT count(*) FROM pg_replication_slots")[0])
    # A standby needs a seed and two drafts to copy a slot, and a base backup two senders.
    for name, least in (("max_replication_slots", used + 2 * count + 2), ("max_wal_senders", used + count + 2)):
        if int(wanted[name]) < least:
            yield f"{name} must be at least {least}; use --set postgresql.parameters.{name}={least}"
