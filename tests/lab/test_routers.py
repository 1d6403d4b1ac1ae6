"""routers.yml, and applications that see no error while their router and all members restart."""

import json
import re
import shutil
from contextlib import ExitStack

import pytest

from tests.harness.router import TABLE
from tests.harness.sweeper import REPOSITORY
from tests.lab.host import SHARED, wait_until
from tests.lab.repository import publish
from tests.netns.drivers.applications import applications
from tests.suite.debian import call, newest_program

UNIT = "appliance-router"
pytestmark = pytest.mark.long


def offer_pgbouncer(lab, *, members_install=False):
    """Package the newest PgBouncer with its libraries, and give only n4 that repository."""
    source, root = newest_program("pgbouncer").resolve(), lab.directory / "pgbouncer"
    for name in ("usr/sbin", "opt/pgbouncer", "usr/lib/systemd/system"):
        (root / name).mkdir(parents=True)
    loader, program = call("patchelf", "--print-interpreter", source).strip(), shutil.copy(source, root / "usr/sbin")
    for library in re.findall(r"(/\S+) \(0x", call(loader, "--list", source)):
        shutil.copy(library, root / "opt/pgbouncer")
    call("patchelf", "--set-interpreter", f"/opt/pgbouncer/{loader.rpartition('/')[2]}", program)
    call("patchelf", "--force-rpath", "--set-rpath", "/opt/pgbouncer", program)
    (root / "usr/lib/systemd/system/pgbouncer.service").write_text(
        "[Service]\nExecStart=false\n[Install]\nWantedBy=multi-user.target\n"
    )
    publish(lab.directory / "shared", lab.directory, ["pgbouncer"], call(source, "--version").split()[1])
    without_debian = [lab.hosts["n4"]] if members_install else lab.hosts.values()
    for host in without_debian:  # without Debian's sources, each `apt-get update` is quick
        host.run("cd /etc/apt; rm -f sources.list.d/*; echo >sources.list")
    lab.hosts["n4"].run(f"echo 'deb [trusted=yes] file:{SHARED} ./' >/etc/apt/sources.list")


def deploy_cluster(lab):
    """Neither its firewall nor its pg_hba admits n4 yet."""
    lab.hosts["n4"].boot()
    lab.hosts["n4"].run("DEBIAN_FRONTEND=noninteractive apt-get -qq purge 'postgresql*' pgbouncer")
    offer_pgbouncer(lab)
    lab.variables = {
        "appliance_firewall": True,
        "appliance_firewall_clients": [],
        "appliance_commit_wait_build": False,
        "appliance_postgres_own_repository": True,
        "appliance_postgres_memory_mb": 512,
        "appliance_config": {"postgresql": {"pg_hba": ["local all all scram-sha-256"]}},
    }
    lab.play("site")
    lab.healthy().sql(f"SET ROLE app; {TABLE}")


def listed(lab):
    return json.loads(lab.hosts["n1"].run("appliance router list -o json"))


def poolers(host):
    return host.run(f"pgrep -u {UNIT} pgbouncer", check=False).split()


def unit_property(host, name):
    return host.run(f"systemctl show -P {name} {UNIT}")


def install_routers(lab, host):
    lab.groups = {"routers": {"n4": {}, "n1": {}}}
    assert "WARNING: check" not in lab.play("routers", "--diff", "-vvv").said
    assert lab.play("routers", "--diff", "-vvv").changed == 0
    assert lab.play("config").changed == 0
    assert len(poolers(host)) == 3
    assert host.run("find /usr -name postgres -type f") == ""
    assert "pgar1_" not in lab.said + "".join(each.run("journalctl; ps axww") for each in lab.hosts.values())


def reboot_members(lab):
    boots = [member.boots + 1 for member in lab]
    with ExitStack() as stack:
        for member in lab:
            member.run("touch /run/reboot-required")
            stack.enter_context(member.rebooting())
        lab.play("update_os")
    assert [member.boots for member in lab] == boots
    assert len(poolers(lab.hosts["n1"])) == 3, "a router starts at boot"


def break_router(host, signal):
    old = unit_property(host, "MainPID")
    host.run(f"kill -{signal} {old}")
    wait_until(
        lambda: unit_property(host, "MainPID") != old and unit_property(host, "SubState") == "running",
        90,
        "a new router runs",
    )


def upgrade_router(lab, host):
    source, pid = lab.directory / "next", unit_property(host, "MainPID")
    source.mkdir(exist_ok=True)
    call("cp", "-r", "pyproject.toml", "README.md", "LICENSE", "appliance", "raft", source, cwd=REPOSITORY)
    call("sed", "-i", '/^__version__/s/"$/+next"/', source / "appliance/__init__.py")
    lab.groups["routers"]["n4"]["appliance_source"] = str(source)
    lab.play("routers", "--limit=n4")
    wait_until(lambda: any("+next" in each["version"] for each in listed(lab)["routers"]), 30, "the new release runs")
    assert unit_property(host, "MainPID") == pid


def add_role(lab):
    lab.healthy().sql("CREATE ROLE \"Web shop\" LOGIN PASSWORD 'secret'")
    lab.groups["routers"]["n4"] |= {
        "appliance_router_roles": ["app", "Web shop"],
        "appliance_router_options": ["--zone=a b"],
    }
    assert "no pg_hba.conf entry" in lab.play("routers", "--limit=n4").said
    assert sorted(token["roles"] for token in listed(lab)["tokens"]) == [["Web shop", "app"], ["app"]]


def remove_routers(lab, host):
    host.run(f"systemctl restart --no-block {UNIT}; sleep 0.1; systemctl stop {UNIT}")
    wait_until(lambda: not poolers(host), 10, "a stop during the start ends the PgBouncers too")
    host.run(f"systemctl start {UNIT}")
    (token,) = (each["id"] for each in listed(lab)["tokens"] if "-n4-" in each["name"])
    lab.hosts["n1"].run(f"appliance router revoke {token} --yes")
    wait_until(lambda: unit_property(host, "ActiveState") == "failed", 60, "the router stays down")
    assert (unit_property(host, "ExecMainStatus"), poolers(host)) == ("6", [])
    lab.play("routers", "-e", "appliance_router_state=absent")
    assert listed(lab)["tokens"] == []
    assert host.run(f"find /etc /opt /var/lib -name '{UNIT}*' -o -name pg-appliance -o -name router.env") == ""
    lab.healthy()


def clients(lab):
    uris = (lab.hosts["n1"].run(f"appliance dsn --via router --role {role}") for role in ("rw", "ro"))
    return applications(lab.directory, *uris, enter=["nsenter", f"--net=/run/netns/{lab.network.namespace('n4')}"])


def test_applications_see_no_error_while_the_members_reboot_and_their_router_is_replaced(own_lab):
    lab, host = own_lab, own_lab.hosts["n4"]
    deploy_cluster(lab)
    install_routers(lab, host)
    before = poolers(host)
    with clients(lab) as running:
        break_router(host, "KILL")
        break_router(host, "STOP")
        running.await_progress()
        reboot_members(lab)
        running.await_progress()
        upgrade_router(lab, host)
        add_role(lab)
        running.await_progress()
    assert running.errors == []
    assert set().union(*running.printed("write").values()) <= set(lab.healthy().sql("TABLE written").split())
    assert poolers(host) == before
    remove_routers(lab, host)
