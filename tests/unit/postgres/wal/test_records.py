"""Whether the next record of a standby's WAL came as a whole (R6)."""

import struct

import pytest

from appliance.postgres.wal.wal_end import comes_whole
from tests.unit.postgres.wal.test_segments import BEGIN, MB, PAGE, written

HEADER, FIRST_HEADER = 24, 40
AT = BEGIN + 3 * PAGE + 800
"""where replay stands in these files"""


def put(tmp_path, lsn, length, *, timeline=3, pages=10):
    path = tmp_path / written(tmp_path, timeline, pages)
    content = bytearray(path.read_bytes())
    content[lsn - BEGIN : lsn - BEGIN + 4] = struct.pack("=I", length)
    path.write_bytes(content)


def whole(tmp_path, lsn, end_lsn):
    return comes_whole(tmp_path, lsn, end_lsn, MB)


@pytest.mark.parametrize(
    ("length", "end_lsn"),
    [
        (24, AT + 24),
        (PAGE - 800, BEGIN + 4 * PAGE),
        (PAGE - 800 + 1, BEGIN + 4 * PAGE + HEADER + 1),
        (PAGE - 800 + PAGE - HEADER + 100, BEGIN + 5 * PAGE + HEADER + 100),
    ],
    ids=["within a page", "up to its end", "a byte beyond it", "over a whole one"],
)
def test_a_record_is_whole_when_all_of_it_came_the_headers_of_its_pages_aside(tmp_path, length, end_lsn):
    put(tmp_path, AT, length)
    assert whole(tmp_path, AT, end_lsn)
    assert not whole(tmp_path, AT, end_lsn - 1)


def test_a_record_that_begins_with_a_page_stands_behind_its_header(tmp_path):
    for lsn, header in ((BEGIN + 2 * PAGE, HEADER), (BEGIN, FIRST_HEADER)):
        put(tmp_path, lsn + header, 100)
        assert whole(tmp_path, lsn, lsn + header + 100)
        assert not whole(tmp_path, lsn, lsn + header + 99)


def test_a_record_may_go_on_in_the_next_segment_whose_first_page_has_a_longer_header(tmp_path):
    lsn = BEGIN + MB - 64
    put(tmp_path, lsn, 100, pages=MB // PAGE)
    assert whole(tmp_path, lsn, BEGIN + MB + FIRST_HEADER + 36)
    assert not whole(tmp_path, lsn, BEGIN + MB + FIRST_HEADER + 35)


def test_where_no_record_begins_none_is_whole(tmp_path):
    for length in (0, 23):
        put(tmp_path, AT, length)
        assert not whole(tmp_path, AT, AT + PAGE)
    put(tmp_path, AT, 24, pages=3)
    assert not whole(tmp_path, AT, AT + PAGE), "what a recycled file had before"
    assert not whole(tmp_path, BEGIN + MB, BEGIN + MB + PAGE), "there is no such file"


def test_of_two_files_for_a_place_the_newer_timeline_says_what_comes(tmp_path):
    put(tmp_path, AT, 24, timeline=2)
    put(tmp_path, AT, 5 * PAGE, timeline=3)
    assert not whole(tmp_path, AT, AT + PAGE)
    (tmp_path / written(tmp_path, 3, 2)).touch()
    assert whole(tmp_path, AT, AT + PAGE), "it does not reach so far"
