"""pgBackRest's parallel push and get, as the node configures them (R18)."""

import os
import shutil
import signal
import subprocess
import threading
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import SECOND_SUFFIX, Catalog, Target
from appliance.features.backup.host import prepare, site_of
from appliance.features.backup.jobs import resolve, specs
from appliance.features.backup.repository import Repository
from appliance.features.backup.runtime.mirror import Mirror
from appliance.guard.linux import PR_SET_CHILD_SUBREAPER, libc
from appliance.ha.model.activity import Work
from appliance.node.instance.archive_settings import restore_command
from appliance.node.instance.watches.activity import _workers
from appliance.postgres.util.parallel import in_parallel
from appliance.postgres.util.process_io import title
from appliance.postgres.wal.archive_reader import run_command
from appliance.postgres.wal.archive_spool import SPOOL, adopted_workers, end_prefetch, prefetch_dir
from appliance.postgres.wal.archive_status import segment_start
from tests.postgres.instance.archiving import POLICY, STATE, Archiving, configured
from tests.unit.api.building import published
from tests.unit.cluster.building import STANZA

SIZE = 1 << 20


@pytest.fixture
def archiving(member, template, root):
    server = member("pg1", like=template)
    reset = [server.binaries.directory / "pg_resetwal", "--wal-segsize=1", server.data_dir]
    subprocess.run(reset, check=True, capture_output=True)
    return Archiving(server, {"repository": {"path": str(root / "first")}})


def stored(repository):
    return {file.name[:24] for file in repository.glob("archive/*/*/*/*-*.zst")}


def confirmed(archiving):
    return {file.stem for file in (archiving.server.data_dir / SPOOL).rglob("*.ok")}


def push(archiving, name):
    """Return why the archive_command failed, if it did, and its output."""
    return run_command(archiving.command, archiving.server.data_dir, name, f"pg_wal/{name}")[:2]


def pushed_ahead(archiving):
    names = [archiving.switch() for _ in range(6)]
    assert push(archiving, names[0]) == ("", "")
    archiving.server.until(lambda _: confirmed(archiving) >= set(names))
    return names


def test_r18_a_backlog_is_pushed_ahead_and_a_restart_forgets_the_confirmations(archiving, root):
    names = pushed_ahead(archiving)
    assert stored(root / "first") >= set(names)
    archiving.server.crash()
    next((root / "first").rglob(f"{names[3]}-*")).unlink()
    archiving.server.start()
    assert not confirmed(archiving)
    archiving.drain()
    assert stored(root / "first") >= set(names)

    before, count = confirmed(archiving), len(stored(root / "first"))
    archiving.drain()
    assert (confirmed(archiving), len(stored(root / "first"))) == (before, count + 1), "a single file starts no workers"


@pytest.mark.slow
@pytest.mark.parametrize("changed", ["repository", "stanza"])
def test_r18_a_confirmation_counts_only_for_its_repository_and_stanza(archiving, root, changed):
    names, stanza, place = (
        pushed_ahead(archiving),
        *((STANZA, "other") if changed == "repository" else ("new", "first")),
    )
    shutil.rmtree(root / "first")
    configured(archiving.server, {"repository": {"path": str(root / place)}})
    Repository(archiving.site, stanza).create()
    archiving.drain(archiving.command.replace(STANZA, stanza))
    assert stored(root / place) >= set(names)


@pytest.mark.slow
def test_r18_a_failed_push_is_no_success_and_an_empty_placeholder_blocks_nothing(archiving, root):
    names = [archiving.switch() for _ in range(4)]
    (root / "first").chmod(0)
    failure, output = push(archiving, names[0])
    (root / "first").chmod(0o700)
    assert failure
    assert "Permission denied" in output
    for name in ("00000001.history", "archive_status/00000001.history.ready"):
        (archiving.server.data_dir / "pg_wal" / name).touch()
    assert not push(archiving, names[0])[0]
    archiving.drain()
    assert stored(root / "first") >= set(names)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="the small disk needs root")
def test_a_backlog_is_archived_from_a_full_disk(archiving, root, scratch):
    names, small = [archiving.switch() for _ in range(4)], scratch / "small" / "spool"
    small.mkdir()
    (archiving.server.data_dir / SPOOL.parent).symlink_to(small)
    try:
        with suppress(OSError), (small / "filler").open("wb", buffering=0) as file:
            while file.write(bytes(SIZE)):
                pass
        archiving.drain()
    finally:
        shutil.rmtree(small)
    assert stored(root / "first") >= set(names)


@pytest.mark.slow
def test_the_detached_workers_count_as_the_work_of_a_shutdown(archiving):
    server, names = archiving.server, [archiving.switch() for _ in range(3)]
    (blocked := server.data_dir / "pg_wal" / names[2]).unlink()
    os.mkfifo(blocked)  # its reader waits
    libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # as the guard does
    try:
        archiving.archive_with(archiving.command)

        def counted(_):
            workers = set(adopted_workers(server.process.pid, "archive-push"))
            return len(workers) > 1 and workers <= _workers(Work.SHUTDOWN, server.process.pid, shut_down=True).keys()

        server.until(counted)
    finally:
        for pid in adopted_workers(server.process.pid, "archive-push"):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        libc.prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


@pytest.mark.slow
def test_the_restore_command_prefetches_and_tells_a_missing_file_from_an_error(archiving, root):
    names, data_dir = [archiving.switch() for _ in range(6)], archiving.server.data_dir
    archiving.drain()

    def get(name):
        return run_command(restore_command(archiving.config, STATE, POLICY), data_dir, name, "pg_wal/RECOVERYXLOG")[0]

    assert not get(names[0])
    assert (data_dir / "pg_wal/RECOVERYXLOG").read_bytes() == (data_dir / "pg_wal" / names[0]).read_bytes()
    assert not any(map(get, (names[0], names[3], names[0])))
    assert not (prefetch_dir(data_dir) / "archive").exists(), "a request out of turn starts no workers"
    assert not get(names[1])
    archiving.server.until(lambda _: {file.name for file in prefetch_dir(data_dir).rglob("*")} >= set(names[2:]))
    assert [get(f"{'7' * 16}{number:08X}") for number in range(2)] == ["exit code 1"] * 2
    end_prefetch(data_dir)
    assert not prefetch_dir(data_dir).exists()
    next((root / "first").rglob(f"{names[2]}-*")).write_bytes(b"damaged" * 9)
    assert not get(names[1])
    assert get(names[2]) not in {"", "exit code 1"}
    end_prefetch(data_dir)


@pytest.mark.slow
def test_the_end_of_a_prefetch_spares_the_shell_of_a_running_restore_command(archiving):
    data_dir = archiving.server.data_dir
    prefetch_dir(data_dir).mkdir(parents=True)
    command = f"read line; exit 0; {restore_command(archiving.config, STATE, POLICY)}"
    with subprocess.Popen(["sh", "-c", command], stdin=subprocess.PIPE) as shell:
        archiving.server.until(lambda _: "--spool-path" in title(shell.pid))
        end_prefetch(data_dir)
    assert shell.returncode == 0


@pytest.mark.slow
def test_r18_members_that_fill_a_gap_at_once_store_sound_files(archiving, root):
    repository, wal_dir = Repository(archiving.site, STANZA), archiving.server.data_dir / "pg_wal"
    archiving.server.sql("CREATE TABLE public.t AS SELECT gen_random_uuid() FROM generate_series(1, 150000)")
    names = sorted(file.stem for file in wal_dir.glob("archive_status/*.ready"))
    for name in names:
        in_parallel([partial(repository.push, wal_dir / name)] * 4, 4)
    next((root / "first").rglob(f"{names[0]}-*")).with_name(f"{names[0]}-{'0' * 40}.zst.pgbackrest.tmp").touch()
    stanza = replace(repository.describe(), segment_bytes=SIZE)
    assert [name for name in names if repository.segment(stanza, name) != (wal_dir / name).read_bytes()] == []
    assert repository.processes == archiving.config.backup.processes


@pytest.mark.slow
def test_r19_a_restore_with_prefetch_stops_at_its_name_and_leaves_no_spool(archiving, member):
    server = archiving.server
    server.sql("CREATE TABLE public.t (n int)")
    archiving.back_up()
    for name in ("before", "wanted", "after"):
        server.sql("INSERT INTO public.t SELECT generate_series(1, 80000)")
        server.sql("SELECT pg_create_restore_point($1)", name)
    archiving.drain()
    archiving.restore(Target("name", name="wanted"))
    assert "--archive-async" in (archiving.config.backup_dir / "task/fetch.sh").read_text()
    assert not prefetch_dir(archiving.site.restored_dir).exists()
    restored = member("pg2")
    archiving.site.restored_dir.rename(restored.data_dir)
    restored.start()
    assert restored.value("SELECT count(*) FROM public.t") == "160000"


@pytest.mark.slow
def test_the_second_repository_gets_several_segments_at_once_also_from_the_first(archiving, root, monkeypatch):
    server, names = archiving.server, [archiving.switch() for _ in range(11)]
    archiving.drain()
    for name in names[:5]:
        (server.data_dir / "pg_wal" / name).unlink()
    first, second = ({"repository": {"path": str(root / name)}} for name in ("first", "second"))
    prepare(config := configured(server, {**first, "second": second}), second=True)
    site, shown = site_of(config, server.binaries, POLICY), published(state=STATE)
    Repository(site, STANZA + SECOND_SUFFIX).create()
    catalog = Catalog(1, 0.0, segment_start(names[0], SIZE))
    backups = replace(STATE.backups, catalog=catalog)
    backups = replace(backups, second=replace(backups, stanza=STANZA + SECOND_SUFFIX))
    state = replace(STATE, backups=backups, appointment=replace(STATE.appointment, timeline=1))
    instance = replace(shown.observation.instance, timeline=1, lsn=segment_start(names[-1], SIZE) + 2 * SIZE)
    shown = replace(shown, state=state, observation=replace(shown.observation, instance=instance))
    together, real = threading.Barrier(4, timeout=30), Repository.push
    monkeypatch.setattr(Repository, "push", lambda *arguments: (together.wait(), real(*arguments)))
    wal_dir = server.data_dir / "pg_wal"
    mirror = Mirror(
        SimpleNamespace(snapshot=shown, config=config, site=site, binaries=server.binaries, wal_dir=wal_dir)
    )
    mirror.push_new()
    assert not mirror.alerts
    assert stored(root / "second") >= set(names)


@pytest.mark.slow
def test_latest_of_another_cluster_passes_only_a_hole_that_closes(archiving, root, monkeypatch):
    archiving.back_up()
    names = [archiving.switch() for _ in range(4)]
    archiving.drain()
    late, later = (next((root / "first").rglob(f"{name}-*")) for name in names[1::2])
    away = late.rename(root / "away")
    later.unlink()
    monkeypatch.chdir(root)

    def resolved(meanwhile):
        monkeypatch.setattr(resolve, "time", SimpleNamespace(sleep=meanwhile))
        spec = specs.Resolve(specs.Listing(STANZA), Target(), False)
        return resolve.resolve(archiving.site, archiving.server.binaries, spec)

    assert "has a gap" in resolved(lambda _: None).message
    assert resolved(lambda _: away.rename(late)).plan.end_lsn == segment_start(names[3], SIZE)
