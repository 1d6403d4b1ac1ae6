"""The index of the archive against a plain listing, the checksums of bundles, and the backup that an expiry reads."""

import hashlib
import math
import random
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.values import Position
from appliance.features.backup import windows
from appliance.features.backup.jobs.archive_index import AT_ONCE, ArchiveIndex
from appliance.features.backup.jobs.checksums import PART, matches
from appliance.features.backup.repository import Stanza, StoredSegments
from appliance.features.backup.retention import successor
from appliance.features.backup.windows import History
from tests.unit.cluster.building import BACKUP

SIZE, PER_FOLDER = 1 << 30, 4


def indexed(files):
    sizes = {"{:08X}{:08X}{:08X}".format(line, *divmod(n, PER_FOLDER)): count for (line, n), count in files.items()}
    repository = SimpleNamespace(
        archive_folders=lambda _: (sorted({name[:16] for name in sizes}), []),
        segments=lambda _, folder: StoredSegments({name: n for name, n in sizes.items() if name.startswith(folder)}),
    )
    return ArchiveIndex(repository, Stanza(15, "15-1", (), SIZE))


@pytest.mark.parametrize("seed", range(30))
def test_the_index_has_the_ranges_of_a_complete_listing(seed):
    rng = random.Random(seed)
    count = rng.choice([8, 90])
    ends = sorted(rng.randrange(count * SIZE) for _ in range(2))
    history = History(4, (Position(1, ends[0]), Position(3, ends[1])), SIZE)
    files = {(line, n): rng.randrange(20) for line in range(1, 6) for n in range(count) if rng.random() < 0.9}
    index, sound = indexed(files), [file for file, stored in files.items() if stored]
    assert index.load(index.of(history))
    assert index.runs(history) == windows.runs(history, sound)
    segments = index.segments()
    assert all(n in segments[line] for line, n in sound)
    index.load(index.folders)
    assert [(line, n) for line, numbers in index.segments().items() for n in numbers] == sound
    assert set(windows.numbered(index.damaged(), SIZE)) == files.keys() - set(sound)


def test_wal_that_was_not_listed_in_time_counts_only_if_it_is_presumed():
    index, history = indexed({(1, n): 1 for n in range(100)}), History(1, (), SIZE)
    assert not index.load(index.folders, until_s=0)
    assert index.runs(history) == [((100 - AT_ONCE * PER_FOLDER) * SIZE, 100 * SIZE)]
    assert index.runs(history, index.folders) == [(0, 100 * SIZE)]


@pytest.mark.parametrize("seed", range(30))
def test_a_bundle_matches_only_with_all_of_its_bytes(seed):
    rng, bundle, parts = random.Random(seed), b"", b""
    for file in (rng.randbytes(rng.randint(1, 40)) for _ in range(5)):
        parts = PART.pack(len(bundle), len(file), hashlib.sha1(file, usedforsecurity=False).digest()) + parts
        bundle += file
    at, step = rng.randrange(len(bundle)), rng.randint(1, 60)
    for stored in (bundle, bundle[:at], bundle[:at] + bytes([bundle[at] ^ 1]) + bundle[at + 1 :]):
        assert matches((stored[n : n + step] for n in range(0, len(stored), step)), parts) == (stored == bundle)


def test_an_older_backup_takes_over_only_with_the_wal_up_to_the_removed_one():
    a, b, c = (
        replace(BACKUP, label=str(n), timeline=1, start_lsn=n, stop_lsn=n + 1, finished_s=n) for n in (10, 20, 30)
    )
    found = windows.catalog(History(1, (), 10), (a, b, c), [(0, 50)], lambda *_: 0.0, 0.0, None)
    assert successor(found, [a], 25) == (b, b.stop_lsn)
    assert successor(found, [c], math.inf) == (b, c.stop_lsn)
