"""The observer follows slow work of a real PostgreSQL without SQL, and notices when it stands still."""

import os
import signal
import time
from dataclasses import replace

import pytest

from appliance.ha.model.actions import StopMode, StopPostgres
from appliance.ha.model.activity import Work
from appliance.node.instance.watches.activity import ActivityWatch
from appliance.node.runtime.clock import boottime_s
from tests.harness.slow_postgres import HANG, Delay, SlowPostgres
from tests.postgres.instance import conftest
from tests.postgres.instance.test_observed import observed
from tests.postgres.instance.test_rewind import remove_old_wal
from tests.unit.ha import building


@pytest.fixture
def slow(primary, monkeypatch):
    slow, environment = SlowPostgres(primary.root), conftest.server_environment()
    monkeypatch.setattr(conftest, "server_environment", lambda: {**environment, **slow.environment})
    primary.stop()
    primary.start()
    yield slow
    slow.reset()


def until(node, claim):
    until_s = time.monotonic() + 60
    while not ((activity := node.look().activity) and claim(activity)):
        assert time.monotonic() < until_s, activity
        time.sleep(0.1)
    return activity


def test_a_shutdown_that_this_process_has_not_begun_progresses_and_then_hangs(primary, slow):
    node = observed(primary)
    assert node.look().activity is None
    slow.set(Delay.SHUTDOWN, 600)
    primary.process.send_signal(signal.SIGINT)
    assert until(node, lambda activity: activity.done_bytes and not activity.stalled_s).work is Work.SHUTDOWN
    slow.set(Delay.SHUTDOWN, HANG)
    until(node, lambda activity: activity.stalled_s > 1 and not activity.busy)


@pytest.mark.slow
def test_a_checkpoint_gives_the_rate_for_the_estimate_of_a_stop(primary, slow):
    node = observed(primary)
    primary.monitor.execute("CREATE TABLE public.t AS SELECT generate_series(1, 100000)", limit_s=60)
    node.look()
    slow.set(Delay.PAGE_WRITE, 0.05)
    node.checkpoint("op")
    activity = until(node, lambda activity: activity.seconds > 3 and activity.left_s)
    assert activity.work is Work.CHECKPOINT
    assert 3 << 20 < activity.total_bytes < 12 << 20
    assert node.look().stop_estimate.checkpoints_s > 443 * 0.05


@pytest.mark.slow
def test_crash_recovery_progresses_through_files_and_segments(primary, slow):
    primary.monitor.execute(
        "CREATE TABLE public.t AS SELECT repeat('x', 1000) FROM generate_series(1, 60000)", limit_s=60
    )
    primary.crash()
    slow.set(Delay.FILE_SYNC, 0.1)
    slow.set(Delay.PAGE_READ, 0.001)
    primary.start(wait=False)
    node = observed(primary)
    assert until(node, lambda activity: activity.seconds > 2 and not activity.stalled_s).work is Work.RECOVERY
    slow.set(Delay.FILE_SYNC, 0)
    assert until(node, lambda activity: activity.done_bytes).total_bytes >= 48 << 20
    slow.set(Delay.PAGE_READ, HANG)
    assert not until(node, lambda activity: activity.stalled_s > 2).awaits_wal


@pytest.mark.slow
def test_a_standby_that_only_retries_for_wal_makes_no_progress(primary):
    primary.stop()
    with (primary.data_dir / "postgresql.auto.conf").open("a") as file:
        file.write("wal_retrieve_retry_interval = 200ms\n")
    primary.start(standby=True)
    primary.monitor.look = lambda limit_s: None
    assert until(observed(primary), lambda activity: activity.stalled_s > 5).awaits_wal


def test_the_pid_file_of_a_killed_server_does_not_mean_that_the_next_one_stops(tmp_path):
    (tmp_path / "postmaster.pid").write_text(f"{os.getpid() + 1}\n{tmp_path}\nstopping\n")
    assert ActivityWatch(tmp_path).observe(building.primary(instance=None), os.getpid(), 0.0, None, 0) is None


@pytest.mark.slow
def test_the_wait_for_standbys_does_not_begin_while_the_shutdown_checkpoint_recycles_wal(primary, slow):
    """That follows the update of the control file. A kill there would lose the statistics."""
    primary.settings = replace(primary.settings, parameters={"max_wal_size": "1GB"})
    remove_old_wal(primary)
    for _ in range(4):
        primary.sql("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    node, recycling = observed(primary), []
    old = sorted((primary.data_dir / "pg_wal").glob("0*"))[:3]
    slow.set(Delay.FILE_SYNC, 0.5)
    primary.process.send_signal(signal.SIGINT)
    node.pending_actions.stopping(StopPostgres(StopMode.FAST), boottime_s())
    while (seen := node.look()) and all(file.exists() for file in old):
        assert primary.process.poll() is None, (primary.root / "log").read_text()[-900:]
        recycling += [seen.shut_down_s] * seen.directory.shut_down
        time.sleep(0.05)
    assert set(recycling) == {None}
    slow.set(Delay.FILE_SYNC, HANG)
    until(node, lambda _: node.look().shut_down_s)
