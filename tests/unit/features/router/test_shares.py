"""Unused connections go to the clients that wait, and all routers together stay within the budget."""

from random import Random

from appliance.features.router.budget import Budget, SessionCount
from appliance.features.router.hub import Peer
from appliance.features.router.messages import Hello, Status, Usage
from appliance.features.router.rules import shares


def claim(number, endpoint="writes"):
    return "token", str(number), endpoint


def peer(number, usage=None, *, lost=False):
    hello = Hello("token", "", str(number), "", reports_usage=usage is not None)
    return Peer(hello, "", None if lost else object(), 0.0, Status(usage={"writes": usage} if usage else {}))


def test_a_division_is_fair_and_never_exceeds_the_total():
    dice = Random(1)
    for _ in range(2000):
        total = dice.randrange(200)
        wants = {(str(key),): dice.choice((0, 1, dice.randrange(99))) for key in range(dice.randrange(9))}
        parts = shares.divide(total, wants)
        assert sum(parts.values()) <= total
        if unsatisfied := [parts[key] for key in wants if parts[key] < wants[key]]:
            assert sum(parts.values()) == total
            assert min(unsatisfied) >= max(parts.values()) - 1


def test_the_limits_do_not_move_while_every_demand_is_below_the_equal_share():
    assert {tuple(shares.divide(77, {("a",): a, ("b",): b}).values()) for a in range(39) for b in range(39)} == {
        (38, 38)
    }
    assert [shares.with_headroom(demand) for demand in (0, 1, 2, 3, 5, 9, 13, 30)] == [0, 1, 2, 3, 6, 12, 16, 32]


def test_a_claim_grows_only_by_what_the_others_have_given_up():
    dice, budget = Random(2), 77
    usage = {claim(number, name): Usage() for number in range(6) for name in ("writes", "sessions")}
    granted = {}
    for _ in range(3000):
        granted = shares.grants(budget, usage, granted)
        key = dice.choice(list(usage))
        limit = dice.choice((usage[key].limit, granted[key]))  # the grant may still be on its way
        opened = dice.randrange(max(limit, usage[key].open) + 1)
        usage[key] = Usage(opened, dice.choice((0, 0, 3, 200)), limit)
        assert sum(max(each.open, each.limit, granted[key]) for key, each in usage.items()) <= budget


def test_a_busy_router_gets_the_connections_of_fifty_idle_ones():
    idle = {claim(number): Usage(open=1, limit=1) for number in range(50)}
    usage = {**idle, claim("busy"): Usage(open=1, wanted=64, limit=1)}
    granted = shares.grants(77, usage, {})
    sent = shares.messages(usage, granted)
    assert (granted[claim("busy")], sent["token", "7"].return_idle, sent["token", "busy"].return_idle) == (
        27,
        ("writes",),
        (),
    )
    usage |= dict.fromkeys(idle, Usage())
    assert shares.grants(77, usage, granted)[claim("busy")] == 64


def test_sessions_leave_a_quarter_for_transactions():
    usage = {claim(1, "sessions"): Usage(wanted=500), claim(1): Usage()}
    assert shares.grants(80, usage, {}) == {claim(1, "sessions"): 60, claim(1): 20}


def test_a_lost_router_keeps_only_what_it_has_open():
    budget, busy = Budget(), peer("busy", Usage(open=2, wanted=96, limit=2))
    peers = [busy, *(peer(number, Usage(open=3, limit=3), lost=True) for number in range(20))]
    budget.total = 77

    def granted():
        return budget.grant(peers)[busy.key].connections["writes"]

    assert granted() == 17
    budget.measure(peers, SessionCount(2 + 9, 2 + 9, 100), is_standby=False)
    assert granted() == 68
    budget.measure(peers, SessionCount(2, 2, 100), is_standby=False)
    assert granted() == 77


def test_a_router_of_0_4_0_keeps_its_equal_share():
    budget, peers = Budget(), [peer("old"), peer("new", Usage(wanted=96))]
    budget.total = 77
    assert (budget.equal_share(peers), budget.grant(peers)["token", "new"].connections) == (38, {"writes": 39})


def test_a_router_divides_its_grant_among_roles_and_databases_by_demand():
    roles = ("app", "idle")
    assert shares.limits(40, 1, roles, {}) == shares.Limits({"app": 20, "idle": 20}, 20)
    assert shares.limits(40, 1, roles, {("app", "shop"): 96}) == shares.Limits({"app": 40, "idle": 1}, 40)
    assert shares.limits(40, 1, roles, {("app", "shop"): 96, ("app", "mail"): 2}) == shares.Limits(
        {"app": 40, "idle": 1}, 38
    )


def test_the_routers_give_way_to_other_clients_that_stay():
    budget, busy = Budget(), peer("busy", Usage(open=40, wanted=96, limit=40))
    budget.total = 77

    def granted(others):
        budget.measure([busy], SessionCount(40 + others, 40 + others, 100), is_standby=False)
        return budget.grant([busy])[busy.key].connections["writes"]

    assert [granted(others) for others in (10, 10, 35, 2, 35, 35, 2)] == [77, 77, 77, 77, 77, 49, 77]
