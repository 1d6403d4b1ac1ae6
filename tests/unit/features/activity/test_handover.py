"""Findings about the data outlive a restart and a change of primary."""

from appliance.cluster.activity.commands import OpenFinding
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.damping import Damper
from appliance.features.activity.rules.findings import Subscriptions
from appliance.features.activity.rules.handover import Handover
from appliance.features.activity.rules.sample import Subscription
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert
from appliance.status.snapshot import Finding

EXHAUSTED = Alert("sequence.exhausted", "at its end", "", critical=True)
QUEUE = Alert("locks.queue", "process 7", "", critical=True)
WELL = Subscription("prices", "shop", True, True, 0, True)


def standby_of_a_primary_with_findings():
    handover = Handover()
    handover.follow(Load(alerts=(QUEUE, EXHAUSTED)), {}, 0.0)
    handover.follow(None, {}, 5.0)
    return handover


def test_a_new_primary_reports_a_finding_until_it_has_checked_the_cause():
    handover = standby_of_a_primary_with_findings()
    assert handover.as_primary("a", (), (), 6.0) == (EXHAUSTED,)
    milder = Alert(EXHAUSTED.code, "read once", "")
    assert handover.as_primary("a", (milder,), (), 10.0) == (EXHAUSTED,)
    assert handover.as_primary("a", (), {EXHAUSTED.code}, 30.0) == ()
    assert handover.as_primary("restarted", (), (), 40.0) == ()


def test_a_confirmed_finding_replaces_the_old_one_and_outlives_a_restart():
    handover = standby_of_a_primary_with_findings()
    own = Alert(EXHAUSTED.code, "found here", "", critical=True)
    assert handover.as_primary("a", (own,), (), 6.0) == (own,)
    assert handover.as_primary("restarted", (), (), 20.0) == (own,)
    assert handover.as_primary("restarted", (), (), 700.0) == ()


def test_a_new_node_process_learns_from_the_standbys():
    handover = Handover()
    handover.follow(None, {"pg2": Load(), "pg3": Load(remembered=(EXHAUSTED,))}, 0.0)
    assert handover.as_primary("a", (), (), 1.0) == (EXHAUSTED,)


def test_a_standby_forgets_only_what_a_primary_no_longer_reports():
    handover = standby_of_a_primary_with_findings()
    handover.follow(Load(remembered=(EXHAUSTED,)), {}, 6.0)
    assert handover.remembered(6.0) == (EXHAUSTED,)
    handover.follow(Load(), {}, 7.0)
    assert handover.remembered(7.0) == ()


def test_a_finding_that_moves_with_the_primary_causes_no_event():
    damper, opened = Damper(), [OpenFinding(EXHAUSTED.code, "pg1", "critical", "")]
    for now_s in range(0, 300, 2):
        member = "pg1" if now_s < 100 else "" if now_s < 110 else "pg2"
        found = [Finding(EXHAUSTED.code, "critical", member, "", "")]
        assert damper.observe(found, opened, (), now_s, now_s) == ([], [])
    _, (ended,) = damper.observe([], opened, (), 400, 400)
    assert ended.finding.member == "pg1"


def reported(*changes, inherited=(), **policy):
    subscriptions = Subscriptions()
    subscriptions.inherited = inherited
    for step, change in enumerate(changes):
        subscriptions.observe([WELL._replace(**change)], 10.0 * step)
    return [alert.subject for alert in subscriptions.alerts("pg1", ActivityPolicy(**policy))]


def test_a_subscription_keeps_failing_although_its_error_count_is_lost():
    disabled = {"enabled": False, "receives": False}
    assert reported(*[disabled] * 9) == []
    assert reported(*[disabled] * 9, inherited={"shop.prices"}) == ["shop.prices"]
    assert reported({"receives": False}, inherited={"shop.prices"}) == ["shop.prices"]
    assert reported(disabled, *[{}] * 4, inherited={"shop.prices"}) == []


def test_old_errors_do_not_explain_why_a_subscription_is_disabled():
    assert reported(*[{"errors": 3}] * 3, *[{"errors": 3, "enabled": False}] * 9) == []
    assert reported(*[{"errors": 3}] * 3, *[{"errors": 4, "enabled": False}] * 9) == ["shop.prices"]


def test_an_exempted_subscription_has_no_finding():
    broken = [{"receives": False}] * 5
    assert reported(*broken, exempt_subscriptions=(("other", "prices"),)) == ["shop.prices"]
    assert reported(*broken, exempt_subscriptions=(("shop", "prices"),)) == []
    assert reported(*broken, exempt_databases=("shop",)) == []
