"""The longest stalls outlive a restart, and no state of their file holds up the caller."""

import os
import time

import pytest

from appliance.ha.model.disk.stalls import KEPT_DAYS, Stalls
from appliance.node.diagnostics.stall_history import FILE_NAME, StallHistory

DAY_S = 86400


def settled(history):
    until_s = time.monotonic() + 10
    while history._is_busy:
        assert time.monotonic() < until_s
        time.sleep(0.005)
    return history


def on_day(directory, day):
    return settled(StallHistory(directory, lambda: day * DAY_S))


def test_the_longest_outlive_a_restart_until_their_day_is_too_old(tmp_path):
    history = on_day(tmp_path, 100)
    for seconds in (0.31, 8.04, 2.0, 1.0):
        history.add(Stalls(fsyncs_s=(seconds,)))
    settled(history)
    history = on_day(tmp_path, 101)
    history.add(Stalls(silences_s=(1.5,), fsyncs_s=(0.5,)))
    settled(history)

    assert on_day(tmp_path, 100 + KEPT_DAYS).longest() == Stalls((1.5,), (8.0, 2.0, 1.0))
    assert on_day(tmp_path, 101 + KEPT_DAYS).longest() == Stalls((1.5,), (0.5,))
    assert on_day(tmp_path, 102 + KEPT_DAYS).longest() == Stalls()
    assert on_day(tmp_path, 50).longest() == Stalls(), "a record from a wrong clock would stay for too long"


def test_the_file_stays_small_and_is_written_only_for_a_new_record(tmp_path):
    now_s = [0.0]
    history = StallHistory(tmp_path, lambda: now_s[0])
    for hour in range(24 * 30):
        now_s[0] = hour * 3600
        history.add(Stalls((hour / 7,), (hour / 3,)))
    settled(history)
    assert (tmp_path / FILE_NAME).stat().st_size < 1024

    (tmp_path / FILE_NAME).unlink()
    history.add(Stalls((1.0,), (1.0,)))
    settled(history)
    assert not (tmp_path / FILE_NAME).exists()


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\0" * 4096,
        b"\xff\xfe\xfd",
        b"[" * 100_000,
        b'{"a": 1}',
        b'[{"number": "x"}]',
        b'[{"number": 100, "stalls": {"fsyncs_s": [NaN, Infinity, -3]}}]',
        b'[{"number": 100, "stalls": {"fsyncs_s": [1' + b"0" * 400 + b"]}}]",
    ],
    ids=range(8),
)
def test_a_damaged_file_counts_as_empty_and_is_replaced(tmp_path, content):
    (tmp_path / FILE_NAME).write_bytes(content)
    history = on_day(tmp_path, 100)
    assert history.longest() == Stalls()

    history.add(Stalls((1.5,)))
    settled(history)

    assert on_day(tmp_path, 100).longest() == Stalls((1.5,))


def test_a_read_that_hangs_holds_up_no_call_and_loses_no_record(tmp_path):
    os.mkfifo(tmp_path / FILE_NAME)
    history = StallHistory(tmp_path, lambda: 100 * DAY_S)
    history.add(Stalls((1.5,)))
    assert history.longest() == Stalls((1.5,))
    assert history._is_busy

    (tmp_path / FILE_NAME).write_text('[{"number": 99, "stalls": {"fsyncs_s": [4.0]}}]')

    assert settled(history).longest() == Stalls((1.5,), (4.0,))


def test_without_its_directory_it_counts_in_memory(tmp_path):
    history = on_day(tmp_path / "missing", 100)
    history.add(Stalls((1.5,)))

    assert settled(history).longest() == Stalls((1.5,))
