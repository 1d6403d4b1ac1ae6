"""A diverged primary comes back by pg_rewind, or the job says that only a clone helps (safety R12, R15)."""

import os
import shutil
import signal
import tempfile
import time
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from appliance.ha.model.timeline_position import Standing
from appliance.postgres.config.credentials import REWIND_ROLE
from appliance.postgres.config.settings import write_standby_signal
from appliance.postgres.datadir.control import ControlState
from appliance.postgres.datadir.directory import inspect, processes_in, rewind_mark
from appliance.postgres.datadir.incarnation import read_incarnation
from appliance.postgres.jobs.specs import Rewind
from appliance.postgres.wal.timeline_history import place_placeholders, read_history, remove_placeholders_above_real
from tests.postgres.instance.commits import wait_for
from tests.postgres.instance.histories import stands


def failed_over(primary, standby, timeline=3):
    """The primary has WAL that nobody else has, and died; the standby is the new primary, checkpoint done."""
    left_behind(standby, primary)
    standby.promote(timeline)
    assert standby.value("SELECT to_regclass('public.lost')") is None
    standby.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    standby.monitor.checkpoint(limit_s=20)
    standby.until(lambda seen: seen.checkpoint_timeline == timeline)


def left_behind(standby, primary):
    """The standby takes no more WAL, and then the primary writes some. A clone can have caught up before its receiver
    starts, and one that is not there yet would pass for one that has ended."""
    standby.until(lambda seen: seen.streaming)
    standby.caught_up(primary)
    standby.follow(None)
    standby.reload()
    standby.until(lambda seen: seen.receiver is None)
    primary.sql("CREATE TABLE public.lost AS SELECT 1 AS id")


def remove_old_wal(primary):
    """All but the newest, as a busy primary does that keeps it for nobody."""
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, "wal_keep_size": "0"})
    primary.reload()
    for _ in range(3):
        primary.sql("CREATE TABLE public.more AS SELECT 1 AS id")
        primary.sql("DROP TABLE public.more")
        primary.sql("SELECT pg_switch_wal()")
        primary.sql("CHECKPOINT")


def rejoins(one, source):
    one.follow(source)
    one.start(standby=True)
    one.until(lambda seen: seen.streaming)
    one.caught_up(source)
    assert one.value("SELECT count(*) FROM public.kept") == "1"
    assert one.value("SELECT to_regclass('public.lost')") is None


@contextmanager
def held_up_at(file, member):
    """Who opens it meanwhile waits: it is a pipe. Then it is as it was, and who waits is given a small one whole."""
    real = file.rename(member.root / file.name)
    os.mkfifo(file)
    yield
    with file.open("r+b", buffering=0) as pipe:
        pipe.write(real.replace(file).read_bytes()[:4096])


def test_r14_a_crashed_primary_whose_recovery_as_a_standby_was_interrupted_just_follows(primary, member):
    """Its control file says "in crash recovery", as a primary's does; where its WAL ends shows when it is recovered."""
    standby = member("pg2")
    assert standby.clone(primary).ok
    standby.follow(primary)
    standby.start(standby=True)
    primary.sql("CHECKPOINT")
    primary.sql("SELECT pg_switch_wal()")
    primary.sql("CREATE TABLE public.kept AS SELECT g AS id FROM generate_series(1, 1000) AS g")
    last = primary.data_dir / "pg_wal" / primary.value("SELECT pg_walfile_name(pg_current_wal_flush_lsn())")
    standby.caught_up(primary)
    primary.crash()
    standby.promote(3)
    before = stands(primary, standby, 3)
    primary.follow(None)
    control = lambda: inspect(primary.data_dir, primary.binaries, afresh=True).control  # noqa: E731
    with held_up_at(last, primary):
        primary.start(standby=True, wait=False)
        wait_for(lambda: control().state is ControlState.IN_CRASH_RECOVERY)
        primary.crash()
    assert control().state is ControlState.IN_CRASH_RECOVERY, "it was not interrupted"

    assert before is Standing.DIVERGED, "nobody knows better, and a rewind finds out"
    assert stands(primary, standby, 3) is Standing.ANCESTOR
    primary.follow(standby)
    primary.start(standby=True)
    primary.until(lambda seen: seen.streaming)
    primary.caught_up(standby)
    assert primary.value("SELECT count(*) FROM public.kept") == "1000"


def test_r15_a_crashed_primary_whose_wal_ends_at_the_fork_is_not_rewound(pair):
    primary, standby = pair
    standby.until(lambda seen: seen.streaming)
    primary.sql("CREATE TABLE public.last AS SELECT 1 AS id")
    standby.caught_up(primary)
    primary.crash()
    standby.promote(3)
    standby.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    standby.sql("CHECKPOINT")
    job = primary.rewind(standby, 3)
    assert job.ok, job
    assert "pg_rewind was not needed" in job.note
    assert not (primary.data_dir / "backup_label").exists()
    assert stands(primary, standby, 3) is Standing.ANCESTOR
    rejoins(primary, standby)
    assert primary.value("SELECT count(*) FROM public.last") == "1"


@pytest.mark.parametrize("end_is_known", [True, False])
def test_r15_a_primary_that_was_reverted_to_before_the_fork_needs_a_clone(pair, end_is_known):
    primary, standby = pair
    primary.crash()
    snapshot = shutil.copytree(primary.data_dir, primary.root / "snapshot")
    primary.start()
    primary.sql("CREATE TABLE public.later AS SELECT 1 AS id")
    failed_over(primary, standby)
    primary.crash()
    shutil.rmtree(primary.data_dir)
    snapshot.rename(primary.data_dir)
    if not end_is_known:
        programs = primary.root / "bin"
        programs.mkdir()
        for program in primary.binaries.directory.iterdir():
            if program.name != "pg_waldump":
                (programs / program.name).symlink_to(program)
        primary.binaries = replace(primary.binaries, directory=programs)
    job = primary.rewind(standby, 3)
    assert (job.ok, job.needs_clone) == (False, True), job
    assert "less WAL than it sent" in job.error
    assert rewind_mark(primary.data_dir).exists() is not end_is_known


def as_on_another_host(standby):
    """Its tablespace lies in no location of its source's, where a rewind would be refused."""
    (link,) = (standby.data_dir / "pg_tblspc").iterdir()
    moved = link.readlink().rename(standby.root / "space")
    link.unlink()
    link.symlink_to(moved)


def test_r15_crash_recovery_keeps_the_wal_back_to_the_last_common_checkpoint(pair):
    primary, standby = pair
    no_checkpoint = {"wal_keep_size": "0", "max_wal_size": "1GB"}
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, **no_checkpoint})
    primary.reload()
    for number in range(3):
        primary.sql(f"CREATE TABLE public.before_{number} ()")
        primary.sql("SELECT pg_switch_wal()")
    primary.sql("CREATE TABLE public.last ()")
    failed_over(primary, standby)
    primary.monitor.drop_slot("pg2")  # a crash would set it back to the last checkpoint
    primary.crash()
    job = primary.rewind(standby, 3)
    assert job.ok, job


def test_r15_a_crashed_primary_with_a_table_of_its_own_rejoins(primary, member, root):
    space, wal_dir = root / "space", root / "wal"
    space.mkdir()
    wal_dir.mkdir()
    primary.sql(f"CREATE TABLESPACE s LOCATION '{space}'")
    primary.sql("CREATE TABLE public.spaced TABLESPACE s AS SELECT 1 AS id")
    standby = member("pg2", wal_dir=wal_dir)
    primary.monitor.create_slot("pg2")
    assert standby.clone(primary, slot="pg2").ok
    as_on_another_host(standby)
    standby.follow(primary, slot="pg2")
    standby.start(standby=True)
    failed_over(primary, standby)
    primary.sql("INSERT INTO public.spaced VALUES (2)")
    link = next((primary.data_dir / "pg_tblspc").iterdir()).readlink()
    primary.crash()
    job = primary.rewind(standby, 3)
    assert job.ok, job
    assert read_incarnation(primary.data_dir).id == "pg1 rewound", "neither its own nor its source's (R13)"
    assert not rewind_mark(primary.data_dir).exists()
    assert inspect(primary.data_dir, primary.binaries).standby_signal
    assert next((primary.data_dir / "pg_tblspc").iterdir()).readlink() == link
    rejoins(primary, standby)
    assert primary.value("SELECT count(*) FROM public.spaced") == "1"
    assert primary.value("SELECT count(*) FROM pg_replication_slots") == "0"
    assert primary.value("SHOW cluster_name") == "pg1", "its own settings are rendered again"

    # and back: the node with the separate WAL directory is rewound
    failed_over_back(primary, standby)
    link = (standby.data_dir / "pg_wal").readlink()
    standby.crash()
    job = standby.rewind(primary, 4)
    assert job.ok, job
    assert (standby.data_dir / "pg_wal").readlink() == link
    rejoins(standby, primary)


def failed_over_back(standby, primary):
    left_behind(standby, primary)
    standby.promote(4)
    standby.monitor.checkpoint(limit_s=20)
    standby.until(lambda seen: seen.checkpoint_timeline == 4)


def test_a_crashed_primary_that_was_to_start_as_a_standby_rejoins(pair):
    """Its node died between writing standby.signal and the start."""
    primary, standby = pair
    failed_over(primary, standby)
    primary.crash()
    write_standby_signal(primary.data_dir)
    standby.stop()
    job = primary.rewind(standby, 3)
    assert not job.ok
    assert inspect(primary.data_dir, primary.binaries).standby_signal
    standby.start()
    job = primary.rewind(standby, 3)
    assert job.ok, job
    rejoins(primary, standby)


def test_a_standby_that_got_more_than_the_new_primary_rejoins(pair, member):
    primary, ahead = pair
    behind = member("pg3")
    assert behind.clone(primary).ok
    behind.follow(None)
    behind.start(standby=True)
    primary.sql("CREATE TABLE public.lost AS SELECT 1 AS id")
    ahead.caught_up(primary)
    primary.crash()
    behind.promote(2)
    behind.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    behind.monitor.checkpoint(limit_s=20)
    behind.until(lambda seen: seen.checkpoint_timeline == 2)
    (switch,) = read_history(behind.data_dir / "pg_wal", 2)
    assert ahead.seen().position_lsn > switch.switch_lsn
    ahead.follow(behind)
    ahead.reload()
    time.sleep(1)
    # Its receiver comes and goes, and may say "streaming" in between: what counts is that nothing arrives.
    assert ahead.seen().timeline == 1, "PostgreSQL itself does not let it follow"
    assert ahead.sql("SELECT to_regclass('public.kept') IS NULL, to_regclass('public.lost') IS NOT NULL") == [
        ["t", "t"]
    ]
    ahead.stop()
    job = ahead.rewind(behind, 2)
    assert job.ok, job
    rejoins(ahead, behind)


@pytest.mark.slow
def test_a_member_that_diverged_before_the_first_checkpoint_of_its_timeline_rejoins(pair, member):
    (first, second), third = pair, member("pg3")
    assert third.clone(first).ok
    first.sql("CREATE TABLE public.dirty AS SELECT generate_series(1, 200000)")  # the checkpoint is spread
    second.caught_up(first)
    first.crash()
    second.promote(2)
    third.follow(second)
    third.start(standby=True)
    failed_over(second, third)
    second.crash()
    second.follow(None)
    second.start(standby=True)
    second.until(lambda _: second.value("SELECT to_regclass('public.lost')"))
    assert second.seen().checkpoint_timeline == 1
    second.stop()
    job = second.rewind(third, 3)
    assert job.ok, job
    rejoins(second, third)


@pytest.mark.slow
def test_a_standby_without_a_checkpoint_on_its_timeline_that_has_not_diverged_just_follows(pair, member):
    (first, second), third = pair, member("pg3")
    assert third.clone(first).ok
    first.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    first.sql("CREATE TABLE public.dirty AS SELECT generate_series(1, 200000)")  # the checkpoint is spread
    second.caught_up(first)
    first.crash()
    second.promote(2)
    second.sql("CREATE TABLE public.later ()")
    rejoins(third, second)
    third.stop()
    control = inspect(third.data_dir, third.binaries).control
    assert (control.timeline, control.newest_timeline) == (1, 2)
    second.sql("CHECKPOINT")
    job = third.rewind(second, 2)
    assert job.ok, job
    rejoins(third, second)


def test_nothing_is_rewound_where_nothing_diverged(pair):
    primary, standby = pair
    primary.sql("CREATE TABLE public.kept AS SELECT 1 AS id")
    standby.caught_up(primary)
    primary.stop()  # a clean shutdown sends everything, its last checkpoint included
    standby.promote(2)
    standby.monitor.checkpoint(limit_s=20)
    standby.until(lambda seen: seen.checkpoint_timeline == 2)
    job = primary.rewind(standby, 2)
    assert job.ok, job
    rejoins(primary, standby)


def test_r15_missing_wal_means_that_only_a_clone_helps(pair):
    primary, standby = pair
    failed_over(primary, standby)
    primary.stop()
    for path in (primary.data_dir / "pg_wal").glob("0000000*"):
        if path.is_file():
            path.unlink()
    job = primary.rewind(standby, 3)
    assert not job.ok
    assert job.needs_clone
    assert "pg_rewind exited with code 1" in job.error
    job = primary.clone(standby)
    assert job.ok, job
    rejoins(primary, standby)


def test_r15_wal_that_the_source_has_no_more_means_that_only_a_clone_helps(pair):
    """pg_rewind itself is content, and the directory would never become consistent."""
    primary, standby = pair
    failed_over(primary, standby)
    primary.crash()
    remove_old_wal(standby)
    job = primary.rewind(standby, 3)
    assert not job.ok
    assert job.needs_clone
    assert "the source's WAL starts at" in job.error
    assert inspect(primary.data_dir, primary.binaries).rewind_unfinished
    assert primary.clone(standby).ok
    rejoins(primary, standby)


def test_a_rewind_that_was_killed_while_it_wrote_leaves_a_mark(pair):
    primary, standby = pair
    failed_over(primary, standby)
    primary.crash()
    rewind_mark(primary.data_dir).write_text("")
    assert inspect(primary.data_dir, primary.binaries).rewind_unfinished
    job = primary.rewind(standby, 3)
    assert not job.ok
    assert job.needs_clone
    assert primary.clone(standby).ok
    assert not inspect(primary.data_dir, primary.binaries).rewind_unfinished


def test_a_rewind_that_is_killed_under_way_is_not_started_but_cloned(pair):
    primary, standby = pair
    failed_over(primary, standby)
    primary.crash()
    database = standby.conninfo(REWIND_ROLE, primary, dbname="postgres")
    job = primary.job(Rewind(primary.binaries, primary.data_dir, database, 3))
    while not rewind_mark(primary.data_dir).exists():
        time.sleep(0.001)
    job.kill()
    seen = job.poll()
    assert seen.ok is False
    assert "signal 9" in seen.error
    assert inspect(primary.data_dir, primary.binaries).rewind_unfinished
    assert processes_in(primary.data_dir) == []
    assert primary.clone(standby).ok
    rejoins(primary, standby)


def test_an_unreachable_source_is_no_reason_for_a_clone(pair):
    primary, standby = pair
    failed_over(primary, standby)
    primary.crash()
    standby.stop()
    job = primary.rewind(standby, 3)
    assert not job.ok
    assert not job.needs_clone
    assert "connection to server" in job.error
    assert not inspect(primary.data_dir, primary.binaries).rewind_unfinished


def test_another_cluster_is_no_source(primary, member):
    stranger = member("other")
    assert stranger.initialise().ok
    stranger.start()
    primary.stop()
    job = primary.rewind(stranger, 1)
    assert not job.ok
    assert job.needs_clone
    assert "different systems" in job.error
    assert not inspect(primary.data_dir, primary.binaries).rewind_unfinished


def test_a_running_directory_is_refused(pair):
    primary, standby = pair
    job = standby.rewind(primary, 1)
    assert not job.ok
    assert "in use by the postmaster" in job.error


def test_placeholders_of_a_promotion_that_never_was_do_not_disturb_a_rewind(pair):
    primary, standby = pair
    failed_over(primary, standby, timeline=2)
    primary.stop(signal.SIGQUIT)
    place_placeholders(primary.data_dir / "pg_wal", 1, 9)
    job = primary.rewind(standby, 2)
    assert job.ok, job
    rejoins(primary, standby)
    assert remove_placeholders_above_real(primary.data_dir / "pg_wal") == ()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting a small disk needs root")
@pytest.mark.parametrize("grows", ["WAL", "data"])
def test_a_rewind_that_would_fill_the_disk_changes_nothing(member, template, scratch, grows):
    with tempfile.TemporaryDirectory(dir=scratch / "small") as small:
        old, new = member("pg1", on=Path(small), like=template), member("pg2", like=template)
        old.start()
        new.follow(old)
        new.start(standby=True)
        failed_over(old, new)
        old.stop()
        new.monitor.create_slot("keeps_wal")
        if grows == "data":
            new.sql(
                "CREATE TABLE public.t WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 16000)"
            )
        for _ in range(9 * (grows == "WAL")):
            new.sql("SELECT pg_current_xact_id(), pg_switch_wal()")
        before = inspect(old.data_dir, old.binaries)
        job = old.rewind(new, 3)
        assert "MiB more on the disk" in job.error
        assert job.needs_clone == (grows == "WAL"), "only if a copy fits"
        assert not rewind_mark(old.data_dir).exists()
        assert inspect(old.data_dir, old.binaries, afresh=True) == before
