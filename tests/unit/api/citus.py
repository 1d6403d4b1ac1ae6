"""Snapshots of the cluster `shop` as the coordinator of the Citus worker `shard1`."""

from dataclasses import replace

from appliance.cluster.citus.values import Citus, CitusCard, Facts
from appliance.cluster.config import read_policy
from appliance.cluster.links.values import Authorities, Card, Link, LinkKind
from appliance.ha.model.linked.citus import CitusReport, GroupMember, GroupView, NodeRow, RebalanceJob
from appliance.ha.model.linked.links import Linked, LinkSeen
from appliance.ha.model.reports import ReportSeen
from tests.unit.api.building import published, seen
from tests.unit.api.sites import MEMBERS

RUNNING = RebalanceJob("app", 1, "running", 8, 3)
_ROWS = (
    NodeRow("app", 2, 1, "primary", "10.1.0.1", 5432, shards=16),
    NodeRow("app", 3, 1, "secondary", "fd00::2", 5433),
)
_MEMBERS = (
    GroupMember("far1", "10.1.0.1", 5432, "", "primary", "running"),
    GroupMember("far2", "fd00::2", 5433, "", "quorum_standby", "streaming"),
    GroupMember("far3", "10.1.0.3", None, "", "witness", "unknown"),
)


def sharded(*, up=True, reported=True, job=RUNNING, removal=None, **worker):
    """The coordinator's own row is missing. `worker` changes the status that the worker reports."""
    value, document = published(), {"citus": {"group": 0, "database": "app"}}
    facts = Facts(value.state.appointment.epoch, postgresql=17, citus="13.2-1", databases=("app",))
    part = CitusCard(1, replace(facts, secondary="far2", joined=True))
    card = Card(Authorities("shard1"), MEMBERS, primary="far1", epoch=facts.epoch, citus=part)
    told = replace(GroupView(1, "shard1", health="healthy", members=_MEMBERS, oldest_prepared_s=0), **worker)
    state = replace(
        value.state,
        config=replace(value.state.config, document=document),
        links={"a": Link("a", LinkKind.CITUS, "shard1", card)},
        citus=Citus(facts, removal),
    )
    own = replace(value.report, citus=CitusReport(_ROWS, (job,)) if reported else None)
    reports = {**value.reports, "pg1": ReportSeen(own, 0.3)}
    value = replace(value, state=state, policy=read_policy(document), report=own, reports=reports)
    return seen(value, linked=Linked({"a": LinkSeen(card, True, 0.1 if up else 90.0, groups=(told,))}))
