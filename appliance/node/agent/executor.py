"""Perform a decision's actions in order, and stop at the first failure.

The executor never retries, waits or decides. The next iteration decides again, so every action must be safe to repeat
and safe to leave half done. A failure is logged once, until its message changes.
"""

import math
import secrets
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from typing import assert_never

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command, stamped
from appliance.cluster.config import Policy
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import standby_names
from appliance.frozen import replace
from appliance.guard.client import Deadline, GuardClient
from appliance.guard.connection import GuardError
from appliance.ha.agent import damaged_copy, upstream
from appliance.ha.agent.startup import automatic_loss, keeps_present
from appliance.ha.agent.sync_apply import to_load
from appliance.ha.model.actions import (
    Action,
    AnswerJob,
    ApplySettings,
    Arm,
    BeginNotes,
    Checkpoint,
    Clone,
    Decision,
    Disarm,
    DiscardReplaced,
    EndApplications,
    EndReceiver,
    EndSenders,
    EndSessions,
    EndStray,
    EndWalsenders,
    FeatureAction,
    FinishJob,
    Follow,
    ForgetIncarnation,
    FreeReplay,
    Initialise,
    MarkDirectory,
    MarkWal,
    MendRoles,
    NoteFenced,
    NoteFetching,
    NoteNeedsClone,
    Pledge,
    ProbeCommit,
    Promote,
    Propose,
    RenewIncarnation,
    Rewind,
    SettleHistory,
    ShowSync,
    StartPrimary,
    StartStandby,
    StopMode,
    StopPostgres,
    SynchronizeSubscriptions,
)
from appliance.ha.model.backup.restore_actions import RestoreStandby
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.storage import YIELD_FLOORS, wal_floors
from appliance.ha.model.observation import Observation, SyncProgress
from appliance.node.agent.action_context import ActionContext, ReloadNodeFile
from appliance.node.agent.action_handlers import handler_of
from appliance.node.agent.lease import NO_LEASE, Lease
from appliance.node.agent.remedy_log import RemedyLog
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.leader.coordinator import PROPOSE_LIMIT_S, REFUSED_PAUSE_S
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.hooks import NO_HOOK, Hook
from appliance.node.runtime.local_state import NotesFile, new_incarnation
from appliance.node.runtime.rpc import AskCredentials, CredentialsAnswer, MessageError, decode, encode
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.datadir.incarnation import Incarnation, forget_incarnation, write_incarnation
from appliance.postgres.util.errors import PostgresError, SettingsError
from raft import Applied, Outcome, Refused, Replica, ReplicaError

CREDENTIALS_LIMIT_S = 2.0
PROBE_PAUSE_S = 0.25
REWINDS_BEFORE_CLONE = 3


class Executor:
    """Only the control loop reads and writes this object. Other threads only wake the loop."""

    def __init__(
        self,
        me: str,
        replica: Replica[ClusterState],
        local: LocalPostgres,
        guard: GuardClient,
        notes: NotesFile,
        pending_actions: PendingActions,
        events: EventLog,
        wake: Callable[[], None],
        pre_promote: Hook = NO_HOOK,
        before_stop: Hook = NO_HOOK,
        reread: ReloadNodeFile = lambda _operation, _state, _policy: True,
        drained: Callable[[ClusterState], bool] = lambda _state: True,
        keep_lease: Callable[[], None] = lambda: None,
    ) -> None:
        """`drained` pauses the poolers before a planned stop, and returns whether that has finished.

        `keep_lease` is called between SQL statements, each of which may take its whole timeout.
        """
        self._keep_lease = keep_lease
        self._reread = reread
        self._drained = drained
        self._me = me
        self._replica = replica
        self._local = local
        self._guard = guard
        self._notes = notes
        self._pending_actions = pending_actions
        self._events = events
        self._wake = wake
        self._pre_promote = pre_promote
        self._before_stop = before_stop
        self._proposed: dict[type, Future[Outcome]] = {}
        self._refused: dict[type, tuple[float, ClusterState]] = {}
        """by command type: the time before which it is not proposed again, unless the state differs from this one"""
        self._settled_index = 0
        self._next_probe_s = 0.0
        self._asked: Future[bytes] | None = None
        self._failure = ""
        self._done: set[tuple[str, str]] = set()
        """the previous iteration's actions, so that an action repeated in every iteration is logged once"""
        self.remedies = RemedyLog()
        self._lease = NO_LEASE
        self._index = 0

    def run(
        self,
        decision: Decision,
        state: ClusterState,
        observation: Observation,
        policy: Policy,
        lease: Lease,
        index: int,
    ) -> bool:
        """Run the actions. Return whether any was new in this iteration, so that PostgreSQL will soon change.

        A start or a promotion arms the guard with `lease`. `index` is the log index of `state`.
        """
        self._lease = lease
        self._index = index
        self._take_answers(state)
        before, self._done = self._done, set()
        for action in decision.actions:
            name = type(action).__name__
            try:
                self._note_way(action, decision.because)
                done = self._perform(action, state, observation, policy)
            except (PostgresError, GuardError, OSError, ValueError) as error:
                self._log_failure(f"{name}: {error}", decision.rule)
                self._note_refused_start(action, error)
                break
            if done and not isinstance(action, Propose):
                self._failure = ""
                self.remedies.record(action, decision.rule, state, observation, boottime_s())
                self._done.add((name, decision.rule))
                if (name, decision.rule) not in before:
                    self._events.emit("action.done", action=name, rule=decision.rule, because=decision.because)
        return not self._done <= before

    def _note_way(self, action: Action, reason: str) -> None:
        notes = self._notes.value
        if (changed := damaged_copy.with_way(notes, action, reason)) != notes:
            self._notes.write(changed)

    def _note_refused_start(self, action: Action, error: Exception) -> None:
        """Record a persistent start failure, such as a bad setting or a full disk, for display and backoff.

        Most guard errors are transient and are not recorded.
        """
        stays = isinstance(error, SettingsError | OSError | PostgresError)
        stays = stays or (isinstance(error, GuardError) and error.code == "start_failed")
        if stays and isinstance(action, StartPrimary | StartStandby):
            self._pending_actions.start_refused = str(error)
        if isinstance(action, RestoreStandby) and action.plan is None:
            with suppress(OSError):
                self._notes.write(damaged_copy.after_failure(self._notes.value, "", str(error)))
        if isinstance(action, Checkpoint):
            self._pending_actions.checkpoint_failed_s, self._pending_actions.checkpoint_error = boottime_s(), str(error)

    def _log_failure(self, failure: str, rule: str) -> None:
        if failure != self._failure:
            self._failure = failure
            self._events.emit("action.failed", "warning", error=failure, rule=rule)

    def _perform(self, action: Action, state: ClusterState, observation: Observation, policy: Policy) -> bool:  # noqa: C901
        """Start one action. Return False if there was nothing to do but wait."""
        match action:
            case Propose(command):
                return self._propose(command, state)
            case StopPostgres(mode):
                running = None if observation.postmaster is None else observation.postmaster.started
                if mode is StopMode.FAST and (self._before_stop.run(running) is None or not self._drain(action, state)):
                    return False
                self._stop(mode)
                self.note_stop(action)
            case EndStray(pid):
                self._local.server.end_stray(pid)
            case StartPrimary(epoch):
                self._obey(epoch)
                self._obey_sync(state)
                self._log_kept_settings(self._local.server.start_primary(state, policy, self._deadline(epoch, policy)))
            case StartStandby(source):
                self._obey(state.appointment.epoch if source and state.appointment else 0)
                self._log_kept_settings(self._local.server.start_standby(state, policy, source))
            case Follow():
                self._follow(action, state, policy)
            case EndApplications():
                self._local.monitor.end_applications()
            case FreeReplay():
                return self._local.monitor.free_replay()
            case Promote(epoch, timeline):
                refused = self._pre_promote.run(epoch)
                if refused is None:
                    return False
                self._pending_actions.not_promoted = (epoch, boottime_s(), refused) if refused else None
                if refused:
                    return False
                self._promote(epoch, timeline, observation, policy)
            case Checkpoint():
                hands_over = (
                    action.repeat and state.primary == observation.me.name and state.running_operation() is not None
                )
                has_space = (wal_floors(observation.storage) or 0.0) > YIELD_FLOORS
                if self._local.monitor.checkpoint(math.inf, switch_wal=hands_over and has_space):
                    self._pending_actions.checkpoint_began(action, boottime_s())
            case Pledge(election):
                self._notes.write(replace(self._notes.value, pledge=max(election, self._notes.value.pledge)))
            case NoteFenced(epoch):
                self._notes.end_epoch(epoch)
            case NoteNeedsClone(needed):
                self._notes.write(damaged_copy.marked(self._notes.value, state, observation, needed=needed))
            case NoteFetching(needed):
                desired = self._local.desired
                desired.conditions = replace(desired.conditions, fetches_wal=needed)
            case BeginNotes(recovery, keep):
                self._begin_notes(recovery, keep=keep)
            case MarkDirectory(incarnation, recovery):
                write_incarnation(self._local.data_dir, Incarnation(incarnation, recovery))
            case Initialise():
                self._local.builder.initialise(state, policy)
            case Clone(source, in_place):
                self._local.jobs.clone_source = source
                # Use the age of the files only: a restart of this process must not reset it.
                kept = keeps_present(state, observation, self._local.builder.replaced_kept_s() or 0.0)
                loss = automatic_loss(state, observation)
                return self._with_credentials(
                    source,
                    lambda: self._local.builder.clone(
                        state,
                        source,
                        keep_present=kept,
                        loss=loss,
                        usable=observation.notes.clone_optional,
                        in_place=in_place,
                    ),
                    refresh=True,
                )
            case Rewind(source, timeline):
                return self._with_credentials(source, lambda: self._local.builder.rewind(state, source, timeline))
            case AnswerJob(refusal):
                self._local.jobs.answer(refusal)
            case FinishJob():
                self._finish_job(observation)
            case DiscardReplaced():
                self._local.builder.discard_replaced()
            case ForgetIncarnation():
                self._keep_ownership(state, observation)
                forget_incarnation(self._local.data_dir)
            case RenewIncarnation():
                write_incarnation(self._local.data_dir, new_incarnation(state.recovery.number))
            case SettleHistory(timeline):
                return self._local.server.settle_history(timeline)
            case ShowSync(version):
                return self._show_sync(version)
            case ProbeCommit():
                return self._probe_commit()
            case MarkWal(version, first):
                self._mark_wal(version, first=first)
            case MendRoles():
                # A doubted file must not hold up a promotion. The roles are checked again when passwords arrive.
                if (credentials := self._local.passwords.credentials) is not None:
                    self._local.monitor.mend_roles(credentials)
            case EndSenders(members):
                for member in members:
                    self._local.monitor.end_walsenders(standby_names(state).get(member, member))
            case EndWalsenders(pids):
                for pid in pids:
                    self._local.monitor.end_walsender(pid)
            case EndSessions(pids):
                self._local.server.end_sessions(pids)
            case EndReceiver(pid, resume):
                self._local.server.end_receiver(pid, resume=resume)
            case SynchronizeSubscriptions(subscriptions):
                self._synchronize_subscriptions(subscriptions)
            case Disarm(epoch):
                self._notes.write(replace(self._notes.value, unguarded_epoch=epoch))
                self._guard.set_deadline(None)
            case Arm(epoch):
                self._guard.set_deadline(self._deadline(epoch, policy))
                self._notes.write(replace(self._notes.value, unguarded_epoch=0))
            case ApplySettings(aside=True):
                self._obey_sync(state)
                self._local.files.load_sync_aside(state, policy)
            case ApplySettings():
                self._obey_sync(state)
                in_recovery = observation.instance is None or observation.instance.in_recovery
                there = upstream.source(state, observation) if in_recovery else ""
                self._apply_settings(there, state, policy)
            case FeatureAction():
                shared = (self._local, self._guard, self._pending_actions, self._events, self._keep_lease, self._reread)
                return handler_of(type(action))(action, ActionContext(state, policy, *shared, self._fetch_passwords))
            case _:
                assert_never(action)
        return True

    def _synchronize_subscriptions(self, subscriptions: Iterable[tuple[str, str]]) -> None:
        """Try each subscription, given by database and name. Then raise PostgresError for those that failed."""
        failures = []
        for database, name in subscriptions:
            try:
                self._local.monitor.synchronize_subscription(database, name)
            except PostgresError as error:
                failures.append(f"subscription {name} in database {database}: {error}")
            self._keep_lease()
        if failures:
            raise PostgresError("; ".join(failures))

    def _drain(self, action: StopPostgres, state: ClusterState) -> bool:
        """Pause the poolers, and return whether the stop may begin."""
        draining_s = self._pending_actions.draining(boottime_s())
        return self._drained(state) or draining_s >= action.drain_limit_s

    def _log_kept_settings(self, slots: tuple[str, ...]) -> None:
        if slots:
            self._events.emit("settings.kept", "warning", parameters="wal_level = logical", slots=", ".join(slots))

    def note_stop(self, action: StopPostgres) -> None:
        """Record that PostgreSQL was signalled."""
        self._local.installation.logical.end_consumers_soon()
        if action.cause and self._pending_actions.kill_s is None:
            self._events.emit("postgres.killed", "warning", because=action.cause)
        self._pending_actions.stopping(action, boottime_s())

    def _stop(self, mode: StopMode) -> None:
        """Stop PostgreSQL. For an urgent stop, kill an unresponsive guard: the kernel then signals PostgreSQL (R4)."""
        try:
            if mode is StopMode.KILL:
                self._guard.kill_postgres()
            else:
                self._guard.stop_postgres("fast" if mode is StopMode.FAST else "immediate")
        except GuardError:
            silent_s = self._guard.silent_s()
            if mode is StopMode.FAST or not silent_s:
                raise
            self._events.emit("guard.killed", "error", pid=self._guard.kill_silent(), silent_s=round(silent_s, 1))

    def _begin_notes(self, recovery: int, *, keep: bool) -> None:
        """Reset local state after a quorum recovery, keeping the old files under other names (R13a). Repeatable."""
        if keep:
            self._notes.write(replace(self._notes.value, recovery=recovery))
            return
        self._guard.set_fence_aside(recovery)
        self._notes.begin_anew(recovery)

    def _obey(self, epoch: int) -> None:
        """Persist the epoch, so that this node never acts on an older one, even after a restart (R5)."""
        if epoch > self._notes.value.epoch:
            self._notes.write(replace(self._notes.value, epoch=epoch))

    def _keep_ownership(self, state: ClusterState, observation: Observation) -> None:
        """Without its ID, only an epoch in the local state shows that the directory is this node's (R12)."""
        identified = observation.directory.incarnation or observation.directory.laid_aside
        if identified and not self._notes.value.epoch and state.appointment is not None:
            self._obey(state.appointment.epoch)

    def _obey_sync(self, state: ClusterState) -> None:
        """Persist the version of the synchronous set before PostgreSQL can load it (R8, T8)."""
        loaded = to_load(state, self._me)
        if loaded is not None and loaded.version > self._notes.value.sync_version:
            self._notes.write(replace(self._notes.value, sync_version=loaded.version))

    def _show_sync(self, version: int) -> bool:
        if self._local.monitor.shown_sync_version() != version:
            return False
        self._pending_actions.sync = SyncProgress(version, self._local.monitor.walsender_pids())
        return True

    def _probe_commit(self) -> bool:
        """Probe, with pauses: a busy checkpointer can keep the result the same for minutes."""
        if boottime_s() < self._next_probe_s:
            return False
        known, waits = self._pending_actions.sync, self._local.monitor.commits_wait()
        self._pending_actions.sync, self._next_probe_s = replace(known, waits=waits), boottime_s() + PROBE_PAUSE_S
        return waits is not known.waits

    def _mark_wal(self, version: int, *, first: bool) -> None:
        if self._pending_actions.sync.version != version:
            return
        end_lsn = self._local.monitor.mark_wal()
        known = self._pending_actions.sync
        self._pending_actions.sync = replace(known, first_lsn=end_lsn) if first else replace(known, second_lsn=end_lsn)

    def _deadline(self, epoch: int, policy: Policy) -> Deadline:
        if self._lease.epoch != epoch:
            raise ValueError(f"this node holds the lease of epoch {self._lease.epoch}, not {epoch}")
        return self._lease.deadline(policy)

    def _promote(self, epoch: int, timeline: int, observation: Observation, policy: Policy) -> None:
        self._obey(epoch)
        if observation.instance is not None:
            if not observation.instance.admits:
                self._local.server.end_clients()  # R5a
            self._local.server.promote(observation.instance.timeline, timeline, self._deadline(epoch, policy))
        else:
            assert observation.wal_end is not None
            self._local.server.promote_without_sql(
                observation.wal_end.timeline, timeline, self._deadline(epoch, policy)
            )
        self._pending_actions.promote_s = boottime_s()

    def _follow(self, action: Follow, state: ClusterState, policy: Policy) -> None:
        if action.upstream and state.appointment is not None:
            self._obey(state.appointment.epoch)
        if action.aside:
            self._local.files.follow_aside(state, policy, action.upstream)
        else:
            self._apply_settings(action.upstream, state, policy)

    def _apply_settings(self, source: str, state: ClusterState, policy: Policy) -> None:
        if taken_back := self._local.files.apply_settings(state, policy, source):
            self._events.emit("settings.taken_back", "warning", parameters=", ".join(taken_back))

    def _propose(self, command: Command, state: ClusterState) -> bool:
        """Propose a command, unless one of its type is in flight or the state does not yet show the last result.

        A refused command is refused again while nothing changes, and the refusal wakes the loop. Without a backoff it
        would be proposed as fast as the log accepts it.
        """
        kind = type(command)
        if kind in self._proposed or self._index < self._settled_index:
            return False
        until_s, refused_by = self._refused.get(kind, (0.0, None))
        if state is refused_by and boottime_s() < until_s:
            return False
        future = self._replica.propose(
            encode_command(stamped(command, wall_time())), secrets.token_hex(8), PROPOSE_LIMIT_S
        )
        future.add_done_callback(lambda _: self._wake())
        self._proposed[kind] = future
        return True

    def _take_answers(self, state: ClusterState) -> None:
        """Collect the results of proposals. This runs in the loop's thread, so that the fields have one writer."""
        for kind, future in tuple(self._proposed.items()):
            if future.done():
                del self._proposed[kind]
                self._record_outcome(kind, future.result(), state)

    def _record_outcome(self, kind: type, outcome: Outcome, state: ClusterState) -> None:
        self._refused.pop(kind, None)
        match outcome:
            case Applied(index):
                self._settled_index = max(index, self._settled_index)
            case Refused(reason, index):
                self._settled_index = max(index or 0, self._settled_index)
                self._refused[kind] = boottime_s() + REFUSED_PAUSE_S, state
                self._events.emit("proposal.refused", command=kind.__name__, reason=reason)
            case _:
                self._events.emit("proposal.unknown", "warning", command=kind.__name__, reason=outcome.reason)

    def _fetch_passwords(self, source: str) -> bool:
        return self._with_credentials(source, lambda: None, refresh=True)

    def _with_credentials(self, source: str, begin: Callable[[], None], *, refresh: bool = False) -> bool:
        """Call `begin` once the role passwords are available, requesting them from the source if necessary.

        A base backup always requests them (`refresh`), because the local ones may be from an abandoned bootstrap.
        """
        if source == SOURCE or (self._local.passwords.credentials is not None and not refresh):
            begin()
            return True
        if self._asked is None:
            self._asked = self._replica.request(source, encode(AskCredentials(self._me)), CREDENTIALS_LIMIT_S)
            self._asked.add_done_callback(lambda _: self._wake())
            return False
        if not self._asked.done():
            return False
        asked, self._asked = self._asked, None
        try:
            answer = decode(asked.result())
        except (ReplicaError, MessageError) as error:
            raise ValueError(f"could not fetch the passwords from {source}: {error}") from error
        if isinstance(answer, CredentialsAnswer) and answer.credentials:
            self._local.passwords.keep(Credentials.from_json(answer.credentials))
        elif self._local.passwords.credentials is None:
            raise ValueError(f"{source} does not have the passwords yet")
        begin()
        return True

    def _finish_job(self, observation: Observation) -> None:
        """Persist a job's result before forgetting the job. A node process killed here finds the same result again."""
        job = observation.job
        if job is None:
            return
        notes = self._notes.value
        if not job.failed and job.kind not in {"discard", "repair"}:
            self._notes.write(replace(damaged_copy.unmarked(notes), rewinds_failed=0))
        elif job.kind == "clone":
            has_data = observation.directory.kind is DirectoryKind.CLUSTER
            self._notes.write(
                damaged_copy.after_failure(
                    notes, self._local.jobs.clone_source, job.error, cause=job.cause, has_data=has_data
                )
            )
        elif job.kind == "rewind":
            # An unreachable source is not this directory's fault, so a rewind is tried with the next primary too.
            failed = notes.rewinds_failed + (0 if job.source_away else 1)
            hopeless = job.needs_clone or failed >= REWINDS_BEFORE_CLONE
            self._notes.write(replace(notes, needs_clone=hopeless, rewinds_failed=0 if hopeless else failed))
        self._events.emit(
            "job.ended",
            "warning" if job.failed else "info",
            job=job.kind,
            failed=job.failed,
            error=job.error,
            note=job.note,
            seconds=round(job.took_s, 3),
        )
        self._local.jobs.finish(job.error if job.failed and job.kind != "discard" else "")
