"""A simulated PostgreSQL that waits for its disks and its clients, and whose slots retain WAL."""

from appliance.cluster.lsn import format_lsn
from appliance.frozen import replace
from appliance.postgres.util.process_io import ProcessIo
from tests.simulation.cluster.wal import lsn_of
from tests.simulation.outages.disks import MIB
from tests.simulation.slow import server as slow

CLIENTS = {
    "writing": "app shop 10.0.1.1(40001) COPY",
    "computing": "app shop 10.0.1.1(40002) SELECT",
    "sleeping": "app shop 10.0.1.1(40003) CALL",
    "consuming": "walsender feed shop 10.0.1.1(40004) START_REPLICATION",
}
"""The titles of processes that ignore interrupts. The logical walsender is blocked on a consumer that does not read."""


class Server(slow.Server):
    def begin(self):
        self.clients = []
        """the titles of those that run; the shutdown checkpoint waits for all of them"""
        self._consumer_signalled = False
        super().begin()

    def terminate(self, process):
        """After the first SIGTERM, a walsender waits until its consumer takes the error message."""
        if process == CLIENTS["consuming"] and process in self.clients:
            if self._consumer_signalled:
                self.clients.remove(process)
            self._consumer_signalled = True
        elif link := self._senders().get(process):
            self.end_senders(pid=link.pid)

    def waits_to_send(self, process):
        link = self._senders().get(process)
        return link is None or link.sent < self.sendable

    def _senders(self):
        return {f"walsender {link.user} {link.target.host.name}({link.pid})": link for link in self.links}

    def title(self, process):
        link = self._senders().get(process)
        return super().title(f"{process} streaming {format_lsn(lsn_of(link.sent))}" if link else process)

    def write(self, commit):
        if not self.world.checks.idle:
            super().write(commit)

    def processes(self):
        return [*super().processes(), *self._senders(), *self.clients]

    def process_io(self, process):
        if process == CLIENTS["writing"]:
            return ProcessIo(0, int(self.age_s * MIB), "R", 0, "", 0)
        if process == CLIENTS["computing"]:
            return ProcessIo(0, 0, "R", 0, "", 0)
        if process == CLIENTS["sleeping"]:
            return ProcessIo(0, 0, "S", 0, "hrtimer_nanosleep", 0)
        return super().process_io(process)

    def _write_buffers(self, seconds):
        if self.clients:
            self._later(slow.TICK_S, self._write_buffers, seconds)
        else:
            super()._write_buffers(seconds)

    def _work(self, process, name, seconds, then):
        """Add the syncs: all work but archiving updates the control file and writes to pg_wal."""
        sync_s = 0.0 if name == "archiving" else max(self.host.data_disk.sync_s, self.host.wal_disk.sync_s)
        super()._work(process, name, seconds + sync_s, then)

    def _checkpointed(self, timeline):
        """A restartpoint can go only as far as the primary's last checkpoint."""
        source = self.receiver.source if self.receiver is not None else self
        self.host.redo_lsn = max(self.host.redo_lsn, source.host.redo_lsn) if self.standby else self.wal.end_lsn
        super()._checkpointed(timeline)

    def status(self):
        status = super().status()
        return status and replace(status, redo_lsn=self.host.redo_lsn)

    def _slots(self):
        slots = self.host.slots
        slots.update({link.slot: lsn_of(self.wal.flushed) for link in self.links if link.slot in slots})
        return slots
