"""How much a delta rebuild reads from the repository, as a share of the full backup.

A file counts in full if its access time has changed, so a bundle that is read in part is overrated.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from tests.bench.result import Result
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.node import Node

TABLES, ROWS_PER_MB, WAIT_S = 100, 128 * 7, 3600.0
_SEED = f"""
    CREATE TABLE seed AS SELECT n, (SELECT string_agg(md5(n || ' ' || i), '') FROM generate_series(1, 32) i) AS body
    FROM generate_series(1, {8 * ROWS_PER_MB}) n
"""


def rebuild(megabytes: int) -> Iterator[Result]:
    with Cluster(2, on_disk=True) as cluster:
        repository = backups.with_backups(cluster)
        primary = backups.up(cluster)
        primary.order(_SEED)
        for table in range(TABLES):
            _write(primary, table, megabytes)
        _run(primary, "backup", "now", "--full")
        full_bytes = sum(file.stat().st_size for file in _files(max(repository.glob("backup/*/*F"))))
        # Replay does not reproduce every hint bit, so equal rows do not make equal files.
        share = 100 * _rebuild_bytes(cluster, repository) / full_bytes
        yield Result("rebuild-streamed", f"rebuild of {megabytes} MB that arrived by streaming reads", "%", (share,))
        _write(primary, 0, megabytes)
        share = 100 * _rebuild_bytes(cluster, repository) / full_bytes
        what = f"rebuild of {megabytes} MB with 1% of the files changed reads"
        yield Result("rebuild", what, "%", (share,), f"of a full backup of {full_bytes >> 20} MiB, with WAL", 5.0)


def _write(primary: Node, table: int, megabytes: int) -> None:
    primary.order(f"DROP TABLE IF EXISTS t{table}; CREATE TABLE t{table} (LIKE seed)")
    for left in range(megabytes * ROWS_PER_MB // TABLES, 0, -8 * ROWS_PER_MB):
        primary.order(f"INSERT INTO t{table} SELECT * FROM seed LIMIT {left}")
    primary.order(f"VACUUM (FREEZE, ANALYZE) t{table}")


def _rebuild_bytes(cluster: Cluster, repository: Path) -> int:
    primary, standby = backups.settled(cluster), cluster.standbys()[0]
    for file in _files(repository):
        os.utime(file, ns=(0, file.stat().st_mtime_ns))
    _run(primary, "reinit", standby.name, "--from", "backup", "--delta", "--yes", "--timeout", "1h")
    read = [file for file in _files(repository) if file.stat().st_atime]
    assert any(file.name == "backup.manifest" for file in read), "the file system does not record access times"
    assert standby.order("SELECT count(*) FROM t0") == primary.order("SELECT count(*) FROM t0")
    return sum(file.stat().st_size for file in read)


def _files(directory: Path) -> list[Path]:
    return [Path(top, name) for top, _, names in os.walk(directory) for name in names if not name.endswith(".tmp")]


def _run(node: Node, *words: str) -> None:
    done = node.command(*words, limit_s=WAIT_S)
    assert done.returncode == 0, done
