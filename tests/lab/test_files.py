"""What can be said of playbooks and Vagrantfile without hosts."""

import importlib
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml

from appliance import __version__
from appliance.cluster import config_input
from appliance.cluster.json_values import to_json
from appliance.cluster.standby.steps import configured
from appliance.config.instances import NAME, Instance
from appliance.config.model import NodeConfig
from appliance.features.sites.arbiter.config import ArbiterConfig
from appliance.ha.agent.page_repair import STAGED_DIRECTORY
from appliance.node.source.login import parse_passfile
from appliance.status.cluster import cluster_view
from tests.harness.sweeper import REPOSITORY
from tests.unit.api.building import TAKEN_S, published
from tests.unit.api.page.test_standby import following

ANSIBLE = REPOSITORY / "ansible"
SECTION = {"standby_cluster": {"host": "east1"}}
S3 = {"endpoint": "a", "bucket": "b"}
AZURE = {"account": "a", "container": "b"}
FIRST = {"appliance_backup_s3": S3}


def run(home, directory, command, **more):
    env = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": home, "LC_ALL": "C.UTF-8", **more}
    done = subprocess.run(
        command, shell=True, cwd=directory, env=env, input="", capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_the_linters_find_nothing_and_are_told_to_skip_nothing(tmp_path):
    assert "0 failure(s), 0 warning(s)" in run(tmp_path, ANSIBLE, "ansible-lint --nocolor && yamllint --strict .")
    assert yaml.safe_load((ANSIBLE / ".ansible-lint").read_text()) == {"profile": "production", "offline": True}
    assert not [file for file in ANSIBLE.rglob("*.yml") if "noqa" in file.read_text()]


def test_every_variable_is_specified_with_its_default_and_used():
    role = ANSIBLE / "roles/appliance"
    declaring = [role / "meta/argument_specs.yml", role / "defaults/main.yml"]
    specs, defaults = (yaml.safe_load(file.read_text()) for file in declaring)
    options = specs["argument_specs"]["main"]["options"]
    assert {name: option["default"] for name, option in options.items() if "default" in option} == defaults
    files = [
        f
        for f in ANSIBLE.glob("[!.]*/**/*")
        if f.suffix in {".yml", ".j2"} and f not in declaring and not f.is_symlink()
    ]
    variable = re.compile(r"(?<!/)\bappliance_\w+\b(?!{)")  # neither a path nor a metric with labels
    of_the_product = {
        "appliance_exporter",
        "appliance_replication",
        "appliance_rewind",
        "appliance_restored_",
        "appliance_info",
    }
    assert {name for file in files for name in variable.findall(file.read_text())} - of_the_product == set(options)


PLAYBOOKS = sorted(file.name for file in ANSIBLE.glob("playbooks/*.yml"))


@pytest.mark.parametrize("playbook", PLAYBOOKS)
def test_every_playbook_begins_with_the_check_of_the_inventory(playbook):
    file = ANSIBLE / "playbooks" / playbook
    while file.name != "inventory.yml":
        file = file.parent / yaml.safe_load(file.read_text())[0]["ansible.builtin.import_playbook"]
    assert file == ANSIBLE / "playbooks/parts/inventory.yml"


@pytest.mark.parametrize(
    "playbook", ["site.yml --limit pg1", *(pytest.param(name, marks=pytest.mark.slow) for name in PLAYBOOKS)]
)
def test_an_inventory_without_nodes_is_no_success(tmp_path, playbook):
    (tmp_path / "hosts").write_text("[postgres]\npg1\n")
    said = run(tmp_path, tmp_path, f"! ansible-playbook -i hosts {ANSIBLE}/playbooks/{playbook}")
    assert "no hosts in the group `nodes`; groups found: all, ungrouped, postgres" in said


def test_a_misspelt_variable_is_refused(tmp_path):
    (tmp_path / "hosts").write_text("[nodes]\npg1 appliance_firewal=true appliance_address=192.0.2.1\n")
    said = run(tmp_path, tmp_path, f"! ansible-playbook -i hosts {ANSIBLE}/playbooks/status.yml")
    assert "unknown variable appliance_firewal: see" in said


def test_it_is_a_collection_of_this_version(tmp_path):
    run(tmp_path, tmp_path, f"ansible-galaxy collection build {ANSIBLE}")
    version = __version__.replace(".dev", "-dev")  # Galaxy requires semantic versions
    run(tmp_path, tmp_path, f"ansible-galaxy collection install --offline pg_appliance-cluster-{version}.tar.gz")
    (tmp_path / "hosts").write_text("[nodes]\npg1\n")
    assert "Write node.yml" in run(
        tmp_path, tmp_path, "ansible-playbook -i hosts --list-tasks pg_appliance.cluster.site"
    )


@pytest.mark.skipif(shutil.which("vagrant") is None, reason="vagrant is not installed")
@pytest.mark.parametrize("witness", ["0", "1"])
def test_vagrant_takes_its_file(tmp_path, witness):
    env = {"APPLIANCE_WITNESS": witness, "VAGRANT_DOTFILE_PATH": tmp_path, "VAGRANT_CHECKPOINT_DISABLE": "1"}
    assert "successfully" in run(tmp_path, REPOSITORY / "vagrant", "vagrant validate --ignore-provider", **env)


@pytest.fixture
def load(monkeypatch):
    monkeypatch.syspath_prepend(ANSIBLE / "playbooks/collections")
    monkeypatch.setattr("sys.dont_write_bytecode", True)
    return lambda name: importlib.import_module(f"ansible_collections.pg_appliance.cluster.plugins.modules.{name}")


def versions(*changes, first=1):
    """Return a history of the configuration, newest first, from pairs of a reason and a document."""
    numbered = enumerate(changes, first)
    return [
        {"version": number, "reason": reason, "document": document, "requester": "anna", "at": "noon"}
        for number, (reason, document) in reversed(list(numbered))
    ]


def view(seen):
    return to_json(cluster_view(seen, TAKEN_S))


@pytest.mark.parametrize(
    ("stored", "wanted", "warns"),
    [
        ({}, SECTION, True),
        ({}, {"standby_cluster.host": "east1"}, False),
        (SECTION, {"standby_cluster": None}, True),
        (SECTION, {"standby_cluster": {"host": None}}, False),
        (SECTION, {"standby_cluster": {"host": "east2"}}, False),
        (SECTION, {}, False),
    ],
)
def test_the_config_module_never_sends_standby_cluster(load, monkeypatch, stored, wanted, warns):
    params = {"settings": {**wanted, "ttl": "9s"}, "overwrite": []}
    config, module, change = load("config"), Mock(params=params), Mock()
    monkeypatch.setattr(config, "Discreet", Mock(return_value=module))
    monkeypatch.setattr(config.cli, "run", Mock(return_value=(0, {"document": stored}, "")))
    monkeypatch.setattr(config.cli, "change", change)
    monkeypatch.setattr(config.owners, "history", lambda _: versions(("bootstrap", stored)))
    config.main()
    assert (json.loads(change.call_args.kwargs["data"]), module.warn.called) == ({"ttl": "9s"}, warns)


@pytest.mark.parametrize(
    ("last_run", "exists", "fails"),
    [("same", True, True), ("same", False, False), ("other", True, False), (None, True, True)],
)
def test_the_config_module_does_not_repeat_a_drop(load, monkeypatch, last_run, exists, fails):
    config, module, settings = load("config"), Mock(), {"databases": {"shop": {"absent": True}}}
    versions = [{"reason": "", "document": {}}]
    versions += [{"reason": "ansible", "document": settings if last_run == "same" else {}}] if last_run else []
    plan = {"checks": [{"detail": "DROPS databases.shop with all its data"}] if exists else []}
    monkeypatch.setattr(config.cli, "run", Mock(side_effect=[(0, versions, ""), (0, plan, "")]))
    config.refuse_stale_drops(module, settings)
    assert module.fail_json.called == fails


@pytest.mark.parametrize(
    ("changes", "first", "setter"),
    [
        ([("bootstrap", "4MB")], 1, None),
        ([("bootstrap", "4MB"), ("ansible", "5MB"), ("other key", "5MB")], 1, None),
        ([("bootstrap", "8MB"), ("incident", "64MB"), ("ansible", "64MB")], 1, "anna at noon in version 2: incident"),
        ([("bootstrap", "8MB"), ("reset", None)], 1, "anna at noon in version 2: reset"),
        ([("bootstrap", "8MB"), ("incident", "64MB"), ("ansible", "4MB")], 1, None),
        ([("other key", "64MB")], 30, "before version 31"),
        ([("other key", None)], 30, None),
    ],
)
def test_a_playbook_does_not_undo_an_operators_change(load, monkeypatch, changes, first, setter):
    def document(value):
        return {"postgresql": {"parameters": {"work_mem": value}}} if value else {}

    owners, key = load("config").owners, "postgresql.parameters.work_mem"
    kept = versions(*((reason, document(value)) for reason, value in changes), first=first)
    monkeypatch.setattr(owners, "history", lambda _: kept)
    refusing, overwriting = Mock(params={"overwrite": []}), Mock(params={"overwrite": [key]})
    for module in (refusing, overwriting):
        owners.refuse_undoing(module, document("8MB"))

    assert (refusing.fail_json.called, overwriting.fail_json.called) == (setter is not None, False)
    if setter is not None:
        message = refusing.fail_json.call_args.kwargs["msg"]
        assert all(part in message for part in (key, changes[-1][1] or "not set", '"8MB" in the inventory', setter))


def test_a_dotted_key_does_not_undo_an_operators_change_either(load, monkeypatch):
    owners, module = load("config").owners, Mock(params={"overwrite": []})
    kept = versions(("bootstrap", {}), ("", {"failover": {"fencing": "lease"}}))
    monkeypatch.setattr(owners, "history", lambda _: kept)
    owners.refuse_undoing(module, {"failover.fencing": "quorum"})
    assert 'failover.fencing is "lease"' in module.fail_json.call_args.kwargs["msg"]


@pytest.mark.parametrize(
    ("stored", "inventory"),
    [
        ({"logical_slots": {"hold_back": False}}, {"manage_synchronized_standby_slots": True}),
        (
            {"postgresql": {"parameters": {"wal_keep_size": "9GB"}}},
            {"postgresql": {"parameters": {"wal_keep_segments": 8}}},
        ),
        ({"primary_start_timeout": "20s"}, {"master_start_timeout": 300}),
        ({"postgresql": {"parameters": {"Work_Mem": "64MB"}}}, {"postgresql": {"parameters": {"work_mem": "8MB"}}}),
    ],
)
def test_another_spelling_does_not_undo_an_operators_change_either(load, monkeypatch, stored, inventory):
    owners, module = load("config").owners, Mock(params={"overwrite": []})
    monkeypatch.setattr(owners, "history", lambda _: versions(("bootstrap", {}), ("", stored)))
    owners.refuse_undoing(module, inventory)
    assert "in the inventory" in module.fail_json.call_args.kwargs["msg"]


def test_the_config_module_sees_each_declaration_until_it_is_stored(load):
    config, stored = load("config"), {"databases": {"shop": {"extensions": ["old"]}}}
    wanted = {
        "roles": {"readers": {}, "shop": {"password": "generated"}},
        "databases": {"shop": {"extensions": {"old": None, "pg_trgm": {"version": 1.5}}}},
    }
    assert len(list(config.differences(stored, wanted))) == 4
    assert list(config.differences(config_input.changed(stored, wanted, whole=False).document, wanted)) == []
    dropping = {"roles": {"readers": {"absent": True}}}
    assert list(config.differences(dropping, {"roles": {"readers": {}}})) == [("roles.readers.absent", True, None)]
    assert sys.modules[config.Discreet.__module__].secrets([wanted, {"password": "hunter2"}]) == {"hunter2"}


def test_a_standby_cluster_is_ready_while_it_follows_its_source(load):
    status, seen = load("status"), following()
    assert list(status.missing(view(seen), "routed", "")) == []
    assert list(status.missing(view(following(streaming=False)), "whole", "")) == ["pg1 is running (nothing to do)"]
    (promoting,) = status.missing(view(replace(seen, state=configured(seen.state, None))), "whole", "")
    assert "not stable yet" in promoting
    assert [status.cli.running_major(each) for each in (view(seen), view(published()), {})] == [15, 15, 0]


@pytest.mark.parametrize(
    ("kind", "phase", "without", "waits"),
    [
        ("restore", "running", "", True),
        ("restore", "failed", "", False),
        ("repair", "running", "pg2", True),
        ("reinit", "running", "pg1", True),
        ("reinit", "running", "pg2", False),
        ("extract", "running", "", True),
        ("restart", "running", "", True),
        ("restart", "scheduled", "", False),
        ("backup", "running", "", False),
    ],
)
def test_the_health_wait_includes_operations_that_replace_data(load, kind, phase, without, waits):
    operation = {"id": "1", "kind": kind, "phase": phase, "steps": [{"member": "pg2"}]}
    assert list(load("status").running_work([operation], without)) == [f"{kind} 1 is in progress"] * waits
    assert any(load("status").running_work([operation], without, "routed")) is (waits and kind == "restore")


def test_backups_are_not_enabled_on_a_standby_cluster(load, monkeypatch):
    backup, module, command = load("backup"), Mock(check_mode=False), Mock(return_value=(0, view(following()), ""))
    module.exit_json.side_effect = SystemExit
    monkeypatch.setattr(backup, "AnsibleModule", Mock(return_value=module))
    monkeypatch.setattr(backup.cli, "run", command)
    with pytest.raises(SystemExit):
        backup.main()
    command.assert_called_once_with(module, "status")
    module.exit_json.assert_called_once_with(changed=False)


def test_the_templates_write_what_a_node_of_a_standby_cluster_reads(tmp_path):
    passwords = {"replicator": r"a:b\c", "rewinder": "1 2"}
    variables = {
        "common_host": {"has_data": False, "has_watchdog": False, "node_file": ""},
        "node_adopted": {},
        "_appliance_bin_dir": "/usr/bin",
        "appliance_source_login_user": "replicator",
        "appliance_source_login_password": passwords["replicator"],
        "appliance_source_login_rewind_user": "rewinder",
        "appliance_source_login_rewind_password": passwords["rewinder"],
    }
    renders = [
        ("source.pgpass", "pgpass", {}),
        ("node.yml", "standby", {"appliance_config": SECTION}),
        ("node.yml", "ordinary", {}),
    ]
    stores = {"path": "/mnt", "s3": S3, "azure": AZURE}
    options = {"appliance_backup_options": {"resume": False}}
    renders += [("node.yml", kind, {f"appliance_backup_{kind}": place, **options}) for kind, place in stores.items()]
    second = {"s3": S3, "s3_ca_file": "ca.crt", "s3_key": "hunter2", "options": {"resume": True}}
    renders += [("node.yml", "second", {"appliance_backup_path": "/mnt", "appliance_backup_second": second})]
    play = {
        "hosts": "nodes",
        "gather_facts": False,
        "vars_files": [str(ANSIBLE / f"roles/appliance/{part}/main.yml") for part in ("defaults", "vars")],
        "tasks": [
            {
                "template": {"src": str(ANSIBLE / f"roles/node/templates/{name}.j2"), "dest": str(tmp_path / dest)},
                "vars": variables | more,
            }
            for name, dest, more in renders
        ],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts").write_text(
        f"[nodes]\npg1 ansible_connection=local ansible_python_interpreter={sys.executable}\n"
    )
    run(tmp_path, tmp_path, "ansible-playbook -i hosts play.yml")

    assert dict(parse_passfile((tmp_path / "pgpass").read_text())) == passwords
    standby, ordinary = (yaml.safe_load((tmp_path / name).read_text()) for name in ("standby", "ordinary"))
    assert standby["bootstrap"]["config"]["standby_cluster"] == SECTION["standby_cluster"]
    assert ("application" in standby["bootstrap"], "application" in ordinary["bootstrap"]) == (False, True)
    assert NodeConfig.read(standby).source_login.rewind_user == "rewinder"
    assert "backup" not in ordinary
    both = yaml.safe_load((tmp_path / "second").read_text())
    assert NodeConfig.read(both).backup.second.options == {"resume": "y"}
    assert both["backup"]["second"] == {
        "repository": {"s3": S3 | {"ca_file": "/etc/appliance/backup-second-ca.crt"}},
        "secrets_file": "/etc/appliance/backup-second.secrets",
        "options": {"resume": True},
    }
    for kind, place in stores.items():
        written = yaml.safe_load((tmp_path / kind).read_text())
        assert (written["backup"]["repository"], NodeConfig.read(written).backup.options) == (
            {kind: place},
            {"resume": "n"},
        )


@pytest.mark.parametrize(
    ("backup", "pending", "second", "commands"),
    [
        (None, ["archive_mode"], False, ["config", "reload", "reload", "restart"]),
        ({"windows": []}, ["archive_mode"], False, ["reload", "restart"]),
        ({"windows": []}, [], False, []),
        ({"windows": []}, [], True, ["config"]),
        ({"windows": [], "second": {"windows": []}}, [], True, []),
    ],
)
def test_a_standby_site_enables_backups_without_waiting_for_one(load, monkeypatch, backup, pending, second, commands):
    seen = {**view(following()), "site": {"peer": "east"}, "backup": backup, "format": 3 if second else 2}
    seen["members"][0]["pending_restart"] = pending
    params = {"timeout": 1, "second": second, "overwrite": []}
    plugin, module, change = load("backup"), Mock(check_mode=False, params=params), Mock()
    module.exit_json.side_effect = SystemExit
    monkeypatch.setattr(plugin, "AnsibleModule", Mock(return_value=module))
    monkeypatch.setattr(plugin.cli, "run", Mock(return_value=(0, seen, "")))
    monkeypatch.setattr(plugin.cli, "change", change)
    monkeypatch.setattr(plugin.owners, "history", lambda _: versions(("bootstrap", {})))
    with pytest.raises(SystemExit):
        plugin.main()
    assert [call.args[1] for call in change.call_args_list] == commands
    module.exit_json.assert_called_once_with(changed=bool(commands))


@pytest.mark.parametrize("check_mode", [False, True])
@pytest.mark.parametrize(
    ("second", "commands"),
    [
        (None, ["config set backup.second=true"]),
        ({"windows": [], "last_backup": {"ok": False}}, ["backup now --repo 2"]),
        ({"windows": [1]}, []),
    ],
)
def test_the_backup_module_waits_for_the_second_repository(load, monkeypatch, second, commands, check_mode):
    params = {"timeout": 9, "second": True, "overwrite": []}
    plugin, module, change = load("backup"), Mock(check_mode=check_mode, params=params), Mock()
    backup = {"windows": [1], "second": second}
    seen = {**view(published()), "backup": backup, "format": 3}
    module.exit_json.side_effect = SystemExit
    monkeypatch.setattr(plugin, "AnsibleModule", Mock(return_value=module))
    monkeypatch.setattr(plugin.time, "sleep", lambda _: backup.update(second={"windows": [1]}))
    monkeypatch.setattr(plugin.cli, "run", Mock(return_value=(0, seen, "")))
    monkeypatch.setattr(plugin.cli, "change", change)
    monkeypatch.setattr(plugin.owners, "history", lambda _: versions(("bootstrap", {})))
    with pytest.raises(SystemExit):
        plugin.main()
    sent = [" ".join(call.args[1:]).partition(" --reason")[0] for call in change.call_args_list]
    assert (sent, backup["second"]) == (([], second) if check_mode else (commands, {"windows": [1]}))
    module.exit_json.assert_called_once_with(changed=bool(commands))


@pytest.fixture
def backup_role(tmp_path):
    """Run tasks of the role in `tmp_path`, for a node that has two repositories."""
    before = {"repository": {"s3": S3}, "second": {"repository": {"azure": AZURE}}}
    fixed = {
        "ansible_python_interpreter": sys.executable,
        "common_host": {"node_file": yaml.safe_dump({"backup": before})},
        "_appliance_etc": str(tmp_path / "etc"),
        "_appliance_owner": tmp_path.owner(),
    }
    (tmp_path / "etc").mkdir()
    (tmp_path / "hosts").write_text("[nodes]\npg1 ansible_connection=local\n")

    def play(file, variables, *, fails=False):
        task = {"import_role": {"name": "pg_appliance.cluster.backup", "tasks_from": file}}
        (tmp_path / "play.yml").write_text(yaml.safe_dump([{"hosts": "nodes", "gather_facts": False, "tasks": [task]}]))
        (tmp_path / "vars.yml").write_text(yaml.safe_dump(FIRST | fixed | variables))
        command = f"{'!' * fails} ansible-playbook -i hosts -e @vars.yml -vvv --diff play.yml"
        said = run(tmp_path, tmp_path, command, ANSIBLE_COLLECTIONS_PATH=ANSIBLE / "playbooks/collections")
        assert "hunter" not in said
        return said

    return play


def test_each_repository_has_its_own_protected_secrets(backup_role, tmp_path):
    first = {"appliance_backup_s3_key": "hunter0", "appliance_backup_cipher_pass": "hunter1"}

    def play(name, *, fails=False, **changes):
        second = {"azure": AZURE, "cipher_pass": "hunter2"} | changes
        return backup_role("repository", first | {"backup_name": name, "appliance_backup_second": second}, fails=fails)

    play("first")
    play("second")
    assert "appliance_backup_second.cipher_pass differs" in play("second", fails=True, cipher_pass="hunter3")
    assert "which destroy.yml deletes" in play("second", fails=True, path=str(tmp_path / "etc/backups"))
    assert "second.cypher_pass" in play("second", fails=True, cypher_pass="hunter3")
    assert {file.name: file.read_text().splitlines()[2:] for file in (tmp_path / "etc").iterdir()} == {
        "backup.secrets": ['s3_key: "hunter0"', 'cipher_pass: "hunter1"'],
        "backup-second.secrets": ['cipher_pass: "hunter2"'],
    }


@pytest.mark.parametrize("second", [None, {"windows": []}])
def test_the_second_repository_is_removed_only_while_it_is_disabled(backup_role, second):
    variables = {
        "_appliance_wanted": {"backup": False},  # skips the installation
        "appliance_node": {"backup": {}},
        "backup_status": {"view": {"backup": {"second": second}}},
    }
    assert ("backup.second=false" in backup_role("main", variables, fails=bool(second))) == bool(second)


def tasks_in(tasks):
    for task in tasks:
        yield task
        yield from tasks_in(task.get("block", ()))


@pytest.mark.parametrize(("file", "count"), [("node/tasks/link_token.yml", 2), ("arbiter/tasks/tokens.yml", 3)])
def test_no_task_that_handles_a_link_token_is_logged(file, count):
    handles = re.compile(
        r"link (invite|accept)|node_invite|ansible.builtin.(slurp|copy)|\.stdout|\.tokens?\b|arbiter_text"
    )
    tasks = [task for task in tasks_in(yaml.safe_load((ANSIBLE / "roles" / file).read_text())) if "block" not in task]
    assert [task.get("no_log") for task in tasks if handles.search(json.dumps(task))] == [True] * count


def test_no_playbook_changes_the_primary_site():
    files = [*ANSIBLE.glob("playbooks/**/*.yml"), *ANSIBLE.glob("roles/*/tasks/*.yml"), *ANSIBLE.glob("plugins/*/*.py")]
    changes = re.compile(r"""site["', ]+(switchover|promote|resume)|link["', ]+remove""")
    assert [file.name for file in files if changes.search(file.read_text())] == []


@pytest.mark.parametrize(("arbiter", "limit"), [("", ""), ("a\nb", ""), ("pg1", "--limit pg1"), ("east1", "")])
def test_the_arbiter_needs_one_host_outside_both_sites(tmp_path, arbiter, limit):
    (tmp_path / "hosts").write_text(f"[nodes]\npg1\n[peer_site]\neast1\n[arbiter]\n{arbiter}\n")
    said = run(tmp_path, tmp_path, f"! ansible-playbook -i hosts {limit} {ANSIBLE}/playbooks/arbiter.yml")
    assert "the group `arbiter` needs exactly one host" in said
    assert "Gathering Facts" not in said


def test_the_arbiters_unit_has_the_restrictions_of_the_nodes_and_its_own_directory():
    node, arbiter, router = (
        dict(re.findall(r"^(\w+)=(.*)", (ANSIBLE / "roles" / file).read_text(), re.MULTILINE))
        for file in (
            "node/files/appliance.service",
            "arbiter/files/appliance-arbiter.service",
            "router/files/appliance-router.service",
        )
    )
    restricts = re.compile(r"Capability|Lock|NoNew|Protect|Restrict|SystemCall|UMask|Type")
    expected = {key: value for key, value in node.items() if restricts.match(key)} | {"ProtectSystem": "strict"}
    assert expected.items() <= router.items()
    assert (expected | {"SystemCallFilter": "@system-service"}).items() <= arbiter.items()
    assert arbiter["User"] == "appliance-arbiter"
    assert Path("/var/lib", arbiter["StateDirectory"]) == ArbiterConfig.model_fields["state_dir"].default


def test_the_firewall_admits_the_other_site_and_the_arbiter_to_their_ports_only(tmp_path):
    template = {"src": str(ANSIBLE / "roles/firewall/templates/firewall.nft.j2"), "dest": str(tmp_path / "rules")}
    play = {
        "hosts": "nodes",
        "gather_facts": False,
        "vars_files": [str(ANSIBLE / f"roles/appliance/{part}/main.yml") for part in ("defaults", "vars")],
        "tasks": [{"template": template, "vars": {"_appliance_wanted": {"backup": True}, "appliance_firewall": True}}],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts").write_text(
        f"[nodes]\npg1 ansible_connection=local ansible_python_interpreter={sys.executable}\n"
        "[peer_site]\neast1 ansible_host=192.0.2.1\n[arbiter]\nthird appliance_address=2001:db8::3\n"
        "[routers]\napp1 ansible_host=192.0.2.7\n"
    )
    run(tmp_path, tmp_path, "ansible-playbook -i hosts play.yml")

    rules = [line.strip() for line in (tmp_path / "rules").read_text().splitlines() if "dport" in line]
    assert rules[-4:-1] == [
        "tcp dport { 7400, 5432 } ip saddr 192.0.2.7 accept",
        "tcp dport { 7400, 5432 } ip saddr 192.0.2.1 accept",
        "tcp dport { 7400 } ip6 saddr 2001:db8::3 accept",
    ]
    assert rules[-1].endswith("drop")


@pytest.mark.slow
def test_an_own_pg_hba_admits_the_routers_of_its_cluster_only(tmp_path):
    copy = {"content": "{{ _appliance_router_hba | to_json }}", "dest": f"{tmp_path}/{{{{ inventory_hostname }}}}"}
    play = {"hosts": "nodes", "gather_facts": False, "roles": [f"{ANSIBLE}/roles/appliance"], "tasks": [{"copy": copy}]}
    own = {"postgresql": {"pg_hba": ["local all all peer"], "pg_hba_standby": None}}
    nodes = {"pg1": {"appliance_config": own}, "pg2": {"appliance_cluster": "crm"}}
    routers = {
        "a": {"ansible_host": "192.0.2.7"},
        "b": {"appliance_address": "2001:db8::3", "appliance_router_roles": ["all", 'x"y']},
        "c": {"appliance_cluster": "crm"},
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts.yml").write_text(yaml.safe_dump({"nodes": {"hosts": nodes}, "routers": {"hosts": routers}}))
    run(
        tmp_path, tmp_path, "ansible-playbook -c local -i hosts.yml play.yml", ANSIBLE_PYTHON_INTERPRETER=sys.executable
    )

    lines = [
        "local all all peer",
        'hostssl all "app" 192.0.2.7/32 scram-sha-256',
        'hostssl all "all","x""y" 2001:db8::3/128 scram-sha-256',
    ]
    assert [json.loads((tmp_path / name).read_text()) for name in nodes] == [{"postgresql": {"pg_hba": lines}}, {}]


COORDINATOR = {"appliance_citus_group": 0, "appliance_cluster": "shop", "appliance_vip": "192.0.2.10/24"}
WORKER = {"appliance_citus_group": "1", "appliance_cluster": "shard1"}


@pytest.mark.parametrize(
    ("changes", "groups", "problem"),
    [
        ({}, {"balancers": ["other"]}, None),
        ({"appliance_haproxy": "false"}, {}, None),
        ({"appliance_haproxy": True, "appliance_role": "witness"}, {}, None),
        ({}, {"nodes": ["plain"], "peer_site": ["other"]}, None),
        ({}, {"nodes": ["w1"]}, "there is no Citus coordinator"),
        ({}, {"nodes": ["c1", "plain"]}, "plain: set appliance_citus_group"),
        ({"appliance_citus_group": -1}, {}, "w1: set appliance_citus_group"),
        ({"appliance_citus_group": 0}, {}, "shard1 and shop have the same appliance_citus_group, 0"),
        ({"appliance_cluster": "shop"}, {}, "0 and 1 have the same appliance_cluster, shop"),
        ({"appliance_replica_vip": "192.0.2.10"}, {}, "the same virtual IP"),
        ({"appliance_node": {"tls": None}}, {}, "need TLS"),
        ({}, {"peer_site": ["other"]}, "c1, w1: a Citus group cannot have a second site"),
        ({"appliance_standby_of": "east"}, {}, "second site"),
        ({"appliance_config": SECTION}, {}, "cannot be a standby cluster"),
        ({"appliance_config": {"citus": {"group": 2}}}, {}, "remove citus.group"),
        ({"appliance_haproxy": "true"}, {}, "w1: HAProxy cannot run"),
        ({}, {"balancers": ["c1"]}, "c1: HAProxy cannot run"),
    ],
)
@pytest.mark.usefixtures("load")
def test_an_inventory_of_citus_groups_is_checked(changes, groups, problem):
    plugin = importlib.import_module("ansible_collections.pg_appliance.cluster.plugins.filter.citus")
    hosts = {"c1": COORDINATOR, "w1": WORKER | changes, "plain": {}}
    found = plugin.citus_problems({"nodes": ["c1", "w1"]} | groups, hosts)
    assert [problem in each for each in found] == ([True] if problem else [])


def test_the_citus_groups_are_checked_before_any_connection_even_with_a_limit(tmp_path):
    (tmp_path / "hosts").write_text("[nodes]\nw[1:3] appliance_citus_group=1 ansible_ssh_executable=false\n")
    said = run(tmp_path, tmp_path, f"! ansible-playbook -i hosts --limit w2,w3 {ANSIBLE}/playbooks/site.yml")
    assert "there is no Citus coordinator" in said
    assert "Gathering Facts" not in said


def test_a_citus_member_has_its_own_group_as_raft_peers_and_admits_the_others(tmp_path):
    variables = {
        "common_host": {"has_data": False, "has_watchdog": False, "node_file": ""},
        "node_adopted": {},
        "_appliance_bin_dir": "/usr/bin",
        "_appliance_wanted": {"backup": True},
        "appliance_config": {"citus": {"databases": ["a", "b"]}},
    }
    templates = {"node": "node/templates/node.yml.j2", "rules": "firewall/templates/firewall.nft.j2"}
    play = {
        "hosts": "w1",
        "gather_facts": False,
        "vars_files": [str(ANSIBLE / f"roles/appliance/{part}/main.yml") for part in ("defaults", "vars")],
        "tasks": [
            {
                "template": {"src": str(ANSIBLE / "roles" / source), "dest": str(tmp_path / name)},
                "vars": variables | {"appliance_firewall": True},
            }
            for name, source in templates.items()
        ],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts").write_text(
        "[nodes]\nc1 appliance_citus_group=0\nw[1:2] appliance_citus_group=1\n"
        f"[nodes:vars]\nansible_connection=local\nansible_python_interpreter={sys.executable}\n"
    )
    run(tmp_path, tmp_path, "ansible-playbook -i hosts play.yml")

    node = yaml.safe_load((tmp_path / "node").read_text())
    assert list(node["members"]) == ["w1", "w2"]
    assert node["bootstrap"]["tune"] is True
    assert node["bootstrap"]["config"]["citus"] == {"group": 1, "databases": ["a", "b"]}
    assert re.findall(r"{ (.*) } ip saddr c1 ", (tmp_path / "rules").read_text()) == ["7400, 5432, 8008"]


@pytest.mark.slow
def test_a_rerun_keeps_node_yml_of_a_tuned_and_of_an_older_cluster(tmp_path):
    older = {"bootstrap": {"config": {"postgresql": {"parameters": {"shared_buffers": "1GB"}}}}}
    present = {"new": "", "again": f"{{{{ lookup('file', '{tmp_path}/new') }}}}", "older": yaml.safe_dump(older)}
    variables = {"node_adopted": {}, "_appliance_bin_dir": "/usr/bin", "appliance_postgres_memory_mb": 512}
    variables["appliance_config"] = {"postgresql": {"parameters": {"max_connections": 300, "my.key": "secret"}}}
    play = {
        "hosts": "n1",
        "gather_facts": False,
        "vars_files": [str(ANSIBLE / f"roles/appliance/{part}/main.yml") for part in ("defaults", "vars")],
        "tasks": [
            {
                "template": {"src": str(ANSIBLE / "roles/node/templates/node.yml.j2"), "dest": str(tmp_path / name)},
                "vars": {
                    **variables,
                    "common_host": {"has_data": bool(text), "has_watchdog": False, "node_file": text},
                },
            }
            for name, text in present.items()
        ],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    (tmp_path / "hosts").write_text(
        f"[nodes]\nn1 ansible_connection=local ansible_python_interpreter={sys.executable}\n"
    )
    run(tmp_path, tmp_path, "ansible-playbook -i hosts play.yml")

    new, again, kept = (yaml.safe_load((tmp_path / name).read_text()) for name in present)
    assert again == new
    assert (new["postgresql"]["memory_mb"], new["bootstrap"]["tune"], new["bootstrap"]["instances"]) == (512, True, 1)
    assert new["bootstrap"]["config"] == {"postgresql": {"parameters": {"max_connections": 300}}}
    assert kept["bootstrap"] == {**older["bootstrap"], "application": new["bootstrap"]["application"]}
    assert "memory_mb" not in kept["postgresql"]


@pytest.fixture
def clusters(load):
    return importlib.import_module("ansible_collections.pg_appliance.cluster.plugins.filter.clusters")


SHOP = {"ansible_host": "192.0.2.1", "appliance_cluster": "shop", "appliance_vip": "192.0.2.10/24"}
CRM = {
    "ansible_host": "192.0.2.1",
    "appliance_cluster": "crm",
    "appliance_instance": "true",
    "appliance_port_offset": "1",
}


@pytest.mark.parametrize(
    ("changes", "groups", "problem"),
    [
        ({}, {}, None),
        ({"ansible_host": "192.0.2.2", "appliance_instance": False, "appliance_port_offset": 0}, {}, None),
        ({"appliance_role": "witness", "appliance_watchdog": "automatic"}, {}, None),
        ({"appliance_instance": False}, {}, "both use appliance.service"),
        ({"appliance_instance": "crm"}, {}, "true or false"),
        *(({"appliance_cluster": name}, {}, "cannot name a unit") for name in ("a/b", "Crm", "default", "x" * 24, "")),
        ({"appliance_cluster": "shop", "appliance_port_offset": 0}, {}, "both belong to the cluster shop"),
        ({"appliance_cluster": "shop", "ansible_host": "192.0.2.2"}, {}, "one appliance_port_offset"),
        ({"appliance_port_offset": 0, "appliance_address": "192.0.2.2"}, {}, "port 5432, 7400, 8008"),
        ({"appliance_port_offset": 608}, {}, "both use port 8008"),
        *(({"appliance_port_offset": offset}, {}, "use a number") for offset in (-1, "one", 60000)),
        ({"appliance_node": {"http": {"listen": "[::]:8008"}}}, {}, "both use port 8008"),
        ({"appliance_state_dir": "/var/lib/appliance/crm"}, {}, "overlap"),
        ({"appliance_data_dir": "/var/lib/postgresql/crm"}, {}, "overlap"),
        ({"appliance_vip": "192.0.2.10", "ansible_host": "192.0.2.2"}, {}, "the same virtual IP"),
        ({"appliance_watchdog": "required"}, {}, "serves only one guard"),
        ({"appliance_source": "other.whl"}, {}, "share one installation"),
        ({"appliance_backup_path": "/mnt/crm"}, {}, "set appliance_instance_uid"),
        (FIRST | {"appliance_backup_second": {"gcs": {"bucket": "other"}}}, {}, None),
        (FIRST | {"appliance_backup_second": {"path": "/mnt/crm"}}, {}, "set appliance_instance_uid"),
        (FIRST | {"appliance_backup_second": {"path": "/var/lib"}, "appliance_instance_uid": 900}, {}, "overlap"),
        (FIRST | {"appliance_backup_second": {"s3": S3}}, {}, "the first repository again"),
        *(
            (FIRST | {"appliance_backup_second": second}, {}, "exactly one of")
            for second in ("/mnt", {"cipher_pass": "x"}, {"s3": S3, "gcs": S3})
        ),
        ({"appliance_backup_second": {"s3": S3}}, {}, "needs a first repository"),
        ({"appliance_haproxy": True}, {}, "one HAProxy"),
        ({}, {"balancers": ["other"]}, "other: set appliance_cluster"),
        ({}, {"peer_site": ["other"]}, "linked sites"),
    ],
)
def test_an_inventory_of_several_clusters_is_checked(clusters, changes, groups, problem):
    hosts = {"pg1": SHOP, "crm1": CRM | changes, "other": {}}
    found = clusters.cluster_problems({"nodes": ["pg1", "crm1"]} | groups, hosts)
    assert [problem in each for each in found] == ([True] if problem else [])


def test_installed_clusters_count_for_collisions_and_memory(clusters):
    installed = {"appliance": {"cluster": "shop", "pgbouncer": {"port": 5433}}}
    (problem,) = clusters.neighbor_problems(CRM, installed)
    assert "appliance.service, and both use port 5433" in problem
    for nodes in (["crm1"], ["pg1", "crm1"]):
        assert clusters.servers("crm1", {"nodes": nodes}, {"pg1": SHOP, "crm1": CRM}, installed) == 2


def test_the_roles_the_filter_and_the_program_agree_on_an_instance(clusters, tmp_path):
    hosts = {}
    for name, own, instance in (("pg1", SHOP, Instance()), ("crm1", CRM, Instance("crm"))):
        place = clusters.placement(own) | {"owner": instance.user, "members": [name]}
        assert (place["file"], place["state_dir"]) == (str(instance.config), str(instance.state_dir))
        hosts[name] = own | {"expected": place, "ansible_connection": "local"}
    same = [f"appliance_{key} | d(_appliance_{key}) | string == expected.{key} | string" for key in place]
    play = {"hosts": "nodes", "gather_facts": False, "roles": [str(ANSIBLE / "roles/appliance")]}
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play | {"tasks": [{"assert": {"that": same}}]}]))
    (tmp_path / "hosts.yml").write_text(yaml.safe_dump({"nodes": {"hosts": hosts}}))
    assert run(tmp_path, tmp_path, "ansible-playbook -i hosts.yml play.yml").count("All assertions passed") == 2
    assert clusters.NAME == NAME


def test_the_template_unit_differs_only_by_the_name():
    plain, template = ((ANSIBLE / f"roles/node/files/appliance{at}.service").read_text() for at in ("", "@"))
    assert re.subn(r"(@|-| of )%i", "", template) == (plain, 5)


def test_every_task_selects_its_cluster():
    """The arbiter's tasks are exempt, because a linked site always uses the default unit."""
    files = [*ANSIBLE.glob("playbooks/**/*.yml"), *ANSIBLE.glob("roles/*/tasks/*.yml")]
    unselected = re.compile(r"cluster\.(status|operation|config|backup|preflight):\n(?! +node_file:)")
    assert {file.parts[-3] for file in files if unselected.search(file.read_text())} == {"arbiter"}


@pytest.fixture
def save_context(load, tmp_path):
    plugin = importlib.import_module("ansible_collections.pg_appliance.cluster.plugins.action.context")
    given = {"name": "crm", "urls": ["https://a:8009", "https://b:8009"], "ca": "PEM", "state": "present"}

    def save(**changes):
        plugin.save(tmp_path / "contexts.toml", given | changes)
        assert plugin.changes(tmp_path / "contexts.toml", **given | changes) == {}

    return save


def test_a_context_is_merged_into_the_users_file(save_context, tmp_path):
    file, own = tmp_path / "contexts.toml", '# mine\n[contexts."a.b"]\napi = "x"  # too'
    file.write_text(f'current = "a.b"\n[contexts.crm]\napi = "a:8009"\ntoken_file = "~/t"\n{own}')
    save_context()
    save_context(name="new", ca="")
    crm = {"api": "https://a:8009,https://b:8009", "token_file": "~/t", "ca": str(tmp_path / "crm.ca.crt")}
    assert tomllib.loads(file.read_text())["contexts"] == {"crm": crm, "a.b": {"api": "x"}, "new": {"api": crm["api"]}}
    assert (Path(crm["ca"]).read_text(), file.stat().st_mode & 0o777) == ("PEM", 0o600)
    for name in ("crm", "new", "a.b"):
        save_context(name=name, state="absent")
    assert (file.read_text().strip(), list(tmp_path.iterdir())) == (f'current = "a.b"\n{own}', [file])


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('[contexts.crm]\napi = "http://a:8008"', "none of this cluster's addresses"),
        ('contexts = {crm = {api = "a:8009"}}', "cannot edit"),
        ("contexts = 1", "not a table"),
        ("[contexts", "Expected"),
    ],
)
def test_a_contexts_file_that_cannot_be_merged_is_left_alone(save_context, tmp_path, text, error):
    (tmp_path / "contexts.toml").write_text(text)
    with pytest.raises(ValueError, match=error):
        save_context()
    assert [file.read_text() for file in tmp_path.iterdir()] == [text]


def test_destroy_knows_every_path_that_a_node_creates_next_to_its_data_directory():
    source = "".join(path.read_text() for path in (REPOSITORY / "appliance").rglob("*.py"))
    created = {f".{suffix}" for suffix in re.findall(r'\bbeside\([\w.()]+, "([\w.-]+)"\)', source)}
    created.add(f".{STAGED_DIRECTORY}")
    variables = yaml.safe_load((ANSIBLE / "roles/appliance/vars/main.yml").read_text())
    assert set(variables["_appliance_data_suffixes"]) == created


def test_a_templated_ignore_errors_turns_any_errors_fatal_off():
    """ansible-core 2.22 does not evaluate the template for a host that skips the task, and drops that host."""

    def exposed(tasks):
        for task in (each for each in tasks if each.get("any_errors_fatal", True)):
            yield from [task["name"]] if isinstance(task.get("ignore_errors"), str) else exposed(task.get("block", ()))

    texts = [text for file in ANSIBLE.glob("roles/*/tasks/*.yml") if "ignore_errors" in (text := file.read_text())]
    assert texts
    assert [name for text in texts for name in exposed(yaml.safe_load(text))] == []


def stanza(name, code=0, finished_s=None):
    backups = [{"timestamp": {"stop": finished_s}, "info": {"size": 3 << 20}}] if finished_s else []
    return {
        "name": name,
        "status": {"code": code, "message": "why\nmore"},
        "db": [{"version": "15"}],
        "backup": backups,
    }


def test_only_the_clusters_own_stanzas_with_backups_are_listed(load):
    stanzas_of = load("stanzas").stanzas_of
    info = [
        stanza("a-b-0000000a", finished_s=2e9),
        stanza("a-b-0000000b-repo2", finished_s=1e9),
        stanza("a-b-0000000c", code=2),
        stanza("a-b-test-0000000d", finished_s=1e9),
        stanza("other-0000000e", code=99),
    ]
    assert [each["name"] for each in stanzas_of("a.b", info)] == ["a-b-0000000b-repo2", "a-b-0000000a"]
    for unreadable in ("a-b-0000000f", "[invalid]"):
        with pytest.raises(ValueError, match=r"why$"):
            stanzas_of("a.b", [*info, stanza(unreadable, code=99)])
