"""Operations of different features in sequence, on one or two sites, with faults in between.

A run fails if a rule raises, if writes do not resume once the faults have ended, or if the ledger misses a row.
"""

import traceback
from collections import Counter, deque
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from types import SimpleNamespace

from appliance.cluster.state import FORMAT, OLDEST_FORMAT, ClusterState
from tests.simulation.cluster import world as core
from tests.simulation.cluster.clients import Clients
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.node import Clock, member_of
from tests.simulation.cluster.profiles import Profile
from tests.simulation.features.ledger import Ledger
from tests.simulation.features.node import Node, lent
from tests.simulation.features.requests import NO_BACKUPS, Operator
from tests.simulation.raft.checks import Violation
from tests.simulation.raft.network import Network
from tests.simulation.raft.schedule import Schedule

PROFILE = Profile("features", document={"synchronous_mode": "quorum"})
FAULTS = ("agent", "agent within", "postgres", "host", "blackout", "freeze agent", "isolate", "cut", "disk", "sites")
STEPS = 12
LIMIT_S = 150.0
"""Covers the longest fault and the timeout of an upgrade's phase."""


@dataclass(eq=False)
class Host(core.Host):
    record: object = None
    upgraded: object = None
    """the record and the new data directory of a major upgrade"""
    staged: dict = field(default_factory=dict)
    """restored data directories by ID"""


class Members(dict):
    """A site's hosts. A standby leader also looks up those of the other site."""

    def __init__(self, everywhere):
        self._everywhere = everywhere

    def __missing__(self, name):
        return self._everywhere[name]


class Site(core.World):
    make_node, profile, outside = Node, PROFILE, SimpleNamespace(kinds={})

    def __init__(self, world, first):
        for shared in ("schedule", "clock", "network", "checks", "random", "count", "counts", "tell"):
            setattr(self, shared, getattr(world, shared))
        self.name, self.slots, self._number, self._newest = f"site{first}", frozenset(), 0, (0, ClusterState())
        self.bundles, self.targets, self._off = {}, {}, False
        addresses = {f"n{number}": member_of(f"n{number}").raft for number in range(first, first + world.members)}
        self.hosts, self.faults = Members(world.hosts), Faults(self, self.fork_random())
        for name in addresses:
            self.hosts[name] = world.hosts[name] = Host(self, name, addresses, self.fork_random(), format=world.format)
        for name, kind in zip(addresses, world.kinds, strict=False):
            self.hosts[name].kind = kind

    @property
    def state(self):
        views = (host.node.replica.view() for host in self.hosts.values() if host.node is not None)
        self._newest = max((self._newest, *((view.index, view.state) for view in views)), key=lambda pair: pair[0])
        return self._newest[1]

    def start(self, name):
        if not self._off:
            super().start(name)

    def switch_on(self):
        self._off = False
        for name in self.hosts:
            self.start(name)

    def shut_off(self):
        self._off = True
        for host in self.hosts.values():
            self.power_off(host, restart=False)

    def problem(self):
        state = self.state
        if state.under_way or state.pause or (state.site and (state.site.handover or state.site.waits)):
            return f"{self.name} is busy: {state.under_way or state.pause or state.site}"
        for name, host in self.hosts.items():
            works = host.kind == "witness"
            works = works or (
                host.server is not None and (host.server.receiver or (host.server.writable and name == state.primary))
            )
            if host.node is None or not (works or (state.upgrade and state.upgrade.kept == name)):
                report = host.node and host.node.loop.reports.latest
                return f"{name} does not stream: {report and report.doing}"
        return ""


class World:
    now_s, count, tell = core.World.now_s, core.World.count, core.World.tell
    members = 3
    """of each site"""
    kinds = ()
    """of these members, as in `profiles.SHAPES`"""

    def __init__(self, seed, *, full_story=False):
        self.seed, self.format, self.random = (
            seed,
            OLDEST_FORMAT if seed % 5 == 4 else FORMAT,
            Random(f"features {seed}"),
        )
        self.schedule, self.clock, self.checks = Schedule(), Clock(), Ledger(self)
        self.counts, self.digest, self.story = Counter(), 0, deque(maxlen=None if full_story else core.STORY_LINES)
        self.network = Network(self.schedule, Random(f"network {seed}"), PROFILE.net, self.tell)
        self.hosts, self.sites, self.operator = {}, [], Operator(self, Random(f"operator {seed}"))
        self._faults, self._calm_s = Random(f"faults {seed}"), 0.0

    @property
    def active(self):
        """The site that has acknowledged the last write."""
        return self.sites[0] if self.checks.writer is None else self.checks.writer.world

    @property
    def other(self):
        return next((site for site in self.sites if site is not self.active), None)

    @contextmanager
    def formed(self):
        with lent(self):
            document = {"postgresql": NO_BACKUPS["postgresql"]}
            if self.kinds:  # with two data members, the operator has to choose
                document["synchronous_mode_strict"] = False
            self.operator.bootstrap(self.add_site(), document=document)
            Clients(self, Random(f"clients {self.seed}")).begin()
            self.settle()
            yield self

    def run(self):
        violation, random = None, self._faults
        fault_share = random.choice((0.3, 0.55))
        try:
            with self.formed():
                for _ in range(STEPS):
                    while random.random() < fault_share:
                        delay_s, long_s = (
                            random.choice((0.3, 3.0, 6.0)) * random.random(),
                            random.choice((0.5, 3.0, 9.0)),
                        )
                        self.schedule.after(delay_s, self._strike, random.choice(FAULTS), long_s)
                        self._calm_s = max(self._calm_s, self.now_s + delay_s + long_s)
                    self.operator.draw()
                    self.wait(2 * random.random())
                    if random.random() < 0.6:
                        self.settle()
                self.settle()
        except Violation as error:
            violation = str(error)
        except Exception:
            violation = f"an exception: {traceback.format_exc()}"
        return core.Result(
            self.seed, PROFILE.name, "", violation, self.now_s, self.digest, self.counts, tuple(self.story)
        )

    def _strike(self, kind, long_s):
        site = self._faults.choice(self.sites)
        host = site.faults._host()
        self.tell("fault", f"{kind}: {host.name}, {long_s} s")
        self.count(f"fault {kind}")
        if kind != "sites":
            site.faults._kinds[kind](host, long_s)
            return
        for one, other in ((a, b) for a in self.hosts.values() for b in self.hosts.values() if a.world is not b.world):
            site.faults._cut_pair(one.name, other.name, long_s)

    def add_site(self):
        self.sites.append(site := Site(self, len(self.hosts) + 1))
        site.switch_on()
        self.until(
            lambda: (len(site.state.members), site.state.format) == (self.members, self.format), "no cluster forms"
        )
        return site

    def wait(self, seconds):
        host = self.clock.host
        self.schedule.run(self.now_s + seconds)
        self.clock.host = host

    def until(self, holds, problem):
        core.World._until(self, lambda: "" if holds() else problem, LIMIT_S)

    def settle(self):
        """Wait until the faults and the operations have ended, writes have resumed and all members replicate."""
        self._calm_s = max(self._calm_s, self.now_s)
        core.World._until(self, self._problem, LIMIT_S)
        self.checks.verify(self.checks.writer)

    def _problem(self):
        if self.checks.acknowledged_s <= max(self._calm_s, self.now_s - 0.5) or not self.checks.writer.writable:
            plans = [site.leader() and site.leader().host.node.coordinator._said for site in self.sites]
            return f"no write is acknowledged: {plans}"
        return next(filter(None, (site.problem() for site in self.sites)), "")
