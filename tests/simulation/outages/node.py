"""A simulated node that polls at its real pace, waits for its disks, and records each of its actions."""

from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from unittest.mock import patch

from appliance.node.agent import executor, pace
from appliance.node.instance import probe_client
from appliance.node.instance.watches import activity, shutdown_senders
from appliance.node.leader import coordinator, request_handler
from tests.simulation.cluster import node as core
from tests.simulation.cluster import replica, wal
from tests.simulation.features import node as features
from tests.simulation.outages.disks import Probe, QueuedWrite
from tests.simulation.outages.server import Server
from tests.simulation.slow import node as slow

BEGIN_LSN = 1 << 30
"""Leaves room for a checkpoint that lies far behind the first simulated record."""


@contextmanager
def lent(world):
    def waits_to_send(process):
        return world.clock.host.server.waits_to_send(process)

    intervals = {name: getattr(pace, name) for name in ("BUSY_LOOK_S", "PROMOTION_LOOK_S")}
    with (
        slow.lent(world),
        patch.multiple(pace, **intervals),
        patch.multiple(core, Server=Server, Probe=Probe, NotesOnDisk=Notes, Replica=Replica),
        patch.multiple(
            shutdown_senders,
            process_io=activity.process_io,
            waits_to_send=waits_to_send,
        ),
        patch.object(probe_client, "QueuedWrite", QueuedWrite),
        patch.object(wal, "BEGIN_LSN", BEGIN_LSN),
    ):
        yield


@contextmanager
def wall_clock(world):
    """Put the simulated time into the log, from which an operation learns how long it has stopped writes."""

    def wall_time(ago_s=0.0):
        moment = datetime.fromtimestamp(world.now_s - ago_s, UTC)
        return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")

    with (
        patch.object(coordinator, "wall_time", wall_time),
        patch.object(executor, "wall_time", wall_time),
        patch.object(request_handler, "wall_time", wall_time),
    ):
        yield


class Blocked(BaseException):
    """The control loop waits for a sync. Its iteration is repeated when the disk has answered."""


class Notes(core.NotesOnDisk):
    def write(self, notes):
        if notes != self.value:
            self._host.node.sync(self._host.state_disk)
        super().write(notes)


class Replica(replica.Replica):
    def _step(self):
        """Send nothing until a change of the journal is on the disk."""
        before = self._engine.facts
        wait_s = super()._step()
        after = self._engine.facts
        if (before.term, before.last_index) != (after.term, after.last_index):
            self.host.journal_stands_until_s = self.world.now_s + self.host.state_disk.sync_s
        return wait_s


class Local(features.Local):
    def apply_settings(self, state, policy, source):
        if self.conf(state, source) != self.host.directory.conf:
            self.host.node.sync(self.host.data_disk)
        super().apply_settings(state, policy, source)

    def end_sessions(self, pids):
        for pid in pids:
            self._server()._run(self._server().terminate, (pid,))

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
        self._blocked_s = self._synced_s = 0.0
        self._synced = set()
        perform = self.loop.executor._perform

        def recorded(action, *arguments):
            world.checks.actions[f"{type(action).__name__} on {host.name}"] += 1
            return perform(action, *arguments)

        self.loop.executor._perform = recorded

    def sync(self, disk):
        if disk.sync_s and disk not in self._synced:
            self._synced.add(disk)
            self._blocked_s = self.world.now_s
            self._synced_s = self.world.now_s + disk.sync_s
            self.world.tell(self.host.name, f"the control loop waits {disk.sync_s} s for a sync")
            raise Blocked

    def _iterate(self):
        if self.world.now_s >= self._synced_s:
            with suppress(Blocked):
                pause_s = super()._iterate()
                self._synced.clear()
                return pause_s
        # As in Renewer.while_blocked, a primary renews its lease for one ttl while it waits.
        policy, report = self.loop.snapshots.round.policy, self.loop.snapshots.round.report
        if report.renew_epoch and not report.in_recovery and self.world.now_s < self._blocked_s + policy.ttl_s:
            self.loop.renewer.keep_lease()
        return pace.BUSY_LOOK_S

    def _log(self, event, rule, because):
        self.world.checks.actions[f"{rule} on {self.host.name}"] += 1
        super()._log(event, rule, because)
