"""A host reboots under systemd while PostgreSQL needs longer to stop than the unit's TimeoutStopSec."""

import re

import pytest

from tests.harness.slow_postgres import Delay, SlowPostgres
from tests.lab.clients import dsn, writing
from tests.lab.host import SHARED, wait_until
from tests.size.large import kills, longest_checkpoint_s

LOG = "/var/lib/appliance/postgres.log"
DROP_INS = "/etc/systemd/system/appliance.service.d"


@pytest.mark.long
def test_a_reboot_waits_for_the_shutdown_checkpoint(own_lab):
    lab, shared = own_lab, own_lab.directory / "shared"
    slow = {host: SlowPostgres(shared, host.name) for host in lab}
    for host in lab:
        (shared / f"{host.name}.delays").chmod(0o666)  # the user postgres has another ID on the hosts
        variables = " ".join(map("=".join, slow[host].environment.items())).replace(str(shared), SHARED)
        host.run(
            f"mkdir -p {DROP_INS}; cat >{DROP_INS}/slow.conf", given=f"[Service]\nEnvironment={variables}\n".encode()
        )
    lab.variables = {"appliance_postgres_memory_mb": 1024}
    lab.play("site")

    host = lab.healthy()
    stop_s = 1.5 * int(re.search(r"^TimeoutStopSec=(\d+)s$", host.run("systemctl cat appliance"), re.MULTILINE)[1])
    identity = f"stat -c '%i %w' {host.sql('SHOW data_directory')}/base"
    directory, start = host.run(identity), len(host.run(f"cat {LOG}"))
    with writing(lab, [dsn(lab)], may_fail=True):
        slow[host].set(Delay.SHUTDOWN, stop_s)
        with host.rebooting():
            host.run("systemctl reboot", check=False)
            wait_until(lambda: host.boots > 1, 2 * stop_s, "the host has rebooted")
        assert lab.healthy() is not host
    log = host.run(f"cat {LOG}")[start:]
    assert not kills(log)
    assert longest_checkpoint_s(log) >= stop_s - 1
    assert host.run(identity) == directory, "the member was copied"
    assert host.view()["last_change"]["change"] == "switchover"
