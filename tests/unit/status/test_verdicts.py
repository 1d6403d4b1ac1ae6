"""The cluster and its applications are judged separately."""

from dataclasses import replace

import pytest

from appliance.api.page.overview import overview
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.config import Policy
from appliance.ha.model.lag import PAUSED
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert, Backlog, Lag
from appliance.status.cluster import cluster_view
from appliance.status.snapshot import Blocker
from tests.unit.api.building import TAKEN_S, published
from tests.unit.api.test_metrics import families
from tests.unit.status.test_cluster import with_report

QUEUE = Alert("locks.queue", "process 41 blocks 12 sessions", "end it", critical=True, terminate=(41, 1798761500))
FAILING = Alert("transactions.failing", "requests fail", "", critical=True)
OLD = Alert("transaction.old", "process 7 holds back vacuum", "")


def sampled(*of_sessions, alerts=(), base=None):
    value = base or published()
    return replace(value, report=replace(value.report, load=Load(alerts=of_sessions, cores=8), alerts=alerts))


def without_standby(*of_sessions):
    return sampled(*of_sessions, base=with_report("pg3", age_s=60.0))


def verdicts(value):
    view = cluster_view(value, TAKEN_S)
    return view.verdict, view.cluster_health, view.application_health, view.headline


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (sampled(), ("healthy", "healthy", "healthy", "healthy")),
        (sampled(QUEUE), ("critical", "healthy", "critical", "application blocked; cluster healthy")),
        (sampled(FAILING), ("critical", "healthy", "critical", "application failing; cluster healthy")),
        (sampled(OLD), ("degraded", "healthy", "degraded", "application degraded; cluster healthy")),
        (without_standby(), ("degraded", "degraded", "healthy", "application healthy; cluster degraded")),
        (without_standby(QUEUE), ("critical", "degraded", "critical", "application blocked; cluster degraded")),
    ],
)
def test_each_subject_has_its_verdict_and_its_metric(value, expected):
    assert verdicts(value) == expected
    current = {key for key, number in families(value)[1].items() if key[0].endswith("_health") and number}
    assert current == {("appliance_cluster_health", expected[1]), ("appliance_application_health", expected[2])}


@pytest.mark.parametrize(
    "code", ["connections.full", "connections.high", "activity.unchecked", "subscription.restored"]
)
def test_an_alert_about_the_application_leaves_the_cluster_healthy(code):
    assert verdicts(sampled(alerts=(Alert(code, "", ""),)))[:3] == ("degraded", "healthy", "degraded")


@pytest.mark.parametrize(
    ("value", "overall", "why"),
    [
        (published(), "healthy", "pg1 has not reported a recent sample"),
        (replace(sampled(), policy=Policy(activity=ActivityPolicy(enabled=False))), "healthy", "activity.enabled"),
        (sampled(alerts=(Alert("sync.checkpoint", "", "", critical=True),)), "critical", "sync.checkpoint"),
        (with_report("pg1", me="pg2", load=Load(blind_spots=(Alert("", "no log", ""),))), "healthy", "pg1: no log"),
        (with_report("pg1", age_s=60.0, me="pg2", load=Load()), "critical", "primary.silent"),
    ],
)
def test_an_application_that_cannot_be_seen_is_unknown_and_does_not_count(value, overall, why):
    assert verdicts(value)[:3] == (overall, overall, "unknown")
    assert why in cluster_view(value, TAKEN_S).application_unknown
    assert why in overview(value, TAKEN_S).subjects


def test_a_stale_view_judges_neither():
    view = cluster_view(sampled(QUEUE), TAKEN_S + 600)
    assert (view.cluster_health, view.application_health, view.headline) == ("stale", "stale", "stale")


def test_a_critical_problem_is_listed_above_the_warnings():
    problems = cluster_view(without_standby(OLD, QUEUE), TAKEN_S).problems
    assert [each.code for each in problems] == ["locks.queue", "member.silent", "transaction.old"]


@pytest.mark.parametrize(
    ("blocker", "waited_s", "cluster"),
    [
        ("process 7", 25.0, "healthy"),
        ("process 7", 90.0, "degraded"),
        (PAUSED, 25.0, "degraded"),
        ("", 25.0, "degraded"),
    ],
)
def test_a_report_on_a_standby_concerns_the_cluster_only_if_it_delays_replay_for_long(blocker, waited_s, cluster):
    value = with_report("pg2", lag=Lag(Backlog(), Backlog(waited_s=waited_s), blocker=blocker))
    assert verdicts(value)[:2] == ("degraded", cluster)


def test_each_queue_names_only_the_session_that_its_own_hint_would_terminate():
    migration = replace(QUEUE, message="a migration blocks 12 sessions", terminate=None)
    page = overview(sampled(migration, QUEUE), TAKEN_S)
    assert [each.terminate for each in page.problems] == [None, Blocker("pg1", 41, 1798761500)]
    assert page.activity.cores == 8
