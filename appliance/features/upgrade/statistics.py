"""Gather planner statistics after pg_upgrade, in the stages of `vacuumdb --analyze-in-stages`."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial

from appliance.features.upgrade.jobs.pg_upgrade import JOBS
from appliance.features.upgrade.jobs.server import Server
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.parallel import in_parallel

KEPT_SINCE = 18
"""From this version on, pg_upgrade keeps most statistics."""
_MINIMAL = "-c default_statistics_target=1 -c vacuum_cost_delay=0 -c statement_timeout=60s"
_LIMIT_S = 65.0
_BATCH = 20
_TABLES = """
SELECT oid::regclass FROM pg_class
WHERE oid >= 16384 AND relpersistence <> 't'
  AND (relkind = 'p' OR (relkind IN ('r', 'm') AND pg_relation_size(oid) > 0))
ORDER BY pg_relation_size(oid) DESC
"""


def analyze_minimally(server: Server, stopped: Callable[[], bool]) -> None:
    """Run the first stage, largest tables first. Clients wait for it, so it skips catalogs and empty tables."""

    def analyze(database: str, tables: Sequence[str]) -> None:
        batches = (tables[first : first + _BATCH] for first in range(0, len(tables), _BATCH))
        with closing(
            SqlConnection.connect(server.conninfo(database, _MINIMAL), time.monotonic() + _LIMIT_S)
        ) as session:

            def fails(*names: str) -> bool:
                try:
                    session.ask(f"ANALYZE {', '.join(names)}", (), time.monotonic() + _LIMIT_S)
                except PostgresUnreachable:
                    raise
                except PostgresError:  # the full ANALYZE names the table
                    return True
                return False

            for name in (name for batch in batches if not stopped() and fails(*batch) for name in batch):
                if not stopped():
                    fails(name)

    tables = {database: server.column(_TABLES, database) for database in server.databases()}
    shares = ((database, names[job::JOBS]) for database, names in tables.items() for job in range(JOBS))
    in_parallel((partial(analyze, database, names) for database, names in shares if names), JOBS)
