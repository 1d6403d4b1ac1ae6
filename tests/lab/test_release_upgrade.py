"""Hosts that the playbooks of the last release built are upgraded under load, and then get features one by one.

The tests run in order, and each continues with the hosts of the previous one.
"""

import json
import subprocess
import sys

import pytest

from appliance import __version__
from tests.compatibility.releases import PREVIOUS, source_archive
from tests.harness.arp import VIP
from tests.harness.sweeper import REPOSITORY
from tests.lab.clients import dsn, pooled, reached, writing
from tests.lab.host import SHARED, wait_until
from tests.lab.protections import keep_old_behavior
from tests.lab.repository import install_oldest_minor
from tests.lab.test_major_upgrade import majors, offer_version, starts, upgrade

pytestmark = [pytest.mark.long, pytest.mark.ordered]


def versions(lab):
    return {member["version"] for member in lab.healthy().view()["members"]}


def test_the_old_playbooks_build_the_old_release(own_lab, tmp_path):
    lab, release = own_lab, PREVIOUS
    subprocess.run(["tar", "-x", "-C", tmp_path], input=source_archive(release), check=True)
    lab.variables = {
        "appliance_vip": VIP,
        "appliance_pgbouncer": True,
        "appliance_haproxy": True,
        "appliance_postgres_memory_mb": 512,
        "appliance_config": {},
    }
    install_oldest_minor(lab)
    lab.play("site", checkout=tmp_path)
    assert versions(lab) == {release.version}


def test_the_upgrade_fails_no_direct_write_and_restarts_no_server(own_lab):
    """The PgBouncers pool without protection, so the upgrade restarts them."""
    lab, before = own_lab, starts(own_lab)
    keep_old_behavior(lab)
    with writing(lab, [dsn(lab, "--via", "vip")]):
        lab.play("upgrade_appliance")
        assert versions(lab) == {__version__}
        wait_until(lambda: lab.healthy().view()["format"] > PREVIOUS.state_format, 60, "the new state format")
    assert starts(lab) == before
    lab.variables["appliance_config"]["pooled_sessions"] = "off"
    lab.hosts["n1"].run("appliance config set pooled_sessions=off --yes; appliance restart --pending --rolling --yes")


def test_the_new_site_playbook_fails_no_write_and_restarts_no_server(own_lab):
    lab, before = own_lab, starts(own_lab)
    with writing(lab, [*pooled(lab), dsn(lab, "--via", "vip")]):
        lab.play("site")
    assert starts(lab) == before


def test_backups_declared_roles_and_contexts(own_lab):
    lab, query = own_lab, "dpkg-query --show 'postgresql-[0-9]*'"
    installed = [host.run(query) for host in lab]
    lab.hosts["n1"].run(f"mkdir -p {SHARED}/repository")
    lab.variables |= {"appliance_backup_path": f"{SHARED}/repository", "appliance_contexts": True}
    lab.variables["appliance_config"] |= {
        "postgresql": {"parameters": {"wal_level": "logical"}},
        "roles": {"shop": {"password": "generated"}},
        "databases": {"shop": {"owner": "shop", "extensions": ["pg_prewarm"]}},
    }
    with writing(lab, pooled(lab)):
        lab.play("site")
        lab.healthy().run("appliance backup drill")
    assert [host.run(query) for host in lab] == installed, "installing pgBackRest must not update PostgreSQL"
    assert reached(lab, dsn(lab, "--user", "shop", "--via", "pgbouncer")) == lab.healthy().name
    status = [*lab.enter, sys.executable, "-m", "appliance.cli.main", "status", "--all-contexts", "--exit-code"]
    assert "main" in subprocess.check_output(status, cwd=REPOSITORY, env={"HOME": lab.directory}, text=True, timeout=60)


def test_a_logical_slot_survives_a_switchover_to_another_zone(own_lab):
    lab, old = own_lab, own_lab.healthy()
    new = next(host for host in lab if host is not old)

    def copies():
        return [copy["state"] for slot in json.loads(old.run("appliance slots -o json")) for copy in slot["members"]]

    with writing(lab, pooled(lab)):
        old.run("appliance config set zones=[zone-n1,zone-n2,zone-n3] --yes")
        for host in lab:
            old.run(f"appliance members tag {host.name} zone=zone-{host.name} --yes")
        old.run("appliance config set synchronous_cross_site=prefer_remote --yes")
        wait_until(lambda: old.run("appliance zones").count("lossless") == 3, 60, "any zone can be lost")
        old.sql("SELECT pg_create_logical_replication_slot('changes', 'test_decoding'); INSERT INTO ledger VALUES (7)")
        wait_until(lambda: copies() == ["ready"] * 3, 180, "the slot is ready on all members")
        lab.healthy().run(f"appliance switchover --zone zone-{new.name} --yes")
        changes = new.sql("SELECT data FROM pg_logical_slot_get_changes('changes', NULL, NULL)")
        assert "INSERT: id[bigint]:7\n" in changes
        wait_until(lambda: new.run("appliance slots drop changes --yes") is not None, 30, "no consumer is reported")
    assert lab.healthy() is new


def test_a_second_site_takes_over_and_hands_back(own_lab, monkeypatch):
    lab, west = own_lab, own_lab.hosts["n4"]
    west.boot()
    install_oldest_minor([west])
    with monkeypatch.context() as patch:
        site = {"appliance_cluster": "west", "appliance_standby_of": "main"}
        same = {name: lab.variables[name] for name in ("appliance_config", "appliance_postgres_memory_mb")}
        patch.setattr(lab, "groups", {"peer_site": lab.nodes})
        patch.setattr(lab, "nodes", {"n4": {}})
        patch.setattr(lab, "variables", site | same)
        lab.play("site")
    lab.healthy().run("appliance site switchover --to west --yes")
    west.sql("INSERT INTO ledger VALUES (8)")
    wait_until(lambda: lab.hosts["n1"].view()["verdict"] == "healthy", 120, "the first site follows")
    west.run("appliance site switchover --to main --yes")
    assert lab.healthy().sql("SELECT count(*) FROM ledger WHERE id IN (7, 8)") == "2"
    lab.healthy().run("appliance link remove west --yes")
    west.cut_power()


def test_a_major_upgrade(own_lab, tmp_path):
    lab, new = own_lab, max(17, majors(own_lab)[0] + 1)
    # The distribution's pgBackRest is too old for the new version.
    lab.variables["appliance_config"]["backup"] = {"enabled": False}
    lab.play("config", "-e", "appliance_restart_pending=true")
    offer_version(lab, tmp_path, new)
    with writing(lab, pooled(lab)):
        upgrade(lab, to=new)
        upgrade(lab, step="finish")
    assert majors(lab) == [new] * 3
