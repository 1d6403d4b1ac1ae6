"""Run the collection under real ansible-core, and search its output and the host's log for secrets.

APPLIANCE_TEST_ANSIBLE names the `bin` directory of a second ansible-core. A script prints the command line's responses.
"""

import json
import os
import re
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from tests.lab.test_files import ANSIBLE, run

SECRET = "Zq7x"
PLAYBOOK_PROGRAMS = [
    Path(directory, "ansible-playbook")
    for directory in filter(None, (Path(sys.executable).parent, os.environ.get("APPLIANCE_TEST_ANSIBLE")))
]
PROGRAM = """#!/bin/sh
case "$*" in
*" apply - "*) cat >/dev/null ;; # otherwise the module may write to a closed pipe
esac
case "$*" in
*status*) cat "$0.status" ;;
*owned*history*) cat "$0.owned" ;;
*history*) cat "$0.history" ;;
*refused*apply*) cat "$0.error" >&2; exit 4 ;;
*) cat "$0.config" ;;
esac
"""
SYSLOG = "import syslog\nsyslog.syslog = lambda *said: open({!r}, 'a').write(said[-1] + '\\n')\n"


def settings(age):
    parameters = {
        "app.password": f"{SECRET}'\"\\ä\n{age}",
        "app.jwt": f"{SECRET}{age[0]}",
        "archive_command": f"sshpass -p '{SECRET}{age}' scp %p a:",
        "work_mem": f"{age}MB",
    }
    return {
        "postgresql": {"parameters": parameters, "pg_hba": [f"host all all all radius radiussecrets={SECRET}{age}"]}
    }


def planted():
    """Return a secret in each variable that can hold one, with the variables that make the playbooks use them."""
    keys = {name: f"{SECRET}-{name}" for name in ("s3_key", "s3_secret", "azure_key", "cipher_pass")}
    keys["options"] = {"repo1-s3-sse-customer-key": f"{SECRET}-option"}
    return {
        **{f"appliance_backup_{name}": value for name, value in keys.items()},
        "appliance_backup_s3": {"endpoint": "localhost:9", "bucket": "first"},
        "appliance_backup_second": {"s3": {"endpoint": "localhost:9", "bucket": "second"}, **keys},
        "appliance_source_login_user": "replicator",
        "appliance_source_login_password": f"{SECRET}-source",
        "appliance_source_login_rewind_user": "rewinder",
        "appliance_source_login_rewind_password": f"{SECRET}-rewind",
        "appliance_config": {"postgresql": {"parameters": {"app.jwt": f"{SECRET}-jwt"}}},
        "appliance_node": {"webhooks": {"urls": [f"https://localhost:9/{SECRET}"]}},
        "appliance_pgbouncer_settings": {"auth_ldap_options": f"ldapbindpasswd={SECRET}-ldap"},
        "appliance_restore_options": [f"--to-name={SECRET}"],
        "appliance_router_options": [f"--zone={SECRET}"],
        "appliance_upgrade_set": [f"postgresql.parameters.app.jwt={SECRET}-upgrade"],
    }


def test_every_secret_variable_is_planted():
    names = yaml.safe_load((ANSIBLE / "roles/appliance/defaults/main.yml").read_text())
    secret = {name for name in names if re.search(r"pass|secret|token|key|options|settings", name)}
    assert secret - {name for name, value in planted().items() if SECRET in str(value)} == set()


def install(home):
    collection = home / "ansible_collections/pg_appliance/cluster"
    for part in ("plugins", "roles/appliance"):
        shutil.copytree(ANSIBLE / part, collection / part)
    with (collection / "plugins/module_utils/cli.py").open("a") as cli:
        cli.write(f"PROGRAM = '{home}/cli'\n{SYSLOG.format(str(home / 'syslog'))}")
    preflight = collection / "plugins/modules/preflight.py"  # this host need not be fit for a node
    preflight.write_text(preflight.read_text().replace("*problems(**host), ", "").replace("timedatectl", "true"))
    member = {
        "name": "a",
        "role": "primary",
        "pending_restart": {"app.jwt": {"old_value": SECRET, "new_value": SECRET}},
        "drift": [{"name": "archive_command", "value": SECRET}],
    }
    command = settings("22")["postgresql"]["parameters"]["archive_command"]
    first = {"version": 1, "reason": "bootstrap"}
    by_hand = {"version": 2, "reason": "", "requester": "anna", "at": "noon"}
    files = {
        "cli": PROGRAM,
        "cli.config": json.dumps({"document": settings("11")}),
        "cli.history": json.dumps([first | {"document": settings("11")}]),
        "cli.owned": json.dumps([by_hand | {"document": settings("11")}, first | {"document": {}}]),
        "cli.status": json.dumps({"quorum": True, "members": [member], "raft": {"members": []}}),
        "cli.error": f"  postgresql.parameters.app.jwt: {SECRET}1 -> {SECRET}2\ninvalid value {command!r}",
        "node.yml": f"webhooks: {{urls: ['https://localhost/{SECRET}']}}",
    }
    for name, text in files.items():
        (home / name).write_text(text)
    (home / "cli").chmod(0o755)


def task_of(role, name):
    tasks = yaml.safe_load((ANSIBLE / "roles" / role / "tasks/main.yml").read_text())
    return next(task for task in tasks if task["name"] == name)


@pytest.mark.parametrize("program", PLAYBOOK_PROGRAMS)
def test_no_secret_reaches_the_output_or_the_hosts_log(tmp_path, program):
    install(tmp_path)
    config, given, file = "pg_appliance.cluster.config", {"settings": "{{ appliance_config }}"}, f"{tmp_path}/node.yml"
    host = {"address": "127.0.0.1", "ports": [], "major": 15, "free_mb": 1, "node_file": file}
    host |= dict.fromkeys(("state_dir", "data_dir"), f"{tmp_path}/new")
    tasks = [
        {config: given},
        {config: {**given, "node_file": "/refused"}, "ignore_errors": True},
        {config: {**given, "node_file": "/owned"}, "ignore_errors": True},
        {config: {**given, "misspelled": 1}, "ignore_errors": True},
        {"pg_appliance.cluster.operation": {"argv": ["config", "set", "{{ setting }}", "--set={{ setting }}"]}},
        {"pg_appliance.cluster.status": {}},
        {**task_of("common", "Check address, ports and disks"), "pg_appliance.cluster.preflight": host},
        task_of("common", "Report what is wrong with the host"),
        {**task_of("node", "Write node.yml"), "ansible.builtin.copy": {"dest": file, "content": "name: a"}},
    ]
    variables = {
        **planted(),
        "appliance_config": settings("22"),
        "setting": f"postgresql.parameters.app.jwt={SECRET}",
        "ansible_python_interpreter": str(program.with_name("python")),
    }
    play = {"hosts": "all", "gather_facts": False, "roles": ["pg_appliance.cluster.appliance"], "tasks": tasks}
    play["vars_files"] = [str(ANSIBLE / "roles/node/vars/main.yml")]
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts.yml").write_text(yaml.safe_dump({"nodes": {"hosts": {"localhost": variables}}}))
    options = {"ANSIBLE_COLLECTIONS_PATH": tmp_path, "ANSIBLE_INJECT_INVOCATION": "1", "ANSIBLE_PIPELINING": "1"}
    output = run(tmp_path, tmp_path, f"{program} -i hosts.yml -c local --diff -vvv play.yml", **options)
    log = (tmp_path / "syslog").read_text()
    assert [line for line in (output + log).splitlines() if SECRET in line] == []
    expected = ("11MB", "22MB", "invalid value", "set by anna", "misspelled", "ignored=3")
    assert [text for text in expected if text not in output] == [], output[-6000:]
    assert "22MB" in log
