"""With few members, writes stop no longer than with the last release."""

import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.compatibility.releases import PREVIOUS, NoHistoryError, install
from tests.harness.installation import UNDER_TEST
from tests.harness.processes import send
from tests.outages.scene import Scene

pytestmark = pytest.mark.timeout(600)


def stuck_client_without_a_synchronous_standby(scene):
    cluster = scene.start(witness=True)
    assert scene.primary.command("members", "tag", "n2", "nosync=true", "--yes").returncode == 0
    cluster.wait_until(lambda: not scene.primary.view()["sync"]["members"], 30, "commits wait for no standby")
    time.sleep(2.0)
    scene.stuck_client("sleeps")
    scene.command("switchover", "--to", "n2")
    return scene.outcome("n2")


def frozen_standby_beside_slow_disks(scene):
    def prepare(cluster):
        library = cluster.directory / "slow_sync.so"
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c")], check=True)
        for node in cluster:
            node.environment |= {"LD_PRELOAD": str(library), "SLOW_SYNC_FILE": str(cluster.directory / "slow")}

    cluster = scene.start(witness=True, prepare=prepare)
    (cluster.directory / "slow").touch()
    time.sleep(3.0)
    for pid in (cluster["n2"].pid, cluster["n2"].postmaster, *cluster["n2"].postgres_processes()):
        send(pid, signal.SIGSTOP)
    time.sleep(1.0)
    return scene.outcome("n1")


@pytest.mark.parametrize("situation", [stuck_client_without_a_synchronous_standby, frozen_standby_beside_slow_disks])
def test_writes_resume_as_with_the_last_release(situation, speed):
    try:
        old = install(PREVIOUS)
    except NoHistoryError as error:
        pytest.skip(str(error))
    outcomes = []
    for installation in (old, UNDER_TEST):
        with Scene(installation) as scene:
            outcomes.append(situation(scene))
    before, outcome = outcomes
    print(before, outcome, sep="\n")
    assert outcome.primary == before.primary != "", outcome.message
    speed("writes stop", outcome.stop_s, before.stop_s + 1.0)
