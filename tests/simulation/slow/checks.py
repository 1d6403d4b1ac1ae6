"""The invariants on slow work. They judge what the simulated processes do, not what a node reports about them."""

from collections import Counter
from math import inf

from appliance.cluster.commands import ChangeSync
from appliance.ha.model.disk.directory_kind import DirectoryKind
from tests.simulation.features.ledger import Ledger
from tests.simulation.raft.checks import Violation

FAILOVER_S = 15.0
HANG_LIMIT_S = 150.0
REPEATS = 3


class Checks(Ledger):
    """The ledger adds that no acknowledged row is lost."""

    def __init__(self, world):
        super().__init__(world)
        self.worked_s = self.disturbed_s = 0.0
        """when any work last advanced, and when the last fault or request came"""
        self.longest_outage_s = 0.0
        self.copies_requested = False
        self._remedies, self._killed, self._checkpoints = Counter(), set(), {}

    def disturbed(self):
        self.disturbed_s = self.world.now_s
        self._remedies.clear()
        self._checkpoints.clear()

    def judge(self, state, command):
        if isinstance(command, ChangeSync) and not command.wanted.k:
            self.world.count("unprotected")
        return super().judge(state, command)

    def acknowledged(self, server, commit):
        self.longest_outage_s = max(self.longest_outage_s, self.world.now_s - self.acknowledged_s)
        super().acknowledged(server, commit)

    def promoted(self, server, timeline):
        self.remedy(server.host, "promotion")

    def killed(self, server, rule):
        """Outside fencing, work that progresses is killed only if writes then return before it would have ended."""
        if server in self._killed or rule.startswith("fence_"):
            return
        self._killed.add(server)
        self.remedy(server.host, "kill")
        tasks, now_s = server.tasks.values(), self.world.now_s
        if not tasks or any(task.stalled_s for task in tasks):
            return
        task = max(tasks, key=lambda task: task.left_s)
        problem = f"{rule} kills the {task.name} of {server.host.name}, which progresses"
        if self.writer.writable and self.acknowledged_s > now_s - 1:
            raise Violation(f"{problem}, while clients write")
        limit_s = task.left_s + server.host.size.promotion_s + FAILOVER_S
        self.world.schedule.after(limit_s, self._writes_returned, now_s, problem)

    def _writes_returned(self, killed_s, problem):
        if max(self.acknowledged_s, self.disturbed_s) <= killed_s:
            raise Violation(f"{problem}, and writes return no sooner")

    def stalls(self, server, task):
        """Work that hangs is ended, unless the server still serves."""
        serves = task.name == "checkpoint" and not server.stopping
        if serves:
            task.stalled_s = min(task.stalled_s, 1.0)
        if min(task.stalled_s, self.world.now_s - self.disturbed_s) > HANG_LIMIT_S:
            raise Violation(f"the {task.name} of {server.host.name} hangs, and is not ended")

    def copies(self, host):
        directory = host.directory
        if directory.kind is DirectoryKind.CLUSTER and not directory.torn and not self.copies_requested:
            raise Violation(f"{host.name} is copied, although a rewind would do")

    def remedy(self, host, name):
        self.world.count(name)
        self._remedies[host, name] += 1
        if self._remedies[host, name] > REPEATS:
            raise Violation(f"the {name} of {host.name} repeats without effect")

    def checkpoints(self, server, seconds):
        """A checkpoint has no effect if it follows another at once and is no shorter."""
        end_s, last_s = self._checkpoints.get(server, (-inf, inf))
        self._checkpoints[server] = self.world.now_s + seconds, seconds
        if self.world.now_s < end_s + 1 and seconds >= last_s:
            self.remedy(server.host, "checkpoint")
