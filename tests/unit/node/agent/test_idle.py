"""The control loop of an idle primary: what it still does, and what brings back a full iteration (decision 0088)."""

from dataclasses import replace

import pytest

from appliance.guard.client import Deadline
from appliance.node.agent import loop as loop_module
from appliance.node.agent import reporter as reporter_module
from appliance.node.agent.idle import FULL_EVERY_S
from appliance.node.runtime.rpc import RepeatReport, ReportAnswer, SendReport
from appliance.status.current import CurrentStatus
from tests.unit.ha.building import ALL, heard
from tests.unit.node.agent.test_loop import POLICY, Node
from tests.unit.node.building import Clock


def interval(node, reports=ALL, *, stores=True, **answer):
    """Run one iteration and answer its report. Return whether it was a full one."""
    looks = node.looks
    node.clock.now_s += POLICY.renew_interval_s
    node.loop.step()
    stored_id = node.consensus.asked[-1][1].id if stores else 0
    node.consensus.answer(replace(ReportAnswer(True, 4, 7, reports, term=3, stored_id=stored_id), **answer))
    node.loop.wait(0.0)
    return node.looks > looks


def sent(node):
    return node.consensus.asked[-1][1]


@pytest.fixture
def new_node(tmp_path, monkeypatch):
    node = Node(tmp_path, Clock.of(monkeypatch, loop_module, reporter_module))
    node.loop.adopt()
    return node


@pytest.fixture
def node(new_node):
    assert not all(interval(new_node) for _ in range(30))
    return new_node


def test_a_node_becomes_idle_after_one_ttl_and_still_observes_every_few_seconds(new_node):
    full = [interval(new_node) for _ in range(60)]

    first = full.index(False)
    assert first * POLICY.renew_interval_s >= POLICY.ttl_s
    period = round(FULL_EVERY_S / POLICY.renew_interval_s)
    assert full[first : first + 2 * period] == ([False] * (period - 1) + [True]) * 2


def test_r3_an_idle_primary_renews_its_lease_and_publishes_a_current_snapshot(node):
    assert not interval(node)

    assert isinstance(sent(node), RepeatReport)
    until_s = node.clock.now_s + POLICY.lease_s
    assert node.guard.deadlines[-1] == Deadline(4, until_s - POLICY.guard_margin_s, POLICY.guard_margin_s / 2)
    status = CurrentStatus.at(node.published[-1], node.clock.now_s)
    assert (status.age_s, status.contact_s, status.lease_left_s) == pytest.approx((0.0, 0.0, POLICY.lease_s))
    assert status.writable
    assert node.published[-1].meter.idle_rounds == 2


def other_reports(**changes):
    return {**ALL, "pg2": replace(ALL["pg2"], report=replace(ALL["pg2"].report, **changes))}


EVENTS = {
    "PostgreSQL or the probe answers differently": lambda node: setattr(node, "is_unchanged", False),
    "a thread wakes the loop": lambda node: node.loop.wake(),
    "the cluster state is new": lambda node: setattr(node.consensus, "state", replace(node.consensus.state)),
    "the Raft leader is new": lambda node: setattr(node.consensus, "term", 4),
    "the node shuts down": lambda node: setattr(node.loop, "ending", True),
    "the node process restarts": lambda node: setattr(node.loop, "restarting", True),
    "the process was suspended": lambda node: setattr(node.clock, "now_s", node.clock.now_s + 0.3),
    "a member is late": lambda node: interval(node, heard(*(each.report for each in ALL.values()), age_s=0.8)),
    "a member is missing": lambda node: interval(node, {"pg1": ALL["pg1"]}),
    "a member's position moves": lambda node: interval(node, other_reports(lsn=ALL["pg2"].report.lsn + 8)),
    "a member's PostgreSQL hangs": lambda node: interval(node, other_reports(silent_s=0.6)),
    "the renewal is refused": lambda node: interval(node, confirmed_epoch=None),
    "the Raft leader has stepped down": lambda node: interval(node, leader=False),
}


@pytest.mark.parametrize("event", EVENTS)
def test_the_next_iteration_is_a_full_one(node, event):
    EVENTS[event](node)
    assert interval(node)


def test_a_missing_response_brings_back_full_iterations(node):
    looks = node.looks
    for _ in range(2):
        node.clock.now_s += POLICY.renew_interval_s
        node.loop.step()
    assert node.looks == looks + 1


def test_a_fact_of_a_feature_is_reported_without_a_full_iteration(node):
    node.loop._amend = lambda report: replace(report, routing_problem="PgBouncer is down")

    assert not interval(node)
    assert sent(node).report.routing_problem == "PgBouncer is down"
    assert node.published[-1].report.routing_problem == "PgBouncer is down"


def test_a_raft_leader_of_an_older_release_gets_every_report_whole(new_node):
    full = [interval(new_node, stores=False) for _ in range(30)]

    assert not all(full)
    assert all(isinstance(message, SendReport) for _, message, _ in new_node.consensus.asked)


def test_a_refused_repeat_is_followed_by_the_whole_report(node):
    interval(node, leader=False)
    interval(node)
    assert isinstance(sent(node), SendReport)
