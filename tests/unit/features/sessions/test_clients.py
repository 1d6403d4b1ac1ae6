"""The module's counts stay small in a report, wake no member, and are shown by role, database and reason."""

from random import Random

from appliance.api.http.prometheus import Page
from appliance.cluster.json_values import to_json
from appliance.features.sessions import clients, counts
from appliance.features.sessions.text import client_lines
from appliance.frozen import replace
from appliance.ha.model.pooling.pooled_clients import ClientCount, FullPool, PooledClients
from appliance.ha.model.reports import alike, differs_urgently
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published

LISTENERS = PooledClients(pinned=(ClientCount("app", "shop", "listen", 20),))


def cluster(**own):
    base = published("pg1")
    report = replace(base.report, **own)
    standby = base.reports["pg2"]
    reports = {
        "pg1": replace(base.reports["pg1"], report=report),
        "pg2": replace(standby, report=replace(standby.report, pooled_clients=LISTENERS)),
    }
    return CurrentStatus(replace(base, report=report, reports=reports), 0)


def test_growing_counters_stay_few_keep_their_sum_and_never_fall():
    dice, groups, before = Random(1), {}, {}
    for _ in range(200):
        for _ in range(dice.randrange(20)):
            group = (f"role{dice.randrange(300)}", "shop", dice.choice(("listen", "prepare")))
            groups[group] = groups.get(group, 0) + dice.randrange(1, 100)
        now = counts.by_group(counts.bounded(groups, keep=before))
        assert len(now) <= counts.MOST_GROUPS + 2
        assert now.total() == sum(groups.values())
        assert all(now[group] >= count for group, count in before.items())
        before = now


def test_a_changing_count_is_no_news():
    quiet = published().report
    busy = replace(quiet, pooled_clients=LISTENERS, full_pools=(FullPool("app", "shop", 20),))
    assert (alike(quiet, busy), differs_urgently(quiet, busy)) == (True, False)


def test_status_adds_up_the_members_and_a_metric_has_only_its_own():
    own = PooledClients(LISTENERS.pinned, refused=(ClientCount('a"b', "shop", "currval", 1),))
    present = cluster(pooled_clients=own)
    assert list(client_lines(to_json(clients.of_cluster(present)), 3)) == [
        "40 clients pinned:",
        "  40 for listen: app in shop",
        "1 statement refused since PostgreSQL started:",
        '  1 for currval: a"b in shop',
    ]
    clients.metrics(page := Page(node="pg1"), present)
    assert 'appliance_pooled_clients_pinned{node="pg1",role="app",database="shop",reason="listen"} 20' in page.text()
    assert 'appliance_pooled_refusals_total{node="pg1",role="a\\"b",database="shop",reason="currval"} 1' in page.text()
    assert list(client_lines({"mode": "refuse"}, 3)) == [], "a member of 0.5.0"


def test_only_a_pool_that_pinned_clients_can_have_filled_is_reported():
    def codes(*pools):
        return [each.code for each in clients.findings(cluster(pooled_clients=LISTENERS, full_pools=pools))]

    assert codes() == codes(FullPool("app", "shop", 21), FullPool("app", "mail", 2)) == []
    assert codes(FullPool("app", "shop", 20)) == ["sessions.pool_pinned"]


def test_refused_pins_raise_the_applications_verdict():
    found = list(clients.findings(cluster(pooled_clients=PooledClients(is_full=True))))
    assert {(each.code, each.severity, each.application) for each in found} == {
        ("sessions.pool_pinned", "degraded", True)
    }
