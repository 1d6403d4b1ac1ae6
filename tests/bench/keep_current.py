"""What `upgrade postgres --keep-current` adds to the write stop, and how fast the kept member applies changes."""

import subprocess
import time
from functools import partial

from tests.bench.linked_upgrade import stop_s, with_tables
from tests.bench.result import Result, alternate, ratio
from tests.harness.upgrades import LIMIT_S, UpgradeCluster

_TRANSACTIONS = 12000


def keep_current(runs):
    rollbacks, rates = [], []

    def measure(*options):
        with UpgradeCluster(16, 17) as cluster:
            _pgbench(with_tables(cluster.up()), "-iq")
            cluster["n1"].sql("ALTER TABLE pgbench_history REPLICA IDENTITY FULL")
            seconds = stop_s(cluster, partial(cluster.upgrade, *options))
            if options:
                rates.append(_rate(cluster))
                cluster["n1"].sql("TRUNCATE ledger")
                rollbacks.append(stop_s(cluster, partial(cluster.run, "--rollback")))
            return seconds

    current, plain = alternate((partial(measure, "--keep-current"), measure), runs)
    yield ratio("keep-current", "write stop with --keep-current, against without", current, plain, 1.2)
    yield ratio("keep-current-rollback", "write stop of the rollback, against the upgrade", rollbacks, current, 1.0)
    yield Result("keep-current-rate", "pgbench transactions that one database's subscriber applies", "/s", tuple(rates))


def _pgbench(cluster, *words):
    subprocess.run([cluster.new.tool("pgbench"), *words, cluster.dsn([cluster["n1"]])], check=True, capture_output=True)


def _rate(cluster):
    """A lock holds the subscriber back until there is a backlog."""
    with cluster.on_kept("n3") as kept:
        with kept.transaction():
            kept.execute("LOCK pgbench_accounts")
            _pgbench(cluster, "-nN", "-Mprepared", "-c4", f"-t{_TRANSACTIONS // 4}")
        began_s, count = time.monotonic(), "SELECT count(*) FROM pgbench_history"
        cluster.wait_until(lambda: kept.execute(count).fetchone() == (_TRANSACTIONS,), LIMIT_S, "all are applied", 0.05)
        return _TRANSACTIONS / (time.monotonic() - began_s)
