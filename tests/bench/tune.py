"""pgbench's rate on one node, after `appliance config tune` and with the untuned defaults."""

import re
import statistics
from functools import partial

from tests.bench.against.events import pgbench
from tests.bench.result import Result, alternate
from tests.harness.cluster import Cluster


def tune(runs, scale=100, seconds=40):
    """One run takes about two minutes. One node has the machine to itself, as a member would."""
    with Cluster(size=1, on_disk=True) as cluster:
        cluster.up()
        pgbench_output(cluster, "-i", "-q", "-I", "dtGvp", "-s", str(scale))
        untuned, tuned = alternate([partial(_measure, cluster, seconds, tuned=each) for each in (False, True)], runs)
    for at, (name, unit) in enumerate((("rate", "transactions per second"), ("WAL", "bytes per transaction"))):
        ours, theirs = ([run[at] for run in side] for side in (tuned, untuned))
        notes = f"{statistics.median(ours):.0f} against {statistics.median(theirs):.0f} {unit}"
        ratios = tuple(a / b for a, b in zip(ours, theirs, strict=True))
        yield Result(f"tune-{name.lower()}", f"pgbench's {name}, tuned against untuned", "times", ratios, notes)


def _measure(cluster, seconds, *, tuned):
    """Both sides start with empty buffers, directly after a checkpoint."""
    node = cluster["n1"]
    change = ("tune",) if tuned else ("set", "postgresql.parameters_tuned=null")
    for words in (("config", *change), ("restart", node.name)):
        done = node.command(*words, "--yes")
        assert done.returncode == 0, done
    cluster.wait_whole()
    assert (node.order("SHOW shared_buffers")[0][0] != "128MB") == tuned
    position = lambda: int(node.order("SELECT pg_current_wal_lsn() - '0/0'")[0][0])  # noqa: E731
    before, output = (
        position(),
        pgbench_output(cluster, "-n", "-M", "prepared", "-c", "8", "-j", "2", "-T", str(seconds)),
    )
    count = int(re.search(r"actually processed: (\d+)", output)[1])
    return float(re.search(r"tps = (\S+)", output)[1]), (position() - before) / count


def pgbench_output(cluster, *words):
    with pgbench(cluster, *words) as process:
        output = process.communicate()[0]
    assert process.returncode == 0, output
    return output
