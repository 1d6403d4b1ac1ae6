"""Disks that queue or are nearly full, and a probe that writes to them. The real client judges what it reports."""

from dataclasses import dataclass

from appliance.node.instance.watches import disk as watch
from appliance.node.probe import EVERY_S
from tests.simulation.cluster import probe as core

MIB = 1 << 20
BUSY_BYTES_PER_S = MIB


@dataclass(eq=False)
class Disk:
    sync_s: float = 0.0
    """how long a sync waits behind other writes, which the device completes at BUSY_BYTES_PER_S"""
    free_bytes: int = core.TOTAL_BYTES // 2
    total_bytes: int = core.TOTAL_BYTES


class QueuedWrite(watch.QueuedWrite):
    def observe(self, device, now_s):
        """Read the counters of a simulated device, whose `Disk` serves as its number."""
        if device and device.sync_s:
            self.add(int(now_s * BUSY_BYTES_PER_S), int(device.sync_s * BUSY_BYTES_PER_S), now_s)


class Probe(core.Probe):
    def __init__(self, world, host):
        super().__init__(world, host)
        self._try("wal")
        self._try("state")

    def poll(self, patience_s):
        self.flushed_lsn = self._host.directory.wal.flushed
        return super().poll(patience_s)

    def _try(self, place):
        if place == "door":
            super()._try(place)
        elif place == "state" and self._host.state_disk is self._host.data_disk:
            self._say(place, ended=True)
        elif self._alive:
            disk = getattr(self._host, f"{place}_disk")
            self._say(place, thread=1, device=disk)
            self._world.schedule.after(disk.sync_s, self._synced, place, disk)

    def _synced(self, place, disk):
        self._say(place, ended=True, free=disk.free_bytes, total=disk.total_bytes)
        self._world.schedule.after(EVERY_S, self._try, place)
