"""Every service costs nothing while it is unused, and finishes its work after each kind of fault."""

import ast
import sys
from pathlib import Path

import pytest

from appliance import features
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.config import read_policy
from appliance.features.declaration import Feature
from appliance.features.registry import FEATURES
from appliance.frozen import replace
from tests.harness.features import Driver
from tests.unit.api.building import published, witness
from tests.unit.features.services.scenarios import (
    ALL,
    WITH_JOBS,
    Activity,
    ArchiveReplay,
    Backup,
    Citus,
    Declared,
    Integrity,
    Link,
    Slots,
    Withdrawals,
)

SERVICES = {feature.name: feature for feature in FEATURES if feature.service}
PROPOSING = (Declared, Backup, Slots, Link, Citus, Integrity, Withdrawals, Activity, ArchiveReplay)


class Killed(BaseException):
    """Ends the node process: no `except Exception` sees it."""


UNVERIFIED = read_policy({"integrity": {"verify": "off"}}).integrity


def fail(*_):
    raise KeyError("a secret")


def kill(_):
    raise Killed


def interrupted(begin, scenario, fault, *, in_jobs=False):
    """Yield a new node for each action of an undisturbed run. It calls `fault` once, after that action."""
    (plain := begin(scenario)).finish()
    assert plain.actions
    assert bool(plain.proposed) == (scenario in PROPOSING)
    for index, action in enumerate(plain.actions):
        if plain.actions[:index].count(action) < 2 and not (in_jobs and action == "UseInvitation"):
            node = begin(scenario)
            node.on_action = lambda _, node=node, count=index + 1: len(node.actions) == count and fault(node)
            yield node
            assert len(node.actions) > index


def names(node, failures, problem):
    assert "secret" not in str(failures)
    return any(f"the feature {node.feature} fails" in message and problem in message for message in failures)


def test_every_service_has_a_scenario():
    assert {scenario.feature for scenario in ALL} == SERVICES.keys()


@pytest.mark.parametrize("snapshot", [published(), published("pg2"), witness()], ids=["primary", "standby", "witness"])
def test_an_inactive_service_is_not_imported_and_never_wakes(monkeypatch, tmp_path, snapshot):
    loaded = []
    monkeypatch.setattr(Feature, "load", lambda *reference: loaded.append(reference))
    unsampled = replace(snapshot.policy, activity=ActivityPolicy(enabled=False), integrity=UNVERIFIED)
    snapshot = replace(
        snapshot, policy=unsampled, raft=replace(snapshot.raft, role="follower")
    )  # a leader records findings
    node = Driver(monkeypatch, tmp_path, snapshot, postgresql={"prewarm_interval": "off"})
    modules = set(sys.modules)
    for _ in range(3):
        node.now_s += 86400
        node.run(1)
        assert node.report is snapshot.report
    assert (loaded, node.workers, node.wakes, node.events, sys.modules.keys() - modules) == ([], [], 0, [], set())


@pytest.mark.parametrize("scenario", ALL)
@pytest.mark.parametrize("entry", ["__init__", "observe", "plan", "alerts", "amend"])
def test_an_exception_at_an_entry_is_a_finding_and_the_work_resumes(begin, scenario, entry):
    node, feature = begin(scenario), SERVICES[scenario.feature]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(feature.load(feature.service), entry, fail)
        node.work(3)
        assert names(node, node.failures, "KeyError")
        assert (node.report.declared, node.report.logical, node.report.citus) == (None, None, None)
    node.finish()


@pytest.mark.parametrize("scenario", ALL)
def test_an_exception_in_each_action_is_reported_and_the_work_resumes(begin, scenario):
    for node in interrupted(begin, scenario, fail, in_jobs=True):
        node.finish()
        assert [fields["feature"] for event, fields in node.events if event == "feature.failed"] == [node.feature]


@pytest.mark.parametrize("scenario", WITH_JOBS)
def test_a_job_that_hangs_in_each_action_is_a_finding_and_its_facts_are_unknown(begin, scenario):
    def hang(node):
        node.now_s += (31 if scenario is Integrity else 2) * 86400  # a throttled scan may take 30 days
        node.iterate()
        node.meanwhile = node.failures, node.report

    for node in interrupted(begin, scenario, hang, in_jobs=True):
        node.finish()
        failures, report = node.meanwhile
        assert names(node, failures, "has not ended")
        assert (report.declared, report.logical, report.citus) == (None, None, None)


@pytest.mark.parametrize("scenario", PROPOSING)
@pytest.mark.parametrize("lost", ["request", "response"])
def test_a_proposal_with_an_unknown_outcome_is_repeated_until_the_state_shows_it(begin, scenario, lost):
    node = begin(scenario)
    node.loses = lost
    node.work(12 if scenario is Activity else 3)  # a finding must last before it is recorded
    sent, node.loses = len(node.proposed), ""
    assert (sent > 0, node.failures) == (True, [])
    assert lost == "response" or not node.is_done()
    node.finish()
    needed = 2 if scenario is Integrity else 1  # it begins an operation, and ends it
    assert len(node.proposed) == (sent + needed if lost == "request" else needed)


@pytest.mark.parametrize("scenario", ALL)
def test_a_new_node_process_finishes_the_work_after_each_action(begin, scenario):
    for node in interrupted(begin, scenario, kill):
        with pytest.raises(Killed):
            node.finish()
        node.restart()
        node.finish()
        assert "feature.failed" not in dict(node.events)


@pytest.mark.parametrize("scenario", ALL)
def test_an_election_after_each_action_stops_the_primarys_work_until_it_is_elected_again(begin, scenario):
    for node in interrupted(begin, scenario, lambda node: node.elect("pg2")):
        while node.state.appointment.node != "pg2" and node.now_s < 1020:
            node.work(1)
        count = len(node.actions)
        node.now_s += 60
        node.work(1)
        assert node.state.appointment.node == "pg2"
        assert not node.primary_only.intersection(node.actions[count:])
        assert (node.report.declared, node.report.citus) == (None, None)
        node.elect("pg1")
        node.finish()
        assert "feature.failed" not in dict(node.events)


def test_features_create_threads_in_at_most_three_places():
    makers, places = {"Thread", "Timer", "ThreadPoolExecutor", "ThreadPool", "start_new_thread", "to_thread"}, []
    for file in (root := Path(features.__file__).parent).rglob("*.py"):
        text = file.read_text()
        for node in ast.walk(ast.parse(text if any(maker in text for maker in makers) else "")):
            renamed = node.name if isinstance(node, ast.alias) and node.asname else ""
            if makers & {getattr(node, "id", ""), getattr(node, "attr", ""), renamed}:
                places.append(str(file.relative_to(root)))
    assert "link/server.py" in places
    # A router runs on another host, without the scheduler.
    assert len([place for place in places if not place.startswith("router/process/")]) <= 3, places
