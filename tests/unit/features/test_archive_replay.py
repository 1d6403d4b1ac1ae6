"""R34: a bad archive delays a promotion only briefly, and a slow one that works is not cut short."""

import time
from dataclasses import replace

import pytest

from appliance.cluster.archive_replay.commands import EndReplay
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.values import Position
from appliance.features.archive_replay.service import ReplayStall
from appliance.ha.agent.failed_replay import DiscardFetchedWal, give_up_replay
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.backup.archive_search import REPLAY_STALL_S
from appliance.ha.model.observation import FailedStart, Notes
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal import search_limit
from appliance.postgres.wal.archive_reader import Archive
from appliance.postgres.wal.search_limit import SearchLimit
from tests.unit.cluster.building import LSN, vacant
from tests.unit.ha.building import report, standby, stopped

REPLAY = ArchiveReplay(4, 5, "pg2", Position(2, LSN), found=ArchiveEnd(Position(2, 2 * LSN), timeline=2))
LATER_S = REPLAY_STALL_S + 1
SEGMENT = 1 << 20


@pytest.mark.parametrize(
    ("changes", "has_stalled"),
    [
        ({}, True),
        ({"replayed_lsn": LSN + 8}, False),
        ({"in_recovery": None}, False),
        ({"activity": Activity(Work.REPLAY, LATER_S)}, False),
        ({"activity": Activity(Work.REPLAY, 2.0)}, True),
        ({"activity": Activity(Work.REPLAY, LATER_S, stalled_s=LATER_S)}, True),
    ],
    ids=["waits", "advances", "restarts", "one long download", "another attempt", "hung download"],
)
def test_a_replay_ends_only_if_it_cannot_go_on(changes, has_stalled):
    stall, first = ReplayStall(), report("pg2", primary=False, streaming=False, lsn=LSN)
    assert not stall.has_stalled(REPLAY, first, 100.0)
    assert stall.has_stalled(REPLAY, replace(first, **changes), 100.0 + LATER_S) is has_stalled


@pytest.mark.parametrize(
    ("record_lsn", "pledge", "gives_up"),
    [(LSN, 5, True), (0, 5, True), (LSN - 8, 5, False), (None, 5, False), (LSN, 6, False)],
    ids=["fetched record", "unnamed record", "own record", "another process", "after a vote"],
)
def test_only_fetched_wal_is_given_up(record_lsn, pledge, gives_up):
    failed = FailedStart(0.0, 1, "", record_lsn=record_lsn or 0, in_recovery=record_lsn is not None)
    seen = stopped(standby(notes=Notes(pledge=pledge), failed_start=failed))
    decision = give_up_replay(replace(vacant(), archive_replay=REPLAY), seen, None)
    assert [type(action.command) for action in (decision.actions if decision else ())] == [EndReplay] * gives_up


@pytest.mark.parametrize(("finished", "discards"), [(frozenset(), True), (frozenset({"pg2"}), False)])
def test_a_stopped_member_keeps_fetched_wal_unless_it_will_replay_again(finished, discards):
    ended = replace(REPLAY, election=4, finished=finished)
    decision = give_up_replay(replace(vacant(), archive_replay=ended), stopped(standby(notes=Notes(pledge=4))), None)
    assert (decision.actions[0] == DiscardFetchedWal(LSN, 2, 2)) if discards else decision is None


@pytest.fixture
def archive(tmp_path, monkeypatch):
    monkeypatch.setattr(search_limit, "IDLE_LIMIT_S", 0.5)
    (tmp_path / "pg_wal").mkdir()
    return lambda command: Archive(command, tmp_path, SEGMENT, 1, limit=SearchLimit(40 * SEGMENT, SEGMENT))


@pytest.mark.parametrize(
    "command",
    [
        "sleep 0.2; exit 1",
        "sleep 600",
        "while :; do echo retrying; sleep 0.1; done",
        "while :; do head -c 900000 /dev/zero >%p; sleep 0.1; done",
    ],
)
def test_all_requests_share_one_limit(archive, command):
    dead = archive(command)
    with pytest.raises(PostgresError, match="given up"):
        dead.unreplayed(40 * SEGMENT, thorough=True)
    assert dead.limit.gave_up


def test_only_further_wal_extends_the_limit(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now_s[0])
    limit = SearchLimit(40 * SEGMENT, SEGMENT)
    for number in range(40, 50):
        now_s[0] += 9
        limit.note_found(f"00000001{number:016X}")
    now_s[0] += 9
    for name in ("00000002.history", f"00000001{49:016X}", f"00000001{3:016X}"):
        limit.note_found(name)
    assert limit.left_s() == 1


def test_a_download_outlasts_the_limit_while_data_arrives(archive):
    slow = archive("for _ in 1 2 3 4 5; do head -c 100000 /dev/zero >>%p; sleep 0.2; done")
    assert len(slow.fetch(slow.name(40 * SEGMENT))) == 500000


def test_a_slow_archive_that_delivers_gets_more_time(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now_s[0])
    limit = SearchLimit(40 * SEGMENT, SEGMENT)
    limit.note_found(f"00000001{40:016X}", download_s=6.0)
    assert limit.left_s() == 24
    now_s[0] = 25.0
    with pytest.raises(PostgresError, match="given up"):
        limit.left_s()
    assert not limit.gave_up


def test_the_end_of_a_dry_run_says_nothing_about_the_archive(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now_s[0])
    limit = SearchLimit(40 * SEGMENT, SEGMENT, total_s=13.0)
    now_s[0] = 13.0
    with pytest.raises(PostgresError, match="only a part"):
        limit.left_s()
    assert not limit.gave_up


def test_timelines_are_found_beyond_skipped_numbers(archive, tmp_path, monkeypatch):
    monkeypatch.setattr(search_limit, "IDLE_LIMIT_S", 60.0)
    for number in (9, 26, 44):
        (tmp_path / f"{number:08X}.history").write_text("1\t0/3000000\treason\n")
    searched = archive("cp %f %p")
    newest = searched.newest(thorough=True)
    assert (newest.timeline, newest.target) == (26, searched.target)
    assert searched.newest(thorough=False).timeline == 1
