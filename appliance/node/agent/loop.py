"""The control loop. Each iteration observes, decides, acts, reports and publishes. Then it waits.

It runs in the main thread, which is the only user of the parts below. Other threads only wake it.

A primary's report requests the renewal of its lease. The Raft leader's response arrives later, and is applied:
* by the next iteration, before it observes;
* by `wait`, without an iteration, if the response brings no other news;
* by an iteration that waits for SQL or a disk. It also sends the last report again, for at most one ttl.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.guard.client import GuardClient
from appliance.ha.agent.decide import IDLE_RULE_NAMES, decide
from appliance.ha.agent.promotion import promote
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import Observation
from appliance.ha.model.reports import Report, of_generation
from appliance.node.agent.decision_log import DecisionLog
from appliance.node.agent.executor import Executor
from appliance.node.agent.failsafe import Failsafe
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.pace import Pace
from appliance.node.agent.policies import Policies
from appliance.node.agent.removal import is_removed
from appliance.node.agent.renewer import Renewer
from appliance.node.agent.report import ReportBuilder
from appliance.node.agent.reporter import Reporter
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.agent.snapshots import Round, Snapshots
from appliance.node.agent.wakeups import Wakeups
from appliance.node.instance import watchdog
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import Observer
from appliance.node.leader.coordinator import Coordinator
from appliance.node.runtime.clock import boottime_s, wall_s
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.local_state import NotesFile
from appliance.status.snapshot import NodeSnapshot
from raft import Replica, View


@dataclass(kw_only=True)
class ControlLoop:
    config: NodeConfig
    replica: Replica[ClusterState]
    policies: Policies
    events: EventLog
    defects: DefectLog
    local: LocalPostgres
    notes: NotesFile
    """the local state on disk"""
    guard: GuardClient
    """PostgreSQL's parent process, which stops a primary before its lease expires"""
    keeper: LeaseKeeper
    """holds the lease, and moves the guard's deadline with each renewal"""
    failsafe: Failsafe
    """while there is no Raft leader, exchanges the standbys' promises that extend a lease (R16)"""
    observer: Observer
    shutdown: ShutdownIntent
    decisions: DecisionLog
    executor: Executor
    coordinator: Coordinator
    """does the Raft leader's work, and nothing on other nodes"""
    reports: ReportBuilder
    reporter: Reporter
    """sends reports to the Raft leader; a primary's report also requests the renewal of its lease"""
    snapshots: Snapshots
    publish: Callable[[NodeSnapshot], None]
    renewer: Renewer
    """renews the lease during a slow iteration, and between two iterations"""
    wakeups: Wakeups
    pace: Pace = field(default_factory=Pace)

    def step(self) -> float:
        """Run one iteration. Return how many seconds to wait for an event before the next."""
        began_s = boottime_s()
        view = self.replica.view()  # all steps use this version of the cluster state
        policy = self.policies.of(view.state)
        with self.renewer.while_blocked(policy):
            observation = self._observe(view.state, policy)
            decision = self._decide(view.state, observation, policy)
            if decision.rule == promote.__name__:
                # Request the first lease now. The response then arrives while the actions prepare the promotion.
                self._report(view, observation, policy, decision)
            self._act(view, observation, policy, decision)
            coordinating = self.coordinator.step(view, policy)  # returns a description, for the status
            report = self._report(view, observation, policy, decision)
            self._publish(began_s, view, observation, policy, decision, report, coordinating)
        return self._pause_s(began_s, view.state, observation, policy, decision)

    def wait(self, limit_s: float) -> None:
        """Wait at most `limit_s` for an event that needs an iteration."""
        until_s = boottime_s() + limit_s
        descriptors = (self.guard.fileno(), self.local.jobs.fileno())  # readable when PostgreSQL or a job exits
        while True:
            only_a_response = self.wakeups.wait_for_response(until_s - boottime_s(), descriptors)
            if not (only_a_response and self.renewer.renew_quietly()):
                break
            until_s = min(until_s, self.reporter.due_s())  # the next report needs an iteration
        self.wakeups.clear()

    def _observe(self, state: ClusterState, policy: Policy) -> Observation:
        """Bring the lease up to date first, so that no rule decides by an outdated one."""
        self.guard.watchdog = watchdog.asked(self.config, policy)  # sent to the guard with each deadline
        self.keeper.receive_guard_events()
        self.keeper.receive_renewal(policy)
        self.keeper.receive_promises(policy)  # the failsafe's promises
        self.keeper.follow_sync(state, policy)
        observation = self.observe_host(state, policy)
        self._log_crash(observation)
        self.failsafe.answer_requests(state, observation, policy)  # may store a promise in the notes
        observation = replace(
            observation,
            promised_left_s=self.failsafe.left_s(state),
            notes=self.notes.value,
            vouched_by=self.keeper.vouched_by,
        )
        ineffective = self.executor.remedies.ineffective(state, observation, boottime_s())
        return replace(observation, ineffective=ineffective) if ineffective else observation

    def _log_crash(self, observation: Observation) -> None:
        """Log a crash of PostgreSQL once: its age is 0 only in the observation that finds it."""
        failed = observation.failed_start
        if failed is not None and failed.crashed and failed.seconds == 0:
            self.events.emit("postgres.crashed", "error", error=failed.error or "see `appliance logs --postgres`")

    def observe_host(self, state: ClusterState, policy: Policy) -> Observation:
        """Observe PostgreSQL and its data directory. A shutdown also calls this, after the last iteration."""
        status = self.replica.status()
        observation = self.observer.poll(
            state,
            policy,
            guard=self.keeper.guard_status,
            notes=self.notes.value,
            lease=self.keeper.seen(boottime_s()),
            contact_s=self.reporter.contact_s(),
            reports=of_generation(state, self.reporter.reports(boottime_s())),
            log_incarnation=status.incarnation,
        )
        has_quorum = observation.contact_s is not None and observation.contact_s <= policy.failure_timeout_s
        return replace(observation, removed=True) if not has_quorum and is_removed(status) else observation

    def _decide(self, state: ClusterState, observation: Observation, policy: Policy) -> Decision:
        decision = self.shutdown.rule(state, observation, policy) or decide(state, observation, policy)
        self.decisions.record(decision)
        return decision

    def _act(self, view: View[ClusterState], observation: Observation, policy: Policy, decision: Decision) -> None:
        """Start the decision's actions. Nothing is retried here: the next iteration decides again."""
        with contained(f"an action of {decision.rule}", self.defects.record):
            has_acted = self.executor.run(decision, view.state, observation, policy, self.keeper.lease, view.index)
            if has_acted and decision.rule not in IDLE_RULE_NAMES:
                self.pace.note_action(boottime_s())
        # The files that reserve disk space are created only beside a PostgreSQL that this node manages.
        awaits_adoption = observation.adoption is not None and not view.state.initialised
        runs_without_guard = bool(observation.directory.stray_pid)
        if not awaits_adoption and not runs_without_guard:
            self.local.reserves.renew(observation.storage, self.local.desired.conditions.failed_start)
        self.failsafe.request_promises(
            view.state, observation, policy
        )  # a primary whose renewal is late asks its standbys for promises

    def _report(self, view: View[ClusterState], observation: Observation, policy: Policy, decision: Decision) -> Report:
        """Build the report. The reporter sends it if it is due or urgent, and does not wait for the response."""
        report = self.reports.build(view, observation, policy, decision, self.observer.answer)
        self.reporter.send(report, policy.renew_interval_s)
        return report

    def _publish(
        self,
        began_s: float,
        view: View[ClusterState],
        observation: Observation,
        policy: Policy,
        decision: Decision,
        report: Report,
        coordinating: str,
    ) -> None:
        """Freeze the iteration into a snapshot, which the API, the routing of clients and the features read."""
        done = Round(
            boottime_s(), wall_s(), view, policy, observation, self.observer.answer, report, decision, coordinating
        )
        self.publish(self.snapshots.build(began_s, done))

    def _pause_s(
        self, began_s: float, state: ClusterState, observation: Observation, policy: Policy, decision: Decision
    ) -> float:
        """Return the time until the next poll, the next report or, on the Raft leader, the primary's timeout."""
        poll_s = self.pace.poll_s(
            state,
            observation,
            policy,
            decision,
            began_s=began_s,
            now_s=boottime_s(),
            guard_responds=self.keeper.guard_status is not None,
            has_pledged=self.notes.value.pledge > observation.notes.pledge,  # an action has just stored it
        )
        report_s = max(0.0, self.reporter.due_s() - boottime_s())
        return min(poll_s, report_s, self.coordinator.silence_left_s)
