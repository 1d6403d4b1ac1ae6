"""The rules and the dashboard that come with the project name metrics that there are."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.backup.values import Attempt, Backup, Backups, Catalog, Window
from appliance.cluster.config import Policy
from appliance.cluster.records import RouterToken
from appliance.cluster.sites.values import SiteFailover
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert, Backlog
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.reports import ReportSeen, RoutersSeen
from tests.unit.api.building import LSN, published, report
from tests.unit.api.citus import sharded
from tests.unit.api.page.test_standby import following
from tests.unit.api.sites import linked
from tests.unit.api.test_metrics import families
from tests.unit.ha.building import UNFIT

MONITORING = Path(__file__).parents[3] / "docs" / "monitoring"
_NAME = re.compile(r"\b(?:appliance|patroni)_[a-z0-9_]+")


def expressions(name):
    text = (MONITORING / name).read_text()
    if name.endswith(".json"):
        panels = [panel for entry in json.loads(text)["panels"] for panel in entry.get("panels", [entry])]
        # The lab runs the queries about the exporters' metrics.
        return [target["expr"] for panel in panels for target in panel["targets"] if "node_" not in target["expr"]]
    return [rule["expr"] for group in yaml.safe_load(text)["groups"] for rule in group["rules"]]


def with_backups():
    """A cluster with a backup and a passed drill, because a metric without a value is omitted."""
    seen, own = published(), report("pg1", primary=True, archived=Archived(2, LSN))
    catalog = Catalog(2, 30.0, LSN, (Backup("F", True, 2, 0, 1, 10.0, 20.0, 1, 1),), (Window(20.0, 30.0, 1, LSN),))
    backups = Backups("shop-1", catalog, passed_drill=Attempt(True, 40.0, 5.0, "passed"))
    return replace(
        seen,
        state=replace(seen.state, backups=backups),
        policy=Policy(backup=BackupPolicy(enabled=True)),
        report=own,
        observation=replace(seen.observation, unarchived=Backlog()),
        reports={**seen.reports, "pg1": ReportSeen(own, 0.3)},
    )


def with_site_failover():
    """A primary site that needs a site lease."""
    seen, terms = linked(), SiteFailover()
    link = seen.state.links["a"]
    card = replace(link.card, site=replace(link.card.site, agreed=terms))
    state = replace(seen.state, links={"a": replace(link, card=card)})
    return replace(seen, state=state, policy=Policy(site_failover=terms))


def with_routers(**counts):
    seen = published()
    state = replace(seen.state, router_tokens=(RouterToken("1", "web", ("app",), "digest"),))
    return replace(seen, state=state, report=replace(seen.report, routers=RoutersSeen(connected=2, **counts)))


@pytest.mark.parametrize(
    ("count", "selector"), [("lost", 'appliance_routers{state="lost"}'), ("failing", "appliance_routers_failing")]
)
def test_the_router_alerts_select_only_lost_or_failing_routers(count, selector):
    assert f"max by (scope) ({selector}) > 0" in expressions("alerts.yml")
    sample = tuple(re.findall(r"\w+", selector)[::2])
    clusters = published(), with_routers(), with_routers(**{count: 1})
    assert [families(each)[1].get(sample) for each in clusters] == [None, 0, 1]


def without_session_module():
    seen = with_routers()
    return replace(seen, report=replace(seen.report, session_module=SessionModuleSeen()))


def test_the_alert_on_pooled_sessions_selects_a_member_with_routers_and_without_the_module():
    (expression,) = (each for each in expressions("alerts.yml") if "appliance_session_module" in each)
    assert '(appliance_session_module) == 0 and max by (scope) (appliance_routers{state="connected"}) > 0' in expression
    samples = families(without_session_module())[1]
    assert (samples["appliance_session_module",], samples["appliance_routers", "connected"]) == (0, 2)


@pytest.mark.parametrize("name", ["alerts.yml", "grafana.json"])
def test_every_metric_that_is_asked_for_exists(name):
    seen = with_backups()
    kinds = families(replace(seen, raft=replace(seen.raft, certificate_expires_s=2e9)))[0] | families(following())[0]
    kinds |= families(with_site_failover())[0]
    kinds |= families(sharded())[0] | families(with_routers())[0]
    kinds |= families(
        replace(
            seen,
            observation=replace(
                seen.observation, health=replace(UNFIT, xid_age=0, multixact_age=0), dead_rows={"shop": 1}
            ),
        )
    )[0]
    load = Load(alerts=(Alert("locks.queue", "", ""),), sequence_used=0.5)
    kinds |= families(replace(seen, report=replace(seen.report, load=load)))[0]
    kinds |= families(without_session_module())[0]
    there = set(kinds) | {
        f"{one}_{part}" for one, kind in kinds.items() if kind == "summary" for part in ("sum", "count")
    }
    asked = [set(_NAME.findall(expression)) for expression in expressions(name)]
    assert all(asked), "an expression without any would always hold"
    assert set().union(*asked) <= there


def test_every_alert_says_how_bad_it_is_and_what_to_do():
    rules = [
        rule for group in yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"] for rule in group["rules"]
    ]
    assert len({rule["alert"] for rule in rules}) == len(rules)
    for rule in rules:
        assert rule["labels"]["severity"] in {"critical", "warning", "info"}
        assert rule["annotations"].keys() == {"summary", "description"}


def test_a_standby_cluster_is_not_expected_to_have_a_primary_or_synchronous_standbys():
    of_a_primary = re.compile(r"\((appliance_primary|appliance_synchronous_members)\) == 0")
    found = list(filter(of_a_primary.search, expressions("alerts.yml")))
    assert len(found) == 2
    assert all(expression.endswith(" unless on (scope) appliance_standby_cluster == 1") for expression in found)


def test_the_alert_on_the_source_has_no_metric_in_an_ordinary_cluster():
    assert "max by (scope) (appliance_source_receiving) == 0" in expressions("alerts.yml")
    assert "appliance_source_receiving" not in families(published())[0]
