"""Damaged backups and WAL are reported, never chosen, and never outlive the sound backup that they would replace."""

import hashlib
import json
import os
import re
import shutil

import pytest

from tests.harness import backups
from tests.harness.backups import run, settled, stored, switch_wal
from tests.harness.cluster import Cluster
from tests.harness.disk import Disk
from tests.harness.findings import await_finding

pytestmark = pytest.mark.timeout(600)
COUNT = "SELECT count(*) FROM kept"


@pytest.fixture
def cluster():
    with Cluster(1) as cluster:
        yield cluster


def start(cluster, repository=None, *, encrypted=False):
    """Return the node, which has one backup and a later table, and the stanza's folder of backups."""
    repository = backups.with_backups(cluster, repository)
    if not encrypted:
        backups.with_repository(cluster, {"path": str(repository)}, "")
    node = backups.up(cluster)
    node.order("CREATE TABLE kept AS SELECT generate_series(1, 10000) AS n")
    return node, repository / "backup" / backups.backups(node)["stanza"]


def labels(folder):
    return sorted(path.name for path in folder.glob("2*"))


def damaged(node):
    return {each["name"]: each["kind"] for each in backups.backups(node)["damage"]}


def overwrite(path):
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2 - 100)
        file.write(b"sixteen bad byte")


def age(folder, days):
    """Move all backups into the past."""
    text = (folder / "backup.info").read_text()
    text = re.sub(r'("backup-timestamp-\w+":)(\d+)', lambda found: f"{found[1]}{int(found[2]) - days * 86400}", text)
    sections = []
    for name, body in re.findall(r"^\[(.+)\]\n((?:.+\n)+)", text, re.MULTILINE)[:-1]:  # the last has the checksum
        pairs = (line.split("=", 1) for line in body.splitlines())
        sections.append(json.dumps(name) + ":{" + ",".join(f'"{key}":{value}' for key, value in pairs) + "}")
    checksum = hashlib.sha1(("{" + ",".join(sections) + "}").encode(), usedforsecurity=False).hexdigest()
    for name in ("backup.info", "backup.info.copy"):
        (folder / name).write_text(re.sub(r'(?<=backrest-checksum=")\w+', checksum, text))


def test_backups_with_invalid_pages_fail_and_do_not_push_out_the_sound_one(cluster):
    node, folder = start(cluster)
    node.order("VACUUM FREEZE kept")
    node.order("CHECKPOINT")
    ((file,),) = node.order("SELECT pg_relation_filepath('kept')")
    overwrite(node.data_dir / file)
    assert f"invalid checksums in {file}" in run(node, "backup", "now", "--full", code=1)
    await_finding(cluster, node, "backup.damaged")
    age(folder, 15)
    run(node, "backup", "now", code=1)
    sound, full, incremental = labels(folder)
    assert "is damaged" in run(node, "backup", "check", code=4)
    assert damaged(node) == {full: "pages", incremental: "pages"}
    assert f"damaged: {full}" in run(node, "backup", "list")
    assert "no sound backup" in run(node, "backup", "expire", sound, "--yes", code=4)
    assert f"backup {sound} (" in run(node, "backup", "drill")

    named = ("restore", "--latest", "--backup", full, "--yes")
    assert "--allow-damage" in run(node, *named, code=4)
    run(node, *named, "--allow-damage")
    cluster.wait_until(lambda: node.command("restore", "--latest", "--dry-run").returncode == 0, 60, "it archives")
    run(node, "restore", "--latest", "--yes")
    cluster.wait_until(lambda: node.order(COUNT) == [(10000,)], 60, "the sound backup has repaired the table")
    run(node, "backup", "now", "--full")
    run(settled(cluster), "backup", "expire", sound, "--yes")
    assert labels(folder)[0] == full


def test_a_check_fails_if_the_only_backup_has_lost_its_files(cluster):
    node, folder = start(cluster)
    (only,) = labels(folder)
    shutil.rmtree(folder / only / "bundle")
    assert "no backup can be restored" in run(node, "backup", "check", code=4)


HARMS = {
    "missing": lambda full: shutil.rmtree(full / "bundle"),
    "truncated": lambda full: os.truncate(full / "bundle/1", 1000),
    "corrupt": lambda full: overwrite(full / "bundle/1"),
    "manifest": lambda full: [overwrite(file) for file in full.glob("backup.manifest*")],
}


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("encrypted", [False, True])
def test_a_check_finds_missing_truncated_and_corrupt_files_and_a_full_backup_follows(cluster, encrypted, harm):
    node, folder = start(cluster, encrypted=encrypted)
    run(node, "backup", "now")
    assert "every file was read" in run(settled(cluster), "backup", "check")
    assert damaged(node) == {}
    for _ in range(2):  # a third backup for the same reason would be paused
        before = labels(folder)
        HARMS[harm](folder / before[-1][:16])
        failed = run(node, "backup", "check", code=4)
        assert f"{before[-1]} is damaged" in failed
        assert "no backup can be restored" in failed
        settled(cluster)
        assert (sorted(damaged(node)), labels(folder)[-1][-1]) == (before, "F")
    run(node, "backup", "check")
    assert "expiry of 2 backups" in run(node, "backup", "expire", before[0], "--yes")


@pytest.mark.parametrize("encrypted", [False, True])
def test_damaged_wal_is_a_gap_until_it_is_repaired(cluster, encrypted):
    node, folder = start(cluster, encrypted=encrypted)
    for harm in (overwrite, lambda file: os.truncate(file, 200), lambda file: os.truncate(file, 0)):
        node.order("UPDATE kept SET n = n + 1")
        segment = switch_wal(node)
        run(node, "backup", "check")
        assert (damaged(node), backups.backups(node)["gaps"]) == ({}, [])
        (file,) = stored(folder.parent.parent, segment)
        content = file.read_bytes()
        harm(file)
        assert "is missing" in run(node, "backup", "check", code=4)
        assert (damaged(settled(cluster)), len(backups.backups(node)["windows"])) == ({segment: "wal"}, 2)
        file.write_bytes(content)


def test_expiry_reads_the_backup_that_remains(cluster):
    node, folder = start(cluster)
    run(node, "backup", "now", "--full")
    first, second = labels(folder)
    overwrite(folder / second / "bundle/1")
    age(folder, 15)
    run(node, "backup", "now", "--full")
    assert labels(folder)[:2] == [first, second]
    age(folder, 15)
    run(node, "backup", "now")
    assert (labels(folder)[0] > second, len(labels(folder))) == (True, 2)
    run(node, "backup", "drill")


@pytest.mark.parametrize("command", [("backup", "drill"), ("restore", "--latest", "--yes")], ids=["drill", "restore"])
def test_a_backup_whose_restore_met_a_corrupt_file_is_not_chosen_again(cluster, command):
    node, folder = start(cluster, encrypted=True)
    run(node, "backup", "now", "--full")
    overwrite(folder / (label := labels(folder)[-1]) / "bundle/1")
    run(node, *command, code=1)
    cluster.wait_until(lambda: damaged(node) == {label: "files"}, 30, "the damage is listed")
    run(node, "restore", "--latest", "--yes")
    cluster.wait_until(lambda: node.order(COUNT) == [(10000,)], 60, "it is restored")


def test_corruption_that_only_a_drill_finds_holds_back_expiry(cluster):
    node, folder = start(cluster)
    run(node, "backup", "drill")
    node.order("CREATE INDEX sorted ON kept (n)")
    node.order("UPDATE pg_index SET indoption = '3' WHERE indexrelid = 'sorted'::regclass")  # now descending
    run(node, "backup", "now", "--full")
    passed, failed = labels(folder)
    assert "invariant violated" in run(settled(cluster), "backup", "drill", code=1)
    await_finding(cluster, node, "backup.drill_failed")
    assert node.metrics()["appliance_backup_last_drill_failed"] == 1
    assert not list(node.directory.glob("data.drill*"))
    cluster.wait_until(lambda: len(backups.backups(node)["backups"]) == 3, 60, "a new backup follows")
    backups.wait_restorable(cluster)
    assert damaged(node) == {failed: "drill"}
    age(folder, 15)
    assert "until a drill passes" in run(node, "backup", "expire", "--yes")
    node.order("DROP INDEX sorted")
    run(node, "backup", "now")
    run(node, "backup", "drill")
    assert f"{passed}, {failed}" in run(node, "backup", "expire", "--yes")


def test_an_abandoned_backup_does_not_replace_one_of_the_current_history(cluster):
    node, folder = start(cluster)
    ((moment,),) = node.order("SELECT clock_timestamp()::text")
    node.order("DROP TABLE kept")
    run(node, "backup", "now", "--full")
    first, abandoned = labels(folder)
    age(folder, 15)
    run(node, "restore", "--to", moment, "--backup", first, "--yes")
    cluster.wait_until(lambda: len(backups.backups(node)["backups"]) == 3, 60, "a new backup follows")
    settled(cluster)
    assert labels(folder)[:2] == [first, abandoned]
    assert "windows stay as they are" in run(node, "backup", "expire", abandoned, "--yes")
    assert "the commits given up on timeline" in run(node, "backup", "expire", first, "--dry-run")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system: needs root")
@pytest.mark.parametrize("command", ["expire", "now"])
def test_a_full_repository_is_freed(command):
    with Cluster(1, on_disk=True) as cluster:
        disk = Disk(cluster.directory / "disk", 64)
        node, folder = start(cluster, disk.place)
        for _ in range(2):
            run(node, "backup", "now", "--full")
        before, wal = labels(folder), min(disk.place.glob("archive/*/*/*/*.zst"))
        settled(cluster)
        age(folder, 3)
        with (disk.place / "filler").open("wb", buffering=0) as file, pytest.raises(OSError, match="No space"):
            file.writelines(iter(lambda: bytes(1024), None))
        if command == "expire":
            assert "does not exist" in run(node, "backup", "expire", "--yes", "../x", code=4)
            assert "no backup expires" in run(node, "backup", "expire", "--dry-run")
        run(node, "config", "set", "backup.keep=1d", "--yes")
        if command == "expire":
            assert "can no longer be restored: 2" in run(node, "backup", "expire", "--dry-run")
        assert labels(folder) == before
        run(node, "backup", command, "--yes", code=0 if command == "expire" else 1)
        assert (labels(folder)[0], wal.exists()) == (before[-1], False)
        run(settled(cluster), "backup", "drill")


def test_a_pinned_backup_is_verified_and_restored_after_its_retention(cluster):
    node, folder = start(cluster)
    for _ in range(2):
        run(node, "backup", "now", "--full")
    first, _, last = labels(folder)
    assert "does not exist" in run(node, "backup", "pin", "../x'y", "--yes", code=4)
    assert f"backup {first} has no pin" in run(node, "backup", "unpin", first, "--yes")
    run(node, "backup", "pin", first, "--yes")
    assert f"pinned: {first}" in run(node, "backup", "list")
    age(folder, 15)
    assert "is pinned" in run(node, "backup", "expire", first, "--yes", code=4)
    run(node, "backup", "expire", "--yes")
    assert labels(folder) == [first, last]

    content = (file := folder / first / "bundle/1").read_bytes()
    overwrite(file)
    assert f"backup {first} is damaged" in run(node, "backup", "verify", code=1)
    await_finding(cluster, node, "backup.verify_failed")
    file.write_bytes(content)
    run(node, "config", "set", "backup.verify=daily 3am", "--yes")
    cluster.wait_until(lambda: backups.backups(node)["last_verify"]["ok"] and not damaged(node), 60, "it is verified")

    assert "can no longer be restored" in run(node, "backup", "unpin", first, "--dry-run")
    run(node, "restore", "--latest", "--backup", first, "--yes")
    assert settled(cluster).order(COUNT) == [(10000,)]
    run(node, "backup", "unpin", first, "--yes")
    run(node, "backup", "expire", "--yes")
    assert (first in labels(folder), backups.backups(node)["pinned"]) == (False, [])
