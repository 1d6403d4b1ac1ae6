"""One cluster, and the conditions under which its members keep running but may not be able to do their part."""

from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from math import inf
from random import Random
from unittest.mock import patch

from appliance.cluster.state import FORMAT
from tests.simulation.cluster import clients
from tests.simulation.features.ledger import rows_of
from tests.simulation.outages.disks import MIB, Disk
from tests.simulation.outages.network import Network
from tests.simulation.outages.node import BEGIN_LSN, Node, lent, wall_clock
from tests.simulation.outages.server import CLIENTS
from tests.simulation.slow import checks
from tests.simulation.slow import world as slow
from tests.simulation.slow.server import Size

WRITES_PER_S = 20.0


@dataclass(eq=False)
class Host(slow.Host):
    data_disk: Disk = field(default_factory=Disk)
    wal_disk: Disk = field(default_factory=Disk)
    state_disk: Disk = field(default_factory=Disk)
    redo_lsn: int = BEGIN_LSN
    slots: dict = field(default_factory=dict)
    """the position from which each slot retains WAL"""

    @property
    def disks(self):
        return self.data_disk, self.wal_disk, self.state_disk

    def flush_s(self):
        return super().flush_s() + self.wal_disk.sync_s

    def latency_s(self, peer):
        return super().latency_s(peer) + self.world.network.stall_s(self.name, peer.name, "wal")


class Checks(checks.Checks):
    def __init__(self, world):
        super().__init__(world)
        self.idle = False
        """no client writes"""
        self.accepts_loss = False
        self.actions = Counter()

    def verify(self, server):
        if self.accepts_loss:
            self._keep(rows_of(server.wal))
        super().verify(server)

    def killed(self, server, rule):
        """Leave the judgment to the promises: an operator who asks for a failover accepts a kill."""
        self.world.count("kill")

    def checkpoints(self, server, seconds):
        """Leave useless checkpoints to the promise that an idle cluster stops acting."""


class World(slow.World):
    make_host = Host
    make_node = Node

    def __init__(self, seed, members=3, *, kinds=(), full_story=False):
        super().__init__(seed, full_story=full_story)
        self.members = len(kinds) or members
        self.kinds = kinds
        self.format = FORMAT
        self.checks = Checks(self)
        self.network = Network(self.schedule, Random(f"network {seed}"), self.network.settings, self.tell)

    def _lent(self):
        return lent(self)

    @contextmanager
    def healthy(self, **document):
        """Yield a settled cluster whose primary is n1, and whose Raft leader is another member."""
        with self.formed(), patch.object(clients, "RATE", WRITES_PER_S), wall_clock(self):
            standbys = sum(host.kind in {"data", "learner"} for host in self.hosts.values()) - 1
            self.until(lambda: len(self.active.state.sync_now.wanted.members) == standbys, "no standbys")
            if document:
                self.operator.configure(document)
                self.wait(4.0)
            if "learner" not in self.kinds:
                self.until(lambda: self.raft_leader not in {"", "n1"}, "the primary keeps the Raft leadership")
            self.settle()
            self.checks.longest_outage_s = 0.0
            yield self

    @property
    def raft_leader(self):
        leader = self.active.leader()
        return leader.name if leader is not None else ""

    def queue(self, name, directories, sync_s):
        """Put some of the directories "data", "wal" and "state" on one disk, on which each sync waits."""
        self.tell("fault", f"the disk for {' and '.join(directories)} of {name} takes {sync_s} s for a sync")
        host = self.hosts[name]
        disk = getattr(host, f"{directories[0]}_disk")
        disk.sync_s = sync_s
        for directory in directories:
            setattr(host, f"{directory}_disk", disk)

    def tighten(self, name, free_mib, wal_mib):
        """Give the member one disk of 700 MiB, and all members this much WAL since their last checkpoint."""
        self.tell("fault", f"{name} has {free_mib} MiB free, and {wal_mib} MiB of WAL since the checkpoint")
        host = self.hosts[name]
        host.wal_disk = host.data_disk
        host.data_disk.total_bytes = 700 * MIB
        host.data_disk.free_bytes = free_mib * MIB
        for each in self.hosts.values():
            each.redo_lsn = BEGIN_LSN - wal_mib * MIB
            each.slots = dict.fromkeys(each.slots, each.redo_lsn)

    def dirty(self, name, checkpoint_s):
        self.tell("fault", f"a checkpoint of {name} takes {checkpoint_s} s")
        self.hosts[name].size = Size(checkpoint_s, 0.05)
        self.hosts[name].server.clean_s = -inf

    def connect(self, name, kind):
        self.tell("fault", f"a client of {name} is {kind}, and ignores interrupts")
        server = self.hosts[name].server
        server.clients = sorted({*server.clients, CLIENTS[kind]})

    def lose_packets(self, name, share):
        self.tell("fault", f"{name} loses {share:.0%} of its packets")
        self.network.loss[name] = share
