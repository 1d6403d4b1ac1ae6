"""pgbench's rate and the failover times with the commit wait module, against a cluster without it."""

import re
from functools import partial

from tests.bench.compare import compare_clusters
from tests.bench.result import alternate, ratio
from tests.bench.tune import pgbench_output
from tests.harness.cluster import Cluster


def commit_wait(runs):
    with Cluster() as loaded, Cluster(settings={"commit_wait": "off"}) as plain:
        clusters = loaded.up(), plain.up()
        assert [each.primary().view()["sync"]["commit_wait"] for each in clusters] == [True, False]
        yield from compare_clusters(*clusters, ("postmaster-killed", "host-lost"), runs)
        for each in clusters:
            each.wait_whole()
            pgbench_output(each, "-i", "-q", "-s", "8")
        for script in ("tpcb-like", "select-only"):
            rates = alternate([partial(pgbench_rate, each, script) for each in clusters], runs)
            yield ratio(f"commit-wait-{script}", f"pgbench's rate with the module, {script}", *rates, unit="tps")


def pgbench_rate(cluster, script):
    output = pgbench_output(cluster, "-n", "-M", "prepared", "-b", script, "-c", "8", "-T", "5")
    return float(re.search(r"tps = (\S+)", output)[1])
