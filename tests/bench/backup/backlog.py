"""Failover with 50,000 unarchived segments, against none. They are sparse files before the cluster's first segment."""

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from appliance.postgres.util.binaries import find
from appliance.postgres.wal.segments import is_segment, segment_name, segment_number
from tests.bench.events import audited, writing
from tests.bench.result import Result, alternate, ratio
from tests.bench.usage import cpu_s
from tests.harness.backups import LIMIT_S
from tests.harness.cluster import Cluster
from tests.harness.node import Node

SEGMENTS, SEGMENT_BYTES = 50_000, 1 << 24
LIMIT = 1.1
_WATCHED_S = 10.0
_PARAMETERS = {"archive_mode": "on", "archive_command": "sleep 0.2", "wal_keep_size": "1TB"}
"""wal_keep_size stands in for the archive's slot, which cannot move back to these files."""


def backlog(runs: int) -> Iterator[Result]:
    cpu: dict[int, list[float]] = {SEGMENTS: [], 0: []}
    times = alternate([partial(_failover_s, count, used) for count, used in cpu.items()], runs)
    yield ratio("failover-backlog", f"failover with {SEGMENTS:,} unarchived segments, against none", *times, LIMIT)
    yield ratio("backlog-cpu", "CPU of the new primary's node while it queues them", *cpu.values(), unit="%")


def _failover_s(count: int, cpu: list[float]) -> float:
    with Cluster(settings={"postgresql": {"parameters": _PARAMETERS}}) as cluster:
        old = _with_backlog(cluster, count)
        with writing(cluster) as ledger:
            old.lose_host()
            audit = audited(cluster, ledger, not_by=old.name)
        audit.expect_no_loss()
        new = cluster.primary()
        epoch, began_s = new.view()["epoch"], cpu_s(new)
        time.sleep(_WATCHED_S)
        cpu.append(100 * (cpu_s(new) - began_s) / _WATCHED_S)
        share = 0.9 if len(cpu) == 1 else 0.1  # all of it takes a minute
        cluster.wait_until(lambda: len(_ready(new)) >= share * count, LIMIT_S, "the backlog is queued", 2.0)
        assert new.view()["epoch"] == epoch
        return audit.longest_gap_s()


def _with_backlog(cluster: Cluster, count: int) -> Node:
    """Return the primary, which does not lead Raft, once every member has the files."""
    programs = _starting_late(cluster.directory / "bin")
    for node in cluster:
        node.config["postgresql"]["bin_dir"] = str(programs)
    for node in cluster.up():
        node.lose_host()
    for node in cluster:
        wal_dir, owner = node.data_dir / "pg_wal", node.data_dir.stat()
        first = segment_number(min(filter(is_segment, os.listdir(wal_dir))), SEGMENT_BYTES)
        for number in range(SEGMENTS + 1 - count, first):
            name = segment_name(1, number * SEGMENT_BYTES + 1, SEGMENT_BYTES)
            for file, size_bytes in ((name, SEGMENT_BYTES), (f"archive_status/{name}.ready", 0)):
                descriptor = os.open(f"{wal_dir}/{file}", os.O_CREAT | os.O_WRONLY, 0o600)
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
                os.ftruncate(descriptor, size_bytes)
                os.close(descriptor)
        (node.directory / "archive.json").unlink(missing_ok=True)
    cluster.start()

    def synchronous() -> bool:
        sync = cluster.primary().view()["sync"]
        streaming = cluster.primary().order("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")
        return sync["settled"] and len(sync["members"]) == streaming[0][0] == 2

    cluster.wait_until(synchronous, LIMIT_S, "both standbys are synchronous", 0.5)
    for marker in (marker for node in cluster.standbys() for marker in _ready(node)):
        with suppress(FileNotFoundError):
            os.rename(marker, marker.removesuffix("ready") + "done")  # as a WAL receiver marks them
    cluster.lead(cluster.standbys()[0])
    time.sleep(2.0)
    return cluster.primary()


def _starting_late(directory: Path) -> Path:
    """Provide PostgreSQL's programs with an initdb that leaves room for the backlog before the first segment."""
    directory.mkdir()
    for program in (real := find().directory).iterdir():
        if program.name != "initdb":
            (directory / program.name).symlink_to(program)
    first = segment_name(1, (SEGMENTS + 1) * SEGMENT_BYTES + 1, SEGMENT_BYTES)
    (directory / "initdb").write_text(
        f'#!/bin/sh\n{real}/initdb "$@" || exit\ncase "$*" in *--sync-only*) exit ;; esac\n'
        f'for a; do d=${{a#--pgdata=}}; [ ! -e "$d/PG_VERSION" ] || {real}/pg_resetwal -l {first} "$d"; done\n'
    )
    (directory / "initdb").chmod(0o755)
    return directory


def _ready(node: Node) -> list[str]:
    return [each.path for each in os.scandir(node.data_dir / "pg_wal/archive_status") if each.name.endswith(".ready")]
