"""The end of a real WAL archive is told from WAL that cannot be read (R24)."""

import shutil
from random import Random

import pytest

from appliance.cluster.lsn import parse_lsn
from appliance.postgres.jobs.specs import InitdbOptions
from appliance.postgres.wal.archive_reader import Archive

SEGMENT = 1 << 20


@pytest.fixture
def source(member, root):
    """A stopped server with a base backup, and one row in each of the last three segments of its archive."""
    (root / "archive").mkdir()
    server = member("old", parameters={"archive_mode": "on", "archive_command": f"cp %p {root}/archive/%f"})
    assert server.initialise(options=InitdbOptions(wal_segment_mb=1)).ok
    server.start()
    server.sql("CREATE TABLE public.t (id int)")
    assert member("backup").clone(server).ok
    server.files = []
    for number in range(3):
        server.sql(f"INSERT INTO public.t VALUES ({number})")
        server.files.append(root / "archive" / server.value("SELECT pg_walfile_name(pg_switch_wal())"))
    server.stop()
    return server


def damage(path):
    with path.open("r+b") as file:
        file.seek(70)
        file.write(b"\xff" * 8)


FAULTS = {
    "may be unavailable": lambda files: shutil.rmtree(files[0].parent),
    "cannot reach it without": lambda files: files[1].unlink(),
    "may be damaged": lambda files: damage(files[2]),
    "Permission denied": lambda files: files[2].chmod(0),
}


def bootstrap(member, root, setting=""):
    with (root / "backup/data/postgresql.auto.conf").open("a") as file:
        file.write(f"restore_command = 'cp {root}/archive/%f %p'\n{setting}\n")
    new = member("new")
    return new, new.initialise(restore=("/bin/cp", "-a", f"{root}/backup/data/."))


def test_a_bootstrap_replays_an_intact_archive(source, member, root):
    new, job = bootstrap(member, root)
    assert job.ok, job
    new.start()
    assert new.value("SELECT count(*) FROM public.t") == "3"


@pytest.mark.slow
@pytest.mark.parametrize("reason", FAULTS)
def test_a_bootstrap_does_not_end_at_unreadable_wal_without_a_target(source, member, root, reason):
    FAULTS[reason](source.files)
    new, job = bootstrap(member, root)
    assert reason in (job.error or "")
    assert not new.data_dir.exists()
    assert bootstrap(member, root, "recovery_target = immediate")[1].ok


@pytest.mark.slow
def test_only_the_last_complete_record_is_the_end(source, root):
    """Records of all sizes cross pages and segments. The archive is then cut after each segment."""
    rng, emit = Random(1), "SELECT pg_logical_emit_message(false, 'x', repeat('x', {}))"
    source.start()
    sizes = [rng.choice([1, 500, 9000, 300_000, 1_500_000]) + rng.randrange(999) for _ in range(30)]
    ends = [parse_lsn(source.value(emit.format(size))) for size in sizes]
    source.stop()
    archive = Archive(f"cp {root}/archive/%f %p", source.data_dir, SEGMENT, 1)
    for number in range(ends[-1] // SEGMENT, ends[1] // SEGMENT, -1):
        for path in (root / "archive").iterdir():
            if path.name >= archive.name(number * SEGMENT):
                path.unlink()
        *_, before, last = (end for end in ends if end <= number * SEGMENT)
        assert archive.unreplayed(last, thorough=False) is None
        assert archive.unreplayed(before, thorough=False) is not None
