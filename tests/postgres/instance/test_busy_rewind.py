"""A member is rewound although its source is busy, or its own recovery is unfinished (R15)."""

import os
import shutil
import signal
from contextlib import ExitStack, contextmanager, suppress

import psycopg
import pytest

from appliance.postgres.client.database import Database
from appliance.postgres.config.credentials import REWIND_ROLE
from appliance.postgres.datadir.directory import rewind_mark
from appliance.postgres.jobs import rewind
from appliance.postgres.jobs.specs import Rewind
from appliance.postgres.util.errors import PostgresUnreachable
from appliance.postgres.util.stall import server_processes
from tests.postgres.instance.commits import wait_for
from tests.postgres.instance.test_rewind import failed_over, held_up_at, left_behind, rejoins


def cluster(copies, size, **parameters):
    first, *others = (copies(f"pg{n + 1}", parameters={"max_connections": "8", **parameters}) for n in range(size))
    first.start()
    for each in others:
        each.follow(first)
        each.start(standby=True)
    first.sql("CHECKPOINT")
    return first, *others


def spec(target, source, timeline=3):
    return Rewind(target.binaries, target.data_dir, source.conninfo(REWIND_ROLE, target, dbname="postgres"), timeline)


@contextmanager
def full_pool(member):
    """Take every connection, including those that are reserved for superusers."""
    database = Database(str(member.root), member.port, member.binaries.major)
    with ExitStack() as pool:
        with suppress(psycopg.OperationalError):
            while True:
                pool.enter_context(psycopg.connect(database.dsn))
        yield database


@pytest.mark.slow
def test_remedies_work_while_a_pool_holds_every_connection(copies, member):
    old, new = cluster(copies, 2)
    failed_over(old, new)
    old.crash()
    new.sql("CREATE TABLE public.wide AS SELECT g, md5(g::text) FROM generate_series(1, 50000) g")
    new.sql("CHECKPOINT")
    (new.data_dir / "base/it's $1 \\ ü").write_text("odd")
    new.sql(f"ALTER ROLE {REWIND_ROLE} NOREPLICATION")  # as earlier releases created it
    assert new.monitor.wrong_roles(new.credentials) == (REWIND_ROLE,)
    new.monitor.mend_roles(new.credentials)
    with full_pool(new) as database:
        job = old.rewind(new, 3)
        assert job.ok, job
        rejoins(old, new)
        job = member("pg3", of=new.binaries).clone(new)
        assert job.ok, job
        assert database.ask("CHECKPOINT") == []
    assert old.value("SELECT count(*) FROM public.wide WHERE md5 = md5(g::text)") == "50000"
    assert (old.data_dir / "base/it's $1 \\ ü").read_text() == "odd"


@pytest.mark.parametrize("has_wal", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_r15_a_killed_standby_is_rewound_with_the_changes_that_it_had_not_written(copies, has_wal):
    primary, killed, new = cluster(copies, 3)
    primary.sql("CREATE TABLE public.common AS SELECT generate_series(1, 1000) AS id")
    primary.sql("CHECKPOINT")
    failed_over(primary, new)
    if not has_wal:
        primary.sql("SELECT pg_switch_wal()")
        primary.sql("DROP TABLE public.common")  # its replay raises the minimum recovery point
    killed.caught_up(primary)
    killed.crash()
    if not has_wal:
        (killed.data_dir / "pg_wal" / primary.value("SELECT pg_walfile_name(pg_current_wal_lsn())")).unlink()
    job = killed.rewind(new, 3)
    assert (job.ok, job.needs_clone) == (has_wal, not has_wal), job
    if has_wal:
        rejoins(killed, new)
        assert killed.value("SELECT count(*) FROM public.common") == "1000"


@pytest.mark.slow
def test_r15_a_killed_standby_that_is_behind_the_fork_writes_no_wal(pair):
    primary, standby = pair
    standby.crash()
    before = {file: file.read_bytes() for file in standby.data_dir.glob("pg_wal/0*")}
    primary.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    job = standby.rewind(primary, 1)
    assert job.ok, job
    assert all(file.read_bytes() == content for file, content in before.items())
    rejoins(standby, primary)


@pytest.mark.slow
def test_waiting_for_the_first_checkpoint_is_no_failed_attempt(pair, monkeypatch):
    old, new = pair
    left_behind(new, old)
    monkeypatch.setattr(rewind, "_RESTARTPOINT_WAIT_S", 0.0)
    with pytest.raises(PostgresUnreachable, match="still on timeline 1"):
        rewind._await_checkpoint(spec(old, new))
    (checkpointer,) = server_processes(new.process.pid, "checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    new.promote(3)
    polls, ask = [], rewind.ask

    def counted(*arguments, **options):
        polls.append(ask(*arguments, **options))
        if len(polls) == 3:
            os.kill(checkpointer, signal.SIGCONT)
            new.sql("CHECKPOINT")
        return polls[-1]

    monkeypatch.setattr(rewind, "ask", counted)
    assert (rewind._await_checkpoint(spec(old, new)), len(polls)) == (3, 4)


@pytest.mark.slow
def test_a_rewind_that_is_killed_in_its_crash_recovery_can_run_again(pair):
    old, new = pair
    failed_over(old, new)
    old.crash()
    with held_up_at(old.data_dir / "pg_logical/replorigin_checkpoint", old):
        job = old.job(spec(old, new))
        wait_for(lambda: job.poll().phase == "crash recovery" and (old.data_dir / "postmaster.pid").exists())
        job.kill()
    assert not rewind_mark(old.data_dir).exists()
    job = old.rewind(new, 3)
    assert job.ok, job
    rejoins(old, new)


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_standby_with_a_logical_slot_is_rewound(copies, end):
    primary, ahead, new = cluster(copies, 3, wal_level="logical")
    primary.sql("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
    primary.sql("CREATE TABLE public.common AS SELECT generate_series(1, 1000) AS id")
    primary.sql("CHECKPOINT")
    failed_over(primary, new)
    ahead.caught_up(primary)
    getattr(ahead, end)()
    shutil.copytree(primary.data_dir / "pg_replslot/orders", ahead.data_dir / "pg_replslot/orders")
    job = ahead.rewind(new, 3)
    assert job.ok, job
    rejoins(ahead, new)
    assert ahead.value("SELECT count(*) FROM public.common") == "1000"


@pytest.mark.slow
def test_a_full_disk_postpones_a_rewind(copies, scratch, request):
    if not (scratch / "small").exists():
        pytest.skip("mounts file systems: needs root")
    old, new = copies("full", on=scratch / "small"), copies("pg2")
    request.addfinalizer(lambda: shutil.rmtree(old.root))
    old.start()
    new.follow(old)
    new.start(standby=True)
    failed_over(old, new)
    old.crash()
    with (filling := old.root / "filling").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(old.root).free - (1 << 20))
    new.sql("CREATE TABLE public.wide AS SELECT generate_series(1, 100000)")
    job = old.rewind(new, 3)
    assert (job.ok, job.needs_clone, job.source_away) == (False, False, True), job
    filling.unlink()
    job = old.rewind(new, 3)
    assert job.ok, job
    rejoins(old, new)
    old.stop()
