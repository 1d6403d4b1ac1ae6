"""Pinned clients count toward the sessions' share, and leave their pools a connection."""

from collections import Counter
from random import Random

from appliance.features.router.budget import Budget
from appliance.features.router.messages import Usage
from appliance.features.router.process.demand import Pins
from appliance.features.router.rules import shares
from tests.unit.features.router.test_shares import claim, peer

SHOP = ("app", "shop")


def test_pinned_clients_and_sessions_together_leave_a_quarter():
    usage = {claim(1, "sessions"): Usage(wanted=500), claim(1): Usage(open=25, wanted=25, pinned=25)}
    assert shares.grants(80, usage, {}) == {claim(1, "sessions"): 35, claim(1): 45}


def test_a_router_with_pinned_clients_keeps_an_equal_part_for_its_transactions():
    usage = {claim(1): Usage(open=40, wanted=140, pinned=40), claim(2): Usage(wanted=100)}
    assert shares.grants(80, usage, {}) == {claim(1): 60, claim(2): 20}


def test_no_claim_of_pinned_clients_gets_more_than_the_share():
    budget = Budget()
    budget.total = 80
    peers = [peer(1, Usage(open=10**9, wanted=10**9, pinned=10**9)), peer(2, Usage(open=20, wanted=20, pinned=-5))]
    assert [grant.connections["writes"] for grant in budget.grant(peers).values()] == [70, 10]


def test_every_pool_has_a_connection_beside_its_pinned_clients():
    dice, roles = Random(1), ("a", "b", "c")
    pools = [(role, database) for role in roles for database in ("shop", "mail")]
    for _ in range(2000):
        grant = dice.randrange(60)
        wants = {pool: dice.choice((0, 1, 50)) for pool in dice.sample(pools, dice.randrange(7))}
        pinned = +Counter({pool: dice.choice((0, 1, 20)) for pool in wants})
        limits = shares.limits_with_pinned(grant, 1, roles, wants, pinned)
        assert all(limits.pool_size > count for count in pinned.values())
        assert all(limits.by_role[role] > pinned[role, "shop"] + pinned[role, "mail"] for role in roles)
        assert sum(limits.by_role.values()) <= max(grant, pinned.total()) + len(roles)


def servers(count, client="c"):
    row = {"state": "active", "user": "app", "database": "shop"}
    return [{**row, "remote_pid": str(pid), "link": f"{client}{pid}"} for pid in range(count)]


def test_a_backend_whose_pinned_client_keeps_changing_does_not_count():
    pins = Pins()
    for second in range(10):
        pins.observe(servers(3, client=f"client{second}"), {0, 1, 2}, second)
    assert not pins.pinned
