"""Directed scenarios. Each takes a healthy cluster whose primary is n1, and the duration of its slow work."""

from contextlib import contextmanager

from appliance.cluster.records import Phase, RestartWish
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.ha.model import requests
from tests.simulation.raft.checks import Violation
from tests.simulation.slow.checks import FAILOVER_S
from tests.simulation.slow.server import Size
from tests.simulation.slow.world import World

STEADY = 1000.0
"""As `Size.dirtying`: no checkpoint shortens the next one."""


@contextmanager
def healthy(seed=0):
    with World(seed).formed() as world:
        world.until(lambda: len(world.active.state.sync_now.wanted.members) == 2, "a standby is missing")
        try:
            yield world
        except (AssertionError, Violation) as error:
            error.add_note("\n".join(f"{at_s:9.3f} {source} {text}" for at_s, source, text in list(world.story)[-30:]))
            raise


def perform(world, request):
    answer = world.operator.ask(request)
    assert answer.outcome == "accepted", answer
    complete(world)


def complete(world):
    world.wait(1.0)
    world.settle()
    assert all(each.phase is Phase.DONE for each in world.active.state.operations), world.active.state.operations


def make_asynchronous(world):
    world.operator.configure({"synchronous_mode": "off"})
    world.wait(4.0)


def switchover(world, seconds):
    world.grow(Size(seconds, 0.05))
    perform(world, requests.Switchover())
    assert world.checks.longest_outage_s < 5, "the slow part must come while clients still write"
    assert not world.counts["kill"] + world.counts["rewind"]


def asynchronous_switchover_with_a_long_shutdown(world, seconds):
    make_asynchronous(world)
    world.grow(Size(seconds, STEADY))
    perform(world, requests.Switchover())
    assert world.checks.longest_outage_s < seconds + 8, "commits wait for the new primary's checkpoint"
    assert not world.counts["kill"] + world.counts["rewind"]


def restart(world, seconds):
    world.grow(Size(seconds, STEADY))
    perform(world, requests.Restart(RestartWish(("n1",))))
    assert (world.counts["kill"], world.counts["promotion"], world.counts["unprotected"]) == (0, 0, 0)


def rolling_restart(world, seconds):
    world.grow(Size(seconds, STEADY))
    before = {host.server for host in world.hosts.values()}
    perform(world, requests.Restart(RestartWish(rolling=True)))
    assert not any(server.alive for server in before)
    assert (world.counts["kill"], world.counts["promotion"]) == (0, 1)


def node_shutdown(world, seconds, name="n1"):
    world.grow(Size(seconds, STEADY))
    world.reboot(world.hosts[name])
    complete(world)
    assert not world.counts["kill"] + world.counts["rewind"]


def standby_shutdown(world, seconds):
    node_shutdown(world, seconds, "n2")
    assert world.checks.longest_outage_s < 5


def failover(world, seconds):
    world.grow(Size(seconds, rewind_s=seconds))
    world.hosts["n1"].server.mark_wal()
    world.active.power_off(world.hosts["n1"])
    world.settle()
    assert world.checks.longest_outage_s < FAILOVER_S
    assert (world.counts["rewind"], world.counts["kill"]) == (1, 0)


def slow_promotion(world, seconds):
    world.grow(Size(promotion_s=seconds))
    world.active.power_off(world.hosts["n1"])
    world.settle()
    assert world.checks.longest_outage_s < seconds + FAILOVER_S
    assert not world.counts["unprotected"]


def stall_replication(world):
    world.operator.configure({"synchronous_mode_strict": False})
    for name in ("n2", "n3"):
        world.hosts[name].postgres_stands_until_s = float("inf")
    world.until(lambda: world.active.state.sync_now.wanted.k == 0, "the synchronous set is not emptied")
    world.wait(4.0)


def resume_replication(world):
    for host in world.hosts.values():
        host.postgres_stands_until_s = 0.0


def recovery_of_the_only_copy(world, seconds):
    world.grow(Size(recovery_s=seconds))
    stall_replication(world)
    world.hosts["n1"].server.end()
    resume_replication(world)
    world.settle()
    assert (world.active.state.primary, world.counts["kill"]) == ("n1", 0)


def recovery_of_all_members(world, seconds):
    world.grow(Size(recovery_s=seconds))
    for host in world.hosts.values():
        world.active.power_off(host)
    world.settle()
    assert world.checks.longest_outage_s < seconds + 2 * FAILOVER_S


def failover_after_a_stall(world, seconds, *, checkpointing=False):
    world.grow(Size(max(seconds, 180.0), STEADY))
    primary = world.hosts["n1"].server
    primary._reading_s = lambda: 0.02
    if checkpointing:
        primary.checkpoint()
    stall_replication(world)
    resume_replication(world)
    end = primary.wal.flushed
    world.until(lambda: any(link.flushed >= end for link in primary.links), "no standby catches up")
    world.wait(5.0)
    world.active.power_off(primary.host, restart=False)
    world.until(lambda: world.checks.writer is not primary, "no other member accepts writes")


def failover_after_a_stall_during_a_checkpoint(world, seconds):
    failover_after_a_stall(world, seconds, checkpointing=True)


def reinitialization(world, seconds):
    world.grow(Size(seconds, recovery_s=seconds, clone_s=seconds))
    world.checks.copies_requested = True
    perform(world, requests.Reinit("n2"))
    assert world.counts["clone"] == 1


def restore(world, seconds, dirtying=STEADY):
    world.grow(Size(seconds, dirtying))
    world.checks.copies_requested = True
    world.operator.restore()
    complete(world)
    assert (world.counts["Restored"], world.counts["kill"]) == (1, 0)


def restore_after_restartpoints(world, seconds):
    restore(world, seconds, 0.05)
    assert world.checks.longest_outage_s < FAILOVER_S


def major_upgrade(world, seconds):
    world.grow(Size(seconds, STEADY))
    perform(world, UpgradeRequest("start", 15))
    assert (world.checks.writer.directory.major, world.counts["kill"]) == (15, 0)


def hang(world, work, name="n1"):
    """Let one kind of work hang in a restart, a crash recovery or a failover."""
    host = world.hosts[name]
    server = host.server
    host.hangs.add(work)
    if work == "recovery":
        make_asynchronous(world)
        server.end()
    elif work == "promotion":
        world.operator.ask(requests.Switchover(name))
    else:
        world.operator.ask(requests.Restart(RestartWish((name,))))
    world.wait(1.0)
    world.settle()
    assert not host.hangs
    assert not host.server.hung
