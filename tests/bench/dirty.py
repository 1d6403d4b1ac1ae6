"""A switchover with gigabytes of dirty buffers, on throttled disks, under a steady writer.

The systems run one after the other, because each needs the buffers three times. The tools get as many checkpoints
before the stop as the appliance took in the same run. Patroni chooses its own.
"""

import re
import statistics
import time
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise

import yaml

from tests.bench.against.by_hand import ByHand
from tests.bench.against.events import pgbench
from tests.bench.against.systems import Appliance, Patroni
from tests.bench.result import Result, ratio
from tests.harness.ledger import Ledger
from tests.harness.node import APPLICATION
from tests.harness.throttle import add_disks, throttled

DISK_MIB_PER_S = 150
COMMITS_PER_S, PAGES_PER_COMMIT = 50, 40
LIMIT_S = 600.0
_PAGES_PER_MIB = 128
_TABLE = """
CREATE EXTENSION pg_buffercache;
SET ROLE app;
CREATE TABLE pages (id integer PRIMARY KEY, n integer, filler text) WITH (fillfactor = 10, autovacuum_enabled = off);
"""
"""With one row in each page, a gigabyte of WAL dirties about eight gigabytes of buffers."""
_FILL = "INSERT INTO pages SELECT id, 0, repeat('x', 400) FROM generate_series({}, {}) id"
_UPDATE = "UPDATE pages SET n = n + 1 WHERE id BETWEEN {} AND {}"


@dataclass(frozen=True)
class Switch:
    stop_s: float
    dirty_mib: int
    checkpoints_s: list[float]
    """the old primary's, including the one at shutdown"""


def dirty(runs, megabytes):
    with _filled(Appliance, megabytes) as system:
        ours = [_switch(system, megabytes) for _ in range(runs)]
    yield _result(system, "ours", ours)
    with _filled(ByHand, megabytes) as system:
        tools = []
        for each in ours:
            system.checkpoints = len(each.checkpoints_s) - 1
            tools.append(_switch(system, megabytes))
    yield _result(system, "tools", tools)
    stops_s = ([each.stop_s for each in side] for side in (ours, tools))
    yield ratio("dirty", "write stop against PostgreSQL's tools with the same checkpoints", *stops_s, limit=1.5)
    with _filled(Patroni, megabytes) as system:
        yield _result(system, "patroni", [_switch(system, megabytes) for _ in range(runs)])


def _result(system, name, switches):
    series = "; ".join(" + ".join(f"{seconds:.1f}" for seconds in each.checkpoints_s) for each in switches)
    dirty_mib = statistics.median(each.dirty_mib for each in switches)
    notes = f"{dirty_mib:.0f} MiB dirty, {DISK_MIB_PER_S} MiB/s, checkpoints and shutdown in seconds: {series}"
    stops_s = tuple(each.stop_s for each in switches)
    return Result(f"dirty-{name}", f"switchover by {system.label}: writes stop for", "s", stops_s, notes)


@contextmanager
def _filled(kind, megabytes):
    parameters = {
        "shared_buffers": f"{megabytes + 256}MB",
        "max_wal_size": "4GB",
        "checkpoint_timeout": "1h",
        "log_checkpoints": "on",
        "enable_seqscan": "off",  # a sequential scan writes its dirty buffers itself
    }
    with kind(parameters) as system:
        add_disks(system, 2 * megabytes + 16384)
        for node in system if kind is Patroni else ():
            settings = yaml.safe_load(system.file(node).read_text())
            settings["postgresql"]["data_dir"] = str(node.data_dir)
            system.file(node).write_text(yaml.safe_dump(settings))
        system.form()
        system.settle().order(_TABLE, APPLICATION)
        _each_page(system, _FILL, megabytes)
        yield system


def _each_page(system, statement, megabytes):
    with system.primary().superuser(APPLICATION) as session:
        for first in range(0, megabytes * _PAGES_PER_MIB, 8 * _PAGES_PER_MIB):
            session.execute(statement.format(first, first + 8 * _PAGES_PER_MIB - 1))
        (end,) = session.execute("SELECT pg_current_wal_flush_lsn()").fetchone()
        replayed = f"SELECT count(*) = 2 FROM pg_stat_replication WHERE replay_lsn >= '{end}'"
        system.wait_until(lambda: session.execute(replayed).fetchone()[0], LIMIT_S, "the standbys have replayed")


@contextmanager
def _steady_writer(system, megabytes):
    script, update = system.directory / "writer.sql", _UPDATE.format(":id", f":id + {PAGES_PER_COMMIT - 1}")
    script.write_text(f"\\set id random(0, {megabytes * _PAGES_PER_MIB})\n{update}\n")
    with pgbench(system, "-n", "-c8", f"-R{COMMITS_PER_S}", f"-T{LIMIT_S:.0f}", "-f", script) as process:
        try:
            time.sleep(2.0)
            assert process.poll() is None, process.stdout.read()
            yield
        finally:
            process.kill()


def _dirty_mib(node):
    return node.order("SELECT count(*) FROM pg_buffercache WHERE isdirty", APPLICATION)[0][0] // _PAGES_PER_MIB


def _switch(system, megabytes):
    old = system.settle()
    if _dirty_mib(old) < megabytes or old.order("SELECT pg_last_wal_replay_lsn()")[0][0]:
        old.order("CHECKPOINT")  # ends the spread checkpoint that follows a promotion
        _each_page(system, _UPDATE, megabytes)
    target = next(node for node in system if node is not old)
    log = old.directory / {Appliance: "postgres.log", ByHand: "old.log", Patroni: "patroni.log"}[type(system)]
    with Ledger(system, retry_s=0.05) as ledger:
        with throttled(system, DISK_MIB_PER_S), _steady_writer(system, megabytes):
            dirty_mib, start = _dirty_mib(old), log.stat().st_size
            assert dirty_mib >= megabytes, f"only {dirty_mib} MiB of buffers are dirty"
            system.switch(old, target)
            ledger.wait_for_writes(LIMIT_S)
            timeline = ledger.acknowledged()[0].timeline
            system.wait_until(lambda: ledger.last().timeline > timeline, LIMIT_S, "a commit on the new primary")
            time.sleep(10.0)  # the new primary's first checkpoint may stall commits again
            ledger.wait_for_writes(LIMIT_S)
        system.wait_until(lambda: target.order("SELECT 1"), LIMIT_S, "the new primary's disk admits a connection")
        audit = ledger.audit(target)
    audit.expect_no_loss()
    assert len({row.timeline for row in audit.acknowledged}) == 2, "a failover followed the switchover"
    last_s = max(row.acked_s for row in audit.acknowledged if row.timeline == timeline)
    times_s = sorted(row.acked_s for row in audit.acknowledged if row.acked_s >= last_s)
    stop_s = max(after - before for before, after in pairwise(times_s))
    text = log.read_bytes()[start:].decode().partition("database system is shut down")[0]
    assert "checkpoint complete" in text.partition("checkpoint starting: shutdown")[2], f"no clean shutdown:\n{text}"
    totals = re.findall(r"checkpoint complete: .* total=([\d.]+) s", text)
    return Switch(stop_s, dirty_mib, [float(total) for total in totals])
