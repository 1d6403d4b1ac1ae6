"""A simulated node around a slow PostgreSQL. The real watches read its processes, and the real shutdown ends it."""

from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from appliance.frozen import replace
from appliance.node import shutdown
from appliance.node.agent import pace
from appliance.node.instance.watches import activity, lag
from tests.simulation.cluster import node as core
from tests.simulation.features import node as features
from tests.simulation.features.remote import done
from tests.simulation.features.requests import Waiting
from tests.simulation.slow.server import BYTES_PER_S, TICK_S, Server


@contextmanager
def lent(world):
    """Replace /proc, in which a process's name serves as its pid, and the shutdown's clock."""

    def children(_):
        return world.clock.host.server.processes()

    def title(name):
        return world.clock.host.server.title(name)

    def process_io(name):
        return world.clock.host.server.process_io(name)

    with (
        patch.multiple(core, Server=Server, Job=Job),
        # Long work would cost twenty iterations a second on every node.
        patch.object(shutdown, "postmaster_pid", lambda _: None),
        patch.multiple(pace, BUSY_LOOK_S=0.5, PROMOTION_LOOK_S=0.5, JOB_LOOK_S=0.5),
        patch.object(features, "SERVICES_S", 2.0),
        patch.object(lag, "replay_blocker", lambda _: ""),
        patch.multiple(
            activity,
            children=children,
            descendants=lambda _: [],
            title=title,
            process_io=process_io,
        ),
        patch.multiple(
            shutdown,
            time=SimpleNamespace(monotonic=lambda: world.now_s, sleep=world.wait),
            secrets=SimpleNamespace(token_hex=lambda _: world.operator.next_id),
            wall_time=str,
            notify=lambda _: None,
        ),
    ):
        yield


class Job(core.Job):
    """A rewind waits for the source's checkpoint, runs crash recovery, and only then changes the directory."""

    def __init__(self, world, host, kind, source, timeline=0):
        directory, size, torn = host.directory, host.size, host.directory.torn
        if kind == "clone":
            world.checks.copies(host)
        super().__init__(world, host, kind, source, timeline)
        directory.torn, self._done_s = torn, 0.0
        self._recovery_s = size.recovery_s if kind == "rewind" and not directory.shut_down else 0.0
        self._total_s = self._recovery_s + (size.rewind_s if kind == "rewind" else size.clone_s)

    def _end(self):
        if self.kind == "initialise" or not self.running:
            super()._end()
            return
        source, directory = self.world.hosts[self.source].server, self.host.directory
        if source is None or not source.answers or not self.world.reach(self.host.name, self.source):
            self.failed, self.needs_clone, self.source_away = True, directory.torn, not directory.torn
        elif source.directory.control_timeline < self.timeline or self.host.disk_stands_until_s > self.world.now_s:
            self._later(TICK_S)
            return
        elif self._done_s < self._total_s:
            self._done_s += TICK_S
            directory.torn |= self.kind == "rewind" and self._done_s > self._recovery_s
            self.world.checks.worked_s = self.world.now_s
            self._later(TICK_S)
            return
        super()._end()

    def _copy(self, incarnation):
        if self._done_s:
            self.world.checks.remedy(self.host, self.kind)
        if not self.failed:
            source = self.world.hosts[self.source].server
            self.host.directory.copy_from(source.directory, source.sendable, incarnation)

    def seen(self):
        done_bytes, total_bytes = int(self._done_s * BYTES_PER_S), int(self._total_s * BYTES_PER_S)
        return replace(super().seen(), done_bytes=done_bytes, total_bytes=total_bytes)


class Reader(features.Reader):
    def __init__(self, *parts):
        super().__init__(*parts)
        self._activity, self._lag = activity.ActivityWatch(Path()), lag.LagWatch(None)
        self._activity._is_stopping = lambda _: self.host.server.stopping

    @property
    def reached_lsn(self):
        return self.host.directory.wal.end_lsn

    def with_activity(self, seen, now_s):
        server = self.host.server
        pid, dirty_bytes = (server.pid, int(server.dirty_s * BYTES_PER_S)) if server else (0, None)
        return replace(seen, activity=self._activity.observe(seen, pid, now_s, dirty_bytes, 0))

    def with_diagnostics(self, context, seen):
        return replace(seen, lag=self._lag.observe(context.state, seen, self._answer, context.reports, context.now_s))


class Node(features.Node):
    make_reader = Reader

    def _amend(self, report):
        return replace(super()._amend(report), config_version=self.replica.view().state.config.version)

    def shut_down(self, world):
        """Run the node's graceful shutdown, as before a reboot."""

        def go_on():
            world.require_progress(f"the node of {self.host.name} does not exit")
            world.wait(TICK_S)
            world.clock.host = self.host
            self.loop.snapshots.latest = self.loop.snapshots.present(self.host.clock()).snapshot

        def ask(request, _limit_s):
            answer = world.operator.ask(request.wish)
            go_on()
            return done(answer)

        replica, notes = Waiting(world, self.replica), core.NotesOnDisk(self.host, self._mortal)
        replica.transfer, self._guard.quit = self.replica.transfer, lambda: None
        control, events = shutdown.StopControl(self.loop), SimpleNamespace(emit=self._emit)
        parts = (self.host.name, control, replica, self._guard, notes, events, ask, go_on)
        go_on()
        shutdown.stop_everything(shutdown.Shutdown(*parts, pooler_paused=lambda: False, hurried=lambda: False))
