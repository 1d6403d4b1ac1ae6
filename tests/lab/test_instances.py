"""Several clusters on the same hosts: `main` with the default unit on n1, and named ones beside it.

The tests run in order, and each continues with the hosts of the previous one.
"""

import json
import socket
import subprocess
import sys
import tomllib

import pytest

from tests.harness.arp import REPLICA_VIP, VIP
from tests.harness.network import CLIENT
from tests.harness.sweeper import REPOSITORY
from tests.lab.clients import reached
from tests.lab.host import SHARED, wait_until

pytestmark = [pytest.mark.long, pytest.mark.ordered]

CRM = {
    "appliance_cluster": "crm",
    "appliance_instance": True,
    "appliance_instance_uid": 701,
    "appliance_port_offset": 1,
    "appliance_vip": REPLICA_VIP,
    "appliance_backup_path": SHARED,
    "appliance_node": {"http": {"tls": True}},
    "appliance_config": {"synchronous_mode_strict": False},
}
WIKI = {"appliance_cluster": "wiki", "appliance_instance": True, "appliance_port_offset": 2}


def processes(host, suffix=""):
    """Return the PIDs of a cluster's node, PgBouncer and postmaster."""
    units = f"appliance{suffix} pgbouncer{suffix}"
    host.run(f"for unit in {units} appliance-firewall{suffix}; do systemctl is-active $unit; done")
    data_dir = f"/var/lib/postgresql/appliance{suffix}/data"
    return host.run(f"systemctl show -P MainPID {units}; head -n 1 {data_dir}/postmaster.pid").split()


def view(host, instance):
    return json.loads(host.run(f"appliance status --instance {instance} -o json"))


def contexts(lab):
    return tomllib.loads((lab.directory / ".config/appliance/contexts.toml").read_text())["contexts"]


def add_token(lab, name):
    host, instance = lab.hosts["n2" if name == "wiki" else "n1"], "default" if name == "main" else name
    token, file = lab.directory / f"{name}.token", lab.directory / ".config/appliance/contexts.toml"
    token.touch(0o600)
    token.write_text(host.run(f"appliance tokens create fleet --instance {instance}"))
    header = f'[contexts."{name}"]\n'
    file.write_text(file.read_text().replace(header, f'{header}token_file = "{token}"\n'))


def expect_clients(lab, host, instance):
    ca = lab.directory / f"{instance}.crt"
    ca.write_text(host.run(f"cat /var/lib/appliance{'' if instance == 'default' else '@' + instance}/tls/ca.crt"))
    dsn = f"appliance dsn --instance {instance} --format kv --ca {ca} --via"

    def arrive():
        found = {reached(lab, host.run(f"{dsn} {via}")) for via in ("vip", "pgbouncer")}
        return None not in found and found == {view(host, instance)["primary"]}

    wait_until(arrive, 60, f"clients reach the primary of {instance}")


def test_one_cluster_uses_the_default_unit(own_lab):
    lab = own_lab
    lab.variables = {"appliance_pgbouncer": True, "appliance_firewall": True, "appliance_contexts": True}
    lab.nodes = {"n1": {"appliance_vip": VIP, "appliance_postgres_memory_mb": 512}}
    lab.play("site")
    assert lab.healthy().view()["name"] == "main"


def test_a_collision_with_a_cluster_of_another_inventory_changes_nothing(own_lab, monkeypatch):
    wrong = {"appliance_pgbouncer_port": 6432, "appliance_vip": VIP}
    monkeypatch.setattr(own_lab, "nodes", {"crm-n1": CRM | wrong})
    played = own_lab.play("site", fails=True)
    assert "also has appliance.service, and both use port 6432" in played.said
    assert "the same virtual IP" in played.said
    assert played.changed == 0


def test_named_clusters_are_added_beside_it_and_on_an_empty_host(own_lab):
    lab, first, second = own_lab, own_lab.hosts["n1"], own_lab.hosts["n2"]
    before = processes(first)
    first.run("sed -i '1i # Another release had this comment.' /etc/systemd/system/pgbouncer.service")
    lab.nodes |= {"crm-n1": CRM, "crm-n2": CRM, "wiki-n2": WIKI}
    lab.play("site")
    assert processes(first) == before
    assert {first.run(f"stat -c %U /proc/{pid}") for pid in processes(first, "@crm")} == {"postgres-crm"}
    assert view(first, "crm")["backup"]["windows"]
    for instance in ("default", "crm"):
        expect_clients(lab, first, instance)
    for port in (7400, 7401):
        with pytest.raises(TimeoutError):
            lab.network.at(CLIENT, lambda port=port: socket.create_connection((first.address, port), 0.5))
    memory_mb = int(second.run("getconf _PHYS_PAGES")) * int(second.run("getconf PAGE_SIZE")) >> 20
    tuned = second.run("appliance --instance wiki config get postgresql.parameters_tuned.shared_buffers").strip()
    assert 0 < int(tuned[:-2]) * {"MB": 1, "GB": 1024}[tuned[-2:]] <= memory_mb // 2 // 4
    assert "instances: 2" in second.run("cat /etc/appliance@wiki/node.yml")
    first.run("logrotate --force /etc/logrotate.d/appliance@crm; test -s /var/lib/appliance@crm/postgres.log.1")


def test_a_second_run_changes_nothing(own_lab):
    assert own_lab.play("site").changed == 0
    assert own_lab.play("contexts").changed == 0


def test_commands_need_the_instance_and_the_controller_has_all_contexts(own_lab):
    lab, host = own_lab, own_lab.hosts["n1"]
    assert "--instance: crm, default" in host.run("! appliance pause --yes 2>&1")
    assert "file system with appliance@crm.service" in host.run("appliance doctor --instance default", check=False)
    assert sorted(contexts(lab)) == ["crm", "main", "wiki"]
    for name in contexts(lab):
        command = [*lab.enter, sys.executable, "-m", "appliance.cli.main", "status", "-o", "json"]
        env = {"HOME": lab.directory, "APPLIANCE_CONTEXT": name}
        assert subprocess.run(command, cwd=REPOSITORY, env=env, check=False).returncode == 6, "it has no token"
        add_token(lab, name)
        assert json.loads(subprocess.check_output(command, cwd=REPOSITORY, env=env))["name"] == name


def test_operations_on_one_cluster_leave_the_others_alone(own_lab, tmp_path):
    lab, first, second = own_lab, own_lab.hosts["n1"], own_lab.hosts["n2"]
    before = processes(first), processes(second, "@wiki")
    assert "select one cluster" in lab.play("switchover", fails=True).said
    (standby,) = {"crm-n1", "crm-n2"} - {view(first, "crm")["primary"]}
    lab.play("switchover", "-e", f"appliance_to={standby}")
    assert view(first, "crm")["primary"] == standby
    lab.nodes["crm-n3"] = CRM | {"appliance_role": "witness"}
    lab.play("add_node", "--limit", "crm-*")
    assert contexts(lab)["crm"]["api"].count("https://") == 3
    assert "token_file" in contexts(lab)["crm"]
    lab.play("remove_node", "-e", "appliance_remove=crm-n2")
    assert second.run("systemctl is-active appliance@crm pgbouncer@crm", check=False).split() == ["inactive"] * 2
    lab.play("collect_logs", "--limit", "wiki-n2", "-e", f"appliance_logs_dir={tmp_path}")
    assert "Started appliance@wiki" in (tmp_path / "wiki-n2/journal.txt").read_text()
    assert (processes(first), processes(second, "@wiki")) == before


def test_destroy_removes_one_cluster_and_the_program_only_with_the_last(own_lab):
    lab, first, second = own_lab, own_lab.hosts["n1"], own_lab.hosts["n2"]
    crm, wiki = processes(first, "@crm"), processes(second, "@wiki")
    refused = lab.play("destroy", "-e", "appliance_confirm=main appliance_wipe=true", fails=True)
    assert ("--limit" in refused.said, refused.changed) == (True, 0)
    lab.play("destroy", "--limit", "n1", "-e", "appliance_confirm=main appliance_wipe=true")
    assert (processes(first, "@crm"), first.view()["name"]) == (crm, "crm")
    assert first.run("nft list tables") == "table inet appliance-crm"
    expect_clients(lab, first, "crm")
    lab.play("destroy", "--limit", "crm-*", "-e", "appliance_confirm=crm appliance_wipe=true")
    assert (processes(second, "@wiki"), second.view()["name"], list(contexts(lab))) == (wiki, "wiki", ["wiki"])
    assert not first.run("pgrep -u postgres,postgres-crm || find /opt -mindepth 1")
    assert not second.run("find /etc /var/lib -path '*@crm*' ! -path /var/lib/postgresql/appliance@crm")


def test_a_named_cluster_starts_at_boot(own_lab):
    host = own_lab.hosts["n2"]
    host.shut_down()
    host.boot()
    wait_until(lambda: processes(host, "@wiki") and host.view()["primary"], 90, "wiki is back")


def test_the_deb_runs_upgrades_and_stops_an_instance_from_init(own_lab, tmp_path):
    host = own_lab.hosts["n3"]
    subprocess.run([REPOSITORY / "dev", "package", tmp_path], check=True)
    host.run("cat >/tmp/a.deb; dpkg -i /tmp/a.deb", given=next(tmp_path.glob("*.deb")).read_bytes())
    for name in ("one", "two"):
        host.run(f"appliance init --instance {name} --cluster {name} --out /root/{name} n3={host.address}")
    # On a busy machine, the restart of a node process can outlast the default lease.
    host.run(r"sed -i 's/^bootstrap:/&\n  config: {ttl: 60s}/' /root/one/n3/node.yml")
    host.run("sh /root/one/n3/install.sh; systemctl enable --now appliance@one")
    wait_until(lambda: host.view()["members"], 30, "it has announced itself")
    host.run("appliance bootstrap --yes; logrotate --force /etc/logrotate.d/appliance@one")
    assert "port 7400 is also used by appliance@one.service" in host.run("! sh /root/two/n3/install.sh 2>&1")
    host.run("test ! -e /etc/appliance@two; test ! -e /var/lib/appliance@two; ! id postgres-two")
    pids = "systemctl show -P MainPID appliance@one; head -n 1 /var/lib/appliance@one/data/postmaster.pid"
    before = host.run(pids).split()
    host.run("dpkg -i /tmp/a.deb")
    assert [old == new for old, new in zip(before, host.run(pids).split(), strict=True)] == [False, True]
    host.run("dpkg --purge pg-appliance")
    assert not host.run("pgrep -u postgres-one", check=False)
