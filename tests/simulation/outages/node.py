"""A simulated node that polls at its real pace, waits for its data disk, and records each of its actions."""

from contextlib import contextmanager
from unittest.mock import patch

from appliance.node.agent import loop
from appliance.node.instance import probe_client
from tests.simulation.cluster import node as core
from tests.simulation.cluster import wal
from tests.simulation.features import node as features
from tests.simulation.outages.disks import Probe, QueuedWrite
from tests.simulation.outages.server import Server
from tests.simulation.slow import node as slow

BEGIN_LSN = 1 << 30
"""Leaves room for a checkpoint that lies far behind the first simulated record."""


@contextmanager
def lent(world):
    pace = {name: getattr(loop, name) for name in ("BUSY_LOOK_S", "PROMOTION_LOOK_S")}
    with (
        slow.lent(world),
        patch.multiple(loop, **pace),
        patch.multiple(core, Server=Server, Probe=Probe),
        patch.object(probe_client, "QueuedWrite", QueuedWrite),
        patch.object(wal, "BEGIN_LSN", BEGIN_LSN),
    ):
        yield


class Local(features.Local):
    def create_slot(self, name):
        """A new slot retains the WAL since the last checkpoint (ReplicationSlotReserveWal)."""
        self.host.slots[name] = self.host.redo_lsn

    def drop_slot(self, name):
        del self.host.slots[name]

    def advance_slots(self, targets):
        self.host.slots.update(targets)


class Node(slow.Node):
    make_local = Local

    def __init__(self, world, host):
        super().__init__(world, host)
        executor = self.loop._executor
        perform = executor._perform

        def recorded(action, *arguments):
            world.checks.actions[f"{type(action).__name__} on {host.name}"] += 1
            return perform(action, *arguments)

        executor._perform = recorded

    def _log(self, event, rule, because):
        self.world.checks.actions[f"{rule} on {self.host.name}"] += 1
        super()._log(event, rule, because)
