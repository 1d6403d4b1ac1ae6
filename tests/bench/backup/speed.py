"""Backup and restore against plain pgBackRest, on the same data, repository and configuration file.

The cluster has one node, so that no standby competes with either side for the disk.
"""

import json
import os
import shutil
import time
from collections.abc import Iterator
from datetime import datetime
from functools import partial

from tests.bench.result import Result, alternate, ratio
from tests.compatibility.releases import PREVIOUS, install
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.node import Node
from tests.harness.outsider import Outsider, as_postgres

LIMIT = 1.15
WAIT_S = 900.0
BATCH_MB, BATCH_ROWS = 16, 16 * 128 * 7
"""Seven rows fill a page."""
REPLAYED_SHARE = 0.1
SEED = f"""
    CREATE TABLE seed AS SELECT n, (SELECT string_agg(md5(n || ' ' || i), '') FROM generate_series(1, 32) i) AS body
    FROM generate_series(1, {BATCH_ROWS}) n;
    CREATE TABLE filler (LIKE seed)
"""
"""Hexadecimal text, which compresses to about half."""
_SIZE = "SELECT count(*) FROM filler"


def speed(runs: int, megabytes: int) -> Iterator[Result]:
    with Cluster(1, on_disk=True) as cluster:
        backups.with_backups(cluster)
        node = backups.up(cluster)
        node.order(SEED)
        _fill(cluster, node, megabytes)
        size = node.order("SELECT pg_size_pretty(sum(pg_database_size(oid))) FROM pg_database")[0][0]
        sides = (partial(_backup_s, cluster, node), partial(_plain_backup_s, cluster, node))
        yield ratio("backup", f"full backup of {size}, against pgbackrest backup", *alternate(sides, runs), limit=LIMIT)

        replayed_mb = _fill(cluster, node, round(megabytes * REPLAYED_SHARE))
        rows = node.order(_SIZE)
        sides = (partial(_restore_s, cluster, node, rows), partial(_plain_restore_s, cluster, node, rows))
        what = f"restore with {replayed_mb} MB of WAL, against pgbackrest restore and recovery"
        yield ratio("restore", what, *alternate(sides, runs), limit=LIMIT)


def against_release(runs: int, megabytes: int) -> Result:
    """Time the whole command `restore --to`, in this version and in the last release."""
    with Cluster(1, on_disk=True) as ours, Cluster(1, on_disk=True) as theirs:
        theirs["n1"].installation = install(PREVIOUS)
        sides = [partial(_restore_to_s, cluster, *_with_target(cluster, megabytes)) for cluster in (ours, theirs)]
        what = f"restore --to of {megabytes} MB, against {PREVIOUS.version}"
        return ratio("restore-to", what, *alternate(sides, runs), limit=1.05)


def _with_target(cluster: Cluster, megabytes: int) -> tuple[str, object]:
    """Back up that much data and add more. Return a time after that, and its row count."""
    backups.with_backups(cluster)
    node = backups.up(cluster)
    node.order(SEED)
    _fill(cluster, node, megabytes)
    _backup_s(cluster, node)
    _fill(cluster, backups.settled(cluster), round(megabytes * REPLAYED_SHARE))
    rows, moment = node.order(_SIZE), node.order("SELECT clock_timestamp()::text")[0][0]
    node.order("DROP TABLE filler")
    return moment, rows


def _restore_to_s(cluster: Cluster, moment: str, rows: object) -> float:
    began_s = _quiet(cluster, cluster["n1"])
    done = cluster["n1"].command("restore", "--to", moment, "--timeline", "1", "--yes", limit_s=WAIT_S)
    took_s = time.time() - began_s
    assert done.returncode == 0, done
    assert cluster.wait_whole(WAIT_S).order(_SIZE) == rows
    return took_s


def _fill(cluster: Cluster, node: Node, megabytes: int) -> int:
    """Add about that much data, and wait until its WAL is archived. Return the megabytes added."""
    batches = max(1, round(megabytes / BATCH_MB))
    for _ in range(batches):
        node.order("INSERT INTO filler SELECT * FROM seed")
    node.order("VACUUM (FREEZE, ANALYZE) filler")  # or autovacuum would run during a measurement
    segment = backups.switch_wal(node)
    cluster.wait_until(lambda: backups.stored(cluster.directory / "repository", segment), WAIT_S, "WAL is archived")
    return batches * BATCH_MB


def _quiet(cluster: Cluster, node: Node) -> float:
    """Finish what the previous measurement left to do, and return the time."""
    backups.settled(cluster)
    node.order("CHECKPOINT")
    os.sync()
    time.sleep(1.0)
    return time.time()


def _backup_s(cluster: Cluster, node: Node) -> float:
    began_s = _quiet(cluster, node)
    done = node.command("backup", "now", "--full", limit_s=WAIT_S)
    assert done.returncode == 0, done
    return time.time() - began_s


def _plain_backup_s(cluster: Cluster, node: Node) -> float:
    place = {"path": node.data_dir, "socket-path": node.directory / "run", "port": node.place.postgres_port}
    options = [f"--pg1-{name}={value}" for name, value in {**place, "user": "postgres"}.items()]
    stanza, began_s = backups.backups(node)["stanza"], _quiet(cluster, node)
    backups.pgbackrest(node, "backup", f"--stanza={stanza}", "--type=full", *options)
    return time.time() - began_s


def _restore_s(cluster: Cluster, node: Node, rows: object) -> float:
    """Measure until the phase `stopping`, which starts when the restored directory is promoted and synced."""
    began_s = _quiet(cluster, node)
    done = node.command("restore", "--latest", "--yes", "-o", "json", limit_s=WAIT_S)
    assert done.returncode == 0, done
    ready = next(mark["at"] for mark in json.loads(done.stdout)["marks"] if mark["phase"] == "stopping")
    assert cluster.wait_whole(WAIT_S).order(_SIZE) == rows
    return datetime.fromisoformat(ready).timestamp() - began_s


def _plain_restore_s(cluster: Cluster, node: Node, rows: object) -> float:
    """Measure until a clean shutdown after the promotion, without the time to count the rows."""
    with Outsider(cluster.directory) as server:
        stanza, began_s = backups.backups(node)["stanza"], _quiet(cluster, node)
        backups.pgbackrest(node, "restore", f"--stanza={stanza}", f"--pg1-path={server.data_dir}", "--archive-mode=off")
        (server.data_dir / "appliance.conf").write_text("")
        (hba := server.directory / "hba.conf").write_text("local all all trust\n")
        options = f"-p {server.port} -k {server.directory} -c hba_file={hba} -c listen_addresses= -c hot_standby=off"
        pg_ctl = partial(as_postgres, "pg_ctl", "-D", server.data_dir, "-l", server.directory / "log")
        pg_ctl("-o", f"{options} -c shared_buffers=128MB", "--no-wait", "start")
        pid_file = server.data_dir / "postmaster.pid"
        cluster.wait_until(lambda: "ready" in pid_file.read_text().split(), WAIT_S, "recovery has ended")
        promoted_s = time.time()
        assert server.sql(_SIZE) == rows
        counted_s = time.time()
        pg_ctl("--mode=fast", "stop")
        took_s = promoted_s - began_s + time.time() - counted_s
    shutil.rmtree(server.directory)
    return took_s
