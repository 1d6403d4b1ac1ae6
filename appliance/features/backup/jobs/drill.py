"""The drill: restore a backup beside the data directory, check it and remove it."""

import os
import time

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.features.backup import windows
from appliance.features.backup.jobs.files import restore_files
from appliance.features.backup.jobs.listing import list_repository
from appliance.features.backup.jobs.replay import PRIVATE_PORT, Replay
from appliance.features.backup.jobs.restore import remove_copy
from appliance.features.backup.jobs.specs import (
    Drill,
    Listing,
    Result,
    Site,
)
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import stream
from appliance.words import size, span

_CHECK_SILENCE_S = 6 * 3600.0
"""pg_amcheck prints nothing while it checks one large table."""


def drill(site: Site, binaries: Binaries, spec: Drill, progress: Progress) -> Result:
    """Restore the newest backup up to the end of its window, check every table and B-tree index, and remove it."""
    if not os.access(binaries.tool("pg_amcheck"), os.X_OK):
        raise PostgresError(f"{binaries.tool('pg_amcheck')} is not installed; install PostgreSQL's client and contrib")
    plan, began_s, restored_s = _newest(site, binaries, spec.listing), time.monotonic(), 0.0

    def check() -> None:
        nonlocal restored_s
        restored_s = time.monotonic() - began_s
        progress.phase("running pg_amcheck")
        server = (f"--host={site.socket_dir}", f"--port={PRIVATE_PORT}", f"--username={SUPERUSER}", "--no-password")
        argv = [binaries.tool("pg_amcheck"), *server, "--all", "--install-missing"]
        stream(argv, lambda _: None, silence_limit_s=_CHECK_SILENCE_S)

    try:
        copy, contents = restore_files(site, binaries, plan, site.drill_dir, progress)
        Replay(site, binaries, plan, copy, contents, progress).promote(plan.timeline + 1, check)
    finally:
        remove_copy(site.drill_dir)
    restored = f"backup {plan.backup.label} ({size(plan.backup.size_bytes)}) was restored in {span(restored_s)}"
    return Result(f"{restored}, and pg_amcheck found no corruption", "", restored_s, plan.backup.size_bytes)


def _newest(site: Site, binaries: Binaries, listing: Listing) -> RestorePlan:
    listed = list_repository(site, binaries, listing, commit_times=False)
    end_lsn = listed.catalog.windows[-1].end_lsn if listed.catalog.windows else 0
    return windows.resolve(listing.stanza, Target("lsn", lsn=end_lsn), listed.history, listed.catalog)
