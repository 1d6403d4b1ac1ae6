"""WAL is read as far as its files reach."""

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.windows import History
from appliance.postgres.jobs.page_headers import reference, without_replayed
from tests.postgres.instance.test_wal_end import SEGMENT_BYTES, emit


def test_a_record_that_continues_beyond_the_archive_is_no_damage(primary, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    history, archived = History(1, (), SEGMENT_BYTES), {}
    monkeypatch.setattr(ArchivedWal, "_download", lambda _, name: archived.get(name, b""))
    for _ in range(5):  # the order of the files in a directory depends on their names
        segment = parse_lsn(primary.value("SELECT pg_create_restore_point('last')")) // SEGMENT_BYTES
        emit(primary, SEGMENT_BYTES)
        name = history.file_of(segment)
        archived[name] = (primary.data_dir / "pg_wal" / name).read_bytes()
        assert len(ArchivedWal(None, primary.binaries).restore_points(history, segment, "last")) == 1


def test_a_page_counts_as_replayed_although_later_segments_are_missing(primary):
    start_lsn = emit(primary, 10)
    primary.sql("CREATE TABLE public.written AS SELECT 1")
    path = primary.value("SELECT pg_relation_filepath('public.written')")
    span = (1, format_lsn(start_lsn), format_lsn(emit(primary, 10) + 9 * SEGMENT_BYTES))
    suspects = {reference(path, block, 131072): block for block in (0, 1)}
    assert without_replayed(primary.binaries, primary.data_dir, suspects, [span]) == [1]
