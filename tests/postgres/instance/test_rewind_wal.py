"""A rewind copies only the WAL that the member lacks, and takes from the archive what neither side has (R15)."""

import os
import shutil
from dataclasses import replace
from threading import Event

import psycopg
import pytest

from appliance.postgres.config.credentials import REWIND_ROLE
from appliance.postgres.datadir.directory import rewind_mark
from appliance.postgres.jobs.rewind_relay import relayed
from tests.postgres.instance.test_rewind import failed_over, rejoins

pytestmark = pytest.mark.slow


def switch(member):
    member.sql("CREATE TABLE IF NOT EXISTS public.rows ()")
    member.sql("INSERT INTO public.rows DEFAULT VALUES")
    return member.value("SELECT pg_walfile_name(pg_switch_wal())")


def wal(member, name=""):
    return member.data_dir / "pg_wal" / name


@pytest.fixture
def forked(copies):
    """The crashed primary, its successor, and the segments between their last common checkpoint and the fork."""
    old, new = (copies(name, parameters={"max_wal_size": "1GB"}) for name in ("pg1", "pg2"))
    old.start()
    new.follow(old)
    new.start(standby=True)
    common = [switch(old) for _ in range(3)]
    old.sql("INSERT INTO public.rows DEFAULT VALUES")
    failed_over(old, new)
    old.crash()
    return old, new, common


def test_common_and_recycled_segments_are_not_copied(forked):
    old, new, common = forked
    recycled, odd = "0000000300000000000000F0", "it's a \\ $1 é"
    shutil.copy(wal(new, common[0]), wal(new, recycled))
    wal(new, odd).write_text("odd")
    wal(new, common[0]).unlink()
    before = [wal(old, name).stat().st_mtime_ns for name in common]
    job = old.rewind(new, 3)
    assert job.ok, job
    assert [wal(old, name).stat().st_mtime_ns for name in common] == before
    assert set(os.listdir(wal(old))) == {common[0], *os.listdir(wal(new))} - {recycled} - preallocated(new)
    assert {path.stat().st_size for path in wal(old).glob("?" * 24)} == {16 << 20}
    assert wal(old, odd).read_text() == "odd"
    rejoins(old, new)
    assert old.value("SELECT count(*) FROM public.rows") == "4"


def preallocated(member):
    current = member.value("SELECT pg_walfile_name(pg_current_wal_flush_lsn())")
    return {path.name for path in wal(member).glob("?" * 24) if path.name[8:] > current[8:]}


def test_wal_that_both_have_lost_comes_from_the_archive(forked, root):
    old, new, common = forked
    old.start()
    old.stop()
    later = [switch(new) for _ in range(2)]
    new.sql("CHECKPOINT")
    (archive := root / "100% archive").mkdir()
    for name in (*common, *later):
        wal(new, name).rename(archive / name)
        wal(old, name).unlink(missing_ok=True)
    job = old.rewind(new, 3, "echo unreachable; exit 49")
    assert ("unreachable" in job.error, job.needs_clone, rewind_mark(old.data_dir).exists()) == (True, False, False)
    assert old.rewind(new, 3, "exit 1").needs_clone
    command = f"cp '{root}/100%% archive/%f' %p"
    job = old.rewind(new, 3, command)
    assert job.ok, job
    assert [wal(old, name).exists() for name in later] == [True, False]
    old.settings = replace(old.settings, restore_command=command)
    rejoins(old, new)
    assert old.value("SELECT count(*) FROM public.rows") == "6"


def test_the_diverged_segment_does_not_pass_for_the_new_timelines(forked):
    old, new, _ = forked
    at_fork = switch(new)
    new.sql("CHECKPOINT")
    wal(new, at_fork).unlink()
    job = old.rewind(new, 3)
    assert job.needs_clone
    assert "recovery needs WAL from" in job.error


def test_the_relay_tells_an_unsupported_request_from_the_sources_error(copies):
    source = copies("pg1")
    source.start()
    unsupported = Event()
    database = source.conninfo(REWIND_ROLE, source, dbname="postgres")
    with relayed(database, None, unsupported) as relay, psycopg.connect(relay, autocommit=True) as client:
        client.pgconn.exec_(b"SELECT 'the relay does not support'::int")
        assert not unsupported.is_set()
        client.pgconn.exec_params(b"SELECT 1", [])  # it asks for results as text
        assert unsupported.is_set()
