"""A copy with damaged pages replaces nothing (R12)."""

from dataclasses import replace
from random import Random

import pytest

from appliance.postgres.datadir.swap import replaced
from appliance.postgres.jobs.page_headers import verify_pages
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.errors import PostgresError
from tests.postgres.instance.conftest import ended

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
    while job.look().running:
        primary.sql("SELECT FROM public.t WHERE ctid = '(0,1)' FOR UPDATE")
    assert job.look().ok
    overwrite(standby.data_dir / name, 0, bytes(4096))
    overwrite(standby.data_dir / name, PAGE, bytes(4096))
    with pytest.raises(PostgresError) as raised:
        verify_pages(standby.binaries, standby.data_dir, Progress(root / "progress"))
    assert raised.value.lines == (f"invalid header in block 1 of {name}",)
