"""Recovery windows and restore targets, against a reference that follows the WAL segment by segment."""

from random import Random

import pytest

from appliance.cluster.backup.values import Backup, Catalog, Gap, Target
from appliance.cluster.values import Position
from appliance.features.backup import windows
from appliance.features.backup.windows import History, TargetError

SIZE = 16
"""bytes per segment, so that the reference can visit every position"""
SEGMENTS = 24
END = SEGMENTS * SIZE


def taken(timeline, start_lsn, stop_lsn):
    """One byte of WAL is written every 10 s."""
    return Backup(
        f"{timeline}-{start_lsn}", True, timeline, start_lsn, stop_lsn, start_lsn * 10.0, stop_lsn * 10.0, 1, 1
    )


def listed(history, files, backups, settled_lsn=None):
    archived = windows.runs(history, files)
    return windows.catalog(history, backups, archived, lambda _, end_lsn: end_lsn * 10.0, 0.0, settled_lsn)


def some_repository(rng):
    """Return a history, the timeline of each of its bytes, and files and backups that include diverged ones."""
    numbers = sorted(rng.sample(range(1, 9), rng.randint(1, 4)))
    ends = sorted(rng.sample([*range(1, END, 5), *range(SIZE, END, 5 * SIZE)], len(numbers) - 1))
    forks = tuple(map(Position, numbers, ends))
    owner = [next((fork.timeline for fork in forks if lsn < fork.lsn), numbers[-1]) for lsn in range(END)]
    lost = rng.choice((0.0, 0.1, 0.3))
    files = {(owner[(n + 1) * SIZE - 1], n) for n in range(SEGMENTS) if rng.random() >= lost}
    begins = dict(zip(numbers, (0, *ends), strict=True))
    files |= {
        (t, n) for t in range(1, 9) for n in range(SEGMENTS) if t != owner[(n + 1) * SIZE - 1] and rng.random() < 0.5
    }
    backups, bounds = [], sorted(rng.sample(range(1, END), 2 * rng.randint(0, 6)))
    for start_lsn, stop_lsn in zip(bounds[::2], bounds[1::2], strict=True):
        begun = [t for t in range(1, 9) if begins.get(t, 0) <= start_lsn]
        backups.append(taken(rng.choice((owner[start_lsn], owner[start_lsn], rng.choice(begun))), start_lsn, stop_lsn))
    return History(numbers[-1], forks, SIZE), owner, files, backups


def reaches(backup, lsn, owner, files):
    """Return whether replay from the backup reaches `lsn`. A segment is read from its last byte's timeline."""
    needed = range(backup.start_lsn // SIZE, (lsn - 1) // SIZE + 1)
    ours = owner[backup.stop_lsn - 1] == backup.timeline
    return ours and backup.stop_lsn <= lsn and all((owner[(n + 1) * SIZE - 1], n) in files for n in needed)


def test_a_position_is_in_a_window_exactly_if_a_backup_reaches_it():
    outcomes = set()
    for seed in range(300):
        rng = Random(seed)
        history, owner, files, backups = some_repository(rng)
        found = listed(history, files, backups)
        assert [b.abandoned for b in found.backups] == [owner[b.stop_lsn - 1] != b.timeline for b in backups], seed
        edges = {lsn + step for w in found.windows for lsn in (w.start_lsn, w.end_lsn) for step in (-1, 0, 1)}
        for lsn in {*rng.sample(range(END), 15), *(b.stop_lsn for b in backups), *edges} - {END + 1}:
            able = [backup.label for backup in backups if reaches(backup, lsn, owner, files)]
            outcomes.add(min(len(able), 2))
            if not able:
                with pytest.raises(TargetError):
                    windows.resolve("s", Target("lsn", lsn=lsn), history, found)
                continue
            plan = windows.resolve("s", Target("lsn", lsn=lsn), history, found)
            assert (plan.backup.label, plan.end_lsn >= lsn) == (able[-1], True), (seed, lsn)
            assert reaches(plan.backup, plan.end_lsn, owner, files), (seed, lsn)
    assert outcomes == {0, 1, 2}


def test_the_gaps_are_the_missing_segments_between_the_first_backup_and_the_archived_position():
    gaps = 0
    for seed in range(300):
        rng = Random(seed)
        history, owner, files, backups = some_repository(rng)
        settled_lsn = rng.choice((END, rng.randrange(END)))
        found = listed(history, files, backups, settled_lsn)
        first_lsn = min((b.stop_lsn for b in backups if reaches(b, b.stop_lsn, owner, files)), default=END)
        after_backup = (n for n in range(settled_lsn // SIZE) if n * SIZE >= first_lsn)
        missing = [n for n in after_backup if (owner[(n + 1) * SIZE - 1], n) not in files]
        assert [n for gap in found.gaps for n in range(gap.start_lsn // SIZE, gap.end_lsn // SIZE)] == missing, seed
        gaps += bool(missing)
    assert gaps > 50


ONE = History(1, (), SIZE)
FIRST, SECOND, THIRD = taken(1, 2, 10), taken(1, 20, 30), taken(1, 100, 110)
FILES = [(1, n) for n in (0, 1, 2, 3, 6, 7)]
SPLIT = listed(ONE, FILES, [FIRST, SECOND, THIRD])


@pytest.mark.parametrize(
    ("target", "backup", "end_lsn"),
    [
        (Target(), THIRD, 128),
        (Target("time", unix_s=101), FIRST, 64),
        (Target("time", unix_s=300.5), FIRST, 64),
        (Target("time", unix_s=301), SECOND, 64),
        (Target("time", unix_s=639, backup=FIRST.label), FIRST, 64),
        (Target("time", unix_s=1200), THIRD, 128),
    ],
)
def test_a_target_gets_the_newest_backup_that_is_certain_to_precede_it(target, backup, end_lsn):
    plan = windows.resolve("s", target, ONE, SPLIT)
    assert (plan.backup, plan.end_lsn, plan.target) == (backup, end_lsn, target)


def test_a_restore_point_gets_the_oldest_backup_of_the_last_window():
    found = listed(ONE, FILES[:4], [FIRST, SECOND])
    assert windows.resolve("s", Target("name", name="before"), ONE, found).backup == FIRST


@pytest.mark.parametrize(
    ("target", "found", "message"),
    [
        (Target(), listed(ONE, FILES, []), "has no backup that can be restored"),
        (Target(), listed(ONE, FILES, [FIRST]), "gap at 0/40.*--to-lsn 0/40"),
        (Target(), listed(ONE, FILES[:4], [FIRST], settled_lsn=96), "gap at 0/40"),
        (Target(backup=FIRST.label), SPLIT, f"cannot reach the target; these can: {THIRD.label}$"),
        (Target("time", unix_s=100.5), SPLIT, "outside the recovery windows"),
        (Target("time", unix_s=640), SPLIT, "outside the recovery windows"),
        (Target("time", unix_s=1280), SPLIT, "use --latest"),
        (Target("lsn", lsn=80), SPLIT, "0/50 is outside the recovery windows: 0/A to 0/40, 0/6E to 0/80$"),
    ],
)
def test_a_target_that_cannot_be_reached_is_refused_with_the_cause(target, found, message):
    with pytest.raises(TargetError, match=message):
        windows.resolve("s", target, ONE, found)


def test_a_gap_is_open_until_a_backup_follows_it():
    assert (listed(ONE, FILES, [FIRST]).open_gap, SPLIT.gaps, SPLIT.open_gap) == (Gap(64, 96), (Gap(64, 96),), None)


def test_the_segment_of_a_fork_is_read_from_the_newest_timeline_that_began_in_it():
    size = 1 << 24
    history = History(9, (Position(1, 255 * size + 40), Position(7, 255 * size + 80)), size)
    names = ["0000000100000000000000FE", "0000000900000000000000FF", "000000090000000100000000"]
    assert [history.file_of(segment) for segment in (254, 255, 256)] == names


def test_100000_segments_are_listed_exactly_and_the_state_gets_only_the_newest_entries():
    history = History(51, tuple(Position(t, t * 1000 * SIZE) for t in range(1, 51)), SIZE)
    files = [(min(n // 1000 + 1, 51), n) for n in range(100_000) if n % 1000 != 999]
    backups = [taken(min(n // 1000 + 1, 51), n * SIZE + 1, n * SIZE + 9) for n in range(0, 100_000, 500)]
    whole = listed(history, reversed(files), backups)
    assert (len(whole.windows), len(whole.gaps), whole.archived_lsn) == (100, 99, 99_999 * SIZE)
    newest = Catalog(51, 0.0, whole.archived_lsn, whole.backups[100:], whole.windows[80:], whole.gaps[79:])
    assert windows.shortened(whole) == newest


def test_a_new_tablespace_ends_a_window_without_a_gap_until_the_next_backup():
    history, first = History(1, (), SIZE), taken(1, 1, 20)

    def found(*backups):
        return windows.catalog(history, backups, [(0, END)], lambda _, end_lsn: end_lsn * 10.0, 0.0, END, (), (5,))

    assert (found(first).windows[-1].end_lsn, found(first).gaps, found(first).ends_at_tablespace) == (
        5 * SIZE,
        (),
        True,
    )
    for target in (Target(), Target("lsn", lsn=6 * SIZE)):
        with pytest.raises(TargetError, match="creates a tablespace"):
            windows.resolve("shop", target, history, found(first))
    assert found(first, taken(1, 4 * SIZE, 7 * SIZE)).ends_at_tablespace, "this backup's own WAL creates it"
    later = found(first, taken(1, 7 * SIZE, 8 * SIZE))
    assert (len(later.windows), later.ends_at_tablespace) == (2, False)
