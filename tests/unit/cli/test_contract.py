"""What scripts rely on, for every command: exit codes, JSON by the schema, plain text in a pipe, and the tables."""

import json
import os
import re
import sys
import time
from dataclasses import replace

import httpx2
import jsonschema
import pytest
from typer.main import get_command

from appliance.cli.app import app
from appliance.cli.term import progress
from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig, StartOperation
from appliance.cluster.links.values import LinkKind
from appliance.cluster.records import OperationKind
from appliance.features.link.token import Ticket
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.observation import Drift
from appliance.ha.model.reports import SlotSeen
from tests.unit.cluster import sites, standbys

CHANGES = [
    "bootstrap",
    "switchover",
    "failover --to pg2",
    "restart --all",
    "reload",
    "reinit pg2",
    "pause",
    "resume",
    "maintenance on pg2",
    "maintenance off pg2",
    "operations cancel later",
    "schedule cancel later",
    "flush switchover",
    "members tag pg2 nosync=true",
    "members remove pg2",
    "members add pg4",
    "config set ttl=20s",
    "config edit",
    "config apply new.yml",
    "config rollback {old}",
    "edit-config -s ttl=20s",
    "tokens create ann",
    "tokens revoke ann",
    "raft transfer-leader",
]
BACKUP_CHANGES = [
    "backup now",
    "backup drill",
    "backup check",
    "restore --latest",
    "reinit pg2 --from backup",
    "bootstrap --from-backup shop-1 --latest",
]
SLOT_CHANGES = ["slots drop cdc", "slots reset cdc"]
UPGRADES = ["upgrade postgres --to 17", "upgrade postgres --finish", "upgrade postgres --rollback"]
ZONE_CHANGES = ["zones out east", "zones in east", "lost drop", "switchover --zone west"]
STANDBY_CHANGES = ["demote-cluster --host far1", "promote-cluster"]
SITE_CHANGES = [
    "link invite",
    "link accept {token}",
    "link remove west",
    "bootstrap --standby-of west",
    "site switchover --to west",
    "site promote --allow-data-loss",
    "site resume --stopped west",
]
CHANGES += BACKUP_CHANGES + SLOT_CHANGES + UPGRADES + ZONE_CHANGES + STANDBY_CHANGES + SITE_CHANGES
CHANGES += ["citus add shard1", "citus rebalance", "citus remove shard1"]
CHANGES += [
    "router revoke web",
    "backup expire",
    "backup verify",
    "backup pin A",
    "backup unpin A",
    "backup find",
    "verify",
    "repair",
    "backup open --latest",
    "backup close",
    "backup extract --latest --database A --into B",
    "citus acknowledge-restore",
    "config tune",
]
ON_THE_HOST = {"passwords rotate", "adopt release", "adopt undo", "adopt finish"}
"""They need a host's files and PostgreSQL: see tests/nodes/test_passwords.py and tests/nodes/adopt/."""
OFFLINE = {"raft recover"}
SIGNALS = {"activity cancel", "activity terminate"}
"""They go to one member's PostgreSQL, not to the Raft leader: see tests/nodes/activity/."""
ENDINGS = {
    3: OperatorAnswer("no_quorum", code="quorum.none", message="because"),
    4: OperatorAnswer("refused", code="member.unreachable", message="because"),
    5: OperatorAnswer("unknown", code="outcome.unknown", message="because"),
    7: OperatorAnswer("refused", code="epoch.moved", message="because"),
}
READS = {
    "status": "ClusterView",
    "topology": "ClusterView",
    "members list": "Members",
    "history": "History",
    "events": "Events",
    "explain": "ExplainView",
    "operations list": "Operations",
    "operations show later": "Operation",
    "schedule list": "Operations",
    "config history": "ConfigHistory",
    "raft status": "RaftView",
}
AT = "2027-01-31T02:00:00+00:00"


def asking(group, above=""):
    for name, command in group.commands.items():
        if hasattr(command, "commands"):
            yield from asking(command, f"{above}{name} ")
        elif any("--yes" in parameter.opts for parameter in command.params):
            yield above + name


ASKING = tuple(asking(get_command(app)))


@pytest.fixture
def run(appliance, node, config, tmp_path, monkeypatch):
    """On a cluster that has something of everything."""
    value, state = node.value, node.value.state
    old, epoch = state.config.version, state.appointment.epoch
    for command in (
        SetConfig(old, {"ttl": "10s"}, AT, "ann", "a slow network"),
        StartOperation("later", OperationKind.SWITCHOVER, "ann", "", "pg2", epoch, AT, due_unix_s=2e9),
    ):
        state = apply(state, command).state
    slots = (SlotSeen("appliance_pg2", True, 0), SlotSeen("backup", False, 5 << 30))
    own = replace(value.report, slots=slots, drift=(Drift("postgresql.auto.conf", "jit", "off", True),))
    reports = dict(value.reports)
    for name, upstream in (("pg2", "pg3"), ("pg3", "pg1")):
        reports[name] = replace(reports[name], report=replace(reports[name].report, upstream=upstream))
    node.value = replace(value, state=state, report=own, reports=reports)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VISUAL", "cp new.yml")
    (tmp_path / "new.yml").write_text("ttl: 30s\n")
    token = Ticket(sites.SITE, LinkKind.SITE, "secret", sites.card()).encode()
    return lambda line: appliance("--config", config, *line.format(old=old, token=token).split())


def test_no_command_that_asks_first_is_left_out():
    untested = {name for name in ASKING if not any(line.startswith(name) for line in CHANGES)}
    assert untested <= OFFLINE | ON_THE_HOST | SIGNALS


@pytest.mark.parametrize("line", CHANGES)
def test_every_change_ends_with_the_code_of_its_outcome(run, node, line):
    if line == "promote-cluster":
        node.value = replace(node.value, state=standbys.following())
    unknown = "leadership transfer is unknown" if line == "raft transfer-leader" else "outcome unknown"
    for code, node.answer in ENDINGS.items():
        ran = run(f"{line} --yes" if line.startswith(ASKING) else line)
        assert (ran.code, (unknown if code == 5 else "because") in ran.err) == (code, True), ran.err
        assert "\x1b" not in ran.out + ran.err


@pytest.mark.parametrize("line", ["switchover", "failover --to pg2", "restart --all", "reload", "reinit pg2"])
def test_an_operation_that_takes_too_long_is_unknown_and_named(run, node, line):
    ran = run(f"{line} --yes --timeout 10ms")
    assert (ran.code, node.requests[-1].id in ran.err) == (5, True)


def test_json_is_what_the_schema_says(run, url):
    components = httpx2.get(f"{url}/openapi.json", timeout=60).json()["components"]
    changes = {"pause -y": "ClusterView", "reload --dry-run": "DryRun", "reinit pg2 -y --no-wait": "Operation"}
    for line, name in {**READS, **changes, "config set ttl=20s -y": "ConfigView"}.items():
        schema = {"$ref": f"#/components/schemas/{name}", "components": components}
        printed = json.loads(run(f"{line} -o json").out)
        if isinstance(printed, list):  # without the object around it
            (key,) = components["schemas"][name]["properties"]
            printed = {key: printed}
        jsonschema.validate(printed, schema)


@pytest.mark.parametrize("line", READS)
def test_tables(run, line, snapshot):
    """After a change on purpose: `pytest --snapshot-update`, and read the difference."""
    ran = run(line)
    assert (ran.code, "\x1b" in ran.out) == (0, False)
    assert re.sub(r"· [\d-]+ [\d:]+Z\n", "· NOW\n", ran.out) == snapshot


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("switchover shop --leader pg1 --candidate=pg2 --scheduled now", "switchover --from pg1 --to pg2"),
        ("failover shop --candidate pg2", "failover --to pg2"),
        ("restart shop -r replica --pg-version 16.4", "restart --role standby --below-version 16.4"),
        ("restart shop", "restart --all"),
        ("reload shop pg2", "reload pg2"),
        ("reinit shop pg2", "reinit pg2"),
    ],
)
def test_patronictls_words_ask_for_the_same(run, node, theirs, ours):
    assert [run(line).code for line in (f"{theirs} --force --dry-run", f"{ours} --dry-run")] == [0, 0]
    assert node.requests[0].wish == node.requests[1].wish


def test_the_name_of_another_cluster_changes_nothing(run, node):
    assert (run("switchover staging --force").code, node.requests) == (2, [])


def test_a_terminal_shows_a_bar_for_what_takes_long(monkeypatch):
    screen, terminal = os.openpty()
    monkeypatch.setenv("TERM", "xterm")
    with open(terminal, "w") as stream, open(screen, "rb", buffering=0) as shown, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", stream)
        with progress.waiting("brief"):
            time.sleep(0.01)
        with progress.waiting("") as bar:
            bar.words, bar.share, seen = "pg2: clone", 0.5, b""
            while b"pg2: clone" not in seen:
                seen += shown.read(4096)
    assert b"brief" not in seen
