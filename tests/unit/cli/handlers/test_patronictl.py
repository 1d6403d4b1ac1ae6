"""patronictl's options select the same members here."""

import json
import re
from dataclasses import replace

import pytest

from appliance.cluster.records import Operation, OperationKind, Phase, RestartWish
from appliance.ha.model.observation import Pending
from appliance.ha.model.reports import ReportSeen
from tests.unit.api.building import report


def address(node, name):
    return "host={} port={}\n".format(*node.value.state.members[name].postgres.split(":"))


@pytest.mark.parametrize(
    ("options", "name"), [("-m pg3", "pg3"), ("-r leader", "pg1"), ("--role primary", "pg1"), ("-r replica", "pg2")]
)
def test_dsn_of_one_member(appliance, node, config, options, name):
    assert appliance("dsn", "shop", *options.split(), "--config", config).out == address(node, name)


def test_dsn_skips_a_silent_standby(appliance, node, config):
    node.value = replace(node.value, reports={**node.value.reports, "pg2": ReportSeen(report("pg2"), 14.0)})
    assert appliance("dsn", "-r", "replica", "--config", config).out == address(node, "pg3")


def test_restart_any_chooses_one_of_the_matching_members(appliance, node, config):
    def chosen(*options):
        assert appliance("restart", "shop", "--any", "--dry-run", *options, "--config", config).code == 0
        return node.requests[-1].wish.whose.members

    assert {chosen("-r", "replica") for _ in range(4)} <= {("pg2",), ("pg3",)}
    assert appliance("restart", "--any", "--pending", "--dry-run", "--config", config).code == 4
    pending = ReportSeen(report("pg3", pending={"port": Pending("1", "2")}), 0.1)
    node.value = replace(node.value, reports={**node.value.reports, "pg3": pending})
    assert chosen("--pending") == ("pg3",)


def test_reload_by_role_and_reinit_from_the_leader(appliance, node, config):
    assert appliance("reload", "shop", "-r", "replica", "--dry-run", "--config", config).code == 0
    assert appliance("reinit", "shop", "pg3", "--from-leader", "--dry-run", "--config", config).code == 0
    assert (node.requests[0].wish.whose, node.requests[1].wish.source) == (RestartWish(role="standby"), "pg1")


@pytest.mark.parametrize(
    ("words", "code", "cancelled"),
    [
        ("shop restart -r replica", 0, ["of-pg2", "of-pg3"]),
        ("restart -r primary", 0, ["of-pg1"]),
        ("shop pg1 pg3 restart", 0, ["of-pg1", "of-pg3"]),
        ("shop pg9 restart", 2, []),
    ],
)
def test_flush_cancels_only_the_selected_restarts(appliance, node, config, words, code, cancelled):
    for name in ("pg1", "pg2", "pg3"):
        wish = RestartWish((name,))
        node.put(Operation(f"of-{name}", OperationKind.RESTART, "", "", "", "", 4, Phase.SCHEDULED, wish=wish))
    assert appliance("flush", *words.split(), "--force", "--config", config).code == code
    assert [request.wish.operation for request in node.requests] == cancelled


def test_list_with_a_timestamp_and_the_versions_of_members(appliance, config):
    assert re.match(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\nshop", appliance("list", "-t", "--config", config).out)
    assert len(json.loads(appliance("version", "shop", "-o", "json", "--config", config).out)["members"]) == 3
    assert appliance("version", "shop", "pg2", "--config", config).out.splitlines()[3:] == ["pg2     0.1.0      15.14"]


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        ("remove shop", "no DCS"),
        ("demote-cluster shop --force", "name the source with --host"),
        ("list --group 1", "Citus"),
        ("switchover --site=a", "appliance site switchover"),
        ("dsn -m pg1 -r replica", "cannot be combined"),
        ("query", "either --command or --file"),
        ("list -w 0", "too short"),
    ],
)
def test_what_cannot_be_done_is_named(appliance, node, config, words, cause):
    found = appliance(*words.split(), "--config", config)
    assert (found.code, cause in found.err, node.requests) == (2, True, [])


def test_edit_config_applies_the_file_and_the_options(appliance, node, config, tmp_path):
    (tmp_path / "more.yml").write_text("ttl: 9s\n")
    words = ("edit-config", "-p", "jit=off", "--apply", tmp_path / "more.yml", "--force", "--config", config)
    assert appliance(*words).code == 0
    document = node.value.state.config.document
    assert (document["ttl"], document["postgresql"]["parameters"]) == ("9s", {"work_mem": "8MB", "jit": "off"})
