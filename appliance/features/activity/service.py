"""The jobs of the activity feature, and its answers to other members."""

import json
import math
import time
from collections import deque
from collections.abc import Iterator
from typing import assert_never

from appliance.cluster.activity.commands import NoteSignal
from appliance.cluster.json_values import to_json
from appliance.cluster.zones.members import zone_of
from appliance.features.activity import finding_events, live, signals
from appliance.features.activity.history import HOUR_S
from appliance.features.activity.messages import (
    AskActivity,
    AskPastActivity,
    AskRanking,
    AskStatements,
    KeepSummary,
    Present,
    Signal,
    Signalled,
    TerminateSelected,
)
from appliance.features.activity.rules import exempting
from appliance.features.activity.rules.handover import SEQUENCE_CODES, Handover
from appliance.features.activity.rules.sequences import checked, sequence_alerts
from appliance.features.activity.rules.summary import Summary
from appliance.features.activity.sampler import BUSY_PAUSE_S, Sampler
from appliance.features.activity.sequences import SequenceWatch
from appliance.features.activity.statements import read_statements
from appliance.features.activity.store import Store
from appliance.frozen import replace
from appliance.ha.model.load import UNCHECKED_CODE, Load
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.features.majority_clock import MajorityClock
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import Applied
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.current import CurrentStatus
from appliance.status.durability import has_commit_wait
from appliance.status.snapshot import NodeSnapshot

_FRESH_S = 20.0
_COPIES = 2
_COPY_LIMIT_S = 3.0
_EVENT_LIMIT_S = 2.0
_OWN_MISTAKES = ("22", "42601", "42703", "42883", "42P01")
"""These errors are a defect of the query. Any other only leaves a gap."""
_UNCHECKED_HINT = (
    "check `appliance logs --postgres` and the host's load; `appliance activity --at -1min` shows the last samples"
)
_FAILURES_KNOWN_S = 45.0
"""Failing requests show in the counts of 30 s, after the application has reconnected."""
_SIGNALS_REMEMBERED = 100


class ActivityService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._name = node.config.name
        self._monitor = self._new_monitor()
        self._store = Store(node.config.state_dir / "activity")
        self._clock = MajorityClock()
        self._sampler = self._new_sampler()
        self._sampled_server: object = None
        self._sequences = SequenceWatch(self._monitor)
        self._sequences_epoch: int | None = None
        self._handover = Handover()
        self._events = finding_events.FindingEvents(node.cluster)
        self._uncopied = deque[Summary](maxlen=6)
        self._expected_since_s = math.inf
        """since when a sample has been possible, as far as the control loop sees"""
        self._sample_error = ""
        self._signalled: dict[tuple[object, ...], Signalled] = {}

    def _new_monitor(self) -> Monitor:
        return Monitor(self.node.config.postgresql.socket_dir, self.node.config.postgresql.port)

    def _new_sampler(self) -> Sampler:
        return Sampler(self._name, self._monitor, self.node.local.log, self._keep)

    def observe(self, snapshot: NodeSnapshot) -> None:
        # A server that the control loop cannot query has findings of its own.
        is_expected = self._is_sampled(snapshot) and snapshot.observation.instance is not None
        self._expected_since_s = min(self._expected_since_s, boottime_s()) if is_expected else math.inf
        self._follow_primary(snapshot)

    def _follow_primary(self, snapshot: NodeSnapshot) -> None:
        state = snapshot.state
        epoch = state.epoch if self._checks_sequences(snapshot) else None
        if epoch != self._sequences_epoch:  # the readings of an earlier time as the primary are outdated
            self._sequences_epoch = epoch
            self._sequences = SequenceWatch(self._monitor)
        if not snapshot.policy.activity.enabled:
            self._handover = Handover()
            return
        now_s = boottime_s()
        others = {
            name: seen.report.load
            for name, seen in CurrentStatus.at(snapshot, now_s).heard().items()
            if name != self._name and seen.report.load is not None
        }
        self._handover.follow(others.get(state.primary or ""), others, now_s)
        if state.primary != self._name:
            self._handover.step_down()

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state = snapshot.state
        if snapshot.raft.role == "leader" and state.initialised:
            yield Job("events", self._record_findings, 60.0)
        # No job has a limit that a hung disk would exceed: that costs only history, and has its own finding.
        yield Job("history", self._write, math.inf)
        is_sampled = self._is_sampled(snapshot)
        if is_sampled or self._sampled_server is not None:
            yield Job("sample", self._sample, math.inf, key=is_sampled)
        if is_sampled and state.leader == self._name:
            yield Job("copy", self._copy, 60.0)
        if is_sampled and self._checks_sequences(snapshot):
            yield Job("sequences", self._check_sequences, math.inf, key=state.epoch)

    def _is_sampled(self, snapshot: NodeSnapshot) -> bool:
        state = snapshot.state
        return snapshot.policy.activity.enabled and snapshot.report.running and state.initialised and not state.frozen

    def _checks_sequences(self, snapshot: NodeSnapshot) -> bool:
        is_primary = snapshot.state.primary == self._name and snapshot.report.in_recovery is not True
        return is_primary and snapshot.policy.activity.sequence_used_share is not None

    def alerts(self) -> Iterator[Alert]:
        snapshot = self.runtime.snapshot
        if boottime_s() - max(self._sampler.sampled_s, self._expected_since_s) > _FRESH_S:
            cause = self._sample_error or "the query does not return"
            message = f"the sessions cannot be sampled, so lock queues and failing transactions are unknown: {cause}"
            yield Alert(UNCHECKED_CODE, message, _UNCHECKED_HINT)
        elif self._sequences.problem and snapshot and self._is_sampled(snapshot) and self._checks_sequences(snapshot):
            hint = "correct the error, or set activity.sequence_used to off"
            yield Alert(UNCHECKED_CODE, self._sequences.problem, hint)

    def amend(self, report: Report) -> Report:
        snapshot = self.runtime.snapshot
        if snapshot is None or not self._is_sampled(snapshot) or boottime_s() - self._sampler.sampled_s > _FRESH_S:
            return report
        if snapshot.state.primary == self._name:
            return replace(report, load=self._load_of_primary(snapshot))
        return replace(report, load=replace(self._sampler.load, remembered=self._handover.remembered(boottime_s())))

    def _load_of_primary(self, snapshot: NodeSnapshot) -> Load:
        policy = snapshot.policy.activity
        sampler, watch = self._sampler, self._sequences
        checked_s = sampler.sampled_s - sampler.primary_since_s
        load = sampler.load
        if self._checks_sequences(snapshot) and (watch.rounds or watch.fullest):
            load = replace(
                load,
                alerts=(*load.alerts, *sequence_alerts(watch.fullest, policy)),
                sequence_used=round(max((each.share for each in checked(watch.fullest, policy)), default=0.0), 4),
            )
        judged = set[str]()
        if checked_s >= 0:
            judged |= {"transaction.prepared", "subscription.failing"}
            unmatched = exempting.unmatched(
                policy, self._databases(), sampler.subscriptions.names, watch.missing, sampler.missing_roles
            )
            load = replace(load, unmatched_exemptions=tuple(unmatched))
        if checked_s >= _FAILURES_KNOWN_S or policy.failed_transactions_share is None:
            judged.add("transactions.failing")
        if watch.is_complete or policy.sequence_used_share is None:
            judged |= SEQUENCE_CODES
        server = (snapshot.state.epoch, sampler)
        return replace(load, alerts=self._handover.as_primary(server, load.alerts, judged, boottime_s()))

    def _databases(self) -> set[str]:
        """The sampler leaves out templates, but `postgres` is marked as one and can still hold a user's tables."""
        sampled = self._sampler.databases
        return {*sampled, self._monitor.database} if sampled else set()

    def _record_findings(self, _: IsCurrent) -> float:
        assert self.runtime.snapshot is not None
        self._events.step(self.runtime.snapshot)
        return finding_events.PAUSE_S

    def _sample(self, _: IsCurrent) -> float | None:
        snapshot = self.runtime.snapshot
        assert snapshot is not None
        server = snapshot.report.postmaster_start or self._sampled_server or ""
        if not self._is_sampled(snapshot):
            self._interrupt()
            self._monitor.close()
            self._sampled_server = None
            return None
        if server != self._sampled_server:  # the counters and the process IDs start again
            self._interrupt()
            self._sampler = self._new_sampler()
            self._sampled_server = server
        remembered = self._handover.remembered(boottime_s())
        self._sampler.subscriptions.inherited = {each.subject for each in remembered if each.subject}
        try:
            self._monitor.go_home()  # a session in a user's database would keep it from being dropped
            pause_s = self._sampler.step(self.node.local.binaries.major, snapshot.policy.activity, _waiters(snapshot))
        except PostgresError as error:
            self._interrupt()
            self._sample_error = str(error).partition("\n")[0][:200]
            if error.sqlstate.startswith(_OWN_MISTAKES):
                raise
            return 2 * BUSY_PAUSE_S
        self._sample_error = ""
        return pause_s

    def _interrupt(self) -> None:
        self._sampler.interrupt()
        self._keep(None)

    def _keep(self, summary: Summary | None) -> None:
        for ready in self._store.completed(summary):
            self._store.add(ready)
            self.runtime.run_soon("history")
            if self.runtime.snapshot is not None and self.runtime.snapshot.state.leader == self._name:
                self._uncopied.append(ready)
                self.runtime.run_soon("copy")

    def _write(self, _: IsCurrent) -> float:
        self._store.write()
        snapshot = self.runtime.snapshot
        if snapshot is not None and (now_s := self._clock.now_s(snapshot)) is not None:
            self._store.prune(now_s)
        return HOUR_S

    def _copy(self, _: IsCurrent) -> None:
        """Prefer members in another zone. A summary that cannot be delivered is not sent again."""
        snapshot = self.runtime.snapshot
        assert snapshot is not None
        members = snapshot.state.members
        others = CurrentStatus.at(snapshot, boottime_s()).heard().keys() - {self._name}
        zone = zone_of(members.get(self._name))
        keepers = sorted(others, key=lambda name: (zone_of(members[name]) == zone, name))[:_COPIES]
        while self._uncopied:
            self.node.cluster.ask_each(dict.fromkeys(keepers, KeepSummary(self._uncopied.popleft())), _COPY_LIMIT_S)

    def _check_sequences(self, is_current: IsCurrent) -> float:
        snapshot = self.runtime.snapshot
        assert snapshot is not None
        return self._sequences.step(self._databases(), snapshot.report.lsn, snapshot.policy.activity, is_current)

    def answer(
        self,
        peer: str,
        question: AskActivity | AskPastActivity | AskRanking | AskStatements | KeepSummary | Signal | TerminateSelected,
    ) -> bytes:
        match question:
            case AskActivity():
                return _encoded(self._present(statements=question.statements))
            case AskPastActivity():
                return _encoded(self._store.past(question.at_s, time.time()))
            case AskRanking():
                return _encoded(self._store.rank(self._name, question, self._sampler.recent, time.time()))
            case AskStatements():
                return _encoded(read_statements(self._new_monitor(), question.query_ids, question.databases))
            case KeepSummary():
                self._store.add(replace(question.summary, member=peer))
                self.runtime.run_soon("history")
                return b""
            case Signal() | TerminateSelected():
                return _encoded(self._signal_once(question))
            case _:
                assert_never(question)

    def _present(self, *, statements: bool) -> Present:
        snapshot = self.runtime.snapshot
        if snapshot is None or not snapshot.report.running:
            return Present(problem="PostgreSQL is not running")
        major = self.node.local.binaries.major
        try:
            summary = live.present_summary(
                self._name, self._new_monitor(), major, self._sampler, _waiters(snapshot), statements=statements
            )
        except PostgresError as error:
            now_s = time.time()
            last = next((each for each in self._store.past(now_s, now_s).nearest if each.member == self._name), None)
            return Present(last, f"PostgreSQL does not answer: {error}", self._store.problem)
        return Present(summary, history_problem=self._store.problem)

    def _signal_once(self, asked: Signal | TerminateSelected) -> Signalled:
        """Answer a repeated request with its first result, because the session may run another statement by now."""
        if asked.dry_run or not asked.request_id:
            return self._signal(asked)
        if isinstance(asked, Signal):
            key: tuple[object, ...] = (asked.request_id, asked.pid, asked.terminate)
            running = Signalled("outcome.unknown", f"process {asked.pid} is being signalled for this request")
        else:
            key = (asked.request_id, asked.user, asked.database, asked.query_id, asked.sessions)
            running = Signalled("outcome.unknown", "the sessions are being terminated for this request")
        if (earlier := self._signalled.setdefault(key, running)) is not running:
            return earlier
        result = self._signal(asked)
        if result.code in {"", "outcome.unknown"}:
            self._signalled[key] = result
        else:
            self._signalled.pop(key, None)
        for old in list(self._signalled)[:-_SIGNALS_REMEMBERED]:
            self._signalled.pop(old, None)
        return result

    def _signal(self, asked: Signal | TerminateSelected) -> Signalled:
        """Send the signal first: it must work without a quorum too. The audit log has it in any case."""
        snapshot = self.runtime.snapshot
        is_protected = snapshot is not None and has_commit_wait(CurrentStatus.at(snapshot, boottime_s()))
        if isinstance(asked, Signal):
            result = signals.signal(self._new_monitor(), self._name, asked, has_commit_wait=is_protected)
        else:
            result = signals.terminate_selected(self._new_monitor(), self._name, asked)
        if asked.dry_run or result.code not in {"", "outcome.unknown"}:
            return result
        self.runtime.run_soon("sample")
        event = _event_of(self._name, asked, result)
        if event is not None and isinstance(self.node.cluster.propose(event, _EVENT_LIMIT_S), Applied):
            return result
        return replace(result, message=f"{result.message}; no event was recorded, but `appliance audit` has it")


def _event_of(member: str, asked: Signal | TerminateSelected, result: Signalled) -> NoteSignal | None:
    """One event stands for a whole selection, so that it cannot push the others out of the history."""
    if isinstance(asked, Signal):
        return NoteSignal(member, asked.pid, asked.terminate, asked.order)
    if not result.processes:
        return None
    reason = "; ".join(filter(None, (asked.order.reason, result.message)))
    return NoteSignal(member, result.processes[0].pid, terminated=True, order=replace(asked.order, reason=reason))


def _waiters(snapshot: NodeSnapshot) -> int:
    """Every router reports to every member, so only the leader counts their waiting clients."""
    routers = snapshot.report.routers
    return routers.waiting if routers is not None and snapshot.state.leader == snapshot.node else 0


def _encoded(answer: object) -> bytes:
    return json.dumps(to_json(answer)).encode()
