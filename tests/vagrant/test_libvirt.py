"""The Vagrantfile with libvirt, and what of the unit only a kernel of a host's own can show.

Three emulated machines on two cores are too slow for nodes, so the playbook is left to test_provisioning.py.
"""

import json

import pytest

from tests.lab.host import wait_until
from tests.vagrant.laptop import opened

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def laptop():
    with opened() as laptop:
        laptop.run("vagrant", "up", "--no-provision")
        yield laptop


def test_three_machines_reach_each_other_at_their_addresses(laptop):
    assert laptop.ssh("pg3", "hostname; nproc").split() == ["pg3", "2"]
    banners = laptop.ssh("pg1", "for last in 11 12 13; do head -c 3 </dev/tcp/192.168.56.$last/22; done")
    assert banners == "SSH" * 3


def test_the_kernel_spares_node_guard_and_postmaster_and_no_session(laptop):
    laptop.run("vagrant", "halt", "--force", "pg2", "pg3")
    file = {"name": "pg1", "cluster": "solo", "members": {"pg1": "192.168.56.11:7400"}}
    file["bootstrap"] = {"config": {"ttl": "30s", "failure_timeout": "10s"}}
    laptop.ssh("pg1", f"echo '{json.dumps(file)}' | sudo tee /etc/appliance/node.yml && sudo systemctl start appliance")
    # On an emulated CPU, loading the API at the first request can take longer than a command waits.
    status = "sudo appliance status -o json"
    wait_until(lambda: json.loads(laptop.ssh("pg1", status))["members"], 300, "the API answers")
    laptop.ssh("pg1", "sudo appliance bootstrap --yes --timeout 10min")

    def scores():
        session = "$(pgrep -f 'postgres: .* idl[e]' | head -n 1)"
        pids = f"$(systemctl show -P MainPID appliance) $(pgrep -x pg-guard) $(pgrep -o -x postgres) {session}"
        found = laptop.ssh("pg1", f"for pid in {pids}; do cat /proc/$pid/oom_score_adj; done").split()
        return len(found) == 4 and found

    assert wait_until(scores, 60, "the node has a session") == ["-900", "-900", "-900", "0"]
    assert int(laptop.ssh("pg1", "grep VmLck /proc/$(pgrep -x pg-guard)/status").split()[1]) > 0


def test_udev_gives_a_watchdog_to_the_guards_user(laptop):
    rule = "sudo cp /usr/share/doc/pg-appliance/*.rules /etc/udev/rules.d && sudo udevadm control --reload"
    look = "sudo modprobe softdog && sudo udevadm settle && stat -c '%U %a' /dev/watchdog"
    assert laptop.ssh("pg1", f"{rule} && {look}") == "postgres 600"
