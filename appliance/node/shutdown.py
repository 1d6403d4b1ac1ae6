"""Shut the whole node down gracefully. Every wait ends when progress stops, and a second SIGINT skips the waiting.

First a primary switches over, a synchronous standby leaves the synchronous set, and a Raft leader transfers leadership.
Then PostgreSQL stops, the lease is released, jobs are killed and the guard exits. No acknowledged commit depends on
these steps: killing the node at any point is equivalent to losing its host.
"""

import secrets
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import field

from appliance.cluster import synchronous
from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Release
from appliance.cluster.config import Policy
from appliance.cluster.records import Operation, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, Position
from appliance.frozen import frozen, replace
from appliance.guard.client import GuardClient
from appliance.guard.connection import GuardError
from appliance.ha.agent import stop
from appliance.ha.agent.startup import clean_end
from appliance.ha.agent.stop import BLOCKED_S, checkpoint_first, is_checkpointed, why_kill
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.actions import Decision, StopMode, StopPostgres
from appliance.ha.model.activity import is_working, progresses
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import keeps_lease_while_down
from appliance.ha.model.reports import Report
from appliance.ha.model.requests import Switchover
from appliance.node.agent.loop import ControlLoop
from appliance.node.agent.shutdown_intent import no_rule
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.local_state import NotesFile
from appliance.node.runtime.systemd import notify
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.status.snapshot import NodeSnapshot
from raft import Replica

ASK_LIMIT_S = 3.0
"""timeout for the Raft leader's response; the leader waits up to 2 s for a hung member before it decides"""
SAY_LIMIT_S = 0.5
HAND_OVER_LIMIT_S = 30.0
"""for how long the switchover may stand still"""
LEAVE_LIMIT_S = 4.0
TRANSFER_LIMIT_S = 2.0
KILL_LIMIT_S = 5.0
RELEASE_LIMIT_S = 2.0
_POLL_S = 0.02
_EXTEND_S = 120
_REASON = "the node is shutting down"


class StopControl:
    """The questions and actions that a shutdown needs beside the control loop's iterations.

    Used by the control loop's thread only, apart from `wake`.
    """

    def __init__(self, loop: ControlLoop) -> None:
        self._loop = loop
        self.intent = loop.shutdown

    @property
    def snapshot(self) -> NodeSnapshot | None:
        return self._loop.snapshots.latest

    def wake(self) -> None:
        self._loop.wakeups.wake()

    def keep_lease(self) -> None:
        self._loop.renewer.keep_lease()

    def note_stop(self, action: StopPostgres) -> None:
        self._loop.executor.note_stop(action)

    def said_restarting(self) -> bool:
        """Return whether the Raft leader has acknowledged a report that announced the restart."""
        answered = self._loop.reporter.answered
        return answered is not None and answered.restarting

    def clean_end(self) -> Position | None:
        """Return the end of WAL of a primary that has just shut down cleanly, otherwise None."""
        state = self._loop.replica.view().state
        return clean_end(state, self._loop.observe_host(state, self._loop.policies.of(state)))

    def leaves_server(self) -> bool:
        """Return whether PostgreSQL must outlive the node: it is not adopted yet, or is being returned (R20)."""
        snapshot = self.snapshot
        if snapshot is None or snapshot.observation.adoption is None:
            return False
        undone = snapshot.state.adoption is not None and snapshot.state.adoption.phase is AdoptionPhase.UNDONE
        return undone or (
            not snapshot.observation.adoption.converted and bool(snapshot.observation.directory.stray_pid)
        )

    def postgres_runs(self) -> bool:
        """Return whether PostgreSQL may be running. Check the data directory too, since the guard may be a new one.

        An unresponsive guard proves nothing, so the result is then True.
        """
        self._loop.keeper.poll_guard()
        guard = self._loop.keeper.guard_status
        held = guard is None or guard.postmaster is not None
        try:
            return held or postmaster_pid(self._loop.local.data_dir) is not None
        except OSError:
            return True

    def end_job(self) -> None:
        """Kill the running job, which must not outlive a node that is shutting down."""
        job = self._loop.local.jobs.current
        if job is not None:
            job.kill()


@frozen
class Shutdown:
    """The parts of the node that a shutdown needs."""

    me: str
    loop: StopControl
    replica: Replica[ClusterState]
    guard: GuardClient
    notes: NotesFile
    events: EventLog
    ask: Callable[[OperatorRequest, float], Future[OperatorAnswer]]
    """sends a request to the Raft leader"""
    go_on: Callable[[], None]
    """runs one normal iteration of the control loop"""
    pooler_paused: Callable[[], bool]
    """its clients wait for another member to take over"""
    hurried: Callable[[], bool]
    draining: Callable[[], bool] = lambda: False
    """starts the drain of this server's clients, and returns whether it still runs; it ends after drain_timeout"""
    drain_timeout_s: Callable[[], float] = lambda: 0.0
    reports: dict[str, tuple[Report, float]] = field(default_factory=dict)
    """each member's last report, and when it was made; a new Raft leader has none at first"""

    @property
    def state(self) -> ClusterState:
        return self.replica.view().state

    def remember_reports(self) -> None:
        if self.loop.snapshot is not None:
            for name, seen in self.loop.snapshot.reports.items():
                self.reports[name] = seen.report, time.monotonic() - seen.age_s

    def wait(self, limit_s: float, reached: Callable[[], bool], works: Callable[[], bool] = lambda: False) -> bool:
        """Run the control loop until `reached` is true. Return False on timeout or if the shutdown is hurried.

        The timeout counts from the last time that `works` was true, and so does systemd's.
        """
        since_s = time.monotonic()
        self.remember_reports()
        while not reached():
            if self.hurried() or time.monotonic() - since_s > limit_s:
                return False
            self.go_on()
            self.remember_reports()
            if works():
                since_s = time.monotonic()
                notify(f"EXTEND_TIMEOUT_USEC={_EXTEND_S * 10**6}")
        return True


def stop_everything(node: Shutdown) -> None:
    """Stop the node. PostgreSQL gets a fast shutdown, under the rule of ha/agent/stop.py.

    The lease is not released if PostgreSQL is still running KILL_LIMIT_S after the kill, or if its state is unknown.
    The guard then stops it at its deadline, and the lease expires afterwards (R4).
    """
    node.loop.intent.ending = node.loop.intent.prepares_end = True
    _switch_over(node)
    _checkpoint(node)
    node.loop.intent.prepares_end = False
    node.wait(LEAVE_LIMIT_S, lambda: _may_leave(node), node.draining)
    if _is_synchronous_standby(node):
        _await_primary(node)  # its shutdown cannot finish with unconfirmed commits (R5b)
    _transfer_raft_leadership(node)
    if _stop_postgres(node):
        _release_lease(node)
    node.loop.end_job()
    _await_primary(node)
    with suppress(GuardError):  # the guard exits by itself once it has no postmaster and no client
        node.guard.quit()


def announce_restart(node: Shutdown) -> None:
    """Report that only the node process is stopping, so that its successor gets the whole lease to renew in (R9).

    A Raft leader transfers leadership first, because that knowledge would otherwise be lost with the process.
    """
    _transfer_raft_leadership(node)
    if node.state.primary == node.me:
        node.loop.intent.restarting = True
        node.wait(SAY_LIMIT_S, node.loop.said_restarting)


def _switch_over(node: Shutdown) -> None:
    """Switch over to the best candidate, with the same operation that an operator would request.

    The operation's checks decide whether there is a candidate. If an operation is already running, wait for it instead.
    """
    began_s, reason = time.monotonic(), f"{node.me} is shutting down"
    if node.state.primary != node.me:
        return
    request = OperatorRequest(secrets.token_hex(6), node.me, Switchover(source=node.me, allow_slot_loss=True), reason)
    asked = node.ask(request, ASK_LIMIT_S)
    asked.add_done_callback(lambda _: node.loop.wake())
    node.wait(ASK_LIMIT_S + _POLL_S, asked.done)
    answer = _answer(asked)
    running = node.state.running_operation()
    known = request.id if answer.outcome in {"accepted", "unknown"} else running.id if running is not None else ""
    if not known:
        node.events.emit("handover.refused", "warning", code=answer.code, reason=answer.message)
        return
    node.wait(HAND_OVER_LIMIT_S, lambda: _ended(node, known, sure=answer.outcome != "unknown"), lambda: _prepares(node))
    operation = _operation(node, known)
    node.events.emit(
        "handover.ended",
        operation=known,
        phase=operation.phase if operation is not None else "unknown",
        primary=node.state.primary,
        seconds=round(time.monotonic() - began_s, 3),
    )


def _prepares(node: Shutdown) -> bool:
    """Return whether the switchover waits for this server, or for a standby's replay, which the Raft leader limits."""
    operation = node.state.running_operation()
    return operation is not None and operation.phase in {Phase.REQUESTED, Phase.STOPPING} and _has_quorum(node)


def _has_quorum(node: Shutdown) -> bool:
    """This stays true while Raft leadership changes hands."""
    contact_s = node.loop.snapshot.observation.contact_s if node.loop.snapshot is not None else None
    return contact_s is not None and contact_s < LEAVE_LIMIT_S


def _checkpoint(node: Shutdown) -> None:
    """Write the dirty buffers while PostgreSQL still serves."""

    def is_done() -> bool:
        observation = node.loop.snapshot.observation if node.loop.snapshot is not None else None
        return (
            observation is None
            or (observation.instance is None and not observation.checkpointing)
            or is_checkpointed(observation, _REASON)
        )

    def works() -> bool:
        return node.loop.snapshot is not None and is_working(node.loop.snapshot.observation.activity, 1.0)

    node.loop.intent.rule = lambda _state, observation, _policy: checkpoint_first(observation, _REASON, _REASON)
    node.wait(BLOCKED_S, is_done, works)
    node.loop.intent.rule = no_rule


def _answer(asked: Future[OperatorAnswer]) -> OperatorAnswer:
    if not asked.done():
        return OperatorAnswer("unknown", "", "outcome.unknown", f"no response within {ASK_LIMIT_S:g} s")
    if (error := asked.exception()) is not None:  # whatever the error, no member has taken over
        return OperatorAnswer("refused", "", "outcome.unknown", f"{type(error).__name__}: {error}")
    return asked.result()


def _operation(node: Shutdown, name: str) -> Operation | None:
    return next((operation for operation in node.state.operations if operation.id == name), None)


def _ended(node: Shutdown, name: str, *, sure: bool) -> bool:
    """Return whether the operation has ended. `sure` means that it was accepted and will appear in the local state."""
    operation = _operation(node, name)
    return not sure if operation is None else operation.phase.ended


def _may_leave(node: Shutdown) -> bool:
    return not (node.draining() or _is_synchronous_standby(node) or node.pooler_paused())


def _is_synchronous_standby(node: Shutdown) -> bool:
    """Return whether this node is a synchronous standby, so that commits could block until its loss is detected."""
    view = node.replica.view()
    if (view.leader is None and not _has_quorum(node)) or view.state.primary in {None, node.me}:
        return False
    return node.me in synchronous.union(view.state.sync)[0]


def _transfer_raft_leadership(node: Shutdown) -> None:
    """Transfer Raft leadership to a connected voter, preferably not the primary, to avoid a 1 s Raft election.

    Do this before stopping PostgreSQL, which can take long. This node does not coordinate during that time.
    """
    view, status = node.replica.view(), node.replica.status()
    peers = [peer for peer in status.peers if peer.connected and peer.name in status.members.voters]
    if not view.is_leader or not peers or node.hurried():
        return
    heir = max(peers, key=lambda peer: (peer.name != view.state.primary, peer.match_index or 0, peer.name))
    node.wait(TRANSFER_LIMIT_S, node.replica.transfer(heir.name, TRANSFER_LIMIT_S).done)


def _stop_postgres(node: Shutdown) -> bool:
    """Stop PostgreSQL and return whether it is confirmed down. A guard error or timeout does not confirm that."""
    cause = ""

    def await_stop(state: ClusterState, observation: Observation, policy: Policy) -> Decision:
        nonlocal cause
        # This member will not vote any more, so an election is no reason to kill it.
        cause = why_kill(state, replace(observation, vote_awaited=False), policy)
        return replace(stop.await_stop(state, observation, _REASON), rule=await_stop.__name__)

    def stops() -> bool:
        return node.loop.snapshot is not None and node.loop.snapshot.observation.stopping_s is not None

    node.loop.intent.rule = await_stop
    with suppress(GuardError):
        node.guard.stop_postgres("fast")
        node.loop.note_stop(StopPostgres(StopMode.FAST))
    if node.wait(KILL_LIMIT_S, lambda: bool(cause) or not node.loop.postgres_runs(), stops) and not cause:
        return True
    with suppress(GuardError):
        node.guard.kill_postgres()
        node.loop.note_stop(StopPostgres(StopMode.KILL, cause or "the node had to exit"))
    until_s = time.monotonic() + KILL_LIMIT_S
    while node.loop.postgres_runs():
        if time.monotonic() > until_s:
            return False
        node.loop.keep_lease()
        notify("WATCHDOG=1")
        time.sleep(_POLL_S)
    return True


def _await_primary(node: Shutdown) -> None:
    """Stay in Raft while the primary's node shuts down too. Without a quorum, it would be fenced in its checkpoint."""

    def ending() -> Report | None:
        primary = node.state.primary
        if primary is None or primary == node.me or primary not in node.reports:
            return None
        report, made_s = node.reports[primary]
        return report if time.monotonic() - made_s <= BLOCKED_S and report.ending and report.running else None

    limit_s = BLOCKED_S + node.drain_timeout_s()  # the primary reports no progress while it drains its clients
    node.wait(limit_s, lambda: not ending(), lambda: (report := ending()) is not None and progresses(report.activity))


def _release_lease(node: Shutdown) -> None:
    appointment = node.state.appointment
    if appointment is None or appointment.node != node.me or node.state.lease is not LeaseStatus.HELD:
        return
    if keeps_lease_while_down(node.state):
        return
    try:
        node.notes.end_epoch(appointment.epoch)
    except OSError:
        return  # the next process could resume the epoch while the release is still in flight
    end = node.loop.clean_end()
    reason = f"{node.me} was shut down{'' if end else ' without a shutdown checkpoint'}"
    command = encode_command(Release(appointment.epoch, node.me, reason, end, wall_time()))
    node.replica.propose(command, secrets.token_hex(8), RELEASE_LIMIT_S).result()
