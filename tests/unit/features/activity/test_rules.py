"""Blocker trees, findings and the damping of events, on a virtual clock."""

from random import Random

import pytest

from appliance.cluster.activity.commands import EndedFinding, NoteFindings, OpenFinding
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.activity.steps import FINDING_EVENTS_KEPT
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import ConfigError, read_policy
from appliance.cluster.state import EVENTS_KEPT
from appliance.features.activity.rules import findings
from appliance.features.activity.rules.damping import Damper
from appliance.features.activity.rules.locks import CONFLICTS, blocker_trees
from appliance.features.activity.rules.sample import Lock, Sample, Subscription
from appliance.frozen import replace
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert
from appliance.status.cluster import cluster_view
from appliance.status.snapshot import Finding
from tests.unit.api.building import published
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import state
from tests.unit.features.activity.building import NOW, session

DEFAULT = ActivityPolicy()


def test_a_chain_of_any_length_has_one_root_and_a_deadlock_has_none():
    pids = range(1, 3001)
    held = [Lock(pid, f"x{pid}", "transactionid", "ExclusiveLock", True, 0.0, 0) for pid in pids]
    waits = [Lock(pid, f"x{pid - 1}", "transactionid", "ShareLock", False, 20.0, 0) for pid in pids[1:]]
    sample = Sample(NOW, tuple(map(session, pids)), (*held, *waits))
    (tree,) = blocker_trees(sample)
    assert (tree.root.pid, tree.stuck, len(tree.branches)) == (1, 2999, 8)
    closing = Lock(1, "x3000", "transactionid", "ShareLock", False, 0.1, 0)
    assert blocker_trees(replace(sample, locks=(*sample.locks, closing))) == []


@pytest.mark.parametrize("seed", range(20))
def test_each_waiter_stands_once_below_a_session_that_it_conflicts_with(seed):
    rng = Random(seed)
    locks = [Lock(p, rng.choice("abc"), "relation", rng.choice(list(CONFLICTS)), True, 0.0, 1) for p in range(1, 9)]
    locks += (Lock(p, rng.choice("abc"), "relation", rng.choice(list(CONFLICTS)), False, p, 1) for p in range(5, 13))
    trees = blocker_trees(Sample(NOW, tuple(map(session, range(1, 13))), tuple(locks)))
    assert sum(tree.branches[0].blocks for tree in trees) <= 8
    for tree in trees:
        above = {}
        for branch in tree.branches:
            above[branch.depth] = branch.session.pid
            if branch.lock is not None:
                theirs = {e.mode for e in locks if (e.pid, e.target) == (above[branch.depth - 1], branch.lock.target)}
                assert theirs & CONFLICTS[branch.lock.mode]


@pytest.mark.parametrize(
    ("fields", "standby", "is_reported"),
    [
        ({}, {}, True),
        ({}, {"in_recovery": True, "sends_feedback": True}, True),
        ({}, {"in_recovery": True}, False),
        ({"application": "pg_dump"}, {}, False),
        ({"is_maintenance": True}, {}, False),
        ({"xid_age": -1}, {}, False),
    ],
)
def test_an_old_transaction_is_reported_if_it_holds_back_vacuum(fields, standby, is_reported):
    sample = Sample(NOW, (session(5, began=NOW - 3600, **fields),), **standby)
    assert bool(list(findings.old_transaction_alerts("pg1", sample, DEFAULT))) == is_reported


def test_a_subscription_must_keep_failing():
    def is_reported(*changes):
        subscriptions, well = findings.Subscriptions(), Subscription("s", "shop", True, True, 5, False)
        for step, change in enumerate(changes):
            subscriptions.observe([well._replace(**change)], 10.0 * step)
        return bool(list(subscriptions.alerts("pg1", DEFAULT)))

    assert is_reported(*({"errors": count} for count in range(5)))
    assert is_reported(*[{"receives": False}] * 4)
    assert is_reported(*[{"enabled": False, "disables_on_error": True}] * 4)
    assert not is_reported({"receives": False}, *[{}] * 4)
    assert not is_reported(*[{"enabled": False, "receives": False}] * 9)
    assert not is_reported(*[{"receives": False}] * 4, *[{}] * 3)


def recorded(is_present, seconds, silent=()):
    """Return the times and kinds of the events for one critical finding."""
    damper, opened, events = Damper(), [], []
    for now_s in range(0, seconds, 2):
        found = [Finding("locks.queue", "critical", "pg1", "", "")] * is_present(now_s)
        began, ended = damper.observe(found, opened, silent, now_s, now_s)
        if began or ended:
            opened = [OpenFinding("locks.queue", "pg1", "critical", "")] * len(began)
            events.append(("began", began[0].first_unix_s) if began else ("ended", ended[0].last_unix_s))
    return events


def test_a_finding_has_one_event_at_each_end_with_the_true_time():
    assert recorded(lambda now_s: 20 <= now_s <= 100, 300) == [("began", 20), ("ended", 100)]
    assert recorded(lambda now_s: 20 <= now_s <= 22, 300) == []
    assert recorded(lambda now_s: 20 <= now_s <= 100, 300, silent={"pg1"}) == [("began", 20)]


@pytest.mark.parametrize("period_s", [4, 60, 200, 1000])
def test_a_finding_that_flaps_for_a_day_causes_few_events(period_s):
    assert 1 <= len(recorded(lambda now_s: now_s % period_s < period_s / 2, 86400)) <= 15


def test_findings_never_push_other_events_out_of_the_list():
    present = after(state(), SetConfig(state().config.version, {"ttl": 8}))
    began = NoteFindings(began=(OpenFinding("locks.queue", "pg1", "critical", "2027-01-01T00:00:00Z", "why"),))
    ended = NoteFindings(ended=(EndedFinding("locks.queue", "pg1", "2027-01-01T00:01:00Z"),))
    twice = after(present, began, began, ended, ended)
    assert [(event.kind, event.seconds) for event in twice.events[-3:]] == [
        ("config.changed", None),
        ("finding.began", None),
        ("finding.ended", 60),
    ]
    flooded = after(present, *[began, ended] * EVENTS_KEPT)
    assert (flooded.events[0].kind, len(flooded.events)) == ("config.changed", FINDING_EVENTS_KEPT + 1)


def test_a_finding_about_the_application_leaves_the_fault_tolerance():
    snapshot = published()
    load = Load(alerts=(Alert("locks.queue", "why", "hint", critical=True),))
    view = cluster_view(replace(snapshot, report=replace(snapshot.report, load=load)), snapshot.taken_s)
    assert (view.verdict, view.can_lose) == ("critical", cluster_view(snapshot, snapshot.taken_s).can_lose)
    assert view.can_lose == 1


def test_thresholds_can_be_set_or_turned_off_from_format_5_on():
    section = {"lock_wait": False, "sequence_used": "75%", "old_transaction": "off", "prepared_transaction": "1min"}
    wanted = ActivityPolicy(
        lock_wait_s=None, sequence_used_share=0.75, old_transaction_s=None, prepared_transaction_s=60
    )
    assert read_policy({"activity": section}).activity == wanted
    assert refusal(state(format=4), SetConfig(state().config.version, {"activity": section}))
    for bad in ({"lock_wait": 0}, {"lock_wait": True}, {"sequence_used": 0.9}, {"failed_transactions": "101%"}):
        with pytest.raises(ConfigError, match="activity"):
            read_policy({"activity": bad})
