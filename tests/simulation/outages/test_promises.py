"""No outage lasts longer than promised, and each promise is broken without the rules behind it.

A seed that fails is shown by `./dev simulate --cluster --profile PROFILE --trace SEED`.
"""

from math import inf

import pytest

from appliance.cluster.records import Phase, RestartWish
from appliance.ha.admission import primary_change
from appliance.ha.agent import busy_disk, stop
from appliance.ha.election import eligibility, ranking, sync_selection
from appliance.ha.leader import failover, switchover
from appliance.ha.model import requests
from appliance.ha.model.actions import Checkpoint
from appliance.ha.slots import physical
from appliance.ha.slots.actions import DropSlots
from appliance.node.instance.watches import activity
from appliance.node.leader import packet_loss
from appliance.status import fault_tolerance
from tests.model.clauses import constant, everywhere, together
from tests.simulation.cluster import effects
from tests.simulation.cluster.scenarios import delay_wal
from tests.simulation.cluster.world import lines
from tests.simulation.outages import promises
from tests.simulation.outages.runs import NOTICED_S, PROFILES, Run
from tests.simulation.outages.world import World
from tests.simulation.raft.checks import Violation


def busy_data_disk_on_a_standby(world):
    world.operator.configure({"synchronous_mode_strict": False})
    world.queue("n2", ("data",), 150)
    world.wait(NOTICED_S)
    world.until(lambda: promises.claimed(world), "status never counts on the other standby")
    assert promises.survives_loss(world, ["n1"]) == 1


def busy_data_disk_on_the_primary(world):
    world.operator.configure({"synchronous_mode": "on"})
    world.wait(4.0)
    world.queue("n1", ("data",), 150)
    world.wait(NOTICED_S)
    assert promises.survives_loss(world, sorted(world.active.state.sync_now.wanted.members)) == 1


def busy_journal_on_a_standby(world):
    world.operator.configure({"synchronous_mode_strict": False})  # strict commits would need that standby anyway
    world.queue("n3" if world.raft_leader == "n2" else "n2", ("data", "state"), 1.5)
    world.wait(NOTICED_S + 4.0)
    assert promises.survives_loss(world, ["n1"]) == 0


def tight_disk_on_an_idle_standby(world):
    world.tighten("n2", free_mib=150, wal_mib=100)
    promises.comes_to_rest(world, limit_s=12.0, calm_s=6.0)


def client_in_a_switchover(world, kind="writing"):
    world.connect("n1", kind)
    assert promises.keeps_max_stop(world, requests.Switchover(max_stop_s=5.0), excusable=False) == "kept"


def computing_client_in_a_switchover(world):
    client_in_a_switchover(world, "computing")


def sleeping_client_in_a_restart(world):
    world.connect("n1", "sleeping")
    request = requests.Restart(RestartWish(("n1",)), max_stop_s=5.0)
    assert promises.keeps_max_stop(world, request, excusable=False) == "kept"


def consumer_in_a_switchover(world):
    client_in_a_switchover(world, "consuming")
    assert not world.counts["kill"]
    assert world.active.state.operations[-1].phase is Phase.DONE


def hung_shutdown_without_a_synchronous_standby(world):
    world.operator.configure({"synchronous_mode": "off"})
    world.wait(4.0)
    world.hosts["n1"].hangs.add("shutdown")
    assert promises.keeps_max_stop(world, requests.Switchover(max_stop_s=5.0), excusable=True) == "reported"


def failover_during_a_slow_switchover(world):
    world.dirty("n1", 150)
    assert world.operator.ask(requests.Switchover("n3")).outcome == "accepted"
    world.wait(1.0)
    promises.fails_over(world, "n2")
    assert world.active.state.primary == "n2"


def failover_to_a_standby_that_falls_behind(world):
    """The primary's node cannot log the request, so PostgreSQL accepts writes until the standbys vote."""
    world.queue("n1", ("state",), 150)
    delay_wal(world, world.hosts["n2"])
    world.wait(0.5)
    promises.fails_over(world, "n2")
    assert world.checks.longest_outage_s < ranking.TARGET_WAIT_S, "the election waits for a target that cannot win"


def packet_loss_on_the_raft_leader(world):
    lossy = world.raft_leader
    world.lose_packets(lossy, 0.2)
    promises.keeps_primary(world, 8.0)
    assert world.raft_leader != lossy


def slow(*values):
    return pytest.param(*values, marks=(pytest.mark.slow, pytest.mark.timeout(600)))


@pytest.mark.parametrize(
    "scenario",
    [
        busy_data_disk_on_a_standby,
        busy_data_disk_on_the_primary,
        busy_journal_on_a_standby,
        tight_disk_on_an_idle_standby,
        client_in_a_switchover,
        slow(computing_client_in_a_switchover),
        sleeping_client_in_a_restart,
        consumer_in_a_switchover,
        slow(hung_shutdown_without_a_synchronous_standby),
        failover_during_a_slow_switchover,
        failover_to_a_standby_that_falls_behind,
        packet_loss_on_the_raft_leader,
    ],
)
def test_a_promise_is_kept(scenario):
    with World(0).healthy() as world:
        scenario(world)


@pytest.mark.parametrize(("profile", "seed"), [slow(profile, seed) for profile in PROFILES for seed in range(8)])
def test_promises_are_kept_under_random_conditions(profile, seed):
    result = Run(seed, profile).run()
    assert result.violation is None, "\n".join(list(lines(result))[-60:])


# Each defect restores the behavior of release 0.4.0.
DEFECTS = {
    busy_data_disk_on_a_standby: (
        together(
            everywhere("why_slow", constant(""), sync_selection, ranking, fault_tolerance),
            everywhere("_can_write_aside", constant(False), busy_disk),
        ),
        "can be lost, but writes have not resumed",
    ),
    busy_data_disk_on_the_primary: (everywhere("_can_write_aside", constant(False), busy_disk), "have not resumed"),
    busy_journal_on_a_standby: (everywhere("has_slow_journal", constant(False), fault_tolerance), "have not resumed"),
    tight_disk_on_an_idle_standby: (
        together(
            everywhere("_release", lambda _: lambda _seen, names: (DropSlots(names), Checkpoint()), physical),
            everywhere("REPEATS", lambda _: inf, effects),  # that invariant would end the run before the promise does
        ),
        "keeps acting.*DropSlots on n2",
    ),
    client_in_a_switchover: (
        together(everywhere("stop_limit", constant(None), stop), everywhere("_clients", constant(()), activity)),
        "longer than --max-stop",
    ),
    hung_shutdown_without_a_synchronous_standby: (
        everywhere("overrun_warning", constant(""), switchover),
        "does not say so",
    ),
    failover_during_a_slow_switchover: (
        everywhere("replaced_by_failover", constant(None), primary_change, eligibility),
        "the failover is refused",
    ),
    failover_to_a_standby_that_falls_behind: (
        everywhere("_is_outvoted", constant(False), failover),
        "cannot win|have not resumed",
    ),
}


@pytest.mark.parametrize("scenario", [slow(each) for each in DEFECTS])
def test_a_defect_breaks_its_promise(scenario, monkeypatch):
    introduce, symptom = DEFECTS[scenario]
    with World(0).healthy() as world:
        introduce(monkeypatch)
        with pytest.raises((AssertionError, Violation), match=symptom):
            scenario(world)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_raft_leader_that_ignores_its_packet_loss_stops_the_primary(monkeypatch):
    monkeypatch.setattr(packet_loss, "LEAST_PACKETS", inf)
    assert any("the healthy primary" in (Run(seed, "packet-loss").run().violation or "") for seed in range(20))
