"""The probe of a simulated host: its child process is simulated, what is made of its words is the real client's."""

from pathlib import Path

from appliance.ha.model.disk.free_space import floor_bytes
from appliance.node.instance.probe_client import ProbeClient
from appliance.node.probe import EVERY_S

TOTAL_BYTES = 100 << 30


class Probe(ProbeClient):
    """Lives as long as its node process."""

    def __init__(self, world, host):
        super().__init__(Path(), Path())
        self._world, self._host = world, host
        self._alive, self._said = True, []
        self._try("data")
        self._try("door")

    def close(self):
        self._alive = False

    def _receive(self, now_s):
        if self._host.own_state_disk:
            self._say("state", ended=True, free=TOTAL_BYTES, total=TOTAL_BYTES)
        said, self._said = self._said, []
        if said:
            self._heard_s = now_s
        for place, fields in said:
            self._places[place].receive(fields)

    def _supervise(self, now_s):
        """It is there from the beginning, and ends with the node process."""

    def _waits(self, place):
        return True

    # -- the child process -------------------------------------------------------------------------------

    def _try(self, place):
        if self._alive:
            self._say(place, thread=1)
            self._end_try(place, self._host.server)

    def _end_try(self, place, server):
        """A write hangs with its disk, whatever becomes of PostgreSQL; a connection ends with the postmaster."""
        host = self._host
        until_s = host.disk_stands_until_s if place == "data" else host.postgres_stands_until_s
        held = server is not None and (place == "data" or server.alive)
        if held and until_s > self._world.now_s:
            self._world.at_latest(until_s, self._end_try, place, server)
            return
        room = {"free": int(host.free_floors * floor_bytes(TOTAL_BYTES)), "total": TOTAL_BYTES}
        self._say(place, ended=True, **(room if place == "data" else {}))
        self._world.schedule.after(EVERY_S, self._try, place)

    def _say(self, place, **fields):
        self._said.append((place, {"at": self._host.clock(), **fields}))
