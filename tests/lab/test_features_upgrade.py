"""Two sites of the last release are upgraded under load, with backups and a logical slot in use.

The tests run in order, and each continues with the hosts of the previous one.
"""

import json
import subprocess
from contextlib import contextmanager

import pytest

from appliance import __version__
from tests.compatibility.releases import PREVIOUS, source_archive
from tests.lab.clients import dsn, pooled, writing
from tests.lab.host import SHARED, wait_until
from tests.lab.protections import keep_old_behavior
from tests.lab.test_major_upgrade import starts
from tests.lab.test_release_upgrade import versions

pytestmark = [pytest.mark.long, pytest.mark.ordered]
CHANGES = "SELECT data FROM pg_logical_slot_get_changes('changes', NULL, NULL)"
CONSUMER = "pg_recvlogical -h /var/lib/appliance/run -U postgres -d app -S changes --start -F 1 -s 1 -f /root/changes"


@contextmanager
def in_west(lab):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lab, "groups", {"peer_site": lab.nodes})
        patch.setattr(lab, "nodes", {"n4": {}})
        patch.setattr(lab, "variables", lab.variables | {"appliance_cluster": "west", "appliance_standby_of": "main"})
        yield


def wait_for_copies(host):
    def is_ready():
        slots = json.loads(host.run("appliance slots -o json"))
        return {copy["state"] for slot in slots for copy in slot["members"]} == {"ready"}

    wait_until(is_ready, 240, f"every copy of the slot in the site of {host.name} is ready")


def test_the_old_playbooks_build_both_sites(own_lab, tmp_path):
    lab = own_lab
    subprocess.run(["tar", "-x", "-C", tmp_path], input=source_archive(PREVIOUS), check=True)
    lab.variables = {
        "appliance_pgbouncer": True,
        "appliance_postgres_memory_mb": 512,
        "appliance_backup_path": SHARED,
        "appliance_config": {"postgresql": {"parameters": {"wal_level": "logical"}}},
    }
    lab.play("site", checkout=tmp_path)
    primary = lab.healthy()
    primary.sql("CREATE TABLE precious AS SELECT generate_series(1, 1000) AS n")
    primary.run("appliance backup now")
    primary.sql("CREATE TABLE moment AS SELECT clock_timestamp()")
    primary.sql("DROP TABLE precious")
    primary.sql("SELECT pg_create_logical_replication_slot('changes', 'test_decoding')")
    primary.run(f"systemd-run --unit consumer $(echo /usr/lib/postgresql/*/bin)/{CONSUMER}")
    active = "SELECT active FROM pg_replication_slots WHERE slot_name = 'changes'"
    wait_until(lambda: primary.sql(active) == "t", 60, "the consumer reads the slot")
    lab.hosts["n4"].boot()
    with in_west(lab):
        lab.play("site", checkout=tmp_path)
    with writing(lab, pooled(lab)):
        wait_for_copies(primary)
    assert {member["version"] for host in lab.hosts.values() for member in host.view()["members"]} == {PREVIOUS.version}


def test_the_upgrade_fails_no_write_and_the_slot_continues_in_the_other_site(own_lab):
    lab, west, before = own_lab, own_lab.hosts["n4"], starts(own_lab)
    keep_old_behavior(lab)
    keep_old_behavior([west])
    with writing(lab, [dsn(lab)]) as writers:  # the upgrade restarts the PgBouncers, which pool without protection
        with in_west(lab):
            lab.play("upgrade_appliance")
        primary = lab.healthy()
        lab.play("upgrade_appliance")
        assert versions(lab) == {__version__}
        wait_for_copies(west)
        lab.play("site")
        with in_west(lab):
            lab.play("site")
        changes = primary.run("systemctl stop consumer; cat /root/changes")
    assert f"id[bigint]:{max(writers[0].acknowledged)}" not in changes
    assert starts(lab) == before
    lab.healthy().run("appliance site switchover --to west --yes")
    changes += west.sql(CHANGES)
    assert [row for writer in writers for row in writer.acknowledged if f"id[bigint]:{row}" not in changes] == []


def test_the_other_site_restores_a_backup_of_the_old_release(own_lab):
    west = own_lab.hosts["n4"]
    moment = west.sql("TABLE moment")
    wait_until(lambda: west.view()["verdict"] == "healthy" and not west.view()["operation"], 180, "west is healthy")
    west.run("appliance slots drop changes --yes")
    west.run(f"appliance restore --to '{moment}' --yes")
    hosts = own_lab.hosts.values()
    wait_until(lambda: all(h.sql("SELECT count(*) FROM precious") == "1000" for h in hosts), 300, "the table is back")
