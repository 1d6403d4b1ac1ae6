"""Locating a target, on a scripted archive. tests/nodes/backup/test_targets.py reads real WAL."""

import re
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.lsn import parse_lsn
from appliance.cluster.values import Position
from appliance.features.backup.jobs.archived_wal import Moment, UnreadableError
from appliance.features.backup.jobs.targets import locate
from appliance.features.backup.windows import History, TargetError
from tests.unit.cluster.building import BACKUP

SIZE = 1000
FIRST = replace(BACKUP, timeline=1, start_lsn=1010, stop_lsn=1050, finished_s=0.0)


class Archive:
    """Each timeline has records by position: the time of a commit, or the name of a restore point."""

    def __init__(self, records, last=None):
        self.stanza, self.damaged, self.read = SimpleNamespace(backups=(FIRST,)), set(), set()
        self.gaps = set()
        self.records = {History(1, (), SIZE): records}
        self.timelines = {History(1, (), SIZE): list(range(1, (last or max(records) // SIZE) + 1))}

    def fork(self, parent, lsn, records):
        old = list(self.records)[parent - 1]
        new = History(len(self.records) + 1, (*old.forks, Position(parent, lsn)), SIZE)
        self.records[new] = {at: value for at, value in self.records[old].items() if at < lsn} | records
        self.timelines[new] = list(range(lsn // SIZE, max(records) // SIZE + 1))
        return self

    def _in(self, history, segment):
        self.read.add(segment)
        if segment in self.damaged:
            raise UnreadableError(f"segment {segment} is damaged")
        return sorted((lsn, value) for lsn, value in self.records[history].items() if lsn // SIZE == segment)

    def moments(self, history, segment):
        return [Moment(lsn, value) for lsn, value in self._in(history, segment) if not isinstance(value, str)]

    def list_all(self):
        self.timelines = {history: [n for n in own if n not in self.gaps] for history, own in self.timelines.items()}

    def read_ahead(self, history, segments, arriving_lsn):
        return segments

    def restore_points(self, history, segment, name):
        return [lsn for lsn, value in self._in(history, segment) if value == name]

    def locate(self, kind, *, current=True, **fields):
        """Return the position, or the offered choices, or the refusal."""
        target = Target(kind, **fields)
        history = list(self.records)[target.timeline - 1]
        end_lsn = (self.timelines[history][-1] + 1) * SIZE
        plan = RestorePlan("shop", target, FIRST, history.timeline, history.forks, end_lsn, SIZE)
        try:
            return locate(self, plan, current=current).lsn
        except TargetError as error:
            choices = re.findall(r"`--to-lsn (\S+) --timeline (\d+)`", str(error))
            return {(int(timeline), parse_lsn(lsn)) for lsn, timeline in choices} or str(error)


def restored():
    """At time 50, the cluster went back to time 10."""
    return Archive({1100: 10, 1200: "a", 2100: 20, 2200: "b", 3100: 30}).fork(1, 1300, {1400: 50, 2100: 60, 5100: 70})


@pytest.mark.parametrize("seed", range(40))
def test_a_time_ends_after_the_last_commit_up_to_it(seed):
    rng = Random(seed)
    positions = sorted(rng.sample(range(1100, 40 * SIZE, 8), rng.choice((1, 5, 200))))
    archive = Archive({lsn: 10 * at + 10 for at, lsn in enumerate(positions)})
    for unix_s in (rng.randrange(5, 10 * len(positions), 5) for _ in range(10)):
        assert archive.locate("time", unix_s=unix_s) == (positions[unix_s // 10 - 1] + 1 if unix_s >= 10 else 1050)


def test_a_time_is_found_without_reading_the_whole_archive():
    archive = Archive({n * SIZE + 100: n for n in range(1, 1025)})
    assert archive.locate("time", unix_s=300.5) == 300_101
    assert len(archive.read) <= 11


def test_a_time_before_a_restore_has_two_readings_only_if_their_data_differ():
    assert restored().locate("time", unix_s=25) == {(2, 1101), (1, 2101)}
    assert [restored().locate("time", unix_s=25, timeline=n) for n in (1, 2)] == [2101, 1101]
    assert [restored().locate("time", unix_s=unix_s) for unix_s in (15, 55)] == [1101, 1401]


def test_a_time_between_a_restore_and_its_undo_has_two_readings():
    undone = restored().fork(1, 4000, {4100: 80, 4200: 90})
    assert undone.locate("time", unix_s=55) == {(3, 3101), (2, 1401)}
    assert undone.locate("time", unix_s=25) == 2101


@pytest.mark.parametrize("end", [3100, 20_100])
def test_a_time_that_the_clock_passed_twice_has_two_readings(end):
    later = {lsn: 50 + lsn for lsn in range(3100, end + 1, SIZE)}
    archive = Archive({1100: 10, 2100: 40}, last=1).fork(1, 2200, {2200: 20, 2300: 22, 2400: 45, **later})
    assert archive.locate("time", unix_s=25) == {(2, 1101), (2, 2301)}


def test_damage_matters_only_where_it_may_hide_the_target():
    archive = Archive({n * SIZE + 100: 10 * n for n in range(1, 8)})
    archive.damaged = {4}
    assert archive.locate("time", unix_s=25) == 2101
    assert "segment 4 is damaged" in archive.locate("time", unix_s=45)
    archive.timelines[History(1, (), SIZE)].remove(4)  # a listing omits it once the damage is known
    assert "segment 4 is damaged" in archive.locate("name", name="a")


def test_a_name_must_occur_once_and_on_the_history():
    assert Archive({1100: "a", 3100: "a"}).locate("name", name="a") == {(1, 1101), (1, 3101)}
    assert restored().locate("name", name="a") == 1201
    assert restored().locate("name", name="b") == {(1, 2201)}
    assert restored().locate("name", name="b", timeline=1) == 2201
    assert restored().fork(2, 5200, {5300: "b"}).locate("name", name="b") == {(1, 2201), (3, 5301)}
    assert "is not in the archived WAL" in restored().locate("name", name="c")


def test_a_position_on_two_histories_needs_its_timeline():
    assert restored().locate("lsn", lsn=2500) == {(1, 2500), (2, 2500)}
    assert restored().locate("lsn", lsn=2500, timeline=2) == 2500
    assert [restored().locate("lsn", lsn=lsn) for lsn in (1250, 5200)] == [1250, 5200]


def test_the_end_of_a_timeline_includes_what_only_its_successor_archived():
    failed_over = Archive({1100: 10, 2100: 20}, last=1).fork(1, 2200, {2300: 30})
    assert failed_over.locate("latest", timeline=1) == {(1, 2000), (2, 2200)}
    assert restored().locate("latest", timeline=1) == 0


def test_the_newest_timeline_is_not_the_latest_if_an_older_one_went_on():
    stray = Archive({1100: 10, 3100: 90}).fork(1, 1200, {1300: 20})
    assert stray.locate("latest", current=False) == {(2, 2000), (1, 3101)}
    assert restored().locate("latest", current=False) == 0


def test_a_name_is_found_despite_a_gap_before_its_window():
    archive = Archive({1100: 10, 5200: "a", 6100: 20})
    archive.gaps = archive.damaged = {2}
    plan = RestorePlan("shop", Target("name", name="a"), replace(FIRST, stop_lsn=4050), 1, (), 7 * SIZE, SIZE)
    assert locate(archive, plan).lsn == 5201
