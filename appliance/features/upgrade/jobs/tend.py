"""Update the statistics, and on request the extensions, while the new version serves clients."""

from appliance.features.upgrade.jobs.pg_upgrade import JOBS
from appliance.features.upgrade.jobs.server import own_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.features.upgrade.statistics import KEPT_SINCE
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.subprocesses import stream

_SILENCE_LIMIT_S = 86400.0
"""vacuumdb prints a line for each database."""
_UPDATES = """
SELECT format('ALTER EXTENSION %I UPDATE', name) FROM pg_available_extensions JOIN pg_extension ON extname = name
WHERE installed_version <> default_version ORDER BY pg_extension.oid
"""


def tend(spec: UpgradeSpec, progress: Progress) -> None:
    server = own_server(spec)
    stages = [("--analyze-only", "-c default_statistics_target=10"), ("--analyze-only", "")]
    if spec.new.major >= KEPT_SINCE:
        stages[0] = ("--analyze-in-stages --missing-stats-only", "")
    for number, (options, settings) in enumerate(stages, 1):
        progress.phase(f"statistics, stage {number} of {len(stages)}")
        argv = [spec.new.tool("vacuumdb"), "--all", f"--jobs={max(1, JOBS // 2)}", *options.split()]
        argv.append(f"--maintenance-db={server.conninfo(settings=settings)}")
        stream(argv, progress.detail, silence_limit_s=_SILENCE_LIMIT_S)
    for database in server.databases() if spec.plan.update_extensions else ():
        progress.phase(f"extensions of database {database}")
        for statement in server.column(_UPDATES, database):
            server.ask(statement, database)
