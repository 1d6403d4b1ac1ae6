"""The end of the cluster, and what `./dev package` makes, on hosts that reach no index."""

import json
import re
import subprocess

import pytest

from appliance import __version__
from tests.harness.sweeper import REPOSITORY
from tests.lab.host import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dist")
    subprocess.run([REPOSITORY / "dev", "package", directory], check=True)
    return directory


def test_destroy_needs_the_name_and_the_bundle_makes_two_nodes_and_a_witness(lab, dist):
    lab.play("destroy", fails=True)
    lab.play("destroy", "-e", "appliance_cluster=other appliance_confirm=other", fails=True)
    first, data = lab.healthy(), "/var/lib/postgresql/appliance/data"
    first.run(f"mkdir -p {data}.diverged {data}.drill.new {data}.parked-0123abcd {data}.newer-of-the-user")
    lab.play("destroy", "-e", "appliance_confirm=main appliance_wipe=true")
    first.run(f"rmdir {data}.newer-of-the-user")
    for host in lab:
        assert not host.run("pgrep -u postgres || find /opt /var/lib/postgresql/appliance -mindepth 1")
    lab.hosts["n3"].cut_power()
    lab.hosts["n3"].replace_disks()
    lab.hosts["n3"].boot()
    for host in lab:
        host.run("rm /etc/pip.conf")
    lab.variables, lab.nodes["n3"] = {"appliance_source": str(*dist.glob("*bundle*"))}, {"appliance_role": "witness"}
    lab.variables["appliance_config"] = {"synchronous_mode_strict": False}
    assert "healthy · can lose 1 node" in lab.play("site").said
    assert [member["kind"] for member in lab.healthy().view()["members"]] == ["data", "data", "witness"]


def test_the_deb_runs_a_node_and_is_upgraded_under_its_postgresql(hosts, dist):
    host = hosts.hosts["n4"]
    host.replace_disks()
    host.boot()
    host.run("cat >/tmp/a.deb", given=next(dist.glob("*.deb")).read_bytes())
    install = "DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends"
    host.run(f"apt-get -qq update; {install} /tmp/a.deb postgresql man-db")
    assert "--allow-data-loss" in host.run("MANWIDTH=200 man appliance")
    assert "appliance" in host.run("bash -c '. /usr/share/bash-completion/completions/appliance; complete -p'")
    file = {"name": "n4", "cluster": "solo", "members": {"n4": f"{host.address}:7400"}, "tls": "off"}
    file["bootstrap"] = {"application": {"user": "app", "database": "app"}}
    host.run("cat >/etc/appliance/node.yml; systemctl enable --now appliance", given=json.dumps(file).encode())
    wait_until(lambda: host.view()["members"], 20, "it has announced itself")
    host.run("appliance bootstrap --yes")
    began, pid = host.sql("SELECT pg_postmaster_start_time()"), host.run("systemctl show -P MainPID appliance")
    host.run("dpkg -i /tmp/a.deb")
    wait_until(lambda: host.view()["lease"]["left_s"], 20, "it is back")
    assert host.run("systemctl show -P MainPID appliance") != pid
    assert host.sql("SELECT pg_postmaster_start_time()") == began
    host.run("pkill -STOP --full 'checkpointe[r]'; systemctl stop --no-block appliance; sleep 13")
    assert host.run("systemctl show -P SubState appliance") == "stop-sigterm", "a slow checkpoint is no hung node"
    host.run("pkill -CONT --full 'checkpointe[r]'; systemctl stop appliance; systemctl start appliance")
    directories = "pgrep -x postgres | xargs -r pwdx"
    wait_until(lambda: "/var/lib/appliance" in host.run(directories), 20, "PostgreSQL runs again")
    host.run("dpkg --purge pg-appliance; test ! -e /opt/pg-appliance; test -e /var/lib/appliance/data/PG_VERSION")
    assert "/var/lib/appliance" not in host.run(directories, check=False)
    # The new node process has begun the modules' trials. They outlive it, to remove their scratch servers.
    wait_until(lambda: not host.run("pgrep -u postgres", check=False), 60, "the trials have ended")
    assert not host.run("find /tmp -user postgres")


def test_the_sbom_names_what_the_bundle_has(dist):
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=dist, check=True)
    sbom = json.loads(next(dist.glob("*.cdx.json")).read_text())
    named = [sbom["metadata"]["component"], *sbom["components"]]
    listed = subprocess.check_output(["tar", "-tf", *dist.glob("*bundle*")], text=True).lower().split()
    wheels = {tuple(name.split("/")[1].split("-")[:2]) for name in listed if name.endswith(".whl")}
    assert {(re.sub(r"[-.]", "_", one["name"].lower()), one["version"]) for one in named} == wheels
    assert ("pg_appliance", __version__) in wheels
