"""A simulated node process: the real control loop, observer, executor and coordinator in simulated surroundings.

What they read by name (clocks, the file of the incarnation) is lent to them for the time of a run: see `lent`.
"""

import math
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from appliance.cluster import synchronous
from appliance.cluster.values import Member, NodeRole
from appliance.frozen import replace
from appliance.ha.agent import busy_disk
from appliance.ha.agent.sync_apply import NOT_APPOINTED, to_load, waits_for
from appliance.ha.agent.upstream import upstream
from appliance.ha.leader import failover
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.linked.links import UNLINKED
from appliance.ha.model.observation import JobSeen
from appliance.ha.model.reports import ClockReading
from appliance.node.agent import action_handlers, executor, failsafe, loop, renewer, reporter, snapshots
from appliance.node.agent import report as own_report
from appliance.node.agent.snapshots import Snapshots
from appliance.node.instance import desired_settings, observer, probe_client, settings_files
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.leader import coordinator
from appliance.node.leader.coordinator import BARRIER_LIMIT_S
from appliance.node.runtime import defect_log
from appliance.node.runtime.rpc import (
    AskCredentials,
    AskIndex,
    AskPromise,
    CredentialsAnswer,
    IndexAnswer,
    ReportAnswer,
    SendReport,
)
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.errors import PostgresError
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot, RaftSeen, ReplicaSeen
from tests.harness.control_loop import control_loop
from tests.simulation.cluster import reader
from tests.simulation.cluster.effects import WatchedExecutor
from tests.simulation.cluster.guard import GuardPort
from tests.simulation.cluster.probe import Probe
from tests.simulation.cluster.replica import Replica, is_applied
from tests.simulation.cluster.server import Server
from tests.simulation.cluster.wal import Conf
from tests.simulation.raft.virtual_disk import Crash
from tests.suite.defects import raised

LOOK_AGAIN_S = 0.5
STEP_S = 0.004
"""What a look takes at least."""


class Clock:
    """CLOCK_BOOTTIME of whoever acts."""

    def __init__(self):
        self.host = None

    def __call__(self):
        return self.host.clock()


@contextmanager
def lent(clock):
    """The real modules read their time from the simulation, and pass messages as they are, not as JSON."""
    with ExitStack() as stack:
        stack.enter_context(raised())
        stack.enter_context(reader.lent(clock))
        stack.enter_context(patch.object(observer, "boottime_s", clock))
        for module in (
            action_handlers,
            coordinator,
            defect_log,
            executor,
            failsafe,
            loop,
            probe_client,
            renewer,
            reporter,
        ):
            stack.enter_context(patch.object(module, "boottime_s", clock))
        stack.enter_context(patch.object(coordinator, "wall_s", clock))
        stack.enter_context(patch.object(reporter, "clock_reading", lambda: ClockReading(clock(), clock(), "boot")))
        stack.enter_context(patch.object(coordinator, "wall_time", lambda _ago_s=0.0: "2026-01-01T00:00:00.000Z"))
        stack.enter_context(patch.object(executor, "forget_incarnation", _forget_incarnation))
        stack.enter_context(patch.object(executor, "write_incarnation", _write_incarnation))
        for module in (executor, failsafe, reporter):
            for name in ("encode", "decode"):
                stack.enter_context(patch.object(module, name, lambda message: message))
        make_report = _in_own_format(clock, own_report.make_report)
        stack.enter_context(patch.object(own_report, "make_report", make_report))
        stack.enter_context(patch.object(busy_disk, "put_off", _watched_put_off(clock, busy_disk.put_off)))
        stack.enter_context(
            patch.object(failover, "for_want_of_room", _watched_choice(clock, failover.for_want_of_room))
        )
        yield


def _in_own_format(clock, make_report):
    """A host that reports an older format keeps the cluster at that format."""

    def report(*arguments):
        made = make_report(*arguments)
        return made if made.format == clock.host.format else replace(made, format=clock.host.format)

    return report


def _watched_put_off(clock, put_off):
    def watched(decision, seen):
        left = put_off(decision, seen)
        if len(left.actions) < len(decision.actions):
            clock.host.world.count("put off for the disk")
        return left

    return watched


def _watched_choice(clock, for_want_of_room):
    def watched(now, winner):
        clock.host.world.checks.chosen(now, winner)
        return for_want_of_room(now, winner)

    return watched


def _forget_incarnation(directory):
    directory.incarnation = ""


def _write_incarnation(directory, incarnation):
    directory.incarnation = incarnation.id


def member_of(name, kind="data"):
    """`kind` is a node's role, or "nosync" for a data member with that tag."""
    host = f"10.0.0.{name[1:]}"
    if kind == "nosync":
        return replace(member_of(name), tags={"nosync": True}, own_tags={"nosync": True})
    postgres = "" if kind == "witness" else f"{host}:5432"
    return Member(name, NodeRole(kind), f"{host}:7400", f"http://{host}:8008", postgres)


class NotesOnDisk:
    """`NotesFile`: what is written is there for the next process."""

    def __init__(self, host, mortal):
        self._host, self._mortal = host, mortal

    @property
    def value(self):
        return self._host.notes

    def write(self, notes):
        self._mortal()
        self._host.notes = notes
        self._mortal()

    def end_epoch(self, epoch):
        self.write(replace(self.value, fenced_epoch=max(epoch, self.value.fenced_epoch)))


class Job:
    """initdb, a base backup or a rewind, as a child process that takes its time."""

    def __init__(self, world, host, kind, source, timeline=0):
        self.world, self.host, self.kind, self.source, self.timeline = world, host, kind, source, timeline
        self.running, self.failed, self.needs_clone, self.source_away = True, False, False, False
        self.began_s = world.now_s
        self.ended_s = 0.0
        host.directory.torn |= kind == "rewind" and host.directory.kind is DirectoryKind.CLUSTER
        self._later(world.random.choice((0.2, 1.0, 3.0)))

    def _later(self, delay_s):
        self.world.schedule.after(delay_s, self._end)

    def kill(self):
        self.running = False

    def _end(self):
        if not self.running or self.host.off:
            return
        stands_s = max(self.host.disk_stands_until_s, self.host.agent_stands_until_s) - self.world.now_s
        if stands_s > 0:
            self._later(stands_s)
            return
        self.running, self.ended_s = False, self.world.now_s
        incarnation = f"{self.world.random.getrandbits(64):016x}"
        if self.kind == "initialise" and self.world.profile.restored:
            self.host.directory.restore_from(self.world.hosts["n2"].directory, incarnation)
        elif self.kind == "initialise":
            self.host.directory.fill(incarnation)
        else:
            self._copy(incarnation)
        self.world.woken(self.host)

    def _copy(self, incarnation):
        source = self.world.hosts[self.source].server
        good = source is not None and source.answers and self.world.reach(self.host.name, self.source)
        if good and self.kind == "rewind" and source.directory.control_timeline < self.timeline:
            good = False
        if not good:
            self.failed = self.source_away = True
            if self.kind == "rewind":
                self.host.directory.torn = False  # it had not touched anything
            return
        self.world.count(self.kind)
        directory = self.host.directory
        is_stopped_standby = directory.shut_down and not directory.was_primary and directory.consistent
        is_ancestor = source.wal.records[: len(directory.wal.records)] == directory.wal.records
        if self.kind == "rewind" and is_stopped_standby and is_ancestor:  # pg_rewind finds no rewind required
            directory.incarnation, directory.torn = incarnation, False
            self.world.count("rewind without effect")
            return
        if self.kind == "rewind" and self.world.random.random() < 0.1:
            self.failed = self.needs_clone = True
            return
        short = self.world.random.choice((0, 0, 1, 4)) if self.kind == "rewind" else 0
        self.host.directory.copy_from(source.directory, source.sendable, incarnation, short=short)

    def seen(self):
        seconds = (self.world.now_s if self.running else self.ended_s) - self.began_s
        return JobSeen(
            self.kind, self.running, self.failed, seconds, needs_clone=self.needs_clone, source_away=self.source_away
        )


class Local:
    """`LocalPostgres`, and the monitor's orders, on the simulated server."""

    job = None
    clone_source = ""
    conditions = desired_settings.Conditions()
    credentials = Credentials("replicates", "rewinds")
    started_detached = False
    checkpointed = None
    """the server that was last asked for a checkpoint"""

    def __init__(self, world, host, guard, mortal):
        self.logical = SimpleNamespace(end_consumers_soon=lambda: None)
        self.world, self.host, self._guard, self._mortal = world, host, guard, mortal
        self.data_dir = host.directory
        self.monitor = self.installation = self.passwords = self.reserves = self
        self.desired = self.files = self.server = self.jobs = self.builder = self
        self.loaded = None
        self._reloaded_s = 0.0

    @property
    def told(self):
        return self.loaded

    def take_over_job(self):
        self.job = self.host.job

    @property
    def current(self):
        return self.job

    def finish(self, error):
        self.job = self.host.job = None

    def kill_all(self):
        if self.host.job is not None:
            self.host.job.kill()
            self.host.job = None

    def conf(self, state, source):
        wanted = to_load(state, self.host.name)
        version = wanted.version if wanted is not None else NOT_APPOINTED
        names = self.sync_names(state, in_recovery=self.host.directory.standby_signal)
        name = synchronous.own_standby_name(state, self.host.name, self.host.directory.incarnation) if source else ""
        return Conf(names, version, source, self.conditions.admits, self.conditions.room.refuses_writes, name)

    def sync_names(self, state, *, in_recovery):
        return desired_settings._names(waits_for(state, self.host.name, in_recovery=in_recovery), state)

    def differ(self, state, pledge, *, in_recovery):
        source = upstream(state, self.host.name, pledge) if in_recovery else ""
        conf = self.conf(state, source)
        return conf != self.loaded or conf != self.host.directory.conf or self._reload_refused()

    def _reload_refused(self):
        """Whether it is time to repair the files, or to try again, as in `SettingsFiles.refuses_reload`."""
        server = self.host.server
        if server is None or server.conf == self.loaded:
            return False
        wait_s = settings_files.RELOAD_CHECK_S if server.bad_line == "repairable" else settings_files.RELOAD_AGAIN_S
        return self.world.now_s - self._reloaded_s > wait_s

    def apply_settings(self, state, policy, source):
        conf = self.conf(state, source)
        self.started_detached &= not source
        refused = self._reload_refused()
        if refused and self.host.server.bad_line == "repairable":
            self.host.server.bad_line = ""
            self.world.count("configuration repaired")
        if conf != self.host.directory.conf or conf != self.loaded or refused:
            self.host.directory.conf = conf
            self._mortal()
            self._guard.reload()
            self.loaded, self._reloaded_s = conf, self.world.now_s

    def follow_aside(self, state, policy, source):
        self.started_detached &= not source
        changes = {"upstream": source, "application_name": self.conf(state, source).application_name}
        self._override(changes)
        self.loaded = self.loaded and replace(self.loaded, **changes)

    def load_sync_aside(self, state, policy):
        conf = self.conf(state, "")
        self._override({"names": conf.names, "version": conf.version})

    def _override(self, changes):
        conf = replace(self.host.directory.conf, **changes)
        if conf != self.host.directory.conf or self.world.now_s - self._reloaded_s > settings_files.RELOAD_AGAIN_S:
            self.host.directory.conf = conf
            self._mortal()
            self._guard.reload()
            self._reloaded_s = self.world.now_s

    def start_primary(self, state, policy, deadline):
        self.host.directory.standby_signal = False
        self._start(self.conf(state, ""), deadline, standby=False)

    def start_standby(self, state, policy, source):
        directory = self.host.directory
        directory.standby_signal = True
        directory.wal.remove_placeholders_above_real()
        self._mortal()
        self._start(replace(self.conf(state, source), admits=True), None, standby=True)
        self.started_detached = not source

    def _start(self, conf, deadline, *, standby):
        directory = self.host.directory
        if directory.torn:
            raise PostgresError("postgres", 1, ["the data directory is half rewound"])
        directory.conf, self.started_detached = conf, False
        self._guard.start(Server(self.world, self.host, directory, standby), deadline)
        self.loaded = conf

    def end_clients(self):
        self._server().end_clients()

    def promote(self, own, assigned, deadline):
        self._prepare_promotion(assigned, deadline)
        self._server().promote()

    def promote_without_sql(self, own, assigned, deadline):
        self._prepare_promotion(assigned, deadline)
        self._server().signal_promotion()
        self.world.count("promoted without SQL")

    def _prepare_promotion(self, assigned, deadline):
        self._guard.set_deadline(deadline)
        self._mortal()
        wal = self.host.directory.wal
        if assigned in wal.files:
            raise PostgresError(f"timeline {assigned} has a history file already")
        wal.files |= set(range(2, assigned))
        self._mortal()

    def end_receiver(self, pid, *, resume):
        self._server().terminate_receiver()
        self.world.count("receiver terminated")

    def settle_history(self, timeline):
        return self.host.directory.wal.settle(timeline)

    def keep(self, credentials):
        assert credentials == self.credentials

    def renew(self, storage, failed_start):
        """What is written on a simulated disk has room."""

    def end_stray(self, pid):
        server = self.host.server
        if server is not None and server.pid == pid:
            server.stop_now(0.2)

    def initialise(self, state, policy):
        self._begin("initialise", "")

    def replaced_kept_s(self):
        """A clone keeps nothing of what it replaces."""

    def clone(self, state, source, *, keep_present, loss, usable, in_place):
        assert not in_place, "the simulated disks have space for every copy"
        self._begin("clone", source)

    def rewind(self, state, source, timeline):
        self._begin("rewind", source, timeline)

    def _begin(self, kind, source, timeline=0):
        self.job = self.host.job = Job(self.world, self.host, kind, source, timeline)
        self._mortal()

    def _server(self):
        if self.host.server is None:
            raise PostgresError("psql", None, ["no connection"])
        return self.host.server

    # the monitor's part

    def shown_sync_version(self):
        return self._server().shown_sync_version()

    def walsender_pids(self):
        return self._server().walsender_pids()

    def mark_wal(self):
        return self._server().mark_wal()

    def end_walsenders(self, application_name):
        self._server().end_senders(application_name=application_name)

    def end_walsender(self, pid):
        self._server().end_senders(pid=pid)

    def commits_wait(self):
        return self._server().commits_wait()

    def checkpoint(self, limit_s, **_):
        self.checkpointed = self._server()
        return self.checkpointed.checkpoint()

    def end_applications(self):
        """Every read of a client is a session of its own."""

    def free_replay(self):
        paused = self._server().replay_blocked == "paused"
        if paused:
            self._server().unblock_replay()
        return paused

    def create_slot(self, name):
        if self.world.now_s < self.host.slots_refused_until_s:
            self.world.count("slot refused")
            raise PostgresError("psql", None, ["all replication slots are in use"])
        self.host.dropped_slots -= {name}

    def drop_slot(self, name):
        self.host.dropped_slots |= {name}


class PrePromote:
    """The operator's script. Like `Hook`, it runs once per epoch."""

    def __init__(self, world, host):
        self._world, self._host = world, host
        self._epoch, self._problem = None, ""

    def run(self, epoch):
        if epoch != self._epoch:
            refuses = self._world.now_s < self._host.promotions_refused_until_s
            self._epoch, self._problem = epoch, "pre_promote: exit code 1" if refuses else ""
            self._world.count("promotion refused", int(refuses))
        return self._problem


class LazySnapshots(Snapshots):
    """Builds the snapshot only on demand: there is no API here."""

    round = None

    def build(self, began_s, done):
        self.round, self.latest = done, None

    def present(self, now_s):
        """Return what `status` would be computed from on this node; None before its first iteration."""
        if (done := self.round) is None:
            return None
        view, status, name = done.view, self._raft_status(), done.report.node
        members = {member.name: ReplicaSeen(member.role, member.address) for member in status.members.all}
        peers = {peer.name: peer.connected for peer in status.peers}
        raft = RaftSeen("", view.leader, view.term, view.index, members=members, peers=peers)
        reports = snapshots._reports(self.heard(view.state, done.taken_s), name, done.report)
        parts = (view.state, done.policy, done.observation, done.report, reports, raft)
        return CurrentStatus.at(NodeSnapshot(name, "", "", done.taken_s, 0.0, *parts, "", ""), now_s)


class Node:
    make_local, make_reader = Local, reader.Reader

    def __init__(self, world, host):
        self.world, self.host, self.alive = world, host, True
        world.clock.host = host
        self._due_s = None
        self._last_s = 0.0
        machine = ClusterMachine(judge=world.checks.judge)
        machine.objection = ClusterMachine(judge=world.checks.tried).objection
        self.replica = Replica(world, host, machine, self.wake, self._on_request)
        self._guard = GuardPort(world, host)
        notes = NotesOnDisk(host, self._mortal)
        self.local = self.make_local(world, host, self._guard, self._mortal)
        self._pending_actions, self._probe = PendingActions(), Probe(world, host)
        readings = self.make_reader(world, host, self.local, self._pending_actions, self._probe)
        self.loop = control_loop(
            host.name,
            "simulated",
            replica=self.replica,
            guard=self._guard,
            local=self.local,
            notes=notes,
            observer=observer.Observer(member_of(host.name, host.kind), readings, self.local, self._pending_actions),
            pending_actions=self._pending_actions,
            events=SimpleNamespace(emit=self._emit),
            wakeups=SimpleNamespace(wake=self.wake, note_response=self.wake),
            publish=self._publish,
            log_plan=self._log,
            linked=self._linked,
            lease_limit_s=self._lease_limit_s,
            amend=self._amend,
            make_executor=partial(WatchedExecutor, world, host, pre_promote=PrePromote(world, host)),
            make_snapshots=LazySnapshots,
        )
        self.reporter, self.failsafe, self.coordinator = self.loop.reporter, self.loop.failsafe, self.loop.coordinator

    def _linked(self, state):
        return UNLINKED

    def _lease_limit_s(self):
        return math.inf

    def _amend(self, report):
        return report

    def _publish(self, snapshot):
        """Nothing follows the snapshots of a node without features."""

    def begin(self):
        self.world.clock.host = self.host
        self.replica.begin()
        self._guard.ensure()
        self.local.take_over_job()
        self.loop.keeper.adopt()
        self.wake()

    def end(self):
        self.alive = False
        self._probe.close()
        self.replica.end()

    def wake(self):
        self._at(self.world.now_s + 0.0005)

    def _at(self, when_s):
        when_s = max(when_s, self._last_s + STEP_S)
        if self.alive and (self._due_s is None or when_s < self._due_s):
            self._due_s = when_s
            self.world.schedule.at(when_s, self._step, when_s)

    def _step(self, when_s):
        if not self.alive or when_s != self._due_s:
            return
        if self.world.now_s < self.host.agent_stands_until_s:
            self._due_s = min(self.host.agent_stands_until_s, self.world.now_s + LOOK_AGAIN_S)
            self.world.schedule.at(self._due_s, self._step, self._due_s)
            return
        self._due_s, self._last_s = None, self.world.now_s
        self.world.clock.host = self.host
        try:
            pause_s = self._iterate()
        except Crash:
            self.world.tell(self.host.name, "node process dies in the middle of a step")
            self.world.kill_node(self.host)
            return
        self._at(self.world.now_s + pause_s / self.host.rate)

    def _iterate(self):
        return self.loop.step()

    def _mortal(self):
        """Between two things that it does, a process may be killed."""
        if self.host.dies_in is not None:
            self.host.dies_in -= 1
            if self.host.dies_in <= 0:
                self.host.dies_in = None
                raise Crash

    def _on_request(self, peer, message, answer):
        """`PeerDoor`: what is waited for there by a thread is by the schedule here."""
        self.world.clock.host = self.host
        if isinstance(message, AskPromise):
            assert message.node == peer
            self.failsafe.ask(message).add_done_callback(lambda done: answer(done.result()))
            return
        if isinstance(message, AskIndex):
            self.replica.barrier(BARRIER_LIMIT_S).add_done_callback(
                lambda done: answer(IndexAnswer(0, "" if is_applied(done.result()) else "no quorum"))
            )
            return
        if isinstance(message, AskCredentials):
            answer(CredentialsAnswer(Local.credentials.to_json()))
            return
        assert isinstance(message, SendReport)
        view = self.coordinator.take(message.report)
        if view is None:
            answer(ReportAnswer(leader=False))
        elif message.report.renew_epoch is None:
            answer(self.coordinator.answer(message, view, current=False))
        else:
            self.replica.barrier(BARRIER_LIMIT_S).add_done_callback(
                lambda done: self._passed(message, view, done.result(), answer)
            )

    def _passed(self, message, view, outcome, answer):
        if self.alive:
            self.world.clock.host = self.host
            answer(self.coordinator.answer(message, view, current=is_applied(outcome)))

    def _log(self, _, rule, because):
        self.world.tell(self.host.name, f"coordinator: {rule}: {because}")

    def _emit(self, event, level="info", **fields):
        if event == "lease.vouched":
            self.world.count("vouched")
            self.world.tell(self.host.name, f"goes on by the word of {fields['by']}")
        if event == "decision.changed":
            self.world.count(f"rule {fields['rule']}")
            self.world.tell(self.host.name, f"{fields['rule']}: {fields['because']}")
        elif event in {"action.failed", "proposal.refused"}:
            self.world.tell(self.host.name, f"{event}: {fields}")
