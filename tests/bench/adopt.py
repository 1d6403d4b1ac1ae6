"""The write stop of an adoption, against a switchover by the Patroni that is being adopted."""

import time
from collections.abc import Iterator

from tests.bench.result import Result, ratio
from tests.harness.old_clusters import PatroniCluster, Writers


def adopt(runs: int, megabytes: int, mode: str) -> Iterator[Result]:
    """Each run builds a new cluster, once with almost no data and once with `megabytes`."""
    for size in (0, megabytes):
        ours, theirs = zip(*(_stops_s(size, mode) for _ in range(runs)), strict=True)
        yield ratio(f"adopt-{size}", f"adoption with {size} MB, against Patroni's switchover", ours, theirs, 1.0)


def _stops_s(megabytes: int, mode: str) -> tuple[float, float]:
    with PatroniCluster(on_disk=True) as cluster:
        primary = cluster.build(synchronous_mode={"on": True, "off": False}.get(mode, mode)).primary()
        primary.sql("CREATE TABLE ballast (filler char(1000))")
        for _ in range(0, megabytes, 16):
            primary.sql("INSERT INTO ballast SELECT '' FROM generate_series(1, 14336)")
        for node in cluster.in_order():
            node.order("CHECKPOINT")
        cluster.plan().watch()
        theirs = _gap_s(cluster, cluster.switch_over)
        return _gap_s(cluster, lambda: (cluster.release(), cluster.adopt(), cluster.wait_whole())), theirs


def _gap_s(cluster: PatroniCluster, event) -> float:
    with Writers(cluster) as writers:
        time.sleep(1.0)
        event()
        writers.wait_for_writes(30)
        audit = writers.audit(cluster.primary())
    audit.expect_no_loss()
    return audit.longest_gap_s()
