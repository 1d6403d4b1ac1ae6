"""Operations and faults on one cluster whose work takes from milliseconds to hours, and sometimes hangs."""

import traceback
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf
from unittest.mock import patch

from appliance.cluster.records import RestartWish
from appliance.ha.model import requests
from tests.simulation.cluster import clients
from tests.simulation.cluster.world import Result
from tests.simulation.features import world as features
from tests.simulation.raft.checks import Violation
from tests.simulation.slow.checks import HANG_LIMIT_S, Checks
from tests.simulation.slow.node import Node, lent
from tests.simulation.slow.server import Size

PROFILES = {"busy": (20.0, 3), "large": (180.0, 4), "hangs": (90.0, 4), "huge": (7200.0, 1)}
"""The longest work, and the number of events."""
HANGS = ("checkpoint", "shutdown", "archiving", "recovery", "promotion")
WRITES_PER_S = 4.0
_TINY = Size()


@dataclass(eq=False)
class Host(features.Host):
    size: Size = _TINY
    hangs: set = field(default_factory=set)
    """the next work of each of these kinds hangs until PostgreSQL is killed"""


class World(features.World):
    make_host = Host
    make_node = Node

    def __init__(self, seed, profile="busy", *, full_story=False):
        super().__init__(seed, full_story=full_story)
        self.profile, self.checks = profile, Checks(self)

    @contextmanager
    def formed(self):
        with (
            self._lent(),
            patch.object(features, "Host", self.make_host),
            patch.object(features.Site, "make_node", self.make_node),
            patch.object(clients, "RATE", WRITES_PER_S),
            super().formed(),
        ):
            yield self

    def _lent(self):
        return lent(self)

    def grow(self, size):
        """Give every member this size, with all buffers dirty."""
        self.tell("world", str(size))
        for host in self.hosts.values():
            host.size, host.server.clean_s = size, -inf
        self.counts.clear()
        self.checks.longest_outage_s = 0.0

    def run(self):
        violation, random, (longest_s, events) = None, self._faults, PROFILES[self.profile]
        times = [longest_s * random.choice((1e-4, 0.05, 0.5, 1.0, 1.0)) for _ in range(5)]
        try:
            with self.formed():
                self.grow(Size(times[0], random.choice((0.05, 0.5, 1000.0)), *times[1:]))
                for _ in range(events):
                    self._draw(random, longest_s)
                    self.wait(1 + random.random() * random.choice((1.0, longest_s)))
                    if random.random() < 0.6:
                        self.settle()
                self.settle()
        except Violation as error:
            violation = str(error)
        except Exception:
            violation = f"an exception: {traceback.format_exc()}"
        return Result(self.seed, self.profile, "", violation, self.now_s, self.digest, self.counts, tuple(self.story))

    def _draw(self, random, longest_s):
        host = self.active.faults._host()
        self.checks.disturbed()
        if self.profile == "hangs":
            self.active.faults._host().hangs.add(random.choice(HANGS))
        if random.random() < 0.2:
            self.delay_replay(random.choice(list(self.hosts.values())), min(longest_s, 120.0))
        match random.choice(("switchover", "restart", "rolling", "reboot", "fault", "fault")):
            case "switchover":
                self.operator.ask(requests.Switchover())
            case "restart":
                self.operator.ask(requests.Restart(RestartWish((host.name,))))
            case "rolling":
                self.operator.ask(requests.Restart(RestartWish(rolling=True)))
            case "reboot":
                self.reboot(host)
            case _:
                self._strike(random.choice(("agent", "postgres", "host", "blackout", "isolate")), 9.0)
                self._calm_s = self.now_s + 9.0

    def delay_replay(self, host, seconds):
        """Let replay fall behind for so long. It then catches up at twice the rate of the writes."""
        self.tell("fault", f"slow replay: {host.name}, {seconds} s")
        host.replay_record_s = 4 / WRITES_PER_S
        self.schedule.after(seconds, setattr, host, "replay_record_s", 0.5 / WRITES_PER_S)

    def reboot(self, host):
        self.until(lambda: host.node and host.node.snapshot, f"{host.name} does not start")
        self.tell("operator", f"reboots {host.name}")
        host.node.shut_down(self)
        if host.server is not None:
            raise Violation(f"the node of {host.name} has exited before PostgreSQL")
        self.checks.disturbed()
        self.active.power_off(host)

    def settle(self):
        """Wait until the cluster is healthy, for as long as any work advances."""
        checks = self.checks
        self._calm_s, checks.worked_s = max(self._calm_s, self.now_s), self.now_s
        while problem := self._problem():
            self.require_progress(problem)
            self.wait(0.5)
        checks.verify(checks.writer)

    def require_progress(self, problem):
        servers = (host.server for host in self.hosts.values() if host.server is not None)
        if any(not task.stalled_s for server in servers for task in server.tasks.values() if task.left_s > 1):
            self.checks.worked_s = self.now_s
        if self.now_s > max(self.checks.worked_s, self.checks.disturbed_s) + 2 * HANG_LIMIT_S:
            raise Violation(f"nothing progresses: {problem}")

    def _problem(self):
        state = self.active.state
        has_standby = state.sync_now.wanted.k or "nosync" in self.kinds
        protected = state.sync_now.wanted.asynchronous or (state.settled and has_standby)
        return super()._problem() or ("" if protected else f"synchronous set {state.sync}")
