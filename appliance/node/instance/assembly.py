"""Assemble an `Observation` from readings, and remember what only shows from one observation to the next.

This module does no I/O and reads no clock.
"""

from collections.abc import Mapping

from appliance.cluster.progress import is_record_end, reached_lsn
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.agent.connection_gate import admits, standby_admits
from appliance.ha.agent.upstream import needs_archive
from appliance.ha.election.cascade import donor
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.slow_disk import wal_wait_s
from appliance.ha.model.disk.storage import AWAY_S, WRITE_PATIENCE_S, Room, is_full, successors
from appliance.ha.model.observation import (
    NO_PROGRESS,
    DirectorySeen,
    FailedCheckpoint,
    FailedSlots,
    InstanceSeen,
    JobSeen,
    NotPromoted,
    Observation,
    StorageSeen,
)
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.upgrade import UpgradeSeen
from appliance.ha.slots.physical import needed_from
from appliance.node.instance.desired_settings import Conditions
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.readings import Context, Details, ServerReading, Upkeep
from appliance.node.instance.watches.cascade import CascadeWatch
from appliance.node.instance.watches.durability import QUIET_S
from appliance.node.instance.watches.senders import SenderWatch
from appliance.node.instance.watches.upkeep import CrashWatch, XminWatch
from appliance.postgres.client.status_query import ServerStatus as Answer


class Assembly:
    """The observer's memory. Every time in it is on the clock of `Context.now_s`."""

    def __init__(self, me: str, pending_actions: PendingActions, now_s: float) -> None:
        self._me = me
        self._pending_actions = pending_actions
        self._answered_s = now_s
        """When PostgreSQL last answered, or had a reason not to."""
        self._seen_s = now_s
        """When PostgreSQL last answered, or did not run."""
        self._elected_s = now_s
        """When there was last no open election, or when this process started."""
        self._none_replaced_s = now_s
        """When there was last no replaced directory, or when this process started."""
        self._source = ""
        self._silent_since_s = now_s
        """When the standby last streamed, or its upstream changed to `_source`."""
        self._detached = False
        """PostgreSQL had neither an upstream nor a WAL receiver at the last observation."""
        self._election_step: tuple[object, float] = (None, 0.0)
        self._job_ended_s: float | None = None
        self._shut_down_s: float | None = None
        self._heard_s: dict[str, float] = {}
        """By member: the time of its last report, as far as this process knows."""
        self._relay = CascadeWatch(me)
        self._senders = SenderWatch()
        self._crashes = CrashWatch()
        self._xmin = XminWatch()

    def silent_s(self, instance: InstanceSeen, now_s: float) -> float:
        """Return the time since PostgreSQL last streamed, or since its upstream changed if that was later."""
        if instance.streaming or instance.upstream != self._source:
            self._source = instance.upstream
            self._silent_since_s = now_s
        return now_s - self._silent_since_s

    def compared(self, instance: InstanceSeen | None) -> InstanceSeen | None:
        """R6: add whether the standby could still receive WAL at the previous observation."""
        was_detached = self._detached
        self._detached = instance is not None and not (instance.receiver_running or instance.upstream)
        if instance is None or not instance.in_recovery:
            return instance
        return replace(instance, moving=not was_detached)

    def changing_primary(self, state: ClusterState, now_s: float) -> bool:
        """Return whether an election has just advanced. Clients are then waiting, and diagnostics can wait instead."""
        step = (state.epoch, state.election is None, state.appointment is not None and state.appointment.opened)
        if step != self._election_step[0]:
            self._election_step = (step, now_s)
        return now_s - self._election_step[1] < QUIET_S

    def advance(self, context: Context, server: ServerReading, instance: InstanceSeen | None) -> None:
        """Restart the timers whose condition has ended, and forget the actions that are over."""
        state, now_s, pending_actions = context.state, context.now_s, self._pending_actions
        runs = server.postmaster is not None
        stopped = not runs and pending_actions.stop_s is not None and server.directory.shut_down
        if instance is not None or not state.initialised or server.refuses or state.frozen or stopped:
            # A server that never ran is not unresponsive: the first start gets as much time as any other. Neither is
            # one that accepts connections but rejects the node's.
            self._answered_s = now_s
        if instance is not None or not runs:
            self._seen_s = now_s
        replay = state.running_replay
        if state.election is None or (replay is not None and replay.member == self._me):  # it votes afterwards
            self._elected_s = now_s
        if not runs:
            pending_actions.stop_s = pending_actions.promote_s = None
            pending_actions.sync = NO_PROGRESS
        if instance is not None and not instance.in_recovery:
            pending_actions.promote_s = None
        if pending_actions.stop_s is None or not server.directory.shut_down:
            self._shut_down_s = None
        pending_actions.track_gate(instance, runs=runs)

    def unseen_s(self, now_s: float) -> float:
        return now_s - self._seen_s

    def awaits_checkpointer(self, directory: DirectorySeen) -> bool:
        """Return whether a stop has reached the control file, but the checkpointer was not yet seen to be done."""
        return self._pending_actions.stop_s is not None and directory.shut_down and self._shut_down_s is None

    def shutdown_written(self, now_s: float) -> None:
        self._shut_down_s = now_s

    def checkpoint_ended(self, error: str | None, now_s: float) -> None:
        """Record the end of the requested checkpoint."""
        pending_actions = self._pending_actions
        pending_actions.checkpointing = False
        if error is None:
            pending_actions.checkpoint_ended(now_s)
        else:
            pending_actions.checkpoint_failed_s = now_s
            pending_actions.checkpoint_error = error

    def observation(
        self,
        context: Context,
        directory: DirectorySeen,
        instance: InstanceSeen | None,
        storage: StorageSeen | None,
        upgrade: UpgradeSeen | None,
        details: Details,
    ) -> Observation:
        """Build the part of the observation that holds for every server, including one that is being adopted."""
        state, policy, reports, now_s = context.state, context.policy, context.reports, context.now_s
        pending_actions = self._pending_actions
        runs = details.postmaster is not None
        primary = primary_report(state, reports)
        trouble = (directory.problem if runs else "") or details.fault
        return Observation(
            me=context.me,
            directory=directory,
            notes=context.notes,
            lease=context.lease,
            postmaster=details.postmaster,
            instance=instance,
            job=self._job(details.job, now_s),
            failed_start=details.failed_start,
            answer_age_s=now_s - self._answered_s,
            unseen_s=self.unseen_s(now_s),
            stopping_s=_age(pending_actions.stop_s, now_s),
            shut_down_s=_age(self._shut_down_s, now_s),
            promoting_s=_age(pending_actions.promote_s, now_s),
            role_changed_s=pending_actions.role_changed_s(now_s, primary=runs and not directory.standby_signal),
            contact_s=_age(context.contact_s, now_s),
            guarded=None if context.guard is None else context.guard.deadline_s is not None,
            switch=details.switch,
            wall_time=details.wall_time,
            checkpointing=pending_actions.checkpointing,
            checkpointed_operation=pending_actions.checkpointed_operation,
            failed_checkpoint=self._failed_checkpoint(now_s),
            failed_slots=self._failed_slots(now_s),
            replaced_kept_s=self._replaced_kept_s(details.replaced_kept_s, now_s),
            told_upstream=details.told_upstream,
            source_oldest_lsn=primary.oldest_lsn if primary is not None else 0,
            not_promoted=self._not_promoted(now_s),
            relay=self._relay.poll(state, policy, reports, instance, now_s),
            pages_staged=details.pages_staged,
            donor=donor(state, reports, policy, self._me, context.notes.damaged_sources),
            slots_there=needed_from(state, primary, reports),
            drift=details.drift,
            sync=pending_actions.sync,
            admitted=pending_actions.admitted,
            opened_lsn=pending_actions.opened_lsn,
            log_incarnation=context.log_incarnation,
            electing_s=now_s - self._elected_s,
            watchdog=details.watchdog,
            storage=storage,
            replay_still_s=details.replay_still_s,
            trouble="; ".join(filter(None, (trouble, context.file_reload.problem))),
            file_reload=context.file_reload,
            wrong_roles=details.wrong_roles,
            away=self._away(state, reports, now_s),
            successors=successors(state, reports, policy, self._me),
            adoption=details.adoption,
            upgrade=upgrade,
            lost=details.lost,
        )

    def with_upkeep(
        self, context: Context, observation: Observation, answer: Answer | None, upkeep: Upkeep
    ) -> Observation:
        """Add the periodic checks, and what the walsenders, slots and crashes show over time."""
        state, now_s = context.state, context.now_s
        primary_runs = state.primary == self._me and observation.postmaster is not None
        stopping = observation.stopping_s is not None
        foreign = self._senders.observe(state, context.policy, answer, context.reports, now_s)
        impersonated = frozenset(sender.counts_as for sender in foreign if sender.lasting and sender.counts_as)
        return replace(
            observation,
            foreign_senders=foreign,
            durability=upkeep.durability and replace(upkeep.durability, impersonated=impersonated),
            commit_wait=upkeep.commit_wait,
            session_module=upkeep.session_module,
            weak_subscriptions=upkeep.weak_subscriptions,
            pinned_slots=self._xmin.due(answer, now_s),
            recent_crashes=self._crashes.count(state, now_s, primary_runs=primary_runs, stopping=stopping),
            unfit=upkeep.unfit if answer is not None and answer.in_recovery else "",
            archived=upkeep.archived,
            copy_bytes=upkeep.copy_bytes,
            keeps_unarchived=upkeep.keeps_unarchived,
        )

    def _job(self, job: JobSeen | None, now_s: float) -> JobSeen | None:
        """Count the seconds of a finished job from when its end was first seen."""
        if job is None:
            self._job_ended_s = None
            return None
        if not job.running and self._job_ended_s is None:
            self._job_ended_s = now_s
        if self._job_ended_s is None:
            return job
        return replace(job, seconds=now_s - self._job_ended_s)

    def _away(self, state: ClusterState, reports: Mapping[str, ReportSeen], now_s: float) -> Mapping[str, float]:
        """Return for how long each offline member has not reported.

        Earlier times are remembered, because a new Raft leader lists only the members that have reported to it.
        """
        others = state.members.keys() - {self._me}
        for name in others:
            last_s = now_s - reports[name].age_s if name in reports else 0.0
            self._heard_s[name] = max(self._heard_s.get(name, now_s), last_s)
        silent_s = {name: now_s - self._heard_s[name] for name in others}
        return {name: seconds for name, seconds in silent_s.items() if seconds > AWAY_S}

    def _failed_checkpoint(self, now_s: float) -> FailedCheckpoint | None:
        error, failed_s = self._pending_actions.checkpoint_error, self._pending_actions.checkpoint_failed_s
        return FailedCheckpoint(now_s - failed_s, error) if failed_s is not None else None

    def _not_promoted(self, now_s: float) -> NotPromoted | None:
        if self._pending_actions.not_promoted is None:
            return None
        epoch, refused_s, error = self._pending_actions.not_promoted
        return NotPromoted(epoch, now_s - refused_s, error)

    def _failed_slots(self, now_s: float) -> FailedSlots | None:
        failed_s = self._pending_actions.slots_failed_s
        return FailedSlots(now_s - failed_s, self._pending_actions.slots_error) if failed_s is not None else None

    def _replaced_kept_s(self, kept_s: float | None, now_s: float) -> float | None:
        """R12: return the age by ctime, but at most the time this process has observed: the clock may have stepped."""
        if kept_s is None:
            self._none_replaced_s = now_s
            return None
        return min(kept_s, now_s - self._none_replaced_s)


def limited_by_age(storage: StorageSeen | None, server: ServerReading, now_s: float) -> StorageSeen | None:
    """Limit a postmaster's stall to the time it has run. After a crash, the probe still finds its PID file."""
    if storage is None or server.directory.stray_pid:
        return storage
    age_s = max(0.0, now_s - server.postmaster.started_at_s) if server.postmaster is not None else 0.0
    return replace(storage, door_stalled_s=min(storage.door_stalled_s, age_s))


def promotion_awaits_replay(context: Context, instance: InstanceSeen) -> bool:
    appointment = context.state.appointment
    if appointment is None or context.state.primary != context.me.name:
        return False
    return instance.in_recovery and instance.replayed_lsn < appointment.start.lsn


def known_lsn(context: Context, directory: DirectorySeen, *, runs: bool) -> int:
    """R13b: return how far its WAL must reach. Before a primary restarts in place, its standbys' reports count too."""
    state, me = context.state, context.me.name
    appointment = state.appointment
    logged_lsn = reached_lsn(state, me, directory.incarnation)
    if runs or appointment is None or not appointment.opened or state.primary != me:
        return logged_lsn
    others = (seen.report for name, seen in context.reports.items() if name != me)
    standbys = (report for report in others if report.in_recovery and report.timeline == appointment.timeline)
    return max([logged_lsn, *(report.lsn for report in standbys if is_record_end(report.lsn))])


def unrecorded_timeline(context: Context, directory: DirectorySeen) -> int | None:
    """Return the timeline assigned to this node, but only until its promotion is recorded."""
    appointment = context.state.appointment
    if (
        appointment is None
        or appointment.opened
        or appointment.node != context.me.name
        or directory.kind is not DirectoryKind.CLUSTER
    ):
        return None
    return appointment.timeline


def needs_wal_end(state: ClusterState, observation: Observation, *, started_detached: bool) -> bool:
    """R6: return whether a vote or a promotion needs the end of WAL, and SQL cannot provide it."""
    appointment, instance = state.appointment, observation.instance
    if instance is None:
        final = started_detached or observation.postmaster is None or observation.postmaster.dead
    else:
        final = instance.detached and not (instance.replayed_all or instance.received_whole)
    promoting = appointment is not None and not appointment.opened and state.primary == observation.me.name
    at_rest = observation.directory.standby_signal and not observation.directory.stray_pid and observation.job is None
    readable = wal_wait_s(observation.storage) <= WRITE_PATIENCE_S
    return final and at_rest and (state.election is not None or promoting) and readable


def conditions(state: ClusterState, observation: Observation, room: Room, *, confirms_locally: bool) -> Conditions:
    """Return the facts of this observation on which the desired settings depend."""
    return Conditions(
        room=room,
        admits=admits(state, observation),
        standby_admits=standby_admits(state, observation),
        confirms_locally=confirms_locally,
        fetches_wal=needs_archive(observation),
        pledge=observation.notes.pledge,
        failed_start=observation.failed_start,
        disk_is_full=is_full(observation.storage),
    )


def _age(since_s: float | None, now_s: float) -> float | None:
    return None if since_s is None else now_s - since_s
