"""appliance_prometheus, without hosts: what it changes, and that an inventory without it behaves as before."""

import sys

import pytest
import yaml

from tests.lab.example import INVENTORY, blocks
from tests.lab.test_files import ANSIBLE, run

LOCAL = f"ansible_connection=local ansible_python_interpreter={sys.executable}"


def render(directory, monitoring, variables, node_file=""):
    """Return node.yml and the firewall's rules of a node."""
    sources = {"node": "node/templates/node.yml.j2", "rules": "firewall/templates/firewall.nft.j2"}
    facts = {"node_adopted": {}, "_appliance_bin_dir": "/usr/bin"}
    facts |= {"appliance_firewall": True, "firewall_resolved": {"results": [{"stdout_lines": ["192.0.2.9 STREAM"]}]}}
    facts["common_host"] = {"has_data": bool(node_file), "has_watchdog": False, "node_file": node_file}
    tasks = [
        {"template": {"src": str(ANSIBLE / "roles" / source), "dest": str(directory / name)}, "vars": facts}
        for name, source in sources.items()
    ]
    play = {"hosts": "nodes", "gather_facts": False, "roles": ["pg_appliance.cluster.appliance"], "tasks": tasks}
    (directory / "play.yml").write_text(yaml.safe_dump([play]))
    (directory / "hosts").write_text(f"[nodes]\npg1 {LOCAL}\n[monitoring]\n{monitoring}\n[all:vars]\n{variables}\n")
    collections = str(ANSIBLE / "playbooks/collections")
    run(directory, directory, "ansible-playbook -i hosts play.yml", ANSIBLE_COLLECTIONS_PATH=collections)
    return yaml.safe_load((directory / "node").read_text()), (directory / "rules").read_text()


@pytest.mark.parametrize(
    ("monitoring", "variables", "node_file", "https", "admitted"),
    [
        ("", "", "", True, False),
        ("mon1 ansible_host=192.0.2.9", "", "", True, False),
        ("mon1 ansible_host=192.0.2.9", "appliance_prometheus=true", "", True, True),
        ("mon1 ansible_host=192.0.2.9", "appliance_prometheus=true", "{http: {}, bootstrap: {}}", False, True),
    ],
    ids=["no monitoring", "own Prometheus", "new cluster", "existing cluster"],
)
def test_only_a_new_cluster_gains_https(tmp_path, monitoring, variables, node_file, https, admitted):
    node, rules = render(tmp_path, monitoring, variables, node_file)
    assert node["http"].get("tls", False) == https
    assert "open" not in node["http"]
    assert ("tcp dport { 8008 } ip saddr 192.0.2.9 accept" in rules) == admitted
    assert ("tcp dport { 9100, 9187 } ip saddr 192.0.2.9 accept" in rules) == bool(monitoring)


def test_without_the_variable_a_monitoring_host_gets_only_its_files(tmp_path):
    (tmp_path / "hosts").write_text(
        f"[nodes]\npg1 {LOCAL} appliance_address=192.0.2.1\n[monitoring]\nmon1 {LOCAL}\n"
        f"[all:vars]\nansible_become=false\nappliance_monitoring_dir={tmp_path}/files\n"
    )
    run(tmp_path, tmp_path, f"ansible-playbook -i hosts {ANSIBLE}/playbooks/site.yml --limit mon1")
    written = {file.name for file in (tmp_path / "files").iterdir()}
    assert written == {"alerts.yml", "grafana.json", "targets-main.yml", "exporters-main.yml"}
    assert yaml.safe_load((tmp_path / "files/targets-main.yml").read_text()) == [{"targets": ["192.0.2.1:8008"]}]


def test_kernel_parameters_are_written_only_while_the_inventory_has_some(tmp_path):
    tasks = yaml.safe_load((ANSIBLE / "roles/postgres/tasks/main.yml").read_text())
    (task,) = (each for each in tasks if "appliance_sysctl" in each["name"])
    file = tmp_path / "31-appliance.conf"
    module = {"blockinfile": task["ansible.builtin.blockinfile"] | {"path": str(file)}}
    (tmp_path / "play.yml").write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": [module]}]))
    (tmp_path / "hosts").write_text(f"pg1 {LOCAL}\n")

    def play(parameters):
        return run(tmp_path, tmp_path, f"ansible-playbook -i hosts play.yml -e '{{appliance_sysctl: {parameters}}}'")

    assert "changed=0" in play("{}")
    assert not file.exists()
    play("{vm.overcommit_memory: 2}")
    assert "vm.overcommit_memory = 2" in file.read_text().splitlines()
    play("{}")
    assert file.read_text() == ""


def test_the_examples_page_shows_its_inventory():
    assert blocks("yaml") == [INVENTORY.read_text().removeprefix("---\n")]
