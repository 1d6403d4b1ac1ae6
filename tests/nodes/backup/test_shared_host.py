"""A cluster that is created from a backup leaves the files of another cluster on its host alone."""

import pytest

from appliance.features.backup.jobs import tablespace_guard
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.places import give


@pytest.mark.timeout(400)
def test_a_replay_does_not_create_a_tablespace_in_productions_directory():
    with Cluster(1) as production, Cluster(1, name="copy") as copy:
        (location := production.directory / "tablespace").mkdir()
        give(location)
        repository = backups.with_backups(production)
        source = backups.up(production)
        stanza = backups.backups(source)["stanza"]
        backups.with_repository(copy, {"path": str(repository)})
        node = copy["n1"]
        node.config["bootstrap"]["config"]["backup"] = {"enabled": False}
        node.start()
        copy.wait_until(lambda: node.view()["format"] > 1, 60, "the node is up")

        source.order(f"CREATE TABLESPACE big LOCATION '{location}'")
        source.order("CREATE TABLE customers TABLESPACE big AS SELECT 1 AS id")
        ((lsn,),) = source.order("SELECT pg_current_wal_lsn()::text")
        source.order("CREATE TABLE later ()")
        segment = backups.switch_wal(source)
        production.wait_until(lambda: backups.stored(repository, segment), 60, "the segment is archived")
        restore = ("--from-backup", stanza, "--without-config", "--to-lsn", lsn)
        done = node.command(
            "bootstrap", *restore, "--backup", backups.backups(source)["backups"][0]["label"], limit_s=120
        )

        assert done.returncode != 0
        assert f"creates a tablespace in {location}" in done.stdout + done.stderr
        assert source.order("TABLE customers") == [(1,)]


def test_the_guard_admits_only_a_free_location_or_the_copys_own(tmp_path):
    for name in ("copy", "other", "location"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "PG_VERSION").write_text("15\n")
    path = bytes(tmp_path / "location")
    record = b"\0\5\0\0CRC." + bytes([0xFF, len(path) + 5]) + b"OID." + path + b"\0"
    (tmp_path / "segment").write_bytes(bytes(100) + record)

    def guard(copy):
        return tablespace_guard.main(tmp_path / "tail", tmp_path / "segment", tmp_path / copy, [])

    assert guard("copy") == 0
    assert [file.name for file in (tmp_path / "location").iterdir()] == ["PG_VERSION"]
    (tmp_path / "location/PG_15_202209061").mkdir()
    assert guard("copy") == 1
    (tmp_path / "copy/pg_tblspc").mkdir()
    (tmp_path / "copy/pg_tblspc/16384").symlink_to(tmp_path / "location")
    assert (guard("copy"), guard("other")) == (0, 1)


def test_a_row_that_imitates_the_record_stops_no_replay(tmp_path):
    (tmp_path / "PG_VERSION").write_text("15\n")
    (tmp_path / "segment").write_bytes(bytes(100) + b"\0\5\0\0CRC.\xff\1OID./" + b"[\xfe" * 3000 + b"\0")
    assert tablespace_guard.main(tmp_path / "tail", tmp_path / "segment", tmp_path, []) == 0
