"""A copy with damaged pages replaces nothing (R12)."""

from dataclasses import replace
from random import Random

import pytest

from appliance.postgres.config.credentials import REWIND_ROLE
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.directory import rewind_mark
from appliance.postgres.datadir.swap import replaced
from appliance.postgres.jobs.page_headers import verify_pages
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.rewound_pages import verify_rewound
from appliance.postgres.jobs.specs import Rewind
from appliance.postgres.util.errors import PostgresError
from tests.postgres.instance.conftest import ended
from tests.postgres.instance.test_rewind import failed_over, rejoins

PAGE = 8192


def table(primary):
    primary.sql("CREATE TABLE public.t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 2000) AS id")
    primary.sql("CHECKPOINT")
    return primary.value("SELECT pg_relation_filepath('public.t')")


def overwrite(path, offset, content):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)


@pytest.mark.parametrize(
    ("offset", "content"),
    [
        pytest.param(0, Random(1).randbytes(512), id="random header"),
        pytest.param(0, bytes(512), id="zeroed header", marks=pytest.mark.slow),
        pytest.param(0, b"\x7f", id="position", marks=pytest.mark.slow),
        pytest.param(4000, b"\xff" * 16, id="middle", marks=pytest.mark.slow),
    ],
)
def test_a_damaged_page_is_copied_only_on_request(pair, offset, content):
    primary, standby = pair
    name = table(primary)
    standby.stop()
    overwrite(primary.data_dir / name, 2 * PAGE + offset, content)
    error = standby.clone(primary).error or ""
    assert error.startswith("the source has damaged pages")
    assert name in error
    assert "block 2" in error
    assert not replaced(standby.data_dir).exists()
    assert ended(standby.job(replace(standby.clone_of(primary), arguments=("--no-verify-checksums",)))).ok


@pytest.mark.slow
def test_a_torn_page_that_recovery_replaces_is_no_damage(primary, member, root):
    name, standby = table(primary), member("pg2")
    job = standby.job(replace(standby.clone_of(primary), arguments=("--max-rate=20M",)))
    while job.poll().running:
        primary.sql("SELECT FROM public.t WHERE ctid = '(0,1)' FOR UPDATE")
    assert job.poll().ok
    overwrite(standby.data_dir / name, 0, bytes(4096))
    overwrite(standby.data_dir / name, PAGE, bytes(4096))
    with pytest.raises(PostgresError) as raised:
        verify_pages(standby.binaries, standby.data_dir, Progress(root / "progress"))
    assert raised.value.lines == (f"invalid header in block 1 of {name}",)


def diverged_table(old, new):
    """Return the file of a table. pg_rewind will copy its blocks 0 to 4, and replay will replace block 0."""
    name = table(old)
    failed_over(old, new)
    old.sql("DELETE FROM public.t WHERE ctid < '(5,0)'")
    old.stop()
    new.sql("SELECT FROM public.t WHERE ctid = '(0,1)' FOR UPDATE")
    new.sql("CHECKPOINT")
    return name


def test_a_rewind_fails_on_the_damaged_pages_that_it_has_copied(pair):
    old, new = pair
    name = diverged_table(old, new)
    for offset in (0, PAGE, 2 * PAGE + 4000, 7 * PAGE):
        overwrite(new.data_dir / name, offset, b"\xff" * 16)
    job = old.rewind(new, 3)
    assert (job.ok, job.needs_clone, rewind_mark(old.data_dir).exists()) == (False, True, True)
    assert job.error.startswith("the source has damaged pages")
    assert [block for block in range(9) if f"block {block} of {name}" in job.error] == [1, 2]


def test_a_rewind_accepts_torn_pages(pair):
    old, new = pair
    name = diverged_table(old, new)
    overwrite(new.data_dir / name, 0, bytes(4096))
    job = old.rewind(new, 3)
    assert job.ok, job

    # The source writes block 1 after its WAL was copied.
    new.sql("SELECT FROM public.t WHERE ctid = '(1,1)' FOR UPDATE")
    new.sql("CHECKPOINT")
    overwrite(old.data_dir / name, PAGE + 4096, (new.data_dir / name).read_bytes()[PAGE + 4096 : 2 * PAGE])
    spec = Rewind(old.binaries, old.data_dir, new.conninfo(REWIND_ROLE, old, dbname="postgres"), 3)
    control = read_control(old.binaries, old.data_dir)
    verify_rewound(spec, [(name, PAGE, PAGE)], control, control.checkpoint_lsn)
    rejoins(old, new)
    assert old.value("SELECT count(*) FROM public.t") == "2000"
