"""Switchovers at full write speed: a standby that is megabytes behind, but under a second, must be accepted."""

import statistics
import time

from tests.bench.against.events import pgbench
from tests.bench.against.systems import LIMIT_S, Appliance
from tests.bench.result import Result
from tests.harness.ledger import Ledger

SWITCHOVERS = 20
WRITERS = 2
WARM_UP_S = 1.5
_SCRIPT = "INSERT INTO bulk SELECT repeat('x', 1900) FROM generate_series(1, 4000)"
_LAG = """
SELECT extract(epoch FROM max(replay_lag))::float, max(pg_current_wal_lsn() - replay_lsn)::float / 2^20,
       (pg_current_wal_lsn() - '0/0')::float / 2^20
FROM pg_stat_replication
"""


def admission(count=SWITCHOVERS):
    with Appliance() as system:
        system.form()
        system.settle().sql("CREATE TABLE bulk (filler text) WITH (autovacuum_enabled = off)")
        (system.directory / "bulk.sql").write_text(_SCRIPT)
        with Ledger(system, retry_s=0.2, pause_s=0.05) as ledger:
            errors, *figures = zip(*(_request(system) for _ in range(count)), strict=True)
            ledger.audit(system.settle()).expect_no_loss()
    notes = "medians: {:.0f} MiB/s of WAL, {:.2f} s and {:.1f} MiB behind".format(*map(statistics.median, figures))
    notes = "; ".join((notes, *filter(None, errors)))
    what = f"of {count} switchovers at full write speed, admitted and completed"
    yield Result("admission", what, "", (errors.count(""),), notes, goal=count)


def _request(system):
    """Request one switchover, without a retry. Return its error, the WAL rate, and the lag in seconds and MiB."""
    old = system.wait_whole(LIMIT_S)
    old.sql("TRUNCATE bulk")
    began_s, began_mib = time.monotonic(), old.order(_LAG)[0][2]
    with pgbench(system, "-n", f"-c{WRITERS}", f"-T{LIMIT_S:.0f}", "-f", system.directory / "bulk.sql") as process:
        try:
            time.sleep(WARM_UP_S)
            ((lag_s, lag_mib, end_mib),) = system.wait_until(
                lambda: old.order(f"{_LAG} HAVING max(replay_lag) < '1s'"), 30, "standbys are under a second behind"
            )
            rate = (end_mib - began_mib) / (time.monotonic() - began_s)
            assert process.poll() is None, process.stdout.read()
            answer = old.post("switchovers", wait="30s")
        finally:
            process.kill()
    moved = system.wait_whole(LIMIT_S) is not old
    return "" if answer.status < 300 and moved else str(answer.body), rate, lag_s, lag_mib
