"""A name that a release offered does not disappear, and a format that it stored is never recorded again."""

import re
from hashlib import sha256
from pathlib import Path
from unittest.mock import patch

import pytest

import appliance
from appliance.cli.command_tree import ENTRIES
from tests.compatibility import stable_names
from tests.compatibility.releases import PREVIOUS, RELEASES, NoHistoryError, install
from tests.harness.sweeper import REPOSITORY
from tests.unit.cluster import recorded_formats

RECORDED = {file.stem for file in stable_names.RECORDS.iterdir()}
FROZEN = [line.split() for line in (Path(__file__).parent / "frozen.sha256").read_text().splitlines()]
NEVER_A_CODE = {"code postgresql.parameters_tuned", "code appliance.session_module", "code listen.ini"}
"""The scan took these names of settings and files for reason codes."""
REMOVED = {
    "code link.format",
    "code restore.absent",
    "code sessions.unsafe_use",
    "code zone.format",
    "field RoutersSeen.protected",
    "metric appliance_loop_idle_total",
    "option appliance activity terminate --role",
    "option appliance router invite --role",
    "option appliance tokens create --right",
}
"""Each of these has an upgrade step in the changelog."""


@pytest.mark.parametrize("version", sorted({PREVIOUS.version} | RECORDED))
def test_every_name_of_a_release_still_exists(version):
    missing = stable_names.recorded(version) - stable_names.current() - NEVER_A_CODE - REMOVED
    assert not missing, f"programs written against {version} rely on:\n" + "\n".join(sorted(missing))


def test_the_changelog_names_what_was_removed():
    changelog = (REPOSITORY / "CHANGELOG.md").read_text()
    assert [name for name in REMOVED if f"`{name.split()[-1]}`" not in changelog] == []


def test_no_playbook_uses_a_removed_option():
    tasks = [task for file in (REPOSITORY / "ansible").rglob("*.yml") for task in file.read_text().split("- name:")]
    for name in (name for name in REMOVED if name.startswith("option ")):
        _, _, *command, option = name.split()
        assert [task for task in tasks if " ".join(command) in task and option in task] == [], name


def test_a_removed_command_is_noticed():
    with patch.dict(ENTRIES):  # unlike monkeypatch, this restores the order, which the CLI reference follows
        del ENTRIES["tokens"]
        missing = stable_names.recorded(PREVIOUS.version) - stable_names.current()
    assert {"command appliance tokens create", "option appliance tokens create --scope"} <= missing


@pytest.mark.parametrize(("digest", "file"), FROZEN, ids=[Path(file).name for _, file in FROZEN])
def test_the_recording_of_a_released_format_is_unchanged(digest, file):
    assert sha256((REPOSITORY / file).read_bytes()).hexdigest() == digest, "a change needs a new format number"


def test_a_released_state_format_cannot_be_recorded_again(monkeypatch, tmp_path):
    monkeypatch.setattr(recorded_formats, "DIRECTORY", tmp_path)
    with pytest.raises(SystemExit, match=r"format 1 was released with 0\.1\.0"):
        recorded_formats.write(1)
    assert not list(tmp_path.iterdir())


def test_all_files_name_the_same_version():
    assert f'\nversion = "{appliance.__version__}"\n' in (REPOSITORY / "pyproject.toml").read_text()
    semantic = re.sub(r"\.(dev\d+)$", r"-\1", appliance.__version__)
    assert f"\nversion: {semantic}\n" in (REPOSITORY / "ansible/galaxy.yml").read_text()


def test_without_history_the_error_names_the_commit_and_the_fix(monkeypatch, tmp_path):
    monkeypatch.setattr("tests.compatibility.releases.CHECKOUT", str(tmp_path))
    with pytest.raises(NoHistoryError, match=r"0\.1\.0 is commit a0c9a11.*git fetch --unshallow"):
        install(RELEASES[0], tmp_path)
