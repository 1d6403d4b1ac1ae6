"""An archive that is behind, and segments that arrive out of order."""

import threading
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import Catalog, Gap, Target
from appliance.cluster.values import Position
from appliance.features.backup import windows
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.specs import Listing
from appliance.features.backup.rules.admission import RestoreRequest
from appliance.features.backup.rules.messages import BackupAnswer
from appliance.features.backup.runtime import archive, examine
from appliance.features.backup.windows import History, TargetError
from appliance.ha.model.checks import Check
from appliance.postgres.util.cgroups import spare_memory_bytes
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from tests.unit.cluster.building import PLAN
from tests.unit.features.backup.test_status import shown
from tests.unit.features.backup.test_windows import SIZE, listed, taken

HISTORY = History(1, (), SIZE)


def test_r18_a_hole_is_a_gap_only_once_no_primary_will_fill_it():
    def latest(settled_lsn):
        found = listed(HISTORY, [(1, n) for n in (0, 1, 2, 4, 6)], [taken(1, 1, 5)], settled_lsn)
        return windows.resolve("shop", Target(), HISTORY, found).end_lsn

    assert latest(2 * SIZE) == latest(3 * SIZE) == 3 * SIZE
    for settled_lsn in (4 * SIZE, None):
        with pytest.raises(TargetError, match="has a gap"):
            latest(settled_lsn)


@pytest.mark.parametrize(
    ("code", "target", "accepted"),
    [
        ("archive.lagging", Target("time", unix_s=1.0), True),
        ("archive.lagging", Target(timeline=1), True),
        ("archive.lagging", Target(), False),
        ("archive.failing", Target("time", unix_s=1.0), False),
    ],
)
def test_r19_a_backlog_refuses_only_a_restore_that_needs_it(monkeypatch, code, target, accepted):
    monkeypatch.setattr(examine, "_flushed", lambda *_: Check(code, "pg1", False, "it is behind"))
    monkeypatch.setattr(examine, "_resolved", lambda *_: ("pg2", BackupAnswer(plan=PLAN), []))
    monkeypatch.setattr(examine, "ways_back", lambda *_, **__: ())
    monkeypatch.setattr(examine, "withdrawal_checks", lambda *_: ())
    _, checks = examine.examine(RestoreRequest(target=target), shown(), None)
    assert all(check.ok for check in checks) is accepted


@pytest.mark.parametrize("step_bytes", [0, 8])
def test_a_flush_tells_an_archiver_that_is_behind_from_one_that_stands_still(monkeypatch, tmp_path, step_bytes):
    server = SimpleNamespace(execute=lambda *_, **__: [("000000020000000100000000", 1 << 24)], close=lambda: None)
    monkeypatch.setattr(archive, "Monitor", lambda *_: server)
    monkeypatch.setattr(archive, "FLUSH_LIMIT_S", 0.01)
    config = SimpleNamespace(postgresql=SimpleNamespace(socket_dir=tmp_path, port=1))
    watch = archive.ArchiveWatch(SimpleNamespace(config=config, wal_dir=tmp_path, snapshot=shown()))
    watch._archived_lsn = count(1 << 24, step_bytes).__next__
    with pytest.raises(PostgresError) as raised:
        watch.flush()
    assert isinstance(raised.value, archive.BacklogError) is bool(step_bytes)


def test_a_gap_of_any_length_is_searched_by_the_files_that_exist(tmp_path):
    history = replace(HISTORY, segment_bytes=1 << 24)
    for number in (3, 9, 1 << 30):
        (tmp_path / history.file_of(number)).touch()
    assert list(archive._present(tmp_path, history, (Gap(5 << 24, 1 << 60),), 1 << 54)) == [history.file_of(9)]


def test_a_search_downloads_several_segments_at_once_and_each_only_once():
    together, asked = threading.Barrier(4, timeout=30), []
    wal = ArchivedWal(SimpleNamespace(segment=lambda _, name: (asked.append(name), together.wait()) and b"x"), None)
    wal.stanza = None
    assert list(wal.read_ahead(HISTORY, range(16))) == list(range(16))
    assert sorted(asked) == [HISTORY.file_of(n) for n in range(16)]


def test_no_result_passes_a_failed_call_and_no_call_outlives_it():
    ended, results = [], []
    with pytest.raises(ZeroDivisionError):
        results.extend(n for n, _ in in_order(lambda n: ended.append(n) or 1 / (n - 2), count(), 3))
    assert (results, sorted(ended)) == ([0, 1], [0, 1, 2, 3, 4])


def test_the_memory_for_a_replay_respects_a_containers_limit(tmp_path):
    files = {
        "proc/meminfo": "MemAvailable:   900 kB\n",
        "proc/self/cgroup": "0::/\n",
        "sys/fs/cgroup/memory.max": "800",
    }
    for (name, text), spare in zip(files.items(), (900 << 10, 900 << 10, 400), strict=True):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
        assert spare_memory_bytes(tmp_path) == spare


@pytest.mark.parametrize(
    ("past_fork_bytes", "moved", "soon"), [(0, True, True), (0, False, False), (SIZE, True, False)]
)
def test_a_new_timeline_is_listed_again_soon_until_its_window_includes_the_fork(past_fork_bytes, moved, soon):
    listing = Listing("shop", 2, (Position(1, 3 * SIZE + 8),))
    assert archive._is_provisional(Catalog(2, 0.0, 3 * SIZE + past_fork_bytes), listing, moved=moved) is soon
