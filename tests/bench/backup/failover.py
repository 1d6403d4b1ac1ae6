"""Failover with backups off, on, and on with a repository that refuses every access."""

import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.bench.events import audited, writing
from tests.bench.result import Result, alternate, ratio
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.node import Node

_FAILURES = "SELECT failed_count FROM pg_stat_archiver"


def failover(runs: int) -> Iterator[Result]:
    """Both clusters run side by side and take turns."""
    with Cluster() as without, Cluster() as backed_up:
        repository = backups.with_backups(backed_up)
        without.up()
        backups.up(backed_up)
        lose = partial(_failover_s, (without, backed_up))
        off, on, away = alternate(
            (partial(lose, without), partial(lose, backed_up), partial(lose, backed_up, repository)), runs
        )
    yield ratio("failover-backups", "failover with backups on, against off", on, off)
    yield ratio("failover-unreachable", "failover with the repository unreachable, against backups off", away, off)


def _failover_s(both: tuple[Cluster, ...], cluster: Cluster, unreachable: Path | None = None) -> float:
    """Return how long writes stop after the loss of the primary's host, which never leads Raft here."""
    for each in both:
        each.wait_whole(backups.LIMIT_S)
    primary = cluster.primary()
    cluster.lead(cluster.standbys()[0])
    if unreachable is not None:
        _block(cluster, primary, unreachable)
    time.sleep(1.0)
    with writing(cluster) as ledger:
        primary.lose_host()
        audit = audited(cluster, ledger, not_by=primary.name)
    audit.expect_no_loss()
    if unreachable is not None:
        unreachable.chmod(0o755)
        backups.switch_wal(cluster.primary())  # wakes the archiver
    primary.start()
    return audit.longest_gap_s()


def _block(cluster: Cluster, primary: Node, repository: Path) -> None:
    before = primary.order(_FAILURES)
    repository.chmod(0)
    primary.order("SELECT pg_current_xact_id()")
    backups.switch_wal(primary)
    cluster.wait_until(lambda: primary.order(_FAILURES) > before, backups.LIMIT_S, "archiving fails")
