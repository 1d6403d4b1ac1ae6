"""Files that are written without a sync keep no member down when they are empty, cut short or filled with zeros."""

import os
import subprocess

import pytest

from appliance.postgres.config.originals import OPTIONS, Originals
from appliance.postgres.datadir.directory import remove_stale_lock
from appliance.postgres.log.errors import last_complaint
from appliance.postgres.util.files import RESERVE_NAME, keep_reserve
from appliance.postgres.wal import timeline_history


@pytest.fixture(params=[(0, 0), (0, 64), (1, 0), (9, 0), (9, 64)], ids=str)
def torn(request):
    kept, zeros = request.param
    return lambda text: text[:kept] + "\0" * zeros


def test_lock_files(tmp_path_factory, torn):
    directory = tmp_path_factory.mktemp("d")
    for name in ("postmaster.pid", "s.lock"):
        (directory / name).write_text(torn(f"4194999\n{directory}\n"))
    with subprocess.Popen(["cat"], cwd=directory, stdin=subprocess.PIPE):  # as an operator's shell
        assert remove_stale_lock(directory, directory / "s")
    assert os.listdir(directory) == []


def test_the_placeholder_of_a_timeline(tmp_path, torn):
    timeline_history.history_path(tmp_path, 2).write_text(torn(timeline_history.PLACEHOLDER))
    assert timeline_history.read_history(tmp_path, 2) == ()
    assert timeline_history.remove_placeholders_above_real(tmp_path) == (2,)


def test_the_name_of_the_collectors_log(tmp_path, torn):
    (tmp_path / "current_logfiles").write_text(torn("stderr log/postgresql.log\n"))
    assert last_complaint(tmp_path / "postgres.log", tmp_path) == ""


def test_the_old_command_line_during_an_adoption(tmp_path, torn):
    originals, options = Originals(tmp_path, tmp_path), '/usr/bin/postgres "-p" "5433"\n'
    for text in (options, torn(options)):
        (tmp_path / OPTIONS).write_text(text)
        assert originals.save_options() == options


def test_the_disk_space_reserve(tmp_path):
    (tmp_path / RESERVE_NAME).touch()
    keep_reserve(tmp_path)
    assert (tmp_path / RESERVE_NAME).stat().st_size == 256 * 1024
