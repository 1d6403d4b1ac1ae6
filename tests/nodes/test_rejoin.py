"""How a node whose data went missing comes back; nothing is thrown away before there is more."""

import hashlib
import os
import shutil
import subprocess
from contextlib import suppress

import pytest

from appliance.node.probe import FILE_NAME as PROBE_FILE
from appliance.postgres.datadir.incarnation import INCARNATION_FILE
from appliance.postgres.util.files import RESERVE_NAME
from tests.harness.cluster import Cluster
from tests.harness.places import give


@pytest.mark.gate("R13")
def test_a_standby_without_its_directory_clones_again(cluster):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    standby.lose_host()
    shutil.rmtree(standby.data_dir)
    standby.start()
    assert cluster.wait_whole() is primary
    assert standby.jobs() == [("clone", "done")]
    assert standby.logged("job.ended", job="clone")[0]["seconds"] > 0, "as long as the job took"


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system: needs root")
def test_a_disk_that_fills_during_a_clone_leaves_the_old_data_intact():
    with Cluster(2, settings={"postgresql": {"use_pg_rewind": False}}) as cluster:
        disk = cluster["n2"].directory / "disk"
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m,mode=700", "tested", disk], check=True)
        give(disk)
        node = cluster["n2"]
        node.data_dir = disk / "data"
        node.config["postgresql"]["data_dir"] = str(node.data_dir)
        cluster.up()
        node.lose_host()
        (node.data_dir / INCARNATION_FILE).unlink()
        before = digest(node.data_dir)
        ballast = disk / "ballast"
        node.config["postgresql"]["basebackup"] = [{"max-rate": "5M"}]
        node.mark_log()  # its very first clone may have failed too: the primary was still starting
        node.start()
        cluster.wait_until((disk / "data.new" / "base").exists, 30, "the copy has passed its check of the space")
        fill(ballast)
        failed = cluster.wait_until(lambda: node.logged("job.ended", job="clone", failed=True), 30, "a clone fails")
        assert "No space left" in failed[0]["error"]
        assert digest(node.data_dir) == before
        ballast.unlink()
        cluster.wait_whole()


def digest(directory):
    return {
        str(file.relative_to(directory)): hashlib.sha256(file.read_bytes()).hexdigest()
        for file in directory.rglob("*")
        if file.is_file() and file.name not in {PROBE_FILE, RESERVE_NAME}
    }


def fill(file):
    with suppress(OSError):
        file.write_bytes(bytes(shutil.disk_usage(file.parent).total))
