"""`verify` against pg_checksums, a repair at two sizes, and pgbench beside a scan."""

import os
import re
import subprocess
import time
from functools import partial

from appliance.postgres.util.binaries import find
from tests.bench.result import Result, alternate, ratio
from tests.harness.cluster import Cluster
from tests.harness.memory import command_peak_mib
from tests.harness.operating import do
from tests.harness.outsider import as_postgres
from tests.nodes.integrity.damage import damage

WAIT_S = 1800.0
_TENTH = (
    "CREATE TABLE filler WITH (autovacuum_enabled = off)"
    " AS SELECT n, repeat('x', 92) FROM generate_series(1, 61 * {}) n"
)
"""As many rows in a page as pgbench_accounts has: the cost of a digest grows with them."""


def integrity(runs, megabytes):
    """Two members read at once in `verify`, so two pg_checksums do. The kernel's cache is emptied before each."""
    with Cluster(
        3, roles={"n3": "witness"}, on_disk=True, settings={"ttl": "60s", "failure_timeout": "20s"}
    ) as cluster:
        primary, standby, repairs = cluster.up()["n1"], cluster["n2"], []
        primary.order("CREATE DATABASE d0")
        primary.order(_TENTH.format((megabytes // 10 - 7) * 128), "d0")
        ((path,),) = primary.order("SELECT pg_relation_filepath('filler')", "d0")
        for first, stop in ((1, 10), (10, 100)):
            for number in range(first, stop):
                primary.order(f"CREATE DATABASE d{number} TEMPLATE d0 {'STRATEGY file_copy' * (find().major > 14)}")
            cluster.wait_until(lambda n=stop - 1: standby.order("SELECT 1", f"d{n}"), WAIT_S, "it has replayed", 1.0)
            size, peaks, seconds = f"{megabytes * stop // 10} MB", [], []
            sides = (partial(_verify_s, cluster, path, peaks, seconds), partial(_checksums_s, cluster))
            yield ratio("verify", f"verify of {size}, against pg_checksums", *alternate(sides, runs), limit=2.0)
            yield Result("verify-memory", "  peak of the command and one scan", "MiB", tuple(peaks), limit=150)
            repairs.append(seconds)
        yield ratio("repair", "repair of 20 pages, ten times the data against once", *repairs[::-1], limit=1.2)
        dsn = cluster.dsn([primary])
        subprocess.run([find().tool("pgbench"), "-iqs10", dsn], check=True, capture_output=True)
        sides = (partial(_tps, primary, dsn, scanning=True), partial(_tps, primary, dsn, scanning=False))
        shares = tuple(a / b for a, b in zip(*alternate(sides, max(3, runs)), strict=True))
        yield Result("verify-load", "pgbench during a scan at the default rate", "share", shares, goal=0.9)


def _uncached(cluster):
    os.sync()
    for path in cluster.directory.glob("n*/data/base/*/*"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return time.monotonic()


def _verify_s(cluster, path, peaks, repairs):
    for block in range(20):
        damage(cluster["n2"].data_dir / path, "flip", 7 * block)
    began_s, process = _uncached(cluster), cluster["n1"].begin("verify", "--rate", "0")
    peaks.append(command_peak_mib(cluster["n1"], process, "integrity/job"))
    ended_s = time.monotonic()
    assert "n2 has 20 damaged pages" in process.communicate()[1]
    do(cluster["n1"], "repair")
    repairs.append(time.monotonic() - ended_s)
    cluster.wait_whole(WAIT_S)
    return ended_s - began_s


def _checksums_s(cluster):
    """pg_checksums wants a stopped server, so it gets one's control file, and a link to the idle member's files."""
    for node in (node for node in cluster.data() if not (node.directory / "stopped").exists()):
        as_postgres("initdb", "--data-checksums", "--no-sync", "-D", node.directory / "stopped")
        (node.directory / "stopped/base").rename(node.directory / "unused")
        (node.directory / "stopped/base").symlink_to(node.data_dir / "base")
    began_s, argv = _uncached(cluster), [find().tool("pg_checksums"), "--check", "-D"]
    processes = [subprocess.Popen([*argv, n.directory / "stopped"], stdout=subprocess.DEVNULL) for n in cluster.data()]
    assert [process.wait(WAIT_S) for process in processes] == [0, 0]
    return time.monotonic() - began_s


def _tps(primary, dsn, *, scanning):
    """Both sides begin after a checkpoint."""
    operation = primary.post("verifications").body["id"] if scanning else primary.order("CHECKPOINT")
    time.sleep(4)
    done = subprocess.run([find().tool("pgbench"), "-nc4", "-T20", dsn], check=True, capture_output=True, text=True)
    if scanning:
        do(primary, "operations", "cancel", operation)
    return float(re.search(r"tps = ([\d.]+)", done.stdout)[1])
