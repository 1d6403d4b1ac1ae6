"""Hold and renew the local primary's lease, and arm the guard that stops PostgreSQL before it expires (R3, R4).

This module reads no clock. A renewal counts from when it was requested, which the reporter and the failsafe record.
"""

import math
from collections.abc import Callable

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.guard.client import SILENCE_LIMIT_S, Exited, Fenced, GuardClient, GuardStatus
from appliance.guard.connection import GuardError
from appliance.ha.model import read_lease
from appliance.ha.model.observation import LeaseSeen
from appliance.node.agent.failsafe import Failsafe, Vouched
from appliance.node.agent.lease import NO_LEASE, Lease, adopted
from appliance.node.agent.reporter import Confirmed, Reporter
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.local_state import NotesFile


class LeaseKeeper:
    """Used by the control loop only."""

    def __init__(
        self,
        guard: GuardClient,
        notes: NotesFile,
        reporter: Reporter,
        failsafe: Failsafe,
        events: EventLog,
        limit_s: Callable[[], float] = lambda: math.inf,
    ) -> None:
        """`limit_s` returns the time beyond which the lease must not be extended, because of another site (R25)."""
        self._guard = guard
        self._notes = notes
        self._reporter = reporter
        self._failsafe = failsafe
        self._events = events
        self._limit_s = limit_s
        self.lease: Lease = NO_LEASE
        self.vouched_by: frozenset[str] | None = None
        """the members whose failsafe confirmation extends the lease (R16); None if the Raft leader confirms it"""
        self._promised: Vouched | None = None
        """the last failsafe confirmation; unlike `vouched_by`, it outlasts a renewal"""
        self._must_arm = True
        """the guard may have a longer read lease than `lease`"""
        self.guard_status: GuardStatus | None = None
        """as of the last poll; None if the guard does not respond"""

    def seen(self, now_s: float) -> LeaseSeen | None:
        return replace(self.lease.seen(now_s), reads_too_long=self._must_arm) if self.lease.epoch else None

    def find_guard(self) -> None:
        """Connect to the guard, or start one. Replace a hung guard that an earlier node process left behind."""
        try:
            self._guard.ensure(SILENCE_LIMIT_S + 1.0)
        except GuardError as error:
            if error.code != "timeout":
                raise
            self._end_silent_guard()
            self._guard.ensure()

    def adopt(self) -> None:
        """Take over an earlier node process's lease from the guard's deadline."""
        self.poll_guard()
        if self.guard_status is not None:
            self.lease = adopted(self.guard_status)
            self._note_fence(self.guard_status.fenced_epoch)

    def receive_guard_events(self) -> None:
        for event in self._guard.events():
            match event:
                case Exited():
                    is_requested = event.code == 0 and event.clean
                    self._events.emit(
                        "postgres.exited", "info" if is_requested else "warning", code=event.code, signal=event.signal
                    )
                case Fenced():
                    self._events.emit("primary.fenced", "error", epoch=event.epoch, how=event.how, took_s=event.took_s)
        self.poll_guard()
        if self.guard_status is not None:
            self._note_fence(self.guard_status.fenced_epoch)

    def poll_guard(self) -> None:
        try:
            self._guard.ensure()
            self.guard_status = self._guard.status()
        except GuardError as error:
            if self.guard_status is not None:
                self._events.emit("guard.lost", "error", error=str(error))
            self.guard_status = None
            self._end_silent_guard()

    def follow_sync(self, state: ClusterState, policy: Policy) -> None:
        """Extend the read lease while the synchronous standbys rule out an election, and shorten it again (R9a)."""
        until_s = self._unopposed_until_s(state, policy)
        if until_s != self.lease.unopposed_until_s:
            self.lease = replace(self.lease, unopposed_until_s=until_s)
            self._must_arm = True
        if self._must_arm and not self.lease.adopted:  # that one lacks the read lease, and ends a margin early
            self._arm(policy)

    def _unopposed_until_s(self, state: ClusterState, policy: Policy) -> float:
        appointment = state.appointment
        if appointment is None or appointment.epoch != self.lease.epoch:
            return 0.0  # the listed sets are those of another primary
        if state.sync_now.version < self._notes.value.sync_version:
            return 0.0  # an earlier node process has loaded a set that this log does not show yet
        if read_lease.needs_own_vote(state):
            return math.inf
        promised = self._promised
        if promised is None or promised.epoch != appointment.epoch:
            return 0.0
        return promised.asked_s + policy.lease_s if read_lease.promises_suffice(state, promised.by) else 0.0

    def receive_renewal(self, policy: Policy) -> Confirmed | None:
        """Return the Raft leader's response, if one has arrived. Apply its renewal before any decision is made."""
        confirmed = self._reporter.take_response()
        if confirmed is not None:
            self._renew(confirmed, policy)
        return confirmed

    def receive_promises(self, policy: Policy) -> None:
        """Extend a lease that is already held if all synchronous standbys have promised not to vote (R16)."""
        vouched = self._failsafe.take_confirmation()
        if vouched is None or vouched.epoch <= self._notes.value.fenced_epoch or vouched.epoch != self.lease.epoch:
            return
        if vouched.by != self.vouched_by:
            self._events.emit("lease.vouched", "warning", epoch=vouched.epoch, by=sorted(vouched.by))
        self.vouched_by = vouched.by
        self._promised = vouched
        self._extend(vouched.epoch, vouched.asked_s, policy, grant_s=0.0)

    def _renew(self, confirmed: Confirmed, policy: Policy) -> None:
        """Extend the lease from the time just before the renewal was requested, and update the guard (R3)."""
        epoch = confirmed.answer.confirmed_epoch
        if epoch is None or epoch <= self._notes.value.fenced_epoch:
            return
        held, self.vouched_by = self.lease.epoch, None
        self._extend(epoch, confirmed.asked_s, policy, confirmed.answer.read_lease_s)
        if self.lease.epoch != held:
            self._events.emit("lease.gained", epoch=epoch)

    def _extend(self, epoch: int, asked_s: float, policy: Policy, grant_s: float | None) -> None:
        limit_s = self._limit_s()
        if limit_s > asked_s:
            self.lease = self.lease.renewed(epoch, asked_s, policy, grant_s, limit_s)
            self._arm(policy)

    def _arm(self, policy: Policy) -> None:
        """Move the guard's deadline, if it has one of this epoch."""
        status = self.guard_status
        if status is None:
            return
        try:
            if status.postmaster is not None and status.deadline_epoch == self.lease.epoch:
                self._guard.set_deadline(self.lease.deadline(policy))
        except GuardError as error:
            self._events.emit("guard.lost", "error", error=str(error))
        else:
            self._must_arm = False

    def _end_silent_guard(self) -> None:
        """Kill an unresponsive guard, which could not fence a primary (R4). The next poll starts another."""
        silent_s = self._guard.silent_s()
        if silent_s >= SILENCE_LIMIT_S:
            self._events.emit("guard.killed", "error", pid=self._guard.kill_silent(), silent_s=round(silent_s, 1))

    def _note_fence(self, epoch: int | None) -> None:
        """Persist that the guard fenced this epoch, possibly while no node process was running (R4)."""
        if epoch is None or epoch <= self._notes.value.fenced_epoch:
            return
        try:
            self._notes.end_epoch(epoch)
        except OSError as error:
            self._events.emit("action.failed", "warning", error=f"NoteFenced: {error}", rule="note_fence")
