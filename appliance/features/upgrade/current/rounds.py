"""The job of --keep-current. Each round does what the cluster state asks of this member, and logs the result."""

import math
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial

from appliance.cluster.commands import Command
from appliance.cluster.records import Order
from appliance.cluster.slots.commands import ForgetSlots
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import ChangeCurrent, EndSubscriptions, FailUpgrade
from appliance.cluster.upgrade.values import SLOT_PREFIX, Current, Stage, Stopped, Upgrade
from appliance.cluster.values import UNENDED
from appliance.features.upgrade.current import publisher
from appliance.features.upgrade.current.checks import rollback_checks
from appliance.features.upgrade.current.contents import Sender
from appliance.features.upgrade.current.subscriber import Subscriber
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.rules.messages import TRIAL_LIMIT_S, CheckRollback, CopyToKept, KeptMatched, MatchKept
from appliance.frozen import replace
from appliance.ha.leader.unclean_stop import why_unclean
from appliance.node.features.service import IsCurrent, Node, Runtime
from appliance.node.leader.coordinator import PROPOSE_LIMIT_S
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.node.runtime.cluster_access import Applied, Unanswered
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.postgres.log.errors import last_complaint
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError

JOB, VIEWS_JOB = "keep current", "copy views"
_EVERY_S = 2.0
_STOPPED = "stopped"
"""In place of the digest, while some objects are left."""
_BUSY_S = 0.05
_PATIENCE_S = 5.0
_REST_FACTOR = 4
"""Copying materialized views takes at most a fifth of the time."""


class Rounds:
    def __init__(self, node: Node, runtime: Runtime, programs: Callable[[int], Binaries]) -> None:
        self._node, self._runtime, self._programs = node, runtime, programs
        self._subscriber: Subscriber | None = None
        self._sealed: tuple[str, Stopped | None] = ("", None)
        self._worked_s, self._lag = boottime_s(), (0.0, 0)
        self._meter, self._lock = publisher.Lag(), threading.Lock()
        self._sender: tuple[int, Sender] | None = None
        self.error = self.views_error = ""

    @property
    def lag_bytes(self) -> int | None:
        return self._lag[1] if boottime_s() - self._lag[0] < _PATIENCE_S else None

    @property
    def bytes_per_s(self) -> int:
        return self._meter.bytes_per_s

    def run(self, is_current: IsCurrent) -> float:
        state = self._node.cluster.view().state
        try:
            self._round(state, is_current)
            self._worked_s, self.error = boottime_s(), ""
        except (PostgresError, OSError) as error:
            self.error = str(error) if boottime_s() - self._worked_s > _PATIENCE_S else ""
        clients_wait = state.upgrade is not None and (state.frozen or state.catches_up or state.upgrade.gated)
        return _BUSY_S if clients_wait and not self.error else _EVERY_S

    def _round(self, state: ClusterState, is_current: IsCurrent) -> None:
        config, snapshot, upgrade, appointment = (
            self._node.config,
            self._runtime.snapshot,
            state.upgrade,
            state.appointment,
        )
        if snapshot is None or appointment is None or snapshot.observation.contact_s is None:
            return
        instance, server = snapshot.observation.instance, self._server(state)
        leads = (
            state.primary == config.name and appointment.opened and instance is not None and not instance.in_recovery
        )
        leads = leads and snapshot.state.epoch == state.epoch
        if upgrade is None or upgrade.current is None:
            if leads and state.generation.subscribed and not snapshot.report.gate:
                publisher.end_subscriptions(server)
                self._propose(EndSubscriptions(state.generation.number, "", wall_time()))
        elif config.name == upgrade.plan.kept and (upgrade.kept or upgrade.current.running):
            self._as_kept(state, upgrade, upgrade.current)
        elif state.catches_up and appointment.node == config.name:
            closed = leads and instance is not None and not instance.admits and not instance.applications
            try:
                self._prove(state, upgrade, server if closed else None, is_current)
            except (PostgresError, OSError) as error:
                reason = f"{error}; PostgreSQL {upgrade.plan.new_major} stays in use"
                if is_current():
                    self._propose(FailUpgrade(upgrade.number, upgrade.stage, reason, wall_time()))
        elif leads and upgrade.previous is not None and not state.frozen:
            self._as_primary(state, upgrade, upgrade.current, server)

    def _as_primary(self, state: ClusterState, upgrade: Upgrade, own: Current, server: Server) -> None:
        if own.problem or upgrade.stage is Stage.FINISH:
            self._lag = (0.0, 0)
            finish = upgrade.stage is Stage.FINISH
            if own.published != (left := "" if finish else _STOPPED):  # a failed attempt may have left objects too
                publisher.unpublish(server, finish=finish)
                slots = (slot.id for name, slot in state.logical_slots.kept.items() if name.startswith(SLOT_PREFIX))
                self._propose(ForgetSlots(tuple(slots), order=Order(at=wall_time())))
                self._change(state, replace(own, published=left))
        elif not own.published and self.error:
            self._change(state, replace(own, problem=self.error[:500]))
        elif not own.published and (start := state.generation.start) is not None:
            place = self._programs(upgrade.plan.new_major), self._node.config.postgresql.data_dir
            self._change(state, replace(own, published=publisher.publish(server, *place, start)))
        elif upgrade.opened and (problem := publisher.problem(server, own.published)):
            self._change(state, replace(own, problem=problem))
        elif upgrade.opened and (lag_bytes := self._meter.measure_bytes(server)) is not None:
            self._lag = boottime_s(), lag_bytes

    def _prove(self, state: ClusterState, upgrade: Upgrade, closed: Server | None, is_current: IsCurrent) -> None:
        """Everything is read after `verified_lsn`, and the audit shows that nothing was written after it."""
        own, appointment = upgrade.current, state.appointment
        assert own is not None
        assert appointment is not None
        if own.verified_lsn and not own.audited and state.lease not in UNENDED:
            if appointment.ended is None:
                raise PostgresError(why_unclean(state, appointment.node))
            data_dir = self._node.config.postgresql.data_dir
            publisher.audit(self._programs(upgrade.plan.new_major), data_dir, own.verified_lsn, appointment.ended)
            self._change(state, replace(own, audited=True))
        elif not own.verified_lsn and not own.problem and closed is not None:
            verified_lsn = publisher.await_kept(closed, is_current)
            if problem := publisher.problem(closed, own.published):
                self._change(state, replace(own, problem=problem))
            else:
                self._change(state, replace(own, verified_lsn=verified_lsn, compared=self._contents(state).verify()))

    def _server(self, state: ClusterState) -> Server:
        section = self._node.config.postgresql
        return Server(section.socket_dir, section.port, state.generation.major)

    def _contents(self, state: ClusterState) -> Sender:
        with self._lock:
            if self._sender is None or self._sender[0] < state.epoch:
                file = WorkDirectory(self._node.config.postgresql.data_dir).root / f"rows{state.epoch}"
                self._sender = state.epoch, Sender(self._server(state), file, partial(self._send, state.epoch))
            return self._sender[1]

    def _send(self, epoch: int, question: MatchKept | CopyToKept) -> KeptMatched:
        """Only a piece of a copy has a fixed size. The kept member ends statements that stand still."""
        limit_s = TRIAL_LIMIT_S if isinstance(question, CopyToKept) and question.data else math.inf
        state = self._node.cluster.view().state
        if state.epoch != epoch or state.upgrade is None or not state.upgrade.kept:
            raise PostgresError("the upgrade has moved on")
        answer: KeptMatched | Unanswered = self._node.cluster.ask(state.upgrade.kept, question, limit_s)
        if isinstance(answer, Unanswered) or answer.reason:
            raise PostgresError(f"{state.upgrade.kept}: {answer.reason}")
        return answer

    def copy_views(self, _is_current: IsCurrent) -> float:
        """Copy refreshed materialized views while clients are served, so that a rollback need not wait for them."""
        state, began_s, problem = self._node.cluster.view().state, boottime_s(), ""
        if self.lag_bytes is not None and state.primary == self._node.config.name and not state.frozen:
            try:
                self._contents(state).carry_views()
            except (PostgresError, OSError) as error:
                problem = str(error)
        self.views_error = problem
        return max(_EVERY_S, _REST_FACTOR * (boottime_s() - began_s))

    def check_rollback(self, question: CheckRollback) -> Iterator[tuple[bool, str]]:
        """Find what would fail a lossless rollback, before any client is disconnected."""
        state, until_s = self._node.cluster.view().state, boottime_s() + question.limit_s
        if state.upgrade is None or state.upgrade.current is None:
            yield False, "has no upgrade with --keep-current"
        elif state.upgrade.kept == self._node.config.name:
            if self._subscriber is not None and (last := last_complaint(self._subscriber.log)):
                yield True, f"the last error in {self._subscriber.log} is: {last}"
        else:
            server, contents = self._server(state), self._contents(state)
            try:
                yield from rollback_checks(server)
                if problem := publisher.problem(server, state.upgrade.current.published):
                    raise PostgresError(f"{state.upgrade.kept} is no longer current: {problem}")
                publisher.try_catching_up(server, lambda: boottime_s() < until_s)
                before = contents.carried.copy()
                for key in contents.pending_views():  # one copy is enough for a view that is refreshed all the time
                    while contents.carried.get(key) == before.get(key):
                        if boottime_s() > until_s:
                            busy = f"{key[1]} in database {key[0]} is still being copied, so try again later"
                            raise PostgresError(self.views_error or busy)
                        self._runtime.run_soon(VIEWS_JOB)
                        time.sleep(_BUSY_S)
            except PostgresError as error:
                yield False, f"{error}; see `appliance status`, or accept a loss with --allow-data-loss"

    def _as_kept(self, state: ClusterState, upgrade: Upgrade, own: Current) -> None:
        if not upgrade.diverged or upgrade.previous is None or own.sealed is not None:
            return
        if self._subscriber is None or not self._subscriber.runs:
            self._subscriber = Subscriber(self._node.config, upgrade.plan.old_major, self._programs)
        subscriber, seals = self._subscriber, upgrade.stage is Stage.ROLLBACK
        if upgrade.stage is Stage.FINISH or (own.problem and not seals):
            subscriber.stop()
            if own.running:
                self._change(state, replace(own, running=False))
            return
        if not subscriber.runs and not (seals and self._sealed[0] == upgrade.operation):
            # Only the log shows that this state is the newest, and it keeps the member from replacing the directory.
            if self._change(state, replace(own, running=True)):
                subscriber.start(upgrade.previous.kept_incarnation)
                self._runtime.run_soon(JOB)
        elif seals:
            if subscriber.runs:
                self._sealed = upgrade.operation, subscriber.seal(lossless=own.verified_lsn > 0)
            self._change(state, replace(own, running=False, sealed=self._sealed[1]))
        elif state.primary and (
            problem := subscriber.follow(
                state, partial(self._node.local.connections.publisher_of, state, state.primary)
            )
        ):
            self._change(state, replace(own, problem=problem))

    def match(self, peer: str, question: MatchKept | CopyToKept) -> KeptMatched:
        state = self._node.cluster.view().state
        if self._subscriber is None:
            return KeptMatched("its node process has just started")
        if peer != state.primary:
            return KeptMatched(f"{peer} is not the primary")
        try:
            return self._subscriber.match(question, state.epoch)
        except (PostgresError, OSError) as error:
            return KeptMatched(str(error).partition("; DETAIL:")[0].partition("; CONTEXT:")[0][:500])  # they quote rows

    def _change(self, state: ClusterState, after: Current) -> bool:
        upgrade = state.upgrade
        assert upgrade is not None
        assert upgrade.current is not None
        return self._propose(
            ChangeCurrent(upgrade.number, upgrade.operation, upgrade.stage, state.epoch, upgrade.current, after)
        )

    def _propose(self, command: Command) -> bool:
        return isinstance(self._node.cluster.propose(command, PROPOSE_LIMIT_S), Applied)
