"""A rollback is checked with the configuration that it composes, before it stops anything."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import OpenElection, SetConfig, SetMaintenance, SetTags
from appliance.cluster.records import Order, Phase, Right
from appliance.cluster.upgrade.values import Stage
from appliance.features.upgrade.rules.admission import SPEC, UpgradeRequest
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.plan import plan
from appliance.ha.model.checks import first_failed
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen
from appliance.node.runtime.state_machine import ClusterMachine
from tests.unit.cluster.building import REST
from tests.unit.cluster.upgrades import COMMANDS, KEPT, in_stage
from tests.unit.ha.building import heard, report, situation

REPORTS = heard(report("pg1"), report("pg2"), report("pg3", upgrade=UpgradeSeen(UpgradeRecord(1), stopped=KEPT)))
BACKUPS = {"backup": {"enabled": True}}
SLOT = {"slots": {"feed": {"type": "logical", "database": "app", "plugin": "pgoutput"}}}


def parameters(**values):
    return {"postgresql": {"parameters": values}}


def after(state, *commands):
    for command in commands:
        applied = apply(state, command)
        assert applied.refused is None
        state = applied.state
    return state


def upgraded(before, now):
    state = in_stage(Stage.UNFINISHED)
    upgrade = replace(state.upgrade, previous=replace(state.upgrade.previous, document=before))
    return after(replace(state, upgrade=upgrade), SetConfig(state.config.version, now))


def checks(state, action="rollback"):
    context = RequestContext("r", Order(), Right.ADMIN, True, state, REPORTS, None, 0.0, 1.0, lambda _: "")
    return SPEC.checks(UpgradeRequest(action, allow_data_loss=True), context)


@pytest.mark.parametrize(
    ("before", "now", "named"),
    [
        (parameters(archive_timeout="60s"), BACKUPS, "archive_timeout"),
        ({"synchronous_mode": "off", **parameters(synchronous_commit="local")}, {}, "synchronous_commit"),
        (
            {"synchronous_mode": "off", "postgresql": {"parameters_primary": {"synchronous_commit": "off"}}},
            {},
            "_primary",
        ),
        ({}, SLOT | parameters(wal_level="logical"), "wal_level"),
        (parameters(max_replication_slots=3), {"slots": {"a": {"type": "physical"}}}, "max_replication_slots"),
    ],
)
def test_a_conflict_with_a_later_change_is_refused(before, now, named):
    failed = first_failed(checks(upgraded(before, now)))
    assert failed.code.startswith("config.")
    assert named in failed.detail


def test_a_problem_that_the_old_version_ran_with_is_no_obstacle():
    found = checks(upgraded(parameters(max_connections=10), {}))
    assert first_failed(found) is None
    assert found[-1].detail.endswith("postgresql.parameters")


@pytest.mark.parametrize("command", [SetTags("pg3", {"nofailover": True}), SetMaintenance("pg3", REST)])
def test_a_kept_member_that_would_not_be_promoted_is_refused(command):
    assert "would not be promoted" in first_failed(checks(after(upgraded({}, {}), command))).detail


def test_the_dry_runs_name_what_is_given_up():
    state = upgraded({}, {})
    assert "all writes on PostgreSQL 17 are lost (at least" in checks(state)[0].detail
    assert "PostgreSQL 15 is given up" in checks(state, "finish")[-1].detail


def test_a_rollback_that_0_2_0_has_admitted_fails_and_a_primary_is_elected():
    stuck = after(upgraded(parameters(archive_timeout="60s"), BACKUPS), *COMMANDS[-3:-1])
    replayed, verdict = ClusterMachine().apply(stuck, encode_command(COMMANDS[-1]))
    assert replayed == stuck
    assert verdict.refused.startswith("config.invalid")
    state = after(stuck, *plan(situation(stuck, REPORTS)).commands)
    assert (state.upgrade.stage, state.operations[-1].phase) == (Stage.UNFINISHED, Phase.FAILED)
    assert "archive_timeout" in state.operations[-1].message
    assert isinstance(plan(situation(state, REPORTS)).commands[0], OpenElection)
