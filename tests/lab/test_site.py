"""From hosts to a cluster that clients reach."""

import json
import re
import socket
import subprocess

import pytest

from appliance.node.runtime.priority import NICE
from tests.harness.network import CLIENT
from tests.lab.clients import dsn, pooled, reached, writing
from tests.lab.host import wait_until
from tests.lab.test_secrets import PLAYBOOK_PROGRAMS, SECRET, planted


@pytest.mark.long
def test_what_is_wrong_is_said_in_a_line_and_a_check_touches_nothing(hosts):
    wrong = hosts.play(
        "site", "-e", "appliance_http_port=22 appliance_free_mb=9000 appliance_data_dir=/data", fails=True
    )
    assert re.search(r"port 22 is in use.*; / would become owned by postgres.*/data has \d+ MB free", wrong.said)
    assert "must be one of: data, witness" in hosts.play("site", "-e", "appliance_role=master", fails=True).said
    astray = hosts.play("site", "-e", "appliance_vip=203.0.113.9 appliance_replica_vip=banana", fails=True)
    assert re.search(r"virtual IP 203.0.113.9 is not in a subnet.*; virtual IP banana", astray.said)
    taken = hosts.play("site", "--check", "-e", f"appliance_vip={hosts.hosts['n2'].address}", fails=True)
    assert "needs a unique address" in taken.said
    own = json.dumps({"appliance_pgbouncer_settings": {"listen_addr": "::1"}})
    assert "remove listen_addr, which the node sets" in hosts.play("site", "-e", own, fails=True).said
    assert "+cluster: main" in hosts.play("site", "--check", "--diff").said
    assert not any(host.run("find /etc /opt /var/lib -name '*appliance*'") for host in hosts)


def test_one_run_makes_a_healthy_cluster_and_a_second_one_changes_nothing(lab, installed, record_property):
    assert "main: healthy · can lose 1 node" in installed.said
    assert lab.healthy().sql("SHOW max_connections; SHOW shared_buffers").split() == ["120", "256MB"]
    assert [line for line in installed.said.splitlines() if "without the commit wait module" in line] == []
    assert [host.sql("SHOW appliance.interruptible_commit").strip() for host in lab] == ["off"] * 3
    assert lab.healthy().view()["sync"]["commit_wait"]
    again = lab.play("site")
    record_property("figure", f"site.yml with every role: {installed.seconds:.0f} s, again {again.seconds:.0f} s")
    assert again.changed == 0
    first = lab.hosts["n1"]
    ssh = [*lab.enter, "ssh", *lab.ssh, first.address]
    assert b"HEALTHY" in subprocess.check_output([*ssh, "sudo appliance status"])
    refused = subprocess.run([*ssh, "appliance status"], capture_output=True, check=False)
    assert (refused.returncode, refused.stdout) == (6, b"")
    assert b"run this as root" in refused.stderr
    assert first.run("cat /etc/prometheus/appliance/targets-main.yml").count(":8008") == 3
    assert "pgbouncer$" in first.run("apt-config dump Unattended-Upgrade::Package-Blacklist")
    first.run("perl -c /etc/needrestart/conf.d/appliance.conf")
    record_property(
        "figure", first.run("cat /etc/debian_version; dpkg-query -W python3 postgresql-?? pgbouncer haproxy")
    )


def test_no_secret_was_printed_logged_or_left_open(lab):
    for host in lab:
        passwords = json.loads(host.run("cat /var/lib/appliance/credentials.json"))
        keys = host.run("for key in /var/lib/appliance/tls/*.key; do sed -n 3p $key; base64 $key | sed -n 3p; done")
        told = lab.said + host.run("journalctl --all")
        assert not [secret for secret in (*passwords.values(), *keys.split()) if secret and secret in told]
        assert not host.run("find /var/lib/appliance -type f -perm /077 ! -name '*.crt'")


@pytest.mark.parametrize("program", PLAYBOOK_PROGRAMS)
def test_no_secret_variable_is_printed_or_logged(lab, program, tmp_path):
    """Check mode prints and logs the same arguments, and needs no repository or source."""
    (file := tmp_path / "planted.json").write_text(json.dumps(planted()))
    output = lab.play("site", "--check", "--diff", "-vvv", "-e", f"@{file}", program=program).said
    logs = "".join(host.run("journalctl --all; cat /var/lib/appliance/*.log") for host in lab)
    assert [line for line in (output + logs).splitlines() if SECRET in line] == []
    assert all(task in output for task in ("Write the secrets file", "Write the password file for the source"))
    assert "app.jwt" in logs


def test_every_way_leads_to_the_right_member_and_none_to_raft(lab):
    primary, plain = lab.healthy(), dsn(lab, "--role", "any")
    balancer = f"{plain} host={lab.hosts['n1'].address} sslmode=verify-ca"
    writes = [dsn(lab), dsn(lab, "--via", "vip"), f"{balancer} port=5000", *pooled(lab)]
    reads = [dsn(lab, "--via", "vip", "--role", "ro"), f"{balancer} port=5001"]

    def right():
        name = lab.healthy().name
        assert [reached(lab, way) for way in writes] == [name] * len(writes)
        return {reached(lab, way) for way in reads} <= set(lab.nodes) - {name}

    wait_until(right, 10, "clients arrive")
    primary.run("appliance switchover --yes")
    wait_until(right, 15, "clients follow")
    with pytest.raises(TimeoutError):
        lab.network.at(CLIENT, lambda: socket.create_connection((primary.address, 7400), 0.5))


def test_the_unit_is_sound_and_hardened_and_only_helpers_have_capabilities(lab, record_property):
    host = lab.healthy()
    assert host.run("systemd-analyze verify appliance.service pgbouncer.service appliance-firewall.service 2>&1") == ""
    record_property("figure", host.run("systemd-analyze security --threshold=31 appliance").splitlines()[-1])
    allowed = set(host.run("systemctl show -P SystemCallFilter appliance").split())
    assert allowed & set(host.run("systemd-analyze syscall-filter @debug").split()) == {"pidfd_getfd"}
    assert "Emission" in host.sql("SET jit_above_cost = 0; EXPLAIN ANALYZE SELECT sum(relpages + 1) FROM pg_class")
    able = "for p in $(pgrep -u postgres); do grep -qs '^CapPrm.*[1-9]' /proc/$p/status && ps -o args= $p; done; true"
    found = host.run(able).splitlines()
    assert found
    assert all(re.search(r"vip_helper|\bip\b", line) for line in found), found


def test_the_node_raises_priorities_inside_its_unit(lab):
    host, drop_in = lab.healthy(), "/run/systemd/system/appliance.service.d/nice.conf"
    assert host.run("systemctl show -P LimitNICE appliance") == str(20 - NICE)
    if host.run("grep nice /proc/$(systemctl show -P MainPID appliance)/limits").split()[-1] == "0":
        # This machine cannot raise the limit, so use the manual's alternative.
        lines = "'[Service]' AmbientCapabilities=CAP_SYS_NICE CapabilityBoundingSet=CAP_SYS_NICE"
        host.run(f"mkdir -p $(dirname {drop_in}); printf '%s\\n' {lines} >{drop_in}; systemctl daemon-reload")
        host.run(f"systemctl restart appliance; rm {drop_in}; systemctl daemon-reload")
    lab.healthy()
    processes = [line.split(None, 1) for line in host.run("ps -o ni=,args= -u postgres").splitlines()]
    for part in ("appliance node", "checkpointer", "streaming"):
        assert {int(nice) for nice, title in processes if part in title} == {NICE}, processes
    assert host.sql("SELECT split_part(pg_read_file($$/proc/self/stat$$), $$ $$, 19)") == "0"


@pytest.mark.long
def test_a_check_shows_what_a_run_would_change(lab):
    assert lab.play("site", "--check", "--diff").changed == 0
    parameters = {"work_mem": "9MB", "archive_command": "send --password=hunter2 %p"}
    wish = {
        "appliance_node": {"log": {"level": "debug"}},
        "appliance_config": {"postgresql": {"parameters": parameters}},
    }
    said = lab.play("site", "--check", "--diff", "-vvv", "-e", json.dumps(wish)).said
    assert "+  level: debug" in said
    assert re.search(r'\+.*work_mem": "9MB"', said)
    assert not any("hunter2" in text for text in (said, *(host.run("journalctl --all") for host in lab)))
    assert lab.healthy().sql("SHOW work_mem") == "4MB"
    assert "debug" not in lab.healthy().run("cat /etc/appliance/node.yml")
    assert "inventory has n1, other" in lab.play("site", "-e", "appliance_cluster=other", fails=True).said
    assert "not 14" in lab.play("site", "-e", "appliance_postgres_version=14", fails=True).said


def test_the_log_of_postgresql_is_rotated_under_it(lab):
    host, log = lab.healthy(), "/var/lib/appliance/postgres.log"
    host.run("systemctl is-active logrotate.timer; logrotate --force /etc/logrotate.d/appliance")
    host.sql("DO $$ BEGIN RAISE LOG 'after the rotation'; END $$")
    assert "starting PostgreSQL" in host.run(f"cat {log}.1")
    assert re.fullmatch(r"[^\0]*after the rotation[^\0]*", host.run(f"cat {log}"))


@pytest.mark.long
def test_what_is_turned_off_stops_and_a_balancer_needs_to_be_no_node(lab):
    balancer = lab.hosts["n4"]
    balancer.boot()
    lab.groups["balancers"] = {"n4": {}}
    off = "appliance_pgbouncer=false appliance_haproxy=false appliance_firewall=false appliance_exporters=false"
    with writing(lab, [dsn(lab, "--via", "vip")]):
        lab.play("site", "-e", off, "-e", json.dumps({"appliance_certificate_hosts": [balancer.address]}))
    assert [host.run("pgrep -lx 'pgbouncer|haproxy|prometheus-.*' || nft list tables") for host in lab] == [""] * 3
    way = f"{dsn(lab, '--role', 'any')} host={balancer.address} port=5000"
    assert reached(lab, way) == lab.healthy().name
    del lab.groups["balancers"]
    balancer.cut_power()
    balancer.replace_disks()
    lab.play("site")
    assert {reached(lab, way) for way in pooled(lab)} == {lab.healthy().name}
