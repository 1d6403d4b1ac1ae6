"""The history's size, and what damage or a full disk costs."""

import time
from random import Random
from types import SimpleNamespace

import pytest

from appliance.features.activity import history
from appliance.features.activity.history import FILE_LIMIT_BYTES, FILES_KEPT, HOUR_S, LINE_LIMIT_BYTES, History
from appliance.features.activity.rules.locks import blocker_trees
from appliance.features.activity.rules.summary import Group, Period, Summary, blocker_rows
from appliance.features.activity.store import Store
from appliance.frozen import replace
from tests.unit.features.activity.building import row_queue

HOUR = time.time() // HOUR_S * HOUR_S


def summary(start_s, *, busy=True):
    groups = (Group(1.0, "CPU", "shop", "app", "we\nb é", "7"),) * busy
    return Summary("pg1", start_s, 10.0, True, (float(busy), 0, 0, 0, 0, 0), groups)


def test_a_day_fits_although_every_session_has_names_of_its_own():
    rng, sample, period = Random(1), row_queue(1000, 20.0), Period("pg1", HOUR)
    names = ("database", "role", "application", "query_id")
    sessions = (each._replace(**{name: rng.randbytes(31).hex() for name in names}) for each in sample.sessions)
    sample = replace(sample, sessions=tuple(sessions))
    period.add(sample, 10.0, blocker_rows(sample, blocker_trees(sample), {}), 0)
    line = history.encode(period.summary(sample, None))
    (kept,) = history.decode(line.split(b"\n"), 0, HOUR)
    assert (len(line) <= LINE_LIMIT_BYTES, sum(kept.waits), kept.blockers[0].blocks) == (True, 1001, 1000)
    assert 2 * 360 * LINE_LIMIT_BYTES <= FILE_LIMIT_BYTES
    assert FILES_KEPT * FILE_LIMIT_BYTES < 50 << 20


def test_old_files_and_those_of_a_wrong_clock_are_deleted(tmp_path):
    stored = History(tmp_path)
    for hour in (*range(-40, 1), *range(1000, 1040)):
        stored.append(summary(HOUR + hour * HOUR_S))
    assert len(list(tmp_path.iterdir())) <= FILES_KEPT + 1
    stored.prune(HOUR)
    assert len(list(stored.read(HOUR - 23 * HOUR_S, HOUR))) == 24
    assert stored.first_s() >= HOUR - 24 * HOUR_S


@pytest.mark.parametrize("seed", range(30))
def test_damage_costs_only_the_lines_that_it_touches(tmp_path, seed):
    rng, stored, written = Random(seed), History(tmp_path), [summary(HOUR + 10 * step) for step in range(10)]
    for each in written[:-1]:
        stored.append(each)
    (file,) = tmp_path.iterdir()
    content = file.read_bytes()
    at = rng.randrange(len(content))
    flipped = content[:at] + rng.randbytes(rng.randint(1, 9)) + content[at + 5 :]
    file.write_bytes(rng.choice((flipped, content[:-7], content + bytes(4096))))
    stored.append(written[-1])
    found = list(stored.read(HOUR, HOUR + 100))
    assert (set(found) <= set(written), len(found) >= 8, found[-1]) == (True, True, written[-1])


def test_a_full_disk_leaves_the_last_minutes_and_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "measure", lambda _: SimpleNamespace(free_bytes=1 << 20))
    store = Store(tmp_path / "activity")
    store.add(summary(HOUR))
    store.write()
    past = store.past(HOUR + 5, HOUR + 20)
    assert (past.nearest, "not being written" in past.history_problem) == ((summary(HOUR),), True)
    assert list((tmp_path / "activity").iterdir()) == []


def test_quiet_periods_are_merged_but_never_across_a_gap_or_work(tmp_path):
    store, starts = Store(tmp_path), (0, 10, 20, 50, 60, 70)
    ready = [each for s in starts for each in store.completed(summary(HOUR + s, busy=s == 70))]
    assert [(each.start_s - HOUR, each.seconds) for each in ready] == [(0, 30), (50, 20), (70, 10)]
