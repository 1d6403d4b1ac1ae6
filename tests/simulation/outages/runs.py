"""Random runs. A profile names the promise, and the seed draws the cluster and its condition."""

import traceback
from math import inf
from random import Random

from appliance.cluster.records import RestartWish
from appliance.ha.model import requests
from tests.simulation.cluster.world import Result
from tests.simulation.outages import promises
from tests.simulation.outages.server import CLIENTS
from tests.simulation.outages.world import World
from tests.simulation.raft.checks import Violation

NOTICED_S = 7.0
"""A claim rests on probes and reports, so it cannot cover what has only just begun."""
DISKS = (("data",), ("data",), ("wal",), ("data", "wal"), ("data", "state"), ("data", "wal", "state"))
CONDITIONS = ("queue", "queue", "queue", "tight", "dirty", "client", "loss")


def impair(world, random, name, kinds=CONDITIONS):
    host = world.hosts[name]
    match random.choice(kinds):
        case "queue":
            world.queue(name, random.choice(DISKS), random.choice((0.3, 0.8, 1.5, 3, 20, 150)))
        case "tight":
            world.tighten(name, random.choice((50, 80, 150, 150, 300)), random.choice((20, 100, 200)))
        case "dirty":
            world.dirty(name, random.choice((3, 20, 150)))
        case "client":
            world.connect(name, random.choice(sorted(CLIENTS)))
        case "loss":
            world.lose_packets(name, random.choice((0.01, 0.05, 0.2)))
        case "hang":
            host.hangs.add(random.choice(("checkpoint", "shutdown", "archiving")))
            world.tell("fault", f"on {name}, these will hang: {sorted(host.hangs)}")
        case "freeze":
            world.tell("fault", f"PostgreSQL on {name} is suspended")
            host.postgres_stands_until_s = inf


def _can_lose(world, random):
    names = sorted(world.hosts)
    world.checks.accepts_loss = not world.active.state.synchronous
    for _ in range(random.choice((1, 1, 2, 3))):
        impair(world, random, random.choice(names))
    world.wait(NOTICED_S + random.choice((1, 25)) * random.random())
    if random.random() < 0.3:
        restart = requests.Restart(RestartWish((random.choice(names),)))
        world.operator.ask(random.choice((requests.Switchover(), restart)))
        world.wait(1 + 3 * random.random())
    random.shuffle(names)
    if random.random() < 0.7:
        names.sort(key=lambda name: name != world.active.state.primary)
    promises.survives_loss(world, names)


def _idle(world, random):
    for _ in range(random.choice((1, 2, 3))):
        impair(world, random, random.choice(sorted(world.hosts)), ("tight", "tight", "queue", "client"))
    world.wait(3 * random.random())
    slowest_s = max(disk.sync_s for host in world.hosts.values() for disk in host.disks)
    promises.comes_to_rest(world, 40.0 + 2 * slowest_s)


def _max_stop(world, random):
    for _ in range(random.choice((1, 2))):
        impair(world, random, "n1", ("client", "client", "client", "dirty", "hang"))
    if random.random() < 0.3:
        world.queue(random.choice(sorted(world.hosts)), ("data",), random.choice((3, 20)))
    world.wait(NOTICED_S)
    limit_s = random.choice((5.0, 5.0, 10.0))
    in_place = random.random() < 0.25
    if in_place:
        request = requests.Restart(RestartWish(("n1",)), max_stop_s=limit_s)
    else:
        request = requests.Switchover(random.choice(("", "n2")), max_stop_s=limit_s)
    world.count(promises.keeps_max_stop(world, request, excusable=not world.active.state.synchronous))


def _failover(world, random):
    for _ in range(random.choice((1, 2))):
        impair(world, random, "n1", ("queue", "dirty", "client", "client", "hang", "freeze"))
    earlier = random.choice((None, requests.Switchover(), requests.Restart(RestartWish(("n1",)))))
    if earlier is not None:
        world.operator.ask(earlier)
    world.wait(4 * random.random())
    state = world.active.state
    if state.primary == "n1" and state.election is None and state.sync_now.wanted.members:
        promises.fails_over(world, random.choice(sorted(state.sync_now.wanted.members)))


def _packet_loss(world, random):
    world.wait(random.random())
    world.lose_packets(world.raft_leader, 0.2)
    promises.keeps_primary(world, 30.0)


PROFILES = {
    "can-lose": _can_lose,
    "idle": _idle,
    "max-stop": _max_stop,
    "failover": _failover,
    "packet-loss": _packet_loss,
}


class Run:
    def __init__(self, seed, profile, *, full_story=False):
        self._profile = profile
        self._random = Random(f"{profile} {seed}")
        self._world = World(seed, self._random.choice((3, 3, 3, 5)), full_story=full_story)

    def run(self):
        world = self._world
        modes = ("quorum", "quorum", "on") if self._profile == "failover" else ("quorum", "quorum", "on", "off")
        document = {"synchronous_mode": self._random.choice(modes), "synchronous_node_count": world.members // 2}
        violation = None
        try:
            with world.healthy(**document):
                PROFILES[self._profile](world, self._random)
        except Violation as error:
            violation = str(error)
        except Exception:
            violation = f"an exception: {traceback.format_exc()}"
        story = tuple(world.story)
        return Result(
            world.seed, self._profile, str(document), violation, world.now_s, world.digest, world.counts, story
        )
