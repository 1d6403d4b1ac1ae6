"""Choosing the programs of a major version, and what differs on PostgreSQL 19."""

from pathlib import Path

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.node.diagnostics.host_checks import setup_checks
from appliance.node.instance.manager import LocalPostgres
from appliance.postgres.config.settings import effective
from appliance.postgres.util.binaries import TOOLS, Binaries, find_for, find_major
from appliance.postgres.util.errors import NoBinaries


def programs(directory, version):
    directory.mkdir()
    for tool in TOOLS:
        (directory / tool).write_text(f"#!/bin/sh\necho 'postgres (PostgreSQL) {version}'\n")
        (directory / tool).chmod(0o755)
    return directory


def test_the_programs_follow_the_data_directory(tmp_path):
    old, others = programs(tmp_path / "old", "14.9"), {19: programs(tmp_path / "new", "19.0")}
    assert find_for(tmp_path, old, others).major == 14
    (tmp_path / "PG_VERSION").write_text("19\n")
    assert find_for(tmp_path, old, others).directory == others[19]
    with pytest.raises(NoBinaries, match=f"no complete PostgreSQL 18 found in {old}"):
        find_major(18, None, {18: old})


@pytest.mark.parametrize(("major", "locks", "untested"), [(18, "64", False), (19, "128", True)])
def test_version_19_has_twice_the_locks_and_an_untested_version_is_reported(
    tmp_path, monkeypatch, major, locks, untested
):
    monkeypatch.setattr("appliance.node.diagnostics.host_checks.UNTESTED", {19})
    document = {"name": "a", "cluster": "c", "members": {"a": "127.0.0.1:7400"}, "state_dir": "/nonexistent"}
    config, binaries = NodeConfig.read(document), Binaries(Path("/nonexistent"), f"{major}.0", major)
    settings = LocalPostgres(config, binaries, None, None).desired.settings(ClusterState(), Policy(), "")
    assert effective(settings, tmp_path)["max_locks_per_transaction"] == locks
    assert any(check.code == "host.untested_version" for check in setup_checks(config, binaries)) is untested
