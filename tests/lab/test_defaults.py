"""The playbooks and the .deb give a protected cluster to a user who keeps every default."""

import subprocess

import pytest

from appliance import __version__
from tests.compatibility.releases import PREVIOUS, source_archive
from tests.harness.sweeper import REPOSITORY
from tests.lab.host import wait_until
from tests.lab.protections import expect_protected, keep_old_behavior

pytestmark = [pytest.mark.long, pytest.mark.ordered]


def test_the_playbooks(own_lab):
    lab = own_lab
    lab.variables = {"appliance_postgres_memory_mb": 512}
    lab.nodes["n3"] = {"appliance_role": "witness"}
    assert "set appliance_config.synchronous_mode_strict" in lab.play("site", fails=True).said
    lab.nodes["n3"] = {}
    lab.play("site")
    primary = lab.healthy()
    expect_protected(primary, [host for host in lab if host is not primary])


def deb_of(checkout, directory):
    subprocess.run([checkout / "dev", "package", directory], check=True)
    return next(directory.glob("*.deb")).read_bytes()


@pytest.fixture(scope="module")
def deb(tmp_path_factory):
    return deb_of(REPOSITORY, tmp_path_factory.mktemp("dist"))


def install(lab, package):
    """Set up new hosts without a compiler, with the steps of the manual."""
    for host in lab:
        host.cut_power()
        host.replace_disks()
        host.boot()
        host.run("rm -rf /opt/pg-appliance /usr/bin/gcc /usr/bin/cc")
        host.run("cat >/tmp/a.deb; dpkg -i /tmp/a.deb", given=package)
    first = lab.hosts["n1"]
    first.run(f"appliance init --cluster shop --out /tmp/shop {' '.join(f'{h.name}={h.address}' for h in lab)}")
    files = first.run("tar -cC /tmp shop | base64").encode()
    for host in lab:
        host.run(f"base64 -d | tar -xC /root; sh /root/shop/{host.name}/install.sh", given=files)
        host.run("systemctl enable --now appliance")
    wait_until(lambda: len(first.view()["members"]) == 3, 60, "all nodes are up")
    first.run("appliance bootstrap --yes")
    return lab.healthy()


def test_the_deb(own_lab, deb):
    primary = install(own_lab, deb)
    expect_protected(primary, [host for host in own_lab if host is not primary])


def test_the_deb_restarts_nothing_until_the_choices_of_an_upgrade_are_made(own_lab, deb, tmp_path):
    (tmp_path / "old").mkdir()
    subprocess.run(["tar", "-x", "-C", tmp_path / "old"], input=source_archive(PREVIOUS), check=True)
    primary = install(own_lab, deb_of(tmp_path / "old", tmp_path / "dist"))
    standby = next(host for host in own_lab if host is not primary)
    pid = standby.run("systemctl show -P MainPID appliance")
    refused = standby.run("cat >/tmp/b.deb; ! dpkg -i /tmp/b.deb 2>&1", given=deb)
    assert "synchronous_mode_strict" in refused
    assert standby.run("systemctl show -P MainPID appliance") == pid
    standby.run(f"appliance reinit {standby.name} --yes")  # the old node still finds its files

    keep_old_behavior([standby])
    standby.run("dpkg --configure pg-appliance")
    wait_until(lambda: __version__ in {each["version"] for each in primary.view()["members"]}, 60, "it is upgraded")
    assert len(standby.run("ls /opt/pg-appliance/releases").split()) == 1
