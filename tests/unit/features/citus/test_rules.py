"""The hold in a switchover, the choice of a secondary, the superuser's login, and the findings."""

from dataclasses import replace
from pathlib import Path

import pytest

from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.policy import output_plugins
from appliance.cluster.commands import SetConfig, StartUnheld
from appliance.cluster.config import policy_in_force
from appliance.cluster.records import Phase
from appliance.config.errors import ConfigProblem
from appliance.config.model import NodeConfig
from appliance.features.citus.rules.secondary import choose_secondary
from appliance.features.citus.status import citus_findings, citus_notices
from appliance.ha.leader.switchover import advance_operation
from appliance.ha.model.linked.citus import CitusReport, GroupView, HoldSeen, NodeRow
from appliance.ha.model.linked.links import Linked, LinkSeen
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import ReportSeen
from appliance.node.instance.citus_access import Access
from appliance.postgres.config.settings import Settings
from appliance.postgres.config.ssl import Certificate
from appliance.status.cluster import cluster_view
from appliance.status.current import CurrentStatus
from appliance.status.verdicts import judge
from tests.unit.api.page.test_zones import snapshot
from tests.unit.cluster.building import with_members
from tests.unit.cluster.citus import SWITCHOVER, coordinator, document, group, worker
from tests.unit.cluster.zones import after
from tests.unit.ha.building import ALL, heard, report, senders, situation

SWITCHING, HELD, REFUSED = after(worker(), SWITCHOVER), HoldSeen("op1", True, ""), HoldSeen("op1", False, "busy")
NODE_FILE = {"name": "pg1", "cluster": "group1", "members": {"pg1": "10.0.1.1:7400"}}


@pytest.mark.parametrize(
    ("present", "said", "phase_s", "phase"),
    [
        (SWITCHING, {}, 15, None),
        (SWITCHING, {"hold": replace(HELD, operation="earlier")}, 1, None),
        (SWITCHING, {"hold": HELD}, 1, Phase.STOPPING),
        (SWITCHING, {"hold": REFUSED}, 1, Phase.FAILED),
        (SWITCHING, {}, 20, None),
        (SWITCHING, {}, 23, Phase.FAILED),
        (SWITCHING, {"hold": REFUSED, "ending": True}, 1, Phase.STOPPING),
        (after(worker(), StartUnheld(SWITCHOVER)), {}, 1, Phase.STOPPING),
        (after(SWITCHING, SetConfig(1, document(1, hold="none"))), {}, 1, Phase.STOPPING),
        (after(group(1), SWITCHOVER), {}, 1, Phase.STOPPING),
        (after(coordinator(), SWITCHOVER), {}, 1, Phase.STOPPING),
    ],
)
def test_a_workers_primary_stops_only_after_the_hold(present, said, phase_s, phase):
    reports = ALL | heard(report("pg1", checkpointed_operation="op1", senders=senders("pg2", "pg3"), **said))
    plan = advance_operation(situation(present, reports, policy_in_force(present), phase_s=phase_s))
    assert (plan and plan.commands[0].phase) == phase
    assert phase is not Phase.FAILED or plan.commands[0].detail.startswith("citus.hold:")


def test_the_secondary_stays_until_it_has_been_unfit_for_ten_seconds():
    present, only_pg3 = group(1), heard(report("pg3"))
    assert [choose_secondary(present, only_pg3, unfit_s) for unfit_s in (9, 11)] == ["pg2", "pg3"]
    assert choose_secondary(present, {}, 11) == ""
    tagged = with_members(present, replace(present.members["pg2"], tags={"noloadbalance": True}))
    assert choose_secondary(tagged, ALL, 0) == "pg3"
    assert choose_secondary(group(1, secondary="pg1"), heard(report("pg3", streaming=False)), 0) == "pg3"


def access(directory):
    tls = {name: str(directory / name) for name in ("ca", "cert", "key")}
    return Access(NodeConfig.read(NODE_FILE | {"state_dir": str(directory), "tls": tls}))


def completed(directory, present, *, in_recovery=False):
    settings = Settings("pg1", 5432, Path(), certificate=Certificate(Path("ca"), Path("cert"), Path("key")))
    return access(directory).completed(settings, present, policy_in_force(present).citus, in_recovery=in_recovery)


@pytest.mark.parametrize(
    ("held", "in_recovery", "rejects"),
    [({}, False, False), ({}, True, True), ({"opened": False}, False, True), ({"node": "pg2"}, False, True)],
)
def test_r27_the_superuser_is_rejected_until_the_promotion_is_logged(tmp_path, held, in_recovery, rejects):
    present = replace(worker(), appointment=replace(worker().appointment, **held))
    lines = completed(tmp_path, present, in_recovery=in_recovery).peer_hba
    assert (lines[0] == 'host "app" postgres all reject', len(lines)) == (rejects, 9 + rejects)


def test_resolved_names_outlast_the_process_and_an_unreadable_ca_is_left_out(tmp_path):
    present = with_members(worker(), replace(worker().members["pg2"], postgres="localhost:5432"))
    access(tmp_path).resolve(present)
    settings = completed(tmp_path, present)
    assert ("127.0.0.1/32" in [line.split()[3] for line in settings.peer_hba], settings.peer_ca) == (True, "")


def test_patronis_local_section_is_part_of_the_first_configuration():
    config = NodeConfig.read(NODE_FILE | document("1") | {"bootstrap": {"config": {"ttl": 30}}})
    assert config.bootstrap.config == document(1) | {"ttl": 30}
    with pytest.raises(ConfigProblem, match="remove one of them"):
        NodeConfig.read(NODE_FILE | document(1) | {"bootstrap": {"config": document(2)}})


ROWS = tuple(
    NodeRow("app", 2 * number + host, number, role, f"10.0.{number}.{host}", 5432)
    for number in range(3)
    for host, role in ((2, "secondary"), (1, "primary"))
)


def shown(rows=ROWS, silent_s=0.0, **told):
    base, view = snapshot(coordinator()), replace(GroupView(2, "group2", health="healthy"), **told)
    links = {name: LinkSeen(link.card, True, silent_s, groups=(view,)) for name, link in base.state.links.items()}
    own = replace(base.report, citus=rows and CitusReport(rows))
    return replace(base, report=own, observation=replace(base.observation, linked=Linked(links)))


@pytest.mark.parametrize(
    ("published", "codes"),
    [
        (shown(), []),
        (shown(None), ["citus.not_ready"]),
        (shown(ROWS[:-1]), ["citus.rows"]),
        *((shown((*ROWS[:-1], replace(ROWS[-1], **{k: 0}))), ["citus.rows"]) for k in ("port", "synced", "active")),
        (shown(health="critical"), ["citus.unavailable"]),
        (shown(oldest_prepared_s=61), ["citus.prepared"]),
        (shown((*ROWS, NodeRow("app", 9, 7, "primary", "other", 1))), ["citus.unlinked"]),
        (shown((*ROWS, NodeRow("app", 9, 7, "primary", "lost", 1, synced=False))), ["citus.rows", "citus.unlinked"]),
    ],
)
def test_findings(published, codes):
    present = CurrentStatus(published, 0.0)
    assert [found.code for found in (*citus_findings(present), *citus_notices(present))] == codes


@pytest.mark.parametrize(
    ("health", "silent_s", "codes"),
    [("critical", 0, ["locks.queue"]), ("critical", 9, []), ("degraded", 0, ["locks.queue"]), ("unknown", 0, [])],
)
def test_an_outage_of_the_application_in_a_worker_is_the_coordinators_too(health, silent_s, codes):
    told = {"application_health": health, "application_code": "locks.queue", "application_problem": "w1: 12 wait"}
    published = shown(silent_s=silent_s, **told)
    found = [each for each in cluster_view(published, published.taken_s).problems if each.application]
    assert [(each.code, each.severity, each.message) for each in found] == [
        (code, health, "group 2 (group2): w1: 12 wait") for code in codes
    ]


@pytest.mark.parametrize(
    ("health", "silent_s", "judged"), [("healthy", 0, "healthy"), ("unknown", 0, "unknown"), ("healthy", 9, "unknown")]
)
def test_the_coordinators_application_is_healthy_only_if_that_of_each_worker_is(health, silent_s, judged):
    base = shown()
    links = {
        link.id: LinkSeen(link.card, True, silent_s, groups=(GroupView(number, "", application_health=health),))
        for number, link in linked_groups(base.state).items()
    }
    sampled, seen = replace(base.report, load=Load()), replace(base.observation, linked=Linked(links))
    published = replace(
        base, observation=seen, report=sampled, reports={**base.reports, base.node: ReportSeen(sampled, 0.0)}
    )
    assert judge(CurrentStatus.at(published, published.taken_s), ()).application == judged


def test_a_group_reports_its_two_verdicts_separately():
    base, queue = shown(), Alert("locks.queue", "12 wait", "", critical=True)
    blocked = replace(base, report=replace(base.report, load=Load(alerts=(queue,))))
    before, after = (cluster_view(each, each.taken_s).citus.groups[0] for each in (base, blocked))
    assert (after.health, after.problem) == (before.health, before.problem)
    assert (after.application_health, after.application_code) == ("critical", "locks.queue")


def test_the_health_of_a_silent_group_is_unknown():
    views = (cluster_view(each, each.taken_s).citus.groups[2] for each in (shown(), shown(silent_s=9)))
    assert [(view.health, view.registration) for view in views] == [("healthy", "current"), ("unknown", "unknown")]


def test_the_plugin_of_citus_is_allowed_only_on_servers_that_know_the_parameter():
    key = "output_plugin_libraries"
    assert not any(output_plugins({}, version) for version in (0, 160014, 170010, 180004))
    for version in (160015, 170011, 180006, 190000):
        assert output_plugins({}, version) == {key: "pgoutput, test_decoding, citus"}
    assert output_plugins({key: "citus,wal2json"}, 170011) == {key: "citus, wal2json, pgoutput"}
