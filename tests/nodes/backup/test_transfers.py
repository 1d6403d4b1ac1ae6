"""Parallel WAL transfers end when they should (R15, R18)."""

import os
import signal
from contextlib import suppress

import pytest

from appliance.postgres.util.process_io import title
from appliance.postgres.wal.archive_spool import adopted_workers
from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.cluster import Cluster
from tests.nodes.backup.rows import insert
from tests.nodes.backup.test_ways_back import LITTLE_WAL, lose_slot, reasons
from tests.nodes.test_missing_wal import write_and_remove_wal

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(settings={"postgresql": {"parameters": LITTLE_WAL}}) as cluster:
        for node in cluster:
            node.config["initdb"] = {"wal-segsize": "1MB"}
        backups.with_backups(cluster)
        backups.up(cluster).order("CREATE TABLE kept (n int PRIMARY KEY)")
        yield cluster


def hung_workers(cluster, primary):
    ((archiver,),) = primary.order("SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'")
    os.kill(archiver, signal.SIGSTOP)
    write_and_remove_wal(primary, 30)
    os.kill(archiver, signal.SIGCONT)
    workers = cluster.wait_until(lambda: adopted_workers(primary.postmaster, "archive-push"), 30, "workers", 0.002)
    os.kill(workers[0], signal.SIGSTOP)
    return workers


@pytest.mark.parametrize("fault", ["fence", "dead guard"])
def test_r18_the_workers_that_push_end_with_their_primary(cluster, fault):
    primary = cluster.wait_whole(LIMIT_S)
    workers = hung_workers(cluster, primary)
    os.kill(*((primary.pid, signal.SIGSTOP) if fault == "fence" else (primary.guard(), signal.SIGKILL)))
    try:
        cluster.wait_until(lambda: not any(map(title, workers)), 30, "the workers have ended")
    finally:
        primary.tell(signal.SIGCONT)
        with suppress(ProcessLookupError):
            os.kill(workers[0], signal.SIGCONT)


def test_r15_a_delayed_standby_returns_from_the_archive_to_a_busy_primary(cluster):
    primary, away = cluster.wait_whole(LIMIT_S), cluster.standbys()[0]
    run(primary, "members", "tag", away.name, "nofailover=true", "apply_delay=10s", "--yes")
    cluster.mark_logs()
    away.lose_host()
    cluster.wait_until(lambda: lose_slot(primary, away), LIMIT_S, "its WAL is removed", 1.0)
    away.start()

    def streams():
        insert(primary)
        backups.switch_wal(primary)
        return "has arrived" in reasons(away, "NoteFetching")

    cluster.wait_until(streams, 60, "it streams", 1.0)
    assert away.jobs() == []
