"""The Raft leader's work: collect reports, confirm leases (R3) and run `plan`.

Every node has a coordinator. It acts only while the node is the Raft leader, and its records are valid for one term.
Requests arrive on the replica's pool threads, and the control loop calls `step`.
"""

import math
import secrets
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import assert_never

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command, NotePosition, NoteProgress, stamped
from appliance.cluster.config import Policy
from appliance.cluster.defects import Defect
from appliance.cluster.sites.roles import follows, lease_terms
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.frozen import replace
from appliance.ha.election.clock_drift import Track, compared, heard
from appliance.ha.election.sync_selection import standing
from appliance.ha.leader.plan import plan
from appliance.ha.leader.raft_leadership import LeadershipSeen, Tries, heir, loses_packets, may_hand_over
from appliance.ha.leader.raft_membership import ChangeRole, DropReplica, HandOver, MembershipChange, next_change
from appliance.ha.model import read_lease
from appliance.ha.model.disk.slow_disk import wal_stalled_s
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.replicas import ReplicaRole, Replicas, seen_by
from appliance.ha.model.reports import ClockReading, ClockSeen, LeaderSeen, Report, ReportSeen, alike, of_generation
from appliance.ha.model.situation import Plan, Situation, silence_s
from appliance.ha.model.waiting import ProgressClock
from appliance.node.leader.missed_failovers import MissedFailovers
from appliance.node.leader.packet_loss import LossWatch
from appliance.node.leader.report_relay import ReportRelay
from appliance.node.runtime.clock import boottime_s, wall_s, wall_time
from appliance.node.runtime.counters import writable_age_s
from appliance.node.runtime.defect_log import contained
from appliance.node.runtime.rpc import ReportAnswer, SendReport
from raft import Applied, Members, Outcome, Refused, Replica, ReplicaStatus, Unknown, View

BARRIER_LIMIT_S = 1.0
COMPARE_CLOCKS_S = 1.0
PROPOSE_LIMIT_S = 2.0
REFUSED_PAUSE_S = 0.2
"""Backoff after a refusal, because an immediate retry is usually refused again."""
CHANGE_LIMIT_S = 2.0
CHANGE_PAUSE_S = 3.0
"""Backoff after a failed membership change. The log accepts no entries during a leadership transfer."""
PROMOTION_LIMIT_S = 60.0
"""An elected primary that neither accepts writes nor progresses for this long gets no more lease renewals."""
_LEAST_STALL_S = 0.3


@dataclass
class LeaseLedger:
    """Records when each lease renewal was confirmed (R3), and which epochs must no longer be confirmed (T13).

    One lock covers both: once a revocation or an early election is proposed, no confirmation may follow in that term.
    """

    _lock: threading.Lock = field(default_factory=threading.Lock)
    _term: int = 0
    _confirmed_s: dict[int, float] = field(default_factory=dict)
    _deposing: dict[int, set[object]] = field(default_factory=dict)

    def confirm(self, term: int, epoch: int, now_s: float) -> bool:
        with self._lock:
            self._enter(term)
            if term < self._term or self._deposing.get(epoch):
                return False
            # A thread that was delayed after reading the clock must not move the recorded time backwards.
            self._confirmed_s[epoch] = max(now_s, self._confirmed_s.get(epoch, now_s))
            return True

    def begin_deposing(self, term: int, epoch: int, confirmed_before_s: float) -> object | None:
        """Stop confirming an epoch, and return a token for `cease_deposing`.

        Return None instead if the term is over or a renewal was confirmed at or after `confirmed_before_s`.
        """
        with self._lock:
            self._enter(term)
            if term < self._term or self._confirmed_s.get(epoch, 0.0) >= confirmed_before_s:
                return None
            token = object()
            self._deposing.setdefault(epoch, set()).add(token)
            return token

    def cease_deposing(self, epoch: int, token: object) -> None:
        """Resume confirming, because this proposal can never take effect. Any other one stays in force."""
        with self._lock:
            self._deposing.get(epoch, set()).discard(token)

    def cease_all(self) -> None:
        """Resume confirming, because the log shows that no proposal so far has taken effect."""
        with self._lock:
            self._deposing = {}

    def confirmed_s(self, term: int, epoch: int) -> float | None:
        with self._lock:
            return self._confirmed_s.get(epoch) if term == self._term else None

    def _enter(self, term: int) -> None:
        if term > self._term:
            self._term, self._confirmed_s, self._deposing = term, {}, {}


class Watch:
    """Measures how long a value has been unchanged on this node, such as the current election or phase."""

    def __init__(self) -> None:
        self._key: object = None
        self._since_s = 0.0

    def age_s(self, key: object, now_s: float) -> float:
        if key != self._key:
            self._since_s = now_s
            self._key = key
        return now_s - self._since_s

    def peek_s(self, key: object, now_s: float) -> float:
        """Read the age from another thread, without changing anything. Return 0 for a key that is not current."""
        since_s = self._since_s
        return now_s - since_s if key == self._key else 0.0


def replicas_of(leader: ReplicaStatus, reports: Mapping[str, ReportSeen]) -> Replicas:
    roles = {member.name: member.role for member in leader.members.all}
    return seen_by(leader.name, roles, {peer.name for peer in leader.peers if peer.connected}, reports)


def caught_up(leader: ReplicaStatus) -> frozenset[str]:
    """Return the peers that have the whole log, or none while an entry is uncommitted."""
    if leader.commit_index < leader.last_index:
        return frozenset()
    return frozenset(peer.name for peer in leader.peers if (peer.match_index or 0) >= leader.last_index)


class Coordinator:
    def __init__(
        self,
        replica: Replica[ClusterState],
        wake: Callable[[], None],
        log: Callable[[str, str, str], None],
        linked: Callable[[ClusterState], Linked] = lambda _: UNLINKED,
        on_defect: Callable[[Defect], None] = lambda _: None,
    ) -> None:
        """`log` takes an event name, a rule name or reason code, and a readable message."""
        self._replica = replica
        self._wake = wake
        self._log = log
        self._linked = linked
        self._on_defect = on_defect
        self._ledger = LeaseLedger()
        self._received: dict[str, tuple[float, Report]] = {}
        self._relay = ReportRelay()
        self._clocks: dict[str, Track] = {}
        self._compared: tuple[float, Mapping[str, ClockSeen]] = (-math.inf, {})
        self._epoch, self._election, self._phase, self._removed = Watch(), Watch(), Watch(), Watch()
        self._config = Watch()
        self._progress = ProgressClock()
        self._away: dict[tuple[object, ...], float] = {}
        self._primary_stall = (-math.inf, 0.0)
        """when the primary last reported a stall of its WAL disk, and how long that had lasted"""
        self._turns: dict[tuple[object, ...], float] = {}
        self._opened, self._heir = Watch(), Watch()
        self._tries = Tries()
        self._loss = LossWatch()
        self._no_winner = (0, 0.0, "")
        """the last election that had no possible winner: its number, duration in seconds and reason"""
        self._missed_failovers = MissedFailovers(log)
        self._changing: Future[Outcome] | None = None
        self._change_again_s = 0.0
        self._change_reason = ""
        self._noted_s = 0.0
        self._wrote_s = 0.0
        self._commit_wait_epoch = 0
        self._proposed: Future[Outcome] | None = None
        self._said = ""
        self._settled_index = 0
        self._last_was_logged = False
        """then every earlier proposal is decided too, even one whose outcome was unknown"""
        self._again_s = 0.0
        self.silence_left_s = math.inf
        """seconds until a primary that does not renew reaches its next timeout; the loop must run by then"""

    def reports(self) -> Mapping[str, ReportSeen]:
        now_s = boottime_s()
        clocks = self._compared_clocks(now_s)
        aged = {name: ReportSeen(r, now_s - at_s, clocks.get(name)) for name, (at_s, r) in dict(self._received).items()}
        return of_generation(self._replica.view().state, aged)

    def _compared_clocks(self, now_s: float) -> Mapping[str, ClockSeen]:
        if now_s - self._compared[0] >= COMPARE_CLOCKS_S:
            self._compared = now_s, compared(dict(self._clocks), now_s)
        return self._compared[1]

    def receive(self, message: SendReport) -> ReportAnswer:
        """Store a report. If it requests a lease, run a read barrier and answer whether the sender still holds it.

        Called on a pool thread. Waits at most BARRIER_LIMIT_S for the barrier.
        """
        report, view = message.report, self.take(message.report, message.clock)
        if view is None:
            return ReportAnswer(leader=False)
        current = report.renew_epoch is not None and isinstance(
            self._replica.barrier(BARRIER_LIMIT_S).result(), Applied
        )
        return self.answer(message, view, current=current)

    def take(self, report: Report, clock: ClockReading | None = None) -> View[ClusterState] | None:
        """Store a report for the next plan. Return the current view, or None if this node is not the Raft leader."""
        view = self._replica.view()
        if not view.is_leader:
            return None
        if clock is not None:
            if report.node not in self._clocks:
                self._compared = -math.inf, {}
            self._clocks[report.node] = heard(self._clocks.get(report.node, Track()), clock, boottime_s(), wall_s())
        _, before = self._received.get(report.node, (0.0, None))
        self._received[report.node] = (boottime_s(), report)
        self._relay.add(report, boottime_s())
        if report.node == view.state.primary and (stalled_s := wal_stalled_s(report.storage)) >= _LEAST_STALL_S:
            self._primary_stall = (boottime_s(), stalled_s)
        if before is None or not alike(before, report):
            self._wake()
        return view

    def answer(self, message: SendReport, view: View[ClusterState], *, current: bool) -> ReportAnswer:
        """Answer a report that was stored at `view`. `current` means that a barrier requested after that has passed."""
        node, epoch = message.report.node, message.report.renew_epoch
        confirmed = self._confirm(view.term, message.report, epoch) if current and epoch is not None else None
        known = message.known if message.term == view.term else {}
        # The serials are read first, so that a report is never older than its serial.
        serials, now_s = self._relay.due(node, known, view.state.primary), boottime_s()
        received, clocks = dict(self._received), self._compared_clocks(now_s)
        ages_s = {name: now_s - at_s for name, (at_s, _) in received.items()}
        serials = {name: serial for name, serial in serials.items() if name in received}
        reports = {name: ReportSeen(received[name][1], ages_s[name], clocks.get(name)) for name in serials}
        kept = {name: age_s for name, age_s in ages_s.items() if name in known and name not in serials}
        # `view` precedes the barrier, so it may lack a change that shortens the grant.
        grant_s = None if confirmed is None else read_lease.granted_s(self._replica.view().state)
        return ReportAnswer(True, confirmed, view.index, reports, self._said, view.term, serials, kept, grant_s)

    def _confirm(self, term: int, report: Report, epoch: int) -> int | None:
        view = self._replica.view()
        appointment = view.state.appointment
        if not view.is_leader or view.term != term or appointment is None or view.state.lease is not LeaseStatus.HELD:
            return None
        if appointment.node != report.node or appointment.epoch != epoch or view.state.election is not None:
            return None
        applied = (report.site.term, report.site.after_s) if report.site is not None else None
        if view.state.site is not None and (follows(view.state) or applied != lease_terms(view.state)):
            return None  # R25: the primary must limit its lease as the log requires
        if not appointment.opened and self._promotion_stalled_s(term, epoch, appointment.node) > PROMOTION_LIMIT_S:
            return None  # the promotion is stuck: let the lease expire so that another member is elected
        return epoch if self._ledger.confirm(term, epoch, boottime_s()) else None

    def _promotion_stalled_s(self, term: int, epoch: int, node: str) -> float:
        now_s = boottime_s()
        return min(self._epoch.peek_s((term, epoch), now_s), self._progress.idle_s(now_s).get(node, math.inf))

    def step(self, view: View[ClusterState], policy: Policy) -> str:
        """Run `plan` if this node leads and no proposal is in flight. Return a description of the current activity."""
        self.silence_left_s = math.inf
        appointment = view.state.appointment
        opened_s = self._opened.age_s(
            appointment.epoch if appointment is not None and appointment.opened else 0, boottime_s()
        )
        self._config.age_s(view.state.config.version, boottime_s())  # a follower may be the next Raft leader (R9a)
        self._missed_failovers.track(view, policy)
        if view.leader is not None and not view.is_leader:
            self._received = {}  # members now report elsewhere, so in a later term these ages would be wrong
        if not view.is_leader or view.leading_since_s is None:
            return ""
        consensus, changing = self._replica.status(), ""
        with contained("the Raft membership rules", self._on_defect):
            changing = self._reconcile_members(view, consensus)
        if not self._last_proposal_settled(view):
            return self._said
        situation = self._situation(view, consensus, policy, view.leading_since_s)
        if view.state.lease is LeaseStatus.HELD:
            if self._last_was_logged:
                self._ledger.cease_all()
            self.silence_left_s = _silence_left_s(policy, silence_s(situation.leader))
        answer = plan(situation)
        for defect in answer.defects:
            self._on_defect(defect)
        with contained("explain", self._on_defect):
            self._missed_failovers.watch(situation, acts=bool(answer.commands))
        if answer.no_winner:
            self._no_winner = (view.state.epoch, situation.leader.election_s, answer.no_winner)
        self._said = answer.because if answer.rule or not changing else changing
        idle = not changing and not answer.commands
        with contained("the Raft leadership rules", self._on_defect):
            if self._reconcile_leadership(view, consensus, situation.leader.leading_s, opened_s, idle=idle):
                return self._said  # the plan may blame the primary for packets that this node has lost
        for command in answer.commands:
            self._propose(view, answer, command)
        return self._said

    def _reconcile_members(self, view: View[ClusterState], consensus: ReplicaStatus) -> str:
        """Align Raft's membership with the cluster state, one change at a time. Describe the pending change.

        The change is derived again on every call, so a new Raft leader finishes what its predecessor started.
        """
        if self._changing is not None:
            if not self._changing.done():
                return self._change_reason
            failed, self._changing = not isinstance(self._changing.result(), Applied), None
            self._change_again_s = boottime_s() + CHANGE_PAUSE_S if failed else 0.0
        if boottime_s() < self._change_again_s:
            return self._change_reason
        reports = self.reports()
        replicas = replicas_of(consensus, reports)
        leaving_s = self._removed.age_s((view.term, view.state.removed), boottime_s())
        change = next_change(view.state, replicas, reports, leaving_s)
        if change is None:
            self._change_reason = ""
            return ""
        again, self._change_reason = change.because == self._change_reason, change.because
        if change.step is not None and not again:
            self._log("coordinator.proposed", "membership", change.because)
        self._changing = self._begin_change(change)
        if self._changing is not None:
            self._changing.add_done_callback(lambda _: self._wake())
        return change.because

    def _reconcile_leadership(
        self, view: View[ClusterState], consensus: ReplicaStatus, leading_s: float, opened_s: float, *, idle: bool
    ) -> bool:
        """Start a transfer of Raft leadership if one is due, and return whether it did.

        Only packet loss starts one while something else is in progress.
        """
        now_s, epoch = boottime_s(), view.state.epoch
        reports = self.reports()
        self._tries = self._tries.of(epoch)
        replicas = replace(replicas_of(consensus, reports), lossy=self._loss.lossy(consensus.peers, now_s))
        to = heir(view.state, replicas, caught_up(consensus) - self._tries.just_tried(now_s), reports)
        suited_s = self._heir.age_s((view.term, epoch, to), now_s)
        electing = view.state.election is not None
        seen = LeadershipSeen(leading_s, opened_s, suited_s, now_s - self._tries.last_s, self._tries.count, electing)
        seen = replace(seen, loses_packets=loses_packets(view.state, replicas))
        urgent = seen.loses_packets and self._changing is None
        if to is None or not (idle or urgent) or not may_hand_over(seen):
            return False
        self._tries = self._tries.again(now_s, to)
        why = f"{consensus.name} is the primary" if view.state.primary == consensus.name else "it is alone in its zone"
        why = "it is connected to the last primary" if electing else why
        why = f"{consensus.name} loses packets to most voters" if seen.loses_packets else why
        self._said = self._change_reason = f"transferring Raft leadership to {to} because {why}"
        self._log("coordinator.proposed", "leadership", self._change_reason)
        self._changing = self._begin_change(MembershipChange(self._change_reason, HandOver(to)))
        return True

    def _begin_change(self, change: MembershipChange) -> Future[Outcome] | None:
        """Start a change against the membership at the time it is logged, so that a concurrent join is not undone."""
        match change.step:
            case HandOver(to):
                return self._replica.transfer(to, CHANGE_LIMIT_S)
            case DropReplica(name):
                return self._replica.remove_member(name, CHANGE_LIMIT_S)
            case ChangeRole(name, role):
                return self._replica.revise_members(lambda members: _with_role(members, name, role), CHANGE_LIMIT_S)
            case None:
                return None
            case _:
                assert_never(change.step)

    def _last_proposal_settled(self, view: View[ClusterState]) -> bool:
        """Return whether planning may continue: no proposal is in flight, and the state shows the last one's result."""
        if self._proposed is not None:
            if not self._proposed.done():
                return False
            outcome, self._proposed = self._proposed.result(), None
            if not isinstance(outcome, Unknown):
                self._settled_index = max(outcome.index or 0, self._settled_index)
                self._last_was_logged = outcome.index is not None
            if isinstance(outcome, Refused):
                self._again_s = boottime_s() + REFUSED_PAUSE_S
        return view.index >= self._settled_index and boottime_s() >= self._again_s

    def _situation(
        self, view: View[ClusterState], consensus: ReplicaStatus, policy: Policy, since_s: float
    ) -> Situation:
        now_s, state = boottime_s(), view.state
        operation = state.running_operation()
        epoch = state.appointment.epoch if state.appointment is not None else 0
        confirmed_s = self._ledger.confirmed_s(view.term, epoch)
        in_vain, vain_s, vain_because = self._no_winner
        reports, appointment, linked = of_generation(state, self.reports()), state.appointment, self._linked(state)
        self._progress = self._progress.after(state, reports, now_s, linked)
        leader = LeaderSeen(
            leading_s=now_s - since_s,
            confirmed_s=None if confirmed_s is None else now_s - confirmed_s,
            epoch_s=self._epoch.age_s((view.term, epoch), now_s),
            election_s=self._election.age_s((view.term, state.election.number if state.election else 0), now_s),
            phase_s=self._phase.age_s((view.term, operation and (operation.id, operation.phase)), now_s),
            waits_s=self._waits_s(view, now_s),
            config_s=self._config.age_s(state.config.version, now_s),
            vain_s=vain_s if in_vain == state.epoch else 0.0,
            vain_because=vain_because,
            noted_s=now_s - self._noted_s,
            away_s=self._away_s(view, now_s),
            standstill=self._missed_failovers.last,
            replicas=consensus.members.names,
            connected=frozenset(peer.name for peer in consensus.peers if peer.connected),
            log_incarnation=consensus.incarnation,
            idle_s=self._progress.idle_s(now_s),
            primary_stall_s=self._primary_stall_s(now_s, policy),
        )
        primary = reports.get(appointment.node) if appointment is not None else None
        heard_at = wall_time(primary.age_s) if primary is not None else ""
        own = reports.get(consensus.name)
        ahead_s = own.clock.wall_ahead_s if own is not None and own.clock is not None else 0.0
        self.saw_writes(writable_age_s(state, policy, reports), primary)
        wrote_at = wall_time(now_s - self._wrote_s) if self._wrote_s else ""
        times = (wall_time(), heard_at, wall_s() - ahead_s, wrote_at)
        return Situation(state, reports, leader, policy, *times, linked, self._commit_wait_epoch)

    def saw_writes(self, age_s: float | None, primary: ReportSeen | None = None) -> None:
        """Record when the primary last accepted writes. Followers do too, as the leader may fail with the primary."""
        if age_s is not None:
            self._wrote_s = max(self._wrote_s, boottime_s() - age_s)
        if primary is not None:
            self._commit_wait_epoch = primary.report.commit_wait.epoch if primary.report.commit_wait else 0

    def _waits_s(self, view: View[ClusterState], now_s: float) -> Mapping[str, float]:
        """Return each operation's waiting time, which restarts with every term and with any progress."""
        works = (operation for operation in view.state.under_way if not operation.kind.moves_primary)
        keys = {operation.id: (view.term, operation.id, len(operation.marks)) for operation in works}
        self._turns = {key: self._turns.get(key, now_s) for key in keys.values()}
        return {name: now_s - self._turns[key] for name, key in keys.items()}

    def _primary_stall_s(self, now_s: float, policy: Policy) -> float:
        reported_s, stalled_s = self._primary_stall
        age_s = now_s - reported_s
        return stalled_s + age_s if age_s <= policy.failure_timeout_s else 0.0

    def _away_s(self, view: View[ClusterState], now_s: float) -> Mapping[str, float]:
        """Return how long each standby has been disconnected or stalled.

        The time restarts with every term, promotion, stop and recovery, because the standbys have to connect again.
        """
        appointment = view.state.appointment
        if appointment is None or appointment.node not in self._received:
            return {}
        report = self._received[appointment.node][1]
        serves = appointment.opened and (report.in_recovery is not None or report.activity is None)
        stands = standing(view.state.members.keys() - {appointment.node}, report)
        keys = {name: (view.term, appointment.epoch, serves, name, lsn) for name, lsn in stands.items()}
        self._away = {key: self._away.get(key, now_s) for key in keys.values()}
        return {name: now_s - self._away[key] for name, key in keys.items()}

    def _propose(self, view: View[ClusterState], answer: Plan, command: Command) -> None:
        epoch = view.state.appointment.epoch if view.state.appointment is not None else 0
        token = None
        self._last_was_logged = False
        if answer.needs_silence_s:
            if self._replica.view().state.config != view.state.config:
                return  # a longer read lease may have been granted since (R9a)
            # A renewal may have been confirmed since the plan was made, so the ledger decides (T13).
            token = self._ledger.begin_deposing(view.term, epoch, boottime_s() - answer.needs_silence_s)
            if token is None:
                return
        if isinstance(command, NotePosition | NoteProgress):
            self._noted_s = boottime_s()
        else:
            self._log("coordinator.proposed", answer.rule, answer.because)
        # The plan depends on what this node received as Raft leader in this term (R3, T13).
        self._proposed = self._replica.propose(
            encode_command(stamped(command, wall_time())), secrets.token_hex(8), PROPOSE_LIMIT_S, term=view.term
        )
        self._proposed.add_done_callback(lambda outcome: self._answered(epoch, token, outcome.result()))

    def _answered(self, epoch: int, token: object, outcome: Outcome) -> None:
        """Update the ledger, which has a lock, and wake the loop to do the rest. Called on the Raft thread."""
        if isinstance(outcome, Refused):
            self._ledger.cease_deposing(epoch, token)
        self._wake()


def _silence_left_s(policy: Policy, silent_s: float) -> float:
    """Return the seconds until the primary is suspected (R9), then until its lease expires (R3), then 0."""
    limits = (policy.failure_timeout_s, policy.depose_after_s)
    return min((limit_s - silent_s for limit_s in limits if limit_s >= silent_s), default=0.0)


def _with_role(members: Members, name: str, role: ReplicaRole) -> Members:
    member = members.get(name)
    if member is None:
        raise ValueError(f"{name!r} is no longer a member")
    return members.with_member(replace(member, role=role))
