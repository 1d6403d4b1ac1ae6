"""A data directory is synced on every file system that holds a part of it."""

import os
import tempfile

from appliance.postgres.jobs.flush import file_systems


def test_a_linked_wal_directory_on_another_file_system_is_included(tmp_path):
    (tmp_path / "base" / "1").mkdir(parents=True)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, tempfile.TemporaryDirectory(dir="/var/tmp") as disk:
        (tmp_path / "pg_wal").symlink_to(memory)
        (tmp_path / "pg_tblspc").mkdir()
        (tmp_path / "pg_tblspc" / "16400").symlink_to(disk)
        devices = sorted(os.stat(place).st_dev for place in file_systems(tmp_path))
        assert devices == sorted({os.stat(place).st_dev for place in (tmp_path, memory, disk)})
        assert len(devices) > 1
