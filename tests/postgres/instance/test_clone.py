"""A clone becomes a standby, and the old directory survives whatever goes wrong."""

import os
import shutil
import signal
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from appliance.postgres.datadir.control import ControlState
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.datadir.incarnation import forget_incarnation, read_incarnation
from appliance.postgres.datadir.swap import discard_replaced, new_copy, replaced
from appliance.postgres.jobs import source
from appliance.postgres.jobs.runner import Job
from appliance.postgres.jobs.specs import Discard
from tests.postgres.instance.conftest import ended
from tests.postgres.instance.test_damaged_source import PAGE, overwrite, table


def test_a_clone_streams_from_its_source(pair):
    primary, standby = pair
    primary.sql("CREATE TABLE public.t AS SELECT 1 AS id")
    standby.caught_up(primary)
    assert standby.value("SELECT id FROM public.t") == "1"
    seen = standby.seen()
    assert seen.in_recovery
    assert seen.timeline == 1
    assert seen.streaming
    assert standby.sql("SELECT sender_port, slot_name FROM pg_stat_wal_receiver") == [[str(primary.port), "pg2"]]
    there = primary.seen()
    assert [sender.application_name for sender in there.walsenders] == ["pg2"]
    assert [slot.name for slot in there.slots] == ["pg2"]
    assert read_incarnation(primary.data_dir).id == "template initialised"
    assert read_incarnation(standby.data_dir).id == "pg2 cloned", "a copy is another directory (R13)"
    forget_incarnation(standby.data_dir)
    assert read_incarnation(standby.data_dir).id == ""
    assert standby.seen().streaming, "what is forgotten is nothing of PostgreSQL's"
    assert primary.sql("SELECT slot_type, active FROM pg_replication_slots") == [["physical", "t"]]


def test_another_clusters_server_at_the_sources_address_replaces_nothing(pair):
    primary, standby = pair
    standby.stop(signal.SIGINT)
    actual = primary.value("SELECT system_identifier FROM pg_control_system()")
    spec = replace(standby.clone_of(primary), in_place=True, consented=True)
    (standby.data_dir / "base" / "witness").touch()

    refused = ended(standby.job(replace(spec, system_identifier="1")))

    assert f"the source has system identifier {actual}, but the cluster has 1" in refused.error
    assert (standby.data_dir / "base" / "witness").exists()
    assert ended(standby.job(replace(spec, system_identifier=actual))).ok


def test_a_standby_on_an_earlier_timeline_can_stream_from_a_clone(pair, member):
    old, new = pair
    old.stop(signal.SIGINT)
    new.promote(5)
    clone = member("pg3")
    assert clone.clone(new).ok
    clone.follow(new)
    clone.start(standby=True)
    old.follow(clone)
    old.start(standby=True)
    # It asks for every history file up to its upstream's, in order.
    old.until(lambda _: (old.data_dir / "pg_wal/00000005.history").exists() or "could not open file" in old.log())
    assert "could not open file" not in old.log()


def test_a_wal_directory_and_tablespaces_are_carried_through_and_the_old_copy_is_kept_once(primary, member, root):
    space, wal_dir = root / "space", root / "wal"
    space.mkdir()
    wal_dir.mkdir()
    primary.sql(f"CREATE TABLESPACE s LOCATION '{space}'")
    primary.sql("CREATE TABLE public.t TABLESPACE s AS SELECT generate_series(1, 1000) AS id")
    standby = member("pg2", wal_dir=wal_dir)
    used = []
    for _ in range(3):
        job = standby.clone(primary)
        assert job.ok, job
        identity = inspect(standby.data_dir, standby.binaries).control.system_identifier
        assert identity == primary.value("SELECT system_identifier FROM pg_control_system()")
        (link,) = (standby.data_dir / "pg_tblspc").iterdir()
        used.append((link.resolve(), (standby.data_dir / "pg_wal").resolve()))
        assert inspect(standby.data_dir, standby.binaries).standby_signal
        standby.follow(primary)
        standby.start(standby=True)
        standby.caught_up(primary)
        assert standby.value("SELECT count(*) FROM public.t") == "1000"
        standby.stop()
    assert [space.exists() for space, _ in used] == [True, False, True]
    assert {path.parent for _, path in used} == {wal_dir}
    assert set(wal_dir.iterdir()) == {used[0][1], used[2][1]}
    assert replaced(standby.data_dir).is_dir()
    assert discard_replaced(standby.data_dir)
    assert set(wal_dir.iterdir()) == {used[2][1]}
    assert any(space.iterdir()), "the source's own tablespace is its own"
    assert primary.value("SELECT count(*) FROM public.t") == "1000"


def kept(standby) -> None:
    """The old directory is as good as before."""
    assert inspect(standby.data_dir, standby.binaries).control.state is ControlState.SHUT_DOWN_IN_RECOVERY
    standby.start(standby=True)
    assert standby.value("SELECT 1") == "1"
    standby.stop()


@pytest.fixture
def small_disk(scratch):
    """A file system, and how to leave only so many bytes free on it."""
    if not (disk := scratch / "small").is_mount():
        pytest.skip("needs a small file system, which only root can mount")

    def leave(free_bytes: int) -> Path:
        (disk / "filler").unlink(missing_ok=True)
        (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - free_bytes))
        return disk

    yield leave
    for path in disk.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def standby_on(disk, member, primary):
    one = member("pg2", on=disk)
    assert one.clone(primary).ok
    one.follow(primary)
    one.start(standby=True)
    one.stop()
    return one


def test_a_disk_that_is_too_small_is_noticed_before_it_is_full(primary, member, small_disk):
    standby = standby_on(small_disk(100 << 20), member, primary)
    small_disk(20 << 20)
    job = standby.clone(primary)
    assert not job.ok
    assert job.error.endswith("MiB free")
    small_disk(1 << 20)
    kept(standby)


@pytest.mark.slow
def test_r12a_a_copy_in_place_removes_the_old_directory_only_if_it_then_fits(primary, member, small_disk):
    standby = standby_on(small_disk(100 << 20), member, primary)
    (standby.data_dir / "server.key").write_text("local")
    spec = replace(standby.clone_of(primary), in_place=True)
    small_disk(20 << 20)
    primary.sql("CREATE UNLOGGED TABLE public.large AS SELECT repeat('x', 1000) FROM generate_series(1, 90000)")
    assert ended(standby.job(spec)).error.endswith("MiB in an old directory")
    assert (standby.data_dir / "global" / "pg_control").exists()
    primary.sql("DROP TABLE public.large")
    job = ended(standby.job(spec))
    assert job.ok, job.error
    assert (standby.data_dir / "server.key").read_text() == "local"
    assert not replaced(standby.data_dir).exists()


def link_in_base(primary):
    (primary.data_dir / "base/99999").symlink_to(primary.root)


def one_walsender(primary):
    primary.stop()
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, "max_wal_senders": "1"})
    primary.start()


def damage(offset, content):
    return lambda primary: overwrite(primary.data_dir / table(primary), 2 * PAGE + offset, content)


UNCOPYABLE = {
    "unreadable": (lambda primary: (primary.data_dir / "base/1/note").touch(0), "make that file readable"),
    "link": (link_in_base, "symbolic link"),
    "walsenders": (one_walsender, "max_wal_senders"),
    "checksum": (damage(4000, b"\xff" * 16), "the source has damaged pages"),
    "header": (damage(0, bytes(512)), "block 2"),
    "position": (damage(0, b"\x7f"), "block 2"),
    "logs": (lambda primary: (primary.data_dir / "old.log").write_bytes(bytes(80 << 20)), "the base backup needs"),
}


@pytest.mark.parametrize(
    "case", [pytest.param(name, marks=() if name == "unreadable" else pytest.mark.slow) for name in UNCOPYABLE]
)
def test_r12a_a_directory_stays_if_its_source_cannot_be_copied(primary, member, small_disk, case):
    standby = standby_on(small_disk(100 << 20), member, primary)
    small_disk(20 << 20)
    spoil, expected = UNCOPYABLE[case]
    spoil(primary)
    assert expected in ended(standby.job(replace(standby.clone_of(primary), in_place=True))).error
    standby.follow(None)
    kept(standby)


@pytest.mark.slow
def test_r12a_only_consent_removes_a_directory_whose_files_are_open(primary, member, small_disk):
    standby = standby_on(small_disk(100 << 20), member, primary)
    spec = replace(standby.clone_of(primary), in_place=True)
    with ExitStack() as files:
        small_disk(50 << 20)
        held = files.enter_context((standby.data_dir / "base/held").open("wb", buffering=0))
        held.write(bytes(45 << 20))
        primary.sql(
            "CREATE TABLE public.t WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 4000)"
        )
        assert "--in-place" in ended(standby.job(spec)).error
        assert (standby.data_dir / "global/pg_control").exists()
        assert not ended(standby.job(replace(spec, consented=True))).ok, "the doubt was right"
        assert not standby.data_dir.exists()
    assert ended(standby.job(spec)).ok


@pytest.mark.slow
def test_r12a_the_trial_reads_tablespaces_also_from_a_standby(pair, member, root):
    primary, source = pair
    target = member("pg3")
    assert target.clone(source).ok
    job = ended(target.job(replace(target.clone_of(source), in_place=True, arguments=("--max-rate=900M",))))
    assert job.ok, job.error
    source.stop()
    (root / "space").mkdir()
    primary.sql(f"CREATE TABLESPACE s LOCATION '{root / 'space'}'")
    primary.sql("SET default_tablespace = s")
    name = table(primary)
    spec = replace(target.clone_of(primary), in_place=True)
    assert ended(target.job(spec)).ok
    overwrite(primary.data_dir / name, 2 * PAGE, bytes(512))
    assert "block 2 of PG_" in ended(target.job(spec)).error
    assert (target.data_dir / name).exists()


@pytest.mark.slow
def test_the_space_check_counts_the_wal_that_is_written_during_the_copy(primary, member, small_disk):
    standby = member("pg2", on=small_disk(60 << 20))
    job = standby.job(replace(standby.clone_of(primary), arguments=("--max-rate=512k",)))
    while (seen := job.poll()).running and seen.phase in {"starting", "estimating the size"}:
        primary.sql("SELECT pg_logical_emit_message(true, 'load', repeat('x', 2000000))")
        time.sleep(0.1)
    assert "MiB of WAL meanwhile" in ended(job).error


def filled_during_the_copy(standby, primary, small_disk):
    job = standby.job(replace(standby.clone_of(primary), arguments=("--max-rate=4M",)))
    while not any(file.stat().st_size == 16 << 20 for file in new_copy(standby.data_dir).glob("pg_wal/0*")):
        assert job.poll().running
        time.sleep(0.005)
    small_disk(4 << 20)
    return ended(job)


def test_a_disk_that_fills_up_during_the_copy_leaves_the_old_directory_intact(primary, member, small_disk):
    standby = standby_on(small_disk(100 << 20), member, primary)
    job = filled_during_the_copy(standby, primary, small_disk)
    assert not job.ok
    assert "No space left on device" in job.error
    kept(standby)


@pytest.mark.parametrize("free_mb", [10, pytest.param(31, marks=pytest.mark.slow)])
def test_r12_a_usable_directory_is_not_removed_to_make_room(primary, member, small_disk, free_mb):
    standby = standby_on(small_disk(100 << 20), member, primary)
    replaced(standby.data_dir).mkdir()
    small_disk(free_mb << 20)
    job = ended(standby.job(replace(standby.clone_of(primary), usable=True)))
    assert job.error.startswith("the base backup needs")
    assert str(replaced(standby.data_dir)) in job.error
    assert replaced(standby.data_dir).exists()
    kept(standby)


@pytest.mark.parametrize("free_mb", [10, 31], ids=["for no data", "for the data, not its WAL"])
def test_r12_where_there_is_no_room_for_three_the_kept_directory_stays(primary, member, small_disk, free_mb):
    """Of the two that are there the one goes that would go in the end."""
    standby = standby_on(small_disk(100 << 20), member, primary)
    (standby.data_dir / "base" / "given_up").write_text("commits")
    (standby.data_dir / "server.key").write_text("this host's")
    small_disk(60 << 20)
    assert standby.clone(primary).ok
    small_disk(free_mb << 20)
    assert standby.clone(primary).ok
    assert (replaced(standby.data_dir) / "base" / "given_up").exists()
    assert not (standby.data_dir / "base" / "given_up").exists()
    small_disk(1 << 20)
    job = standby.clone(primary)
    assert job.ok, "its predecessor gives way again"
    assert (replaced(standby.data_dir) / "base" / "given_up").exists()
    assert (standby.data_dir / "server.key").read_text() == "this host's"


@pytest.mark.slow
def test_a_disk_that_fills_during_the_copy_is_freed_for_the_next_attempt(primary, member, small_disk):
    standby = standby_on(small_disk(100 << 20), member, primary)
    disk = small_disk(60 << 20)
    assert standby.clone(primary).ok
    (disk / "filler").unlink()
    assert "No space left" in filled_during_the_copy(standby, primary, small_disk).error
    assert not (standby.data_dir / "PG_VERSION").exists()
    assert standby.clone(primary).ok


def test_a_killed_clone_leaves_the_old_directory_and_no_process(pair, slow_clone):
    primary, standby = pair
    standby.stop()
    job = slow_clone(standby, primary)
    while not new_copy(standby.data_dir).exists():
        time.sleep(0.005)
    job.kill()
    seen = job.poll()
    assert seen.ok is False
    assert job.fileno() is None
    assert Job.kill_leftovers(standby.root / "job") == 0
    kept(standby)
    assert standby.clone(primary).ok
    assert not new_copy(standby.data_dir).exists()


def test_leftovers_of_an_earlier_node_process_are_ended(pair, slow_clone):
    primary, standby = pair
    standby.stop()
    job = slow_clone(standby, primary)
    while not new_copy(standby.data_dir).exists():
        time.sleep(0.005)
    os.killpg(job._process.pid, signal.SIGSTOP)  # or pg_basebackup dies of SIGPIPE at its next progress line
    os.kill(job._process.pid, signal.SIGKILL)  # the task alone; pg_basebackup lives on
    assert Job.kill_leftovers(standby.root / "job") >= 1
    assert Job.kill_leftovers(standby.root / "job") == 0
    job.kill()
    kept(standby)


def test_progress_is_told_in_bytes(primary, member, slow_clone):
    primary.sql("CREATE TABLE public.big AS SELECT repeat('x', 1000) AS x FROM generate_series(1, 100000)")
    standby = member("pg2")
    job = slow_clone(standby, primary, kib_per_s=64 << 10)
    told = []
    while (seen := job.poll()).running:
        told.append(seen)
        time.sleep(0.005)
    assert seen.ok, seen
    copying = [one for one in told if one.phase == "copying" and one.total_bytes]
    assert copying, {one.phase for one in told}
    assert all(100 << 20 < one.total_bytes < 400 << 20 for one in copying)
    assert [one.done_bytes for one in copying] == sorted(one.done_bytes for one in copying)


def test_an_unreachable_source_is_told_at_once(pair, speed):
    primary, standby = pair
    standby.stop()
    primary.stop()
    began_s = time.monotonic()
    job = standby.clone(primary)
    assert not job.ok
    assert "connection to server" in job.error
    speed("failure", time.monotonic() - began_s, 5)
    kept(standby)


def test_a_job_that_removes_the_replaced_directory(primary, member):
    standby = member("pg2")
    assert standby.clone(primary).ok
    assert standby.clone(primary).ok
    job = standby.job(Discard(standby.data_dir))
    while job.poll().running:
        time.sleep(0.01)
    assert job.poll().ok
    assert not replaced(standby.data_dir).exists()
    assert standby.data_dir.exists()


def test_a_clone_waits_for_a_slot_that_the_primary_is_about_to_create(pair, member):
    primary, _ = pair
    clone = member("pg3")
    job = clone.job(clone.clone_of(primary, slot="late"))
    asking = "SELECT FROM pg_stat_activity WHERE application_name = 'pg3' AND query LIKE '%pg_replication_slots'"
    while not primary.sql(asking):
        assert job.poll().running, job.poll()
        time.sleep(0.02)

    primary.sql("SELECT pg_create_physical_replication_slot('late', true)")

    assert ended(job).ok


def test_a_login_that_is_refused_is_not_repeated_while_waiting_for_the_slot(pair, monkeypatch):
    primary, standby = pair
    pauses = []
    monkeypatch.setattr(source, "time", SimpleNamespace(monotonic=time.monotonic, sleep=pauses.append))

    source.await_slot(f"{standby.clone_of(primary).source_database} password=wrong", "late")

    assert pauses == []
