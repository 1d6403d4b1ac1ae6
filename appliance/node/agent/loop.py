"""The control loop: observe, decide, act, report, publish, then wait for an event or the next poll.

It runs in the main thread and is the only writer of its state. Other threads only wake it. lease_keeper.py manages the
lease and the guard, and publish.py builds the status snapshot for the API.
"""

import math
import os
import select
import threading
from collections.abc import Callable
from contextlib import suppress

from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.config import Policy, policy_in_force
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Config
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, Position
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.guard.client import GuardClient
from appliance.ha.agent.decide import IDLE_RULE_NAMES, Rule, decide
from appliance.ha.agent.promotion import promote
from appliance.ha.agent.sites import heard_card, is_up
from appliance.ha.agent.startup import clean_end
from appliance.ha.agent.upgrade import change_generation
from appliance.ha.model.actions import Decision, StopPostgres
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import behind, changes_role
from appliance.ha.model.reports import CertificateSeen, Report, of_generation
from appliance.node.agent.executor import Executor
from appliance.node.agent.failsafe import Failsafe
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.publish import Heard, Round, published, renewed
from appliance.node.agent.report import make_report, vitals
from appliance.node.agent.reporter import Reporter
from appliance.node.agent.samples import Sampler
from appliance.node.instance import watchdog
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import Observer
from appliance.node.leader.coordinator import Coordinator
from appliance.node.runtime.clock import boottime_s, wall_s
from appliance.node.runtime.counters import counted, known_reports, writable_age_s
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.local_state import NotesFile
from appliance.node.runtime.priority import Processes
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.util.waits import while_waiting
from appliance.status.snapshot import Meter, NodeSnapshot
from raft import Replica, View

BUSY_LOOK_S = 0.05
"""Poll interval while something is in progress."""
PROMOTION_LOOK_S = 0.025
JOB_LOOK_S = 0.25
"""The end of a job wakes the loop, so polls only show its progress."""
_LONG_WORK_S = 10.0
"""From then on, PostgreSQL's work is polled like a job: it logs every connection that it rejects."""
SOON_LOOK_S = 0.01
SOON_S = 0.1
"""For this long after an action, the loop polls every SOON_LOOK_S.

A reload, vote or promotion takes effect within a few such polls. A switchover is a dozen of these steps, during which
clients cannot write.
"""


class Policies:
    """Caches the policy in force, which is parsed once for each configuration and elected primary."""

    def __init__(self) -> None:
        self._read_for: tuple[Config, Appointment | None] | None = None
        self._policy = Policy()

    def of(self, state: ClusterState) -> Policy:
        """Return the policy, or the last readable one if a newer version wrote a configuration that this cannot parse.

        `apply` refuses any other unreadable configuration.
        """
        key = (state.config, state.appointment)
        if self._read_for is None or any(a is not b for a, b in zip(key, self._read_for, strict=True)):
            with suppress(ConfigError):
                self._policy = policy_in_force(state)
            self._read_for = key
        return self._policy


class Alarm:
    """Wakes the control loop from any thread."""

    def __init__(self) -> None:
        self.descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def ring(self) -> None:
        os.eventfd_write(self.descriptor, 1)

    def silence(self) -> None:
        try:
            os.eventfd_read(self.descriptor)
        except BlockingIOError:
            return


class ControlLoop:
    def __init__(
        self,
        config: NodeConfig,
        *,
        replica: Replica[ClusterState],
        guard: GuardClient,
        local: LocalPostgres,
        notes: NotesFile,
        observer: Observer,
        executor: Executor,
        reporter: Reporter,
        failsafe: Failsafe,
        coordinator: Coordinator,
        policies: Policies,
        alarm: Alarm,
        answers: Alarm,
        events: EventLog,
        publish: Callable[[NodeSnapshot], None],
        certificate: Callable[[], CertificateSeen | None] = lambda: None,
        amend: Callable[[Report], Report] = lambda report: report,
        lease_limit_s: Callable[[], float] = lambda: math.inf,
    ) -> None:
        """`answers` rings when the Raft leader answers the reporter, and `alarm` for every other event.

        `amend` adds fields to a report that no decision depends on.
        """
        self._config = config
        self._replica = replica
        self._guard = guard
        self._local = local
        self._notes = notes
        self._observer = observer
        self._executor = executor
        self._reporter = reporter
        self._failsafe = failsafe
        self._coordinator = coordinator
        self._policies = policies
        self._alarm = alarm
        self._answers = answers
        self._events = events
        self._publish = publish
        self._certificate = certificate
        self._amend = amend
        self._keeper = LeaseKeeper(guard, notes, reporter, failsafe, events)
        self._keeper.limit_s = lease_limit_s
        self.defects = DefectLog(events)
        coordinator.on_defect = self.defects.record
        executor.between = self.keep_lease
        self._said: tuple[str, str] = ("", "")
        self._report: Report | None = None
        self._shown: NodeSnapshot | None = None
        self._meter = Meter()
        self._sampler = Sampler()
        self._busy = True
        self._done_s = -SOON_S
        self._removed_by: tuple[str, ...] = ()
        self.ending = False
        """the whole node is shutting down; included in every report"""
        self.prepares_end = False
        self.on_renewal: Callable[[NodeSnapshot], None] = lambda _: None
        """receives the last snapshot with a lease that was renewed during an iteration"""
        self.on_repeat: Callable[[NodeSnapshot], None] = lambda _: None
        """receives, instead of `publish`, a snapshot that has the state and the observation of the last one"""
        self.final_rule: Rule = lambda *_: None
        """in the node's shutdown, it comes before all other rules"""
        self.restarting = False
        """only the node process is stopping; included in its last report"""

    def said_restarting(self) -> bool:
        """Return whether the Raft leader has acknowledged a report that announced the restart."""
        answered = self._reporter.answered
        return answered is not None and answered.restarting

    def find_guard(self) -> None:
        """Connect to the guard, or start one."""
        self._keeper.find_guard()

    def adopt(self) -> None:
        """Take over what an earlier node process left: a running PostgreSQL, its lease, a half done job."""
        self._local.settle()
        self._keeper.adopt()

    def step(self) -> float:
        """Run one iteration. Return how many seconds to wait for an event before the next.

        A primary renews its lease while the iteration waits for a busy disk, but only for one ttl: it may be hung.
        """
        until_s, report = boottime_s() + self._policies.of(self._replica.view().state).ttl_s, self._report

        def renew() -> None:
            if boottime_s() < until_s:
                self.keep_lease()

        with while_waiting(renew if report and report.renew_epoch and report.in_recovery is not True else None):
            return self._step()

    def _step(self) -> float:
        began_s, view = boottime_s(), self._replica.view()
        policy = self._policies.of(view.state)
        self._guard.watchdog = watchdog.asked(self._config, policy)
        self._keeper.hear_guard()
        self._keeper.hear_leader(policy)
        self._keeper.hear_members(policy)
        seen = self._look(view.state, policy)
        if (failed := seen.failed_start) is not None and failed.crashed and not failed.seconds:
            self._events.emit("postgres.crashed", "error", error=failed.error or "see `appliance logs --postgres`")
        self._failsafe.settle(view.state, seen, policy)
        left_s = self._failsafe.left_s(view.state)
        seen = replace(seen, notes=self._notes.value, promised_left_s=left_s, vouched_by=self._keeper.vouched_by)
        if ineffective := self._executor.remedies.ineffective(view.state, seen, boottime_s()):
            seen = replace(seen, ineffective=ineffective)
        decision = self.final_rule(view.state, seen, policy) or decide(view.state, seen, policy)
        self._log_decision(decision)
        made = make_report(view.state, seen, policy, self._observer.answer, decision.because, self._certificate())
        made = replace(made, renew_epoch=None) if decision.halted else made
        if decision.rule == promote.__name__:  # the first lease is requested while the actions run
            self._tell(view, policy, seen, made)
        self._executor.lease, self._executor.index = self._keeper.lease, view.index
        with contained(f"an action of {decision.rule}", self.defects.record):
            if self._executor.run(decision, view.state, seen, policy) and decision.rule not in IDLE_RULE_NAMES:
                self._done_s = boottime_s()
        if not seen.directory.stray_pid and (seen.adoption is None or view.state.initialised):
            self._local.reserves.renew(seen.storage, self._local.desired.conditions.failed_start)
        self._failsafe.tell(view.state, seen, policy)
        coordinating = self._coordinator.step(view, policy)
        report = self._tell(view, policy, seen, made)
        self._show(self._published(began_s, view, policy, seen, report, decision, coordinating))
        # Poll an unresponsive guard frequently: only repeated requests show that it is frozen.
        self._busy = self._keeper.guard_status is None or _in_progress(view.state, seen, decision)
        if self._advances_vote(view.state, seen):
            return 0.0
        busy_s = _poll_s(seen, boottime_s() - self._done_s)
        return self._pause_s(busy_s if self._busy else min(policy.loop_wait_s, policy.renew_interval_s))

    def _advances_vote(self, state: ClusterState, seen: Observation) -> bool:
        """Return whether the next step toward a vote waits for nothing but another observation (R6)."""
        instance = seen.instance
        detached = instance is not None and instance.moving and not (instance.upstream or instance.receiver_running)
        return state.election is not None and (detached or self._notes.value.pledge > seen.notes.pledge)

    def _tell(self, view: View[ClusterState], policy: Policy, seen: Observation, made: Report) -> Report:
        """Complete the report, and send it if it is due."""
        # A new process that has not replayed its log yet requests no lease, but still counts as restarting.
        restarting = self.restarting or behind(view.state, seen) is not None
        measured = vitals(view.index, view.state, self._observer.answer)
        made = replace(
            made,
            ending=self.ending,
            prepares_end=self.prepares_end,
            restarting=restarting,
            vitals=measured,
        )
        self._report = self._amended(made)
        self._reporter.tell(self._report, policy.renew_interval_s)
        return self._report

    def _amended(self, made: Report) -> Report:
        if alerts := self.defects.alerts:
            made = replace(made, alerts=(*made.alerts, *alerts))
        return self._amend(made)

    def _look(self, state: ClusterState, policy: Policy) -> Observation:
        return self._observer.look(
            state,
            policy,
            self._keeper.guard_status,
            self._notes.value,
            self._keeper.seen(boottime_s()),
            self._reporter.contact_s(),
            of_generation(state, self._reporter.reports(boottime_s())),
            self._replica.status().incarnation,
        )

    def processes(self, seen: Observation, helpers: tuple[int, ...]) -> Processes:
        """Return the threads and processes that a change of primary waits for."""
        guard, instance, job = self._keeper.guard_status, seen.instance, self._local.jobs.current
        postmaster = guard.postmaster.pid if guard and guard.postmaster else 0
        if instance is not None:
            helpers += (self._local.monitor.backend_pid, instance.receiver_pid, *(s.pid for s in instance.senders))
        return Processes(
            frozenset(thread.native_id or 0 for thread in threading.enumerate()),
            job.pid if job is not None and job.kind == "rewind" else 0,
            postmaster,
            (*helpers, guard.pid if guard else 0),
            starting=bool(postmaster) and seen.postmaster is not None and not seen.postmaster.started,
        )

    def clean_end(self) -> Position | None:
        """Return the end of WAL of a primary that has just shut down cleanly, otherwise None."""
        state = self._replica.view().state
        return clean_end(state, self._look(state, self._policies.of(state)))

    def leaves_server(self) -> bool:
        """Return whether PostgreSQL must outlive the node: it is not adopted yet, or is being returned (R20)."""
        shown = self._shown
        if shown is None or shown.seen.adoption is None:
            return False
        undone = shown.state.adoption is not None and shown.state.adoption.phase is AdoptionPhase.UNDONE
        return undone or (not shown.seen.adoption.converted and bool(shown.seen.directory.stray_pid))

    def postgres_runs(self) -> bool:
        """Return whether PostgreSQL may be running. Check the data directory too, since the guard may be a new one.

        An unresponsive guard proves nothing, so the result is then True.
        """
        self._keeper.look_at_guard()
        guard = self._keeper.guard_status
        held = guard is None or guard.postmaster is not None
        try:
            return held or postmaster_pid(self._local.data_dir) is not None
        except OSError:
            return True

    def keep_lease(self) -> None:
        """Renew the lease during a long iteration.

        No other member may start accepting writes before this PostgreSQL is down (R10).
        """
        report, last = self._report, self._shown
        if report is None:
            return
        policy = self._policies.of(self._replica.view().state)
        confirmed = self._keeper.hear_leader(policy)
        if last is not None and report.in_recovery is False:
            if confirmed is not None:
                self.on_renewal(renewed(last, self._keeper.seen(last.taken_s), self._heard(last.state, last.taken_s)))
            if boottime_s() - last.taken_s > policy.failure_timeout_s / 2:
                # As after a missed poll. By the old positions, the Raft leader would take all standbys for stalled.
                report = replace(report, in_recovery=None)
        self._reporter.tell(report, policy.renew_interval_s)

    @property
    def snapshot(self) -> NodeSnapshot | None:
        return self._shown

    def wake(self) -> None:
        """Wake the loop. Callable from any thread."""
        self._alarm.ring()

    def note_stop(self, action: StopPostgres) -> None:
        self._executor.note_stop(action)

    def end_job(self) -> None:
        """Kill the running job, which must not outlive a node that is shutting down."""
        if self._local.jobs.current is not None:
            self._local.jobs.current.kill()

    def wait(self, limit_s: float) -> None:
        """Wait at most `limit_s` for an event that needs an iteration. Routine lease renewals are handled meanwhile."""
        until_s = boottime_s() + limit_s
        while self._only_answered(until_s) and self._renewed_quietly():
            until_s = min(until_s, self._reporter.due_s())
        self._alarm.silence()

    def _only_answered(self, until_s: float) -> bool:
        """Wait for an event, and return whether the Raft leader's response was the only one."""
        ready = select.poll()
        descriptors = (self._alarm.descriptor, self._guard.fileno(), self._local.jobs.fileno())
        for descriptor in (self._answers.descriptor, *descriptors):
            if descriptor is not None:
                ready.register(descriptor, select.POLLIN)
        happened = ready.poll(1000 * max(0.0, until_s - boottime_s()))
        self._answers.silence()
        return [descriptor for descriptor, _ in happened] == [self._answers.descriptor]

    def _renewed_quietly(self) -> bool:
        """Handle a response that changes only the lease and the snapshot. Return False if an iteration must follow."""
        if self._busy or self._shown is None:
            return False
        confirmed = self._keeper.hear_leader(self._shown.policy)
        if confirmed is None or confirmed.news:
            return False
        taken_s = self._shown.taken_s
        self._shown = renewed(self._shown, self._keeper.seen(taken_s), self._heard(self._shown.state, taken_s))
        self.on_repeat(self._shown)
        return True

    def _pause_s(self, poll_s: float) -> float:
        until_report_s = self._reporter.due_s() - boottime_s()
        return min(poll_s, max(0.0, until_report_s), self._coordinator.silence_left_s)

    def _log_decision(self, decision: Decision) -> None:
        """Log a decision when it changes, not in every iteration."""
        for defect in decision.defects:
            self.defects.record(defect)
        if {decision.rule, self._said[0]} <= IDLE_RULE_NAMES:
            return
        current = (decision.rule, decision.because if decision.actions else "")
        if current != self._said and (decision.rule != self._said[0] or decision.actions):
            self._events.emit("decision.changed", rule=decision.rule, because=decision.because)
        self._said = current

    def _show(self, shown: NodeSnapshot) -> None:
        self._shown = shown
        self._publish(shown)

    def _log_removed(self, by: tuple[str, ...]) -> None:
        """Log once that peers report this node as removed. Take no action and keep the data: they may be wrong."""
        if by and not self._removed_by:
            self._events.emit("raft.removed", "error", by=by)
        self._removed_by = by

    def _published(
        self,
        began_s: float,
        view: View[ClusterState],
        policy: Policy,
        seen: Observation,
        report: Report,
        decision: Decision,
        coordinating: str,
    ) -> NodeSnapshot:
        taken_s, status = boottime_s(), self._replica.status()
        self._log_removed(status.removed_by)
        answer = self._observer.answer
        done = Round(taken_s, wall_s(), view, policy, seen, answer, report, decision, coordinating)
        shown = published(self._config, done, self._heard(view.state, taken_s), status, self._shown)
        return self._measured(began_s, shown)

    def _measured(self, began_s: float, shown: NodeSnapshot) -> NodeSnapshot:
        """Count the iteration, and add the counters and samples to its snapshot."""
        writable_s = writable_age_s(shown.state, shown.policy, known_reports(shown))
        self._meter = counted(self._meter, began_s, shown.taken_s, writable_s=writable_s)
        self._coordinator.saw_writes(writable_s, shown.reports.get(shown.state.primary or ""))
        with contained("the status samples", self.defects.record):
            return replace(shown, meter=self._meter, recent=self._sampler.see(shown))
        return replace(shown, meter=self._meter)

    def _heard(self, state: ClusterState, at_s: float) -> Heard:
        reporter, reports = self._reporter, of_generation(state, self._reporter.reports(at_s))
        return Heard(reports, reporter.contact_s(), reporter.leader_says, reporter.problem)


def _poll_s(seen: Observation, since_action_s: float) -> float:
    """Poll fast only for a step that clients wait for. Otherwise the polls would take CPU time from such a step."""
    if seen.promoting_s is not None:
        return PROMOTION_LOOK_S
    if seen.job is not None and seen.job.running and seen.postmaster is None:
        return JOB_LOOK_S
    if seen.instance is None and seen.activity is not None and seen.activity.seconds > _LONG_WORK_S:
        return JOB_LOOK_S
    serves = seen.instance is None or seen.instance.admits
    if seen.stopping_s is not None or (changes_role(seen) and serves):
        return BUSY_LOOK_S
    return SOON_LOOK_S if since_action_s < SOON_S else BUSY_LOOK_S


def _in_progress(state: ClusterState, seen: Observation, decision: Decision) -> bool:
    """Return whether something is in progress whose completion only polling can detect."""
    if decision.rule == change_generation.__name__ and seen.postmaster is None and not decision.actions:
        # The end of a step or the log wakes the loop, and a kept member may wait for days.
        return state.primary == seen.me.name or (state.upgrade is not None and state.upgrade.gated)
    peer = heard_card(state, seen.linked) if state.standby_leader == seen.me.name else None
    return (
        decision.rule not in IDLE_RULE_NAMES
        or (peer is not None and peer.stopped_at is not None and is_up(state, seen.linked))
        or state.election is not None
        or (state.standby is not None and state.standby.stage is not StandbyStage.FOLLOWING)
        or (state.upgrade is not None and state.upgrade.gated)
        or state.running_operation() is not None
        or (seen.postmaster is not None and seen.instance is None)
    )
