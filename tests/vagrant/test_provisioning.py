"""The real Vagrant with our Vagrantfile, as its README says. No hypervisor runs: the machines are the lab's."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.sweeper import REPOSITORY
from tests.lab.lab import built

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture
def hosts():
    with built(prepared=False) as lab:
        yield lab


def test_vagrant_up_provisions_once_and_ssh_shows_a_healthy_cluster(hosts, tmp_path):
    machines = {f"pg{number}": hosts.hosts[f"n{number}"] for number in (1, 2, 3)}
    shutil.copy(Path(__file__).with_name("provider.rb"), tmp_path / "Vagrantfile")
    env = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "LC_ALL": "C.UTF-8",
        "HOME": tmp_path,
        "VAGRANT_HOME": tmp_path,
        "VAGRANT_DOTFILE_PATH": tmp_path / "machines",
        "VAGRANT_CHECKPOINT_DISABLE": "1",
        "VAGRANT_DEFAULT_PROVIDER": "lab",
        "LAB_HOSTS": json.dumps({name: host.address for name, host in machines.items()}),
        "LAB_KEY": hosts.directory / "id",
    }

    def vagrant(*words):
        command, there = [*hosts.enter, "vagrant", *words], REPOSITORY / "vagrant"
        done = subprocess.run(command, cwd=there, env=env, input="", capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr
        return done.stdout

    assert vagrant("up").count("PLAY RECAP") == 1
    status = vagrant("ssh", "pg1", "-c", "appliance status")
    assert all(words in status for words in ("HEALTHY", "can lose 1 node", *machines)), status
    asked = """sudo psql -XAt "$(sudo appliance dsn --via vip)" -c 'SELECT inet_server_addr()'"""
    assert vagrant("ssh", "pg2", "-c", asked).strip() == "192.168.56.10"
