"""The usual course of each larger feature. `settle` fails unless all members replicate and no row is lost."""

from dataclasses import replace

import pytest

from appliance.features.sites.rules.admission import SiteSwitchover
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.ha.election import ranking
from appliance.ha.model import requests
from tests.simulation.features.world import World


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr("tests.simulation.features.services.FAILURES", 0)
    with World(0).formed() as world:
        yield world


def do(world, request):
    answer = world.operator.ask(request)
    assert answer.outcome == "accepted", answer
    world.wait(1.0)
    world.settle()


def fail_over(world):
    old = world.checks.writer
    world.active.power_off(old.host, restart=False)
    world.until(lambda: world.checks.writer is not old, "no other member accepts writes")
    world.active.start(old.host.name)
    world.settle()


@pytest.mark.gate("tag")
def test_the_higher_failover_priority_wins_and_zero_never_does(world):
    world.operator.configure({"synchronous_mode_strict": False})
    do(world, requests.Tag("n3", {"failover_priority": 2}))
    do(world, requests.Switchover())
    assert world.active.state.primary == "n3"
    do(world, requests.Tag("n1", {"failover_priority": 0}))
    fail_over(world)
    assert world.active.state.primary == "n2"


def test_nofailover_wins_over_a_priority(world):
    world.operator.configure({"synchronous_mode_strict": False})
    do(world, requests.Tag("n2", {"failover_priority": 2}))
    do(world, requests.Tag("n2", {"nofailover": True}))
    do(world, requests.Switchover())
    assert world.active.state.primary == "n3"


@pytest.mark.gate("reinit")
def test_a_member_that_is_elected_during_its_reinitialization_keeps_its_data_and_its_vote(world, monkeypatch):
    # Among equal candidates another member would win. This one still does when it alone has the newest WAL.
    rank = ranking.rank
    monkeypatch.setattr(
        ranking, "rank", lambda now, vote: rank(replace(now, state=replace(now.state, operations=())), vote)
    )
    site = world.active
    world.until(lambda: [len(each.wanted.members) for each in site.state.sync] == [2], "not all are synchronous")
    if site.leader().host.name == site.state.primary:  # the Raft leader must survive to accept the request
        do(world, requests.Switchover())
    name = min(site.state.sync_now.wanted.members)
    do(world, requests.Tag(name, {"failover_priority": 2}))
    old, incarnation = world.checks.writer, site.state.members[name].incarnation
    site.power_off(old.host, restart=False)
    world.wait(1.2)  # the primary's report is outdated, but no election is open yet
    assert world.operator.ask(requests.Reinit(name)).outcome == "accepted"
    world.until(lambda: site.state.primary == name, f"{name} is not elected")
    site.start(old.host.name)
    world.settle()
    assert [each.phase for each in site.state.operations if each.kind == "reinit"] == ["failed"]
    do(world, requests.Switchover())
    assert site.state.members[name].incarnation == incarnation


@pytest.mark.gate("maintenance", "reinit", "schedule")
def test_maintenance_a_reinitialization_and_scheduled_switchovers(world):
    site = world.active
    old = site.state.primary
    do(world, requests.Maintain(old, on=True))
    new, incarnation = site.state.primary, site.state.members[old].incarnation
    assert new != old
    do(world, requests.Maintain(old, on=False))
    do(world, requests.Reinit(old))
    assert site.state.members[old].incarnation not in {"", incarnation}
    assert world.operator.ask(requests.Reinit(new)).outcome == "refused"

    for delay_s in (3600, 5):
        assert world.operator.ask(requests.Switchover(old, due_unix_s=world.now_s + delay_s)).outcome == "accepted"
    world.wait(1.0)
    assert site.state.primary == new
    world.until(lambda: site.state.primary == old, "the scheduled switchover does not run")
    (later,) = (each.id for each in site.state.operations if each.phase == "scheduled")
    do(world, requests.Cancel(later))
    assert [each.phase for each in site.state.operations if each.id == later] == ["cancelled"]


@pytest.mark.gate("R22", "upgrade")
def test_an_upgraded_standby_takes_over_and_the_kept_member_follows_at_the_finish(world):
    site = world.active
    do(world, UpgradeRequest("start", 15, "n3"))
    assert ([host.directory.major for host in site.hosts.values()], site.hosts["n3"].server) == ([15, 15, 14], None)
    assert "upgrade.unfinished" in [finding.code for finding in site.hosts["n1"].node.findings]
    old = world.checks.writer
    site.power_off(old.host, restart=False)
    world.until(lambda: site.state.primary == "n2", "no other member is elected")
    world.wait(5.0)
    assert world.checks.writer is old, "commits wait, because the kept member is no standby (R7c)"
    site.start(old.host.name)
    world.settle()
    do(world, UpgradeRequest("finish"))
    assert ({host.directory.major for host in site.hosts.values()}, site.state.upgrade) == ({15}, None)


@pytest.mark.gate("R24", "R26")
def test_a_site_switches_over_follows_survives_its_leader_and_is_promoted(world):
    east = world.active
    world.operator.link()
    world.settle()
    west = world.other
    world.operator.insist(lambda: east.state.standby, SiteSwitchover(west.name), east)
    world.until(lambda: world.active is west, "the other site accepts no writes")
    world.settle()
    assert [(site.state.site.term.number, site.state.site.term.owner) for site in world.sites] == [(2, west.name)] * 2

    world.operator.unlink()
    first = east.state.standby_leader
    east.power_off(east.hosts[first], restart=False)
    world.until(lambda: east.state.standby_leader not in {None, "", first}, "there is no new standby leader")
    east.start(first)
    world.operator.migrate()
    world.until(lambda: world.active is east, "the promoted cluster accepts no writes")
    world.settle()
    assert "standby_cluster" not in east.state.config.document
