"""The production example: its page's commands build its inventory on empty hosts, and the result keeps its promises."""

import json
import re
import shutil
from urllib.parse import quote

import pytest

from tests.harness.sweeper import REPOSITORY
from tests.lab.example import INVENTORY, WEBHOOK_LOG, addresses, blocks, empty_hosts, script_with
from tests.lab.host import SHARED, wait_until
from tests.lab.image import USER
from tests.lab.lab import Played

MEMBERS = ("pg1", "pg2", "pg3")
PLAYBOOKS = "ansible-playbook ansible/playbooks"
CLUSTER_FILES = "/etc/prometheus/appliance/clusters/shop"
INSERT = f"psql \"$(cat /home/{USER}/shop.dsn)\" -c 'INSERT INTO hello VALUES (2)'"
UNAVOIDABLE = {
    "host.watchdog": "a container has no /dev/watchdog",
    "host.overcommit": "the kernel is this machine's; the test checks the file that sets it",
    "host.swappiness": "the same",
    "host.huge_pages": "the kernel is this machine's",
    "host.clock_source": "the same",
    "host.pgbouncer_roles": "advice while Debian's PgBouncer lacks the fix; the router has one role",
    "host.busy": "five hosts share this machine's cores",
    "host.slow_disk": "five hosts share this machine's disk",
}


def prometheus(example, path, port=9090):
    fetch = f"import urllib.request; print(urllib.request.urlopen('http://127.0.0.1:{port}{path}').read().decode())"
    return json.loads(example.hosts["mon1"].run("python3 -", given=fetch.encode()))


def member_targets(example):
    targets = prometheus(example, "/api/v1/targets")["data"]["activeTargets"]
    return [target for target in targets if target["scrapePool"] == "appliance-shop"]


def scrapes_every_member(example):
    """Wait for scrapes on new connections, because only those verify the certificate."""
    monitor = example.hosts["mon1"]
    monitor.run("systemctl restart prometheus")
    wanted = {f"https://{addresses()[name]}:8008/metrics": "up" for name in MEMBERS}

    def scraped():
        targets = member_targets(example)
        assert {target["scrapeUrl"]: target["health"] for target in targets} == wanted, targets
        return True

    wait_until(scraped, 120, "Prometheus scrapes every member")


def received_alerts(example):
    """Return the names and instances of the alerts that Alertmanager has."""
    labels = (alert["labels"] for alert in prometheus(example, "/api/v2/alerts", 9093))
    return {(each["alertname"], each.get("instance")) for each in labels}


def delivered_alerts(example):
    lines = example.hosts["mon1"].run(f"cat {WEBHOOK_LOG}").splitlines()
    labels = (alert["labels"] for line in lines for alert in json.loads(line)["alerts"])
    return {(each["alertname"], each.get("instance")) for each in labels}


def check_dashboard(example):
    """Every query has data, and those about the database have it from the primary alone."""
    dashboard = json.loads(example.hosts["mon1"].run("cat /etc/prometheus/appliance/grafana.json"))
    # A collapsed row holds the panels of a feature that this cluster does not use.
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    primary = example.hosts["pg1" if example.hosts["pg1"].on else "pg2"].view()["primary"]

    def result(query):
        return prometheus(example, f"/api/v1/query?query={quote(query.replace('$scope', 'shop'))}")["data"]["result"]

    def has_data():
        assert [query for query in queries if not result(query)] == []
        of_database = [query for query in queries if re.search("pg_|dead_rows", query)]
        assert len(of_database) >= 4
        assert {each["metric"]["name"] for query in of_database for each in result(query)} == {primary}
        return True

    wait_until(has_data, 240, "every panel has data")


def check_exporters(example):
    member = example.hosts["pg1"]
    for port in (9100, 9187):
        reach = f"python3 -c \"import socket; socket.create_connection(('{addresses()['pg1']}', {port}), 2)\""
        example.hosts["mon1"].run(reach)
        example.hosts["pg2"].run(f"! {reach}")
        example.run(f"! {reach}")
    role = "SELECT rolsuper, rolpassword IS NULL, pg_has_role(oid, 'pg_read_all_data', 'USAGE') FROM pg_authid"
    assert member.sql(f"{role} WHERE rolname = 'appliance_exporter'") == "f|t|f"
    member.run("! runuser -u appliance_exporter -- ls /var/lib/appliance/run")


def check_unreachable_alertmanager(example):
    elsewhere = {"alerting": {"alertmanagers": [{"static_configs": [{"targets": ["127.0.0.1:9"]}]}]}}
    for config, refusal in (({}, "would send its alerts nowhere"), (elsewhere, "connection refused")):
        variables = json.dumps({"appliance_alertmanager_config": {}, "appliance_prometheus_config": config})
        assert refusal in example.run(f"! {PLAYBOOKS}/site.yml --limit mon1 -e '{variables}'")
    example.run(f"{PLAYBOOKS}/site.yml --limit mon1")


def build(example):
    example.run(script_with("ansible-vault"))
    # At this verbosity, Ansible prints the arguments and the result of every task that does not hide them.
    example.run(f"export ANSIBLE_VERBOSITY=3 ANSIBLE_DIFF_ALWAYS=1\n{script_with('site.yml')}")
    assert (example.home / "shop/inventory.yml").read_text() == INVENTORY.read_text()


def check_doctor(example):
    member = example.hosts["pg1"]
    example.run(f"({script_with('doctor')}) || test $? = 10")  # the exit code of host.swappiness and host.busy
    assert "pg_amcheck found no corruption" in member.view()["backup"]["passed_drill"]["message"]
    found = json.loads(member.run("appliance doctor -o json", check=False))
    assert [each for each in found if each["severity"] != "ok" and each["code"] not in UNAVOIDABLE] == []
    assert {each["member"] for each in found if each["code"] == "host.ports"} == set(MEMBERS)
    for name in MEMBERS:
        settings = example.hosts[name].run("/usr/lib/systemd/systemd-sysctl --cat-config").splitlines()
        assert {"vm.overcommit_memory = 2", "vm.swappiness = 10"} <= set(settings)


def check_router(example):
    example.run(script_with("shop.dsn"))
    assert example.hosts[example.hosts["pg1"].view()["primary"]].sql("TABLE hello") == "1"
    assert example.hosts["app1"].run("systemctl is-enabled appliance-router") == "enabled"
    drill = example.hosts["app1"].run(f'appliance demo load --dsn "$(cat /home/{USER}/shop.dsn)" --seconds 2')
    assert "acknowledged rows lost  0" in drill


def check_tokens(example):
    refusal, summary = example.run(script_with("tokens create")).splitlines()[-2:]
    assert (refusal, summary.partition(" - ")[0]) == ("401", "APPLIANCE OK")
    for name in MEMBERS:
        url = f"https://{addresses()[name]}:8008/metrics"
        assert example.run(f"curl -s --cacert ~/shop/ca.crt -o /dev/null -w '%{{http_code}}' {url}") == "401"
    tokens = json.loads(example.hosts["pg1"].run("appliance tokens list -o json"))
    assert sorted(token["right"] for token in tokens) == ["operate", "read"]


def check_second_run(example):
    for playbook in ("site.yml", "routers.yml", "site.yml --check"):
        assert Played(example.run(f"{PLAYBOOKS}/{playbook} -vvv --diff"), 0).changed == 0, playbook


def check_secrets(example):
    member, monitor = example.hosts["pg1"], example.hosts["mon1"]
    secrets = [
        re.search(r'cipher_pass: "(.+)"', member.run("cat /etc/appliance/backup.secrets"))[1],
        re.search(r"TOKEN=(.+)", example.hosts["app1"].run("cat /etc/appliance/router.env"))[1],
        member.run("cat /var/lib/appliance/application.password"),
        monitor.run(f"cat {CLUSTER_FILES}/*.token"),
    ]
    texts = [example.printed, (example.lab.directory / "ansible.log").read_text()]
    texts += [file.read_text() for file in (example.home / "shop").rglob("*") if file.is_file()]
    texts += [host.run("journalctl --all") for host in example.hosts.values()]
    assert all(len(secret) > 15 for secret in secrets)
    assert [number for number, secret in enumerate(secrets) if any(secret in text for text in texts)] == []
    assert monitor.run(f"stat -c '%U %G %a' {CLUSTER_FILES}/*.token") == "root prometheus 640"


def check_renewal(example):
    def certificates():
        return {example.hosts[name].run(f"cat /var/lib/appliance/tls/{name}.crt") for name in MEMBERS}

    before = certificates()
    for name in MEMBERS:
        example.hosts[name].run("appliance certs renew")
    assert not certificates() & before
    scrapes_every_member(example)

    monitor = example.hosts["mon1"]
    old_ca = monitor.run(f"cat {CLUSTER_FILES}/ca.crt")
    for step in ("begin", "finish"):
        example.run(f"{PLAYBOOKS}/rotate_certs.yml -e appliance_authority={step}")
    assert old_ca not in monitor.run(f"cat {CLUSTER_FILES}/ca.crt")
    scrapes_every_member(example)
    return old_ca


def renew_router_token(example):
    """The router's token has only the old CA. That is reported, and routers.yml replaces it."""

    def listed():
        return json.loads(example.hosts["pg1"].run("appliance router list -o json"))

    wait_until(lambda: "lacks the current CA" in listed()["routers"][0]["problem"], 60, "the router reports it")
    example.run(f"{PLAYBOOKS}/routers.yml")
    found = listed()
    assert (len(found["tokens"]), [router["problem"] for router in found["routers"]]) == (1, [""])
    example.hosts["app1"].run(INSERT)


def check_blind_prometheus(example, old_ca):
    """With the old CA, no certificate verifies. That raises an alert, and site.yml repairs it and a revoked token."""
    monitor, member = example.hosts["mon1"], example.hosts["pg1"]
    monitor.run(f"cat >{CLUSTER_FILES}/ca.crt; systemctl restart prometheus", given=old_ca.encode())
    wait_until(lambda: ("ApplianceAllNodesDown", None) in received_alerts(example), 240, "an alert")
    errors = [target["lastError"] for target in member_targets(example)]
    assert ["x509" in error for error in errors] == [True] * 3, errors

    revoked = monitor.run(f"basename {CLUSTER_FILES}/*.token .token")
    member.run(f"appliance tokens revoke {revoked} --yes")
    example.run(f"{PLAYBOOKS}/site.yml --limit mon1")
    (stored,) = monitor.run(f"basename -s .token {CLUSTER_FILES}/*.token").split()
    assert stored != revoked
    wait_until(lambda: not received_alerts(example), 300, "no alert in a healthy cluster")


def check_foreign_prometheus(example):
    monitor = example.hosts["mon1"]
    monitor.run("cd /etc/default; mv prometheus ours; echo ARGS= >prometheus")
    assert "a Prometheus that the playbooks did not set up" in example.run(f"! {PLAYBOOKS}/site.yml --limit mon1")
    assert monitor.run("cd /etc/default; cat prometheus; mv ours prometheus") == "ARGS="


def lose_hosts(example):
    name = example.hosts["pg1"].view()["primary"]
    application, primary, instance = example.hosts["app1"], example.hosts[name], f"{addresses()[name]}:8008"
    primary.cut_power()
    wait_until(lambda: application.run(INSERT), 120, "the application writes again")
    wait_until(lambda: ("ApplianceNodeDown", instance) in received_alerts(example), 240, "an alert for the member")
    assert instance in example.run(script_with("ALERTS"))
    wait_until(lambda: ("ApplianceNodeDown", instance) in delivered_alerts(example), 400, "the webhook has the alert")
    check_dashboard(example)
    primary.boot()

    application.cut_power()
    wait_until(lambda: ("ApplianceRouterMissing", None) in received_alerts(example), 300, "an alert for the router")
    application.boot()
    wait_until(lambda: application.run(INSERT), 120, "the router starts at boot")
    wait_until(lambda: not received_alerts(example), 300, "the alerts end")


def install_router_by_hand(example):
    """Replace the playbook's service by that of the manual's page about routers."""
    application = example.hosts["app1"]
    page = (REPOSITORY / "docs/how-to/router.md").read_text().partition("## Run a router as a service")[2]
    script = page.partition("```sh\n")[2].partition("```")[0].replace("/path/to/clone", SHARED)
    shutil.copytree(REPOSITORY / "ansible/roles/router", example.lab.directory / "shared/ansible/roles/router")
    application.run(
        "systemctl disable --now appliance-router; userdel appliance-router;"
        "rm -r /etc/appliance /var/lib/appliance-router /etc/systemd/system/appliance-router.service;"
        "systemctl daemon-reload"
    )
    token = example.hosts["pg1"].run("appliance router invite web --user app")
    application.run(f"cd /root; cat >token\n{script}", given=token.encode())
    wait_until(lambda: application.run(INSERT), 120, "the application writes")
    assert application.run("systemctl is-enabled appliance-router") == "enabled"


def check_documented_output(example):
    """Numbers and the primary differ between runs, and a line may end with `…`."""
    printed = re.sub(r"[\d.]+", "0", example.printed)
    lines = (line.partition("…")[0].strip() for block in blocks("text") for line in block.splitlines())
    assert [line for line in lines if re.sub(r"[\d.]+", "0", line) not in printed] == []


@pytest.fixture
def example(can_run_hosts):
    with empty_hosts() as hosts:
        yield hosts


@pytest.mark.long
def test_the_production_example_works_as_its_page_says(example):
    build(example)
    check_doctor(example)
    check_router(example)
    check_tokens(example)
    scrapes_every_member(example)
    check_dashboard(example)
    check_exporters(example)
    check_second_run(example)
    check_secrets(example)
    old_ca = check_renewal(example)
    renew_router_token(example)
    check_blind_prometheus(example, old_ca)
    check_foreign_prometheus(example)
    check_unreachable_alertmanager(example)
    lose_hosts(example)
    install_router_by_hand(example)
    check_documented_output(example)
    assert [script for script in blocks("sh") if not any(script in run for run in example.scripts)] == []
