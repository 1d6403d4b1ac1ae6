"""Update the statistics, and on request the extensions, while the new version serves clients."""

from collections.abc import Callable, Iterator

from appliance.features.upgrade.current.contents import listed
from appliance.features.upgrade.jobs.pg_upgrade import JOBS
from appliance.features.upgrade.jobs.server import Server, own_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.features.upgrade.jobs.user_code import Ask
from appliance.features.upgrade.statistics import KEPT_SINCE
from appliance.postgres.client.long_statement import backends
from appliance.postgres.client.primary_session import reason
from appliance.postgres.client.search_path import use_trusted_path
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import stream

_ONLY_SINCE = 18
"""Before this version, ANALYZE of a partitioned table always includes all levels below it."""
_PARTITIONED = "SELECT oid::regclass, relispartition FROM pg_class WHERE relkind = 'p' AND relpersistence <> 't'"
_TABLES = "SELECT 'ANALYZE ' || oid::regclass FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence <> 't'"
_USUAL_PATH = """
SELECT set_config('search_path', concat_ws(',', 'pg_catalog', (
  SELECT substr(setting, 13)
  FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
  WHERE datname = current_catalog AND setrole = 0 AND starts_with(setting, 'search_path=')), '"$user", public'), false)
"""
"""Only for ANALYZE, which runs the functions of an index as its owner. They may need this path."""
_EVENT_TRIGGERS = "SELECT set_config(name, 'on', false) FROM pg_settings WHERE name = 'event_triggers'"
_UPDATES = """
SELECT format('ALTER EXTENSION %I UPDATE', name) FROM pg_available_extensions JOIN pg_extension ON extname = name
WHERE installed_version <> default_version ORDER BY pg_extension.oid
"""


def tend(spec: UpgradeSpec, progress: Progress) -> None:
    server, failed = own_server(spec), list[str]()
    stages = [("--analyze-only", "-c default_statistics_target=10"), ("--analyze-only", "")]
    if spec.new.major >= KEPT_SINCE:
        stages[0] = ("--analyze-in-stages --missing-stats-only", "")
    for number, (options, settings) in enumerate(stages, 1):
        progress.phase(f"statistics, stage {number} of {len(stages)}")
        argv = [spec.new.tool("vacuumdb"), "--all", f"--jobs={max(1, JOBS // 2)}", *options.split()]
        argv.append(f"--maintenance-db={server.conninfo(settings=settings)}")
        try:
            stream(argv, progress.detail, Stall(lambda: backends(server.conninfo(), "vacuumdb")))
        except PostgresError:  # it stops at the first table that fails
            failed += _run_each(server, _TABLES, lambda ask: ask(_USUAL_PATH))
            break
    progress.phase("statistics of partitioned tables")
    if failures := list(analyze_partitioned(server)):
        progress.note(f"{len(failures)} partitioned tables still need ANALYZE; the first is {failures[0]}")
    if spec.plan.update_extensions:
        progress.phase("extensions")
        failed += update_extensions(server)
    if failed:
        raise PostgresError(f"all statements succeeded except {listed(failed)}")


def update_extensions(server: Server) -> Iterator[str]:
    return _run_each(server, _UPDATES, use_trusted_path)


def _run_each(server: Server, query: str, set_path: Callable[[Ask], object]) -> Iterator[str]:
    """Run the statements that the query returns in each database, and yield each failure."""
    for database in server.databases():
        with server.session(database) as ask:
            statements = ask(query)
            ask(_EVENT_TRIGGERS)
            set_path(ask)
            for (statement,) in statements:
                try:
                    ask(statement)
                except PostgresUnreachable:
                    raise
                except PostgresError as error:
                    yield f"{statement} in database {database} ({reason(error):.150})"


def analyze_partitioned(server: Server) -> Iterator[str]:
    """Analyze the parents, which vacuumdb and autovacuum skip. Yield each failure, as of a foreign partition."""
    only = "ONLY" if server.major >= _ONLY_SINCE else ""
    for database in server.databases():
        for table in (name for name, nested in server.ask(_PARTITIONED, database) if only or nested == "f"):
            with server.session(database) as ask:
                try:
                    ask(f"ANALYZE {only} {table}")
                except PostgresError as error:
                    yield f"{table} in database {database}: {error}"
