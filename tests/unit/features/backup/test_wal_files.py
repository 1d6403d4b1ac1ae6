"""Reading archived segments, the tablespace guard, and the segments of short timelines."""

import bz2
import ctypes
import gzip
from random import Random

import pytest

from appliance.features.backup.compression import decompressed
from appliance.features.backup.jobs import tablespace_guard
from appliance.postgres.wal.fork_segments import keep_fork_segments

CONTENT = Random(0).randbytes(4096) + bytes(60_000)
PAGE = 8192
LOCATION = "/srv/fast"
FORK = "000000020000000000000003"


def zstandard(content):
    compress, packed = ctypes.CDLL("libzstd.so.1").ZSTD_compress, ctypes.create_string_buffer(2 * len(content))
    size = compress(packed, ctypes.c_size_t(len(packed)), content, ctypes.c_size_t(len(content)), 3)
    return packed.raw[:size]


COMPRESSORS = {".gz": gzip.compress, ".bz2": bz2.compress, ".zst": zstandard}


@pytest.mark.parametrize(("suffix", "compress"), [*COMPRESSORS.items(), ("", bytes)], ids=[*COMPRESSORS, "plain"])
def test_a_segment_is_decompressed(suffix, compress):
    assert decompressed(compress(CONTENT), suffix, len(CONTENT)) == CONTENT


@pytest.mark.parametrize("suffix", COMPRESSORS)
def test_a_damaged_segment_is_empty(suffix):
    packed = COMPRESSORS[suffix](CONTENT)
    for damaged in (b"", packed[: len(packed) // 2], b"junk" + packed):
        assert decompressed(damaged, suffix, len(CONTENT)) == b""


def test_an_unknown_format_or_another_size_is_empty():
    assert decompressed(CONTENT, ".lz4", len(CONTENT)) == b""
    assert [decompressed(zstandard(CONTENT), ".zst", len(CONTENT) + more) for more in (-1, 1)] == [b"", b""]


def segments(records):
    """Lay the records out in two segments of two pages each, behind PostgreSQL's long and short page headers."""
    first, second = PAGE - 40, PAGE - 24
    padded = records.ljust(2 * (first + second), b"\1")
    halves = padded[: first + second], padded[first + second :]
    return [b"\2" * 40 + half[:first] + b"\2" * 24 + half[first:] for half in halves]


def guarded(tmp_path, records):
    codes = []
    (tmp_path / "tail").unlink(missing_ok=True)
    for segment in segments(records):
        (tmp_path / "segment").write_bytes(segment)
        codes.append(tablespace_guard.main(tmp_path / "tail", tmp_path / "segment", tmp_path, ["/srv/other", LOCATION]))
    return codes


@pytest.mark.parametrize(("boundary", "segment"), [(100, 0), (PAGE - 40, 0), (2 * PAGE - 64, 1)])
def test_the_guard_finds_a_location_across_pages_and_segments(tmp_path, capsys, boundary, segment):
    for before in range(len(LOCATION) + 1):
        assert guarded(tmp_path, b"\1" * (boundary - before) + LOCATION.encode() + b"\0").index(1) == segment
        assert f"creates a tablespace in {LOCATION}" in capsys.readouterr().err


@pytest.mark.parametrize("records", [b"", b"/srv/faster\0", b"/srv/fas\0", b"/srv/fast/PG_15\0"])
def test_the_guard_passes_other_locations(tmp_path, records):
    assert guarded(tmp_path, records) == [0, 0]


def promoted_twice(wal_dir, first="0/3000100"):
    (wal_dir / "archive_status").mkdir()
    (wal_dir / "00000003.history").write_text(f"1\t{first}\tno target\n\n2\t0/3000200\tno target\n")
    (wal_dir / f"{FORK}.partial").write_bytes(b"partial")


def test_a_segment_with_two_promotions_is_readable_again_and_never_archived(tmp_path):
    promoted_twice(tmp_path)
    keep_fork_segments(tmp_path, 3, 1 << 24)
    assert (tmp_path / FORK).read_bytes() == (tmp_path / f"{FORK}.partial").read_bytes() == b"partial"
    assert [path.name for path in (tmp_path / "archive_status").iterdir()] == [f"{FORK}.done"]
    assert not list(tmp_path.glob("xlogtemp*"))


def test_an_existing_segment_is_not_replaced(tmp_path):
    promoted_twice(tmp_path)
    (tmp_path / FORK).write_bytes(b"complete")
    keep_fork_segments(tmp_path, 3, 1 << 24)
    assert ((tmp_path / FORK).read_bytes(), list((tmp_path / "archive_status").iterdir())) == (b"complete", [])


@pytest.mark.parametrize(("first", "timeline"), [("0/2000100", 3), ("0/3000100", 1)], ids=["longer", "no history"])
def test_other_partial_segments_stay_partial(tmp_path, first, timeline):
    promoted_twice(tmp_path, first)
    keep_fork_segments(tmp_path, timeline, 1 << 24)
    assert not (tmp_path / FORK).exists()
