import os
import shutil
import threading

import pytest

from appliance.postgres.datadir import readiness
from appliance.postgres.datadir.layout import entries_below, size_below, size_of
from appliance.postgres.datadir.readiness import check_readiness
from appliance.postgres.util.binaries import Binaries


@pytest.fixture
def data_dir(tmp_path):
    (tmp_path / "data/base/5").mkdir(parents=True)
    (tmp_path / "data/base/5/1259").write_bytes(bytes(1 << 20))
    return tmp_path / "data"


@pytest.fixture
def binaries(tmp_path):
    (tmp_path / "pg_waldump").touch(0o755)
    return Binaries(tmp_path, "17.1", 17)


def test_a_walk_continues_after_a_database_was_dropped(data_dir):
    sizes = {}
    (data_dir / "base/6").mkdir()
    for entry in entries_below(data_dir):
        if entry.name == "6":
            os.rmdir(entry)
        sizes[entry.name] = size_of(entry)
    assert (sizes["6"], sizes["1259"]) == (0, 1 << 20)


@pytest.mark.slow
def test_a_large_changing_directory_is_read_by_a_child_process(binaries, data_dir, monkeypatch):
    for number in range(2000, 8000):
        (data_dir / f"base/5/{number}").touch()
    (data_dir / "log").mkdir()
    over = threading.Event()

    def churn():
        while not over.is_set():
            for place in (data_dir / "base/6", data_dir / "log/old"):
                (place / "inner").mkdir(parents=True)
                (place / "1").touch()
                shutil.rmtree(place)

    monkeypatch.delattr(readiness, "_check")
    (thread := threading.Thread(target=churn)).start()
    try:
        found, size_bytes = check_readiness(binaries, data_dir), size_below(data_dir)
    finally:
        over.set()
        thread.join()
    assert (found.obstacle, found.copy_bytes >> 20, size_bytes >> 20) == ("", 1, 1)
    (data_dir / "base/7").symlink_to(data_dir / "log")
    assert "base/7 is a symbolic link" in check_readiness(binaries, data_dir).obstacle


def test_a_plain_directory_is_ready_and_its_size_is_known(binaries, data_dir):
    found = check_readiness(binaries, data_dir)
    assert (found.obstacle, found.has_waldump) == ("", True)
    assert 1 << 20 <= found.copy_bytes < 2 << 20


def test_a_database_behind_a_symbolic_link_is_an_obstacle(binaries, data_dir, tmp_path):
    (data_dir / "base/5").rename(tmp_path / "5")
    (data_dir / "base/5").symlink_to(tmp_path / "5")
    assert f"{data_dir}/base/5 is a symbolic link" in check_readiness(binaries, data_dir).obstacle


def test_a_missing_pg_waldump_is_found(binaries, data_dir):
    (binaries.directory / "pg_waldump").unlink()
    assert not check_readiness(binaries, data_dir).has_waldump
