"""The end of WAL that is read from the files equals the position that PostgreSQL itself reaches (R6, R13b)."""

from itertools import pairwise
from random import Random

import pytest

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.cluster.progress import is_record_end
from appliance.cluster.values import Position
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.wal_end import last_record_end, reaches, read_diverged_end, read_wal_end

SEGMENT_BYTES = 16 << 20
PAGE_BYTES = 8192


def emit(server, size):
    """Write one record and flush it; return its end."""
    end = server.value("SELECT pg_logical_emit_message(false, 't', repeat('x', $1::int))", str(size))
    server.monitor.mark_wal()
    return parse_lsn(end)


def recovered(server):
    """Return where PostgreSQL's own recovery of the stopped directory ends."""
    server.start(standby=True)
    return server.until(lambda seen: seen.replay_waits).replayed_lsn


def overwrite(server, lsn, data):
    with (server.data_dir / "pg_wal" / segment_name(1, lsn + 1, SEGMENT_BYTES)).open("r+b") as file:
        file.seek(lsn % SEGMENT_BYTES)
        file.write(data)


@pytest.mark.parametrize("seed", range(2))
def test_record_ends_are_found_for_records_of_any_size(primary, seed):
    random, wal_dir = Random(seed), primary.data_dir / "pg_wal"
    sizes = [random.choice((1, 100, 5000, 8100, 40_000)) + random.randrange(64) for _ in range(150)]
    ends = [emit(primary, size) for size in (*sizes, SEGMENT_BYTES, 10)]
    primary.crash()
    for before, end in pairwise(ends):
        assert reaches(wal_dir, end, SEGMENT_BYTES)
        assert last_record_end(wal_dir, 1, before, end, SEGMENT_BYTES) == end
        assert before < last_record_end(wal_dir, 1, before, end - 8, SEGMENT_BYTES) < end - 8, "the marker in between"
    found = read_wal_end(primary.binaries, primary.data_dir)
    assert not reaches(wal_dir, found.lsn + 64, SEGMENT_BYTES)
    assert found == Position(1, recovered(primary))


@pytest.mark.parametrize("damage", ["missing pages", "torn page"])
def test_an_incomplete_or_corrupt_record_is_not_part_of_the_wal(primary, damage):
    complete = emit(primary, 10)
    end = emit(primary, 5 * PAGE_BYTES)
    primary.crash()
    page = end - end % PAGE_BYTES - 2 * PAGE_BYTES
    if damage == "missing pages":
        overwrite(primary, page, bytes(8 * PAGE_BYTES))
    else:
        overwrite(primary, page + 512, Random(0).randbytes(512))
    found = read_wal_end(primary.binaries, primary.data_dir)
    assert complete <= found.lsn < page
    assert found.lsn == recovered(primary)


@pytest.mark.parametrize("size", [0, SEGMENT_BYTES], ids=["empty", "preallocated"])
def test_files_beyond_the_end_of_wal_are_not_read(primary, size):
    emit(primary, SEGMENT_BYTES)
    primary.crash()
    expected = read_wal_end(primary.binaries, primary.data_dir)
    for number in range(1, 500):  # so many that one of them comes first in the directory
        name = segment_name(1, expected.lsn + number * SEGMENT_BYTES, SEGMENT_BYTES)
        with (primary.data_dir / "pg_wal" / name).open("wb") as file:
            file.truncate(size)
    assert read_wal_end(primary.binaries, primary.data_dir) == expected


def test_a_wal_switch_ends_at_the_segment_boundary(primary):
    emit(primary, 10)
    primary.sql("SELECT pg_switch_wal()")
    primary.crash()
    found = read_wal_end(primary.binaries, primary.data_dir)
    assert found.lsn == recovered(primary)
    assert found.lsn % SEGMENT_BYTES == 0
    assert not is_record_end(found.lsn), "it is never logged as reached, since its page is empty"


def test_the_end_is_on_the_newest_timeline_although_the_last_checkpoint_is_not(pair):
    primary, standby = pair
    primary.crash()
    standby.promote(3)
    end = emit(standby, 100)
    standby.crash()
    found = read_wal_end(standby.binaries, standby.data_dir)
    assert found.timeline == 3
    assert end < found.lsn == recovered(standby)


def test_a_base_backup_that_was_never_started_has_no_known_end(primary, member):
    copy = member("pg2")
    assert copy.clone(primary).ok
    with pytest.raises(PostgresError, match="base backup"):
        read_wal_end(copy.binaries, copy.data_dir)


def test_a_segment_that_is_being_replaced_from_the_archive_still_counts(primary):
    end, wal_dir = emit(primary, 10), primary.data_dir / "pg_wal"
    primary.crash()
    fetched = (wal_dir / segment_name(1, end, SEGMENT_BYTES)).rename(wal_dir / "RECOVERYXLOG")
    assert reaches(wal_dir, end, SEGMENT_BYTES)
    assert not reaches(wal_dir, end + SEGMENT_BYTES, SEGMENT_BYTES)
    fetched.unlink()
    assert not reaches(wal_dir, end, SEGMENT_BYTES)


def test_the_end_of_diverged_wal_is_known_beside_the_history_of_the_new_timeline(primary):
    fork = emit(primary, 10)
    emit(primary, 5 * PAGE_BYTES)
    primary.crash()
    expected = read_wal_end(primary.binaries, primary.data_dir)
    (primary.data_dir / "pg_wal/00000002.history").write_text(f"1\t{format_lsn(fork)}\tno recovery target specified\n")
    with pytest.raises(PostgresError, match="cannot tell where recovery would end"):
        read_wal_end(primary.binaries, primary.data_dir)
    assert read_diverged_end(primary.binaries, primary.data_dir) == expected
