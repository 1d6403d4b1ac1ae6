"""A restored copy is removed only when the log can no longer refer to it (R19)."""

import os
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.config.model import NodeConfig
from appliance.features.backup.runtime.archive import awaits_inherited
from appliance.features.backup.runtime.context import Context
from appliance.features.backup.runtime.tasks import TaskRunner
from appliance.ha.model.backup.archiving import Archived
from appliance.postgres.datadir.swap import new_copy
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from tests.unit.api.building import published, state
from tests.unit.cluster.backups import enabled


def runner_in(tmp_path, *, stale=False):
    config = NodeConfig.read(
        {"name": "pg1", "cluster": "shop", "members": {"pg1": "10.0.0.1:7400"}, "state_dir": str(tmp_path)}
    )
    shown = published(state=enabled(state()))
    applied = replace(shown.state) if stale else shown.state
    cluster = SimpleNamespace(view=lambda: SimpleNamespace(state=applied))
    node = SimpleNamespace(config=config, events=None, cluster=cluster, local=SimpleNamespace(binaries=find()))
    context = Context(node, SimpleNamespace(snapshot=shown))
    return TaskRunner(context), context.site


def test_a_child_removes_the_open_copy_and_is_started_again_after_a_kill(tmp_path):
    runner, site = runner_in(tmp_path)
    site.open_work_dir.mkdir(parents=True)
    (copy := new_copy(site.open_dir)).mkdir()
    os.mkfifo(copy / "postmaster.pid")  # the child hangs on it
    runner.step()
    while not Job.kill_leftovers(site.open_work_dir):
        assert runner.busy
    with pytest.raises(PostgresError, match="removal of the open copy"):
        finish(runner)
    (copy / "postmaster.pid").unlink()
    runner.step()
    finish(runner)
    assert (copy.exists(), site.open_work_dir.exists()) == (False, False)


def finish(runner):
    while runner.busy:
        time.sleep(0.01)
        runner.step()


@pytest.mark.parametrize("stale", [False, True])
def test_r19_a_copy_is_not_removed_by_a_snapshot_that_is_behind_the_log(tmp_path, stale):
    (copy := tmp_path / "data.restored").mkdir()
    runner, _ = runner_in(tmp_path, stale=stale)
    runner.step()
    assert runner.busy is not stale
    finish(runner)
    assert copy.exists() is stale


@pytest.mark.parametrize(("lacking_bytes", "waits"), [(1 << 20, True), ((1 << 20) - 8, False), (-8, False)])
def test_a_restore_after_a_failover_waits_for_the_old_primarys_whole_segments(lacking_bytes, waits):
    shown = published(state=enabled(state()))
    seen = replace(shown.observation, archived=Archived(2, shown.state.appointment.start.lsn - lacking_bytes))
    assert awaits_inherited(replace(shown, observation=seen), 1 << 20) is waits
