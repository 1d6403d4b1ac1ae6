"""Build one frozen observation of this node from the guard, the data directory, the status query and the job."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

from appliance.cluster.archive_replay.sources import running_replay
from appliance.cluster.config import Policy
from appliance.cluster.progress import is_record_end, reached_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, Position
from appliance.config.sections import NO_WATCHDOG, WatchdogSection
from appliance.frozen import replace
from appliance.guard.client import GuardStatus, Postmaster
from appliance.ha.agent.connection_gate import admits, standby_admits
from appliance.ha.agent.page_repair import READY_FILE, STAGED_DIRECTORY
from appliance.ha.agent.stop import KILLED_WAIT_S, with_peers
from appliance.ha.agent.sync_apply import needs_no_standby
from appliance.ha.agent.upstream import SILENT_LIMIT_S, needs_archive
from appliance.ha.election.cascade import donor, streaming_addresses
from appliance.ha.model.directory_kind import DirectoryKind
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.links import UNLINKED, Linked
from appliance.ha.model.observation import (
    NO_PROGRESS,
    DirectorySeen,
    FailedCheckpoint,
    FailedSlots,
    FailedStart,
    InstanceSeen,
    JobSeen,
    LeaseSeen,
    Notes,
    NotPromoted,
    Observation,
    PostmasterSeen,
)
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.slow_disk import wal_wait_s
from appliance.ha.model.source import SourceSeen
from appliance.ha.model.storage import AWAY_S, WRITE_PATIENCE_S, may_hang, refusing, successors
from appliance.ha.model.upgrade import UpgradeSeen, UpgradeStep
from appliance.ha.slots.physical import needed_from
from appliance.node.health.watch import HealthWatch
from appliance.node.instance import watchdog
from appliance.node.instance.archive_keeper import ArchiveKeeper, Inputs, archiving_disabled
from appliance.node.instance.convert import (
    directory_seen,
    identified,
    instance_seen,
    postmaster_seen,
    started_at,
    upstream_address,
)
from appliance.node.instance.desired_settings import Conditions
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.probe_client import ProbeClient
from appliance.node.instance.watches.activity import ActivityWatch
from appliance.node.instance.watches.adoption import AdoptionWatch
from appliance.node.instance.watches.cascade import CascadeWatch
from appliance.node.instance.watches.durability import QUIET_S, DurabilityWatch
from appliance.node.instance.watches.executable import is_replaced, outdated_alerts
from appliance.node.instance.watches.lag import LagWatch
from appliance.node.instance.watches.late_checkpointer import LateCheckpointerWatch
from appliance.node.instance.watches.latent_faults import LatentFaults
from appliance.node.instance.watches.readiness import ReadinessWatch
from appliance.node.instance.watches.rebuild import RebuildWatch
from appliance.node.instance.watches.replay import ReplayWatch
from appliance.node.instance.watches.senders import SenderWatch
from appliance.node.instance.watches.settings import SettingsWatch
from appliance.node.instance.watches.starts import StartWatch
from appliance.node.instance.watches.stop_estimate import StopEstimator
from appliance.node.instance.watches.upkeep import CrashWatch, XminWatch
from appliance.node.instance.watches.wal import WalWatch
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.postgres.client.monitor import ORDER_LIMIT_S, Monitor
from appliance.postgres.client.status_query import CONNECTING
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.settings import needed
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import Directory, beside, inspect, lives_in, postmaster_pid
from appliance.postgres.util.process_io import was_killed
from appliance.postgres.wal.records import comes_whole
from appliance.postgres.wal.segments import end_of_wal, oldest_lsn, timeline_at
from appliance.postgres.wal.timeline_history import read_history, without_empty
from appliance.postgres.wal.wal_end import last_record, last_record_end

LOOK_LIMIT_S = 0.5
ROUND_LIMIT_S = LOOK_LIMIT_S + ORDER_LIMIT_S + 0.5
"""The longest time between two observations, including one command that times out.

A hung disk may cause that timeout, so this time still counts toward a stall.
"""

STILL_S = 1.0
"""Replay that has made no progress for this long may be waiting for WAL."""
OLDEST_HOLDS_S = 5.0


class Observer:
    """Used by the control loop only."""

    def __init__(
        self,
        me: Member,
        local: LocalPostgres,
        pending_actions: PendingActions,
        section: WatchdogSection = NO_WATCHDOG,
        probe: ProbeClient | None = None,
        pre_promote: str = "",
        *,
        upgrade: Callable[[ClusterState], UpgradeSeen | None] = lambda _: None,
        linked: Callable[[ClusterState, Observation, Mapping[str, ReportSeen]], Linked] = lambda *_: UNLINKED,
        health: HealthWatch | None = None,
    ) -> None:
        """`upgrade` may change the programs of `local`."""
        self.me = me
        self.file_reload = FileReload()
        self._local = local
        self._pending_actions = pending_actions
        self._watchdog = section
        self._probe = probe
        self._answered_s = self._seen_s = boottime_s()
        self._election_step: tuple[object, float] = (None, 0.0)
        self._job_ended_s: float | None = None
        self._shut_down_s: float | None = None
        self._source, self._silent_since_s = "", boottime_s()
        self._oldest = (0.0, frozenset[str](), 0)
        """When the oldest WAL on disk was last looked up, for which inactive slots, and its LSN."""
        self._detached = False
        """PostgreSQL had neither an upstream nor a WAL receiver at the last observation."""
        self._started = (0, "")
        """PID and start time of the running PostgreSQL, from the last status query."""
        self._none_replaced_s = boottime_s()
        """When there was last no replaced directory, or when this process started."""
        self._elected_s = boottime_s()
        """When there was last no open election, or when this process started."""
        self._replay = ReplayWatch()
        self._activity, self._estimator = ActivityWatch(local.data_dir), StopEstimator(local.data_dir)
        self._faults = LatentFaults(local.monitor, local.log_file, local.data_dir)
        self._heard_s: dict[str, float] = {}
        """By member: the time of its last report, as far as this process knows."""
        self._starts = StartWatch(local.log_file, local.data_dir)
        self._settings = SettingsWatch(me.name, local)
        self._relay = CascadeWatch(me.name)
        self._wal = WalWatch(local.binaries, local.data_dir)
        self._rebuild = RebuildWatch(local.binaries, local.data_dir)
        self._senders, self._crashes, self._xmin = SenderWatch(), CrashWatch(), XminWatch()
        self._readiness = ReadinessWatch(local.binaries, local.data_dir, pre_promote)
        self._checkpointer = LateCheckpointerWatch(local.monitor)
        self._durability = DurabilityWatch(local.monitor)
        self._lag = LagWatch(local.monitor)
        self._adoption = AdoptionWatch(local.config, local.monitor)
        own_session = Monitor(local.config.postgresql.socket_dir, local.config.postgresql.port)
        self._archive = ArchiveKeeper(local.config.state_dir, local.data_dir, own_session)
        self._archive_mode = "off"
        self._upgrade = upgrade
        self._linked = linked
        self._pid = 0
        self._health = health
        self.answer: Answer | None = None
        """The full result of the last status query, for the API; None if there was none."""

    def look(
        self,
        state: ClusterState,
        policy: Policy,
        guard: GuardStatus | None,
        notes: Notes,
        lease: LeaseSeen | None,
        contact_s: float | None,
        reports: Mapping[str, ReportSeen],
        log_incarnation: int = 0,
    ) -> Observation:
        """Take one observation. Wait at most LOOK_LIMIT_S for PostgreSQL."""
        now_s, upgrade = boottime_s(), self._upgrade(state)
        self._wal.binaries = self._rebuild.wal.binaries = self._readiness.binaries = self._local.binaries
        found = inspect(self._local.data_dir, self._local.binaries, afresh=self._pending_actions.stop_s is not None)
        directory = self._directory(found, guard, upgrade)
        postmaster = guard.postmaster if guard is not None else self._without_guard()
        adopting = self._adoption.is_foreign(state)
        postmaster = self._adoption.aim(found, postmaster, foreign=adopting)
        self._pid = postmaster.pid if postmaster is not None else 0
        self.answer = self._local.monitor.look(LOOK_LIMIT_S) if postmaster is not None else None
        instance = (
            self._compared(self._instance(state, self.answer, found.control)) if self.answer is not None else None
        )
        self._detached = instance is not None and not (instance.receiver_running or instance.upstream)
        if not adopting and (not self._changing_primary(state, now_s) or instance is None):
            self._faults.look(
                instance,
                self._local.passwords.credentials,
                now_s,
                self._local.installation.configuration.repaired_files,
            )
        refuses = postmaster is not None and self._local.monitor.refusal != ""
        stopped = postmaster is None and self._pending_actions.stop_s is not None and directory.shut_down
        if instance is not None or not state.initialised or refuses or state.frozen or stopped:
            # A server that never ran is not unresponsive: the first start gets as much time as any other. Neither is
            # one that accepts connections but rejects the node's.
            self._answered_s = now_s
        if instance is not None or postmaster is None:
            self._seen_s = now_s
        replay = running_replay(state)
        if state.election is None or (replay is not None and replay.member == self.me.name):  # it votes afterwards
            self._elected_s = now_s
        if postmaster is None:
            self._pending_actions.stop_s = self._pending_actions.promote_s = None
            self._pending_actions.sync = NO_PROGRESS
        ended = postmaster is not None and self._pending_actions.stop_s is not None and directory.shut_down
        ended = ended and (self._shut_down_s is not None or not self._activity.checkpointer_works(self._pid))
        self._shut_down_s = (self._shut_down_s or now_s) if ended else None
        self._pending_actions.look_at_gate(instance, runs=postmaster is not None)
        self._settle_checkpoint(now_s)
        if instance is not None and not instance.in_recovery:
            self._pending_actions.promote_s = None
        foreign = adopting or (directory.stray_pid and not directory.incarnation)  # the probe would write a file
        if self._probe is not None and self.answer is not None:
            self._probe.flushed_lsn = self.answer.flushed_lsn or self.answer.received_lsn or 0
        storage = self._probe.look(_patience_s(policy)) if self._probe is not None and not foreign else None
        if storage is not None and not directory.stray_pid:
            # A postmaster is stalled at most as long as it has run. After a crash, the probe still finds its PID file.
            age_s = max(0.0, now_s - postmaster.started_at_s) if postmaster is not None else 0.0
            storage = replace(storage, door_stalled_s=min(storage.door_stalled_s, age_s))
        before = self._local.desired.conditions
        self._local.desired.use_conditions(replace(before, room=refusing(instance, before.room, storage)))
        if may_hang(storage):
            self._replay.reset()
        else:
            directory = self._from_files(state, directory, instance, now_s, runs=postmaster is not None)
            directory = self._checked(state, directory, found.control, instance, reports if postmaster is None else {})
        told, primary = self._local.files.told, primary_report(state, reports)
        trouble = (directory.problem if postmaster else "") or self._faults.words
        seen = Observation(
            me=self.me,
            directory=directory,
            notes=notes,
            lease=lease,
            postmaster=self._postmaster(postmaster, guard, now_s) if postmaster else None,
            instance=instance,
            job=self._job(now_s),
            failed_start=self._failed_start(guard, answered=instance is not None, now_s=now_s),
            answer_age_s=now_s - self._answered_s,
            unseen_s=now_s - self._seen_s,
            stopping_s=_age(self._pending_actions.stop_s, now_s),
            shut_down_s=_age(self._shut_down_s, now_s),
            promoting_s=_age(self._pending_actions.promote_s, now_s),
            role_changed_s=self._pending_actions.role_changed_s(
                now_s, primary=postmaster is not None and not directory.standby_signal
            ),
            wall_time=wall_time(),
            contact_s=_age(contact_s, now_s),
            guarded=None if guard is None else guard.deadline_s is not None,
            switch=self._switch(state, directory),
            checkpointing=self._pending_actions.checkpointing,
            checkpointed_operation=self._pending_actions.checkpointed_operation,
            failed_checkpoint=self._failed_checkpoint(now_s),
            failed_slots=self._failed_slots(now_s),
            replaced_kept_s=self._replaced_kept_s(now_s),
            told_upstream=upstream_address(told.primary_conninfo, told.restore_command) if told is not None else None,
            source_oldest_lsn=primary.oldest_lsn if primary is not None else 0,
            not_promoted=self._not_promoted(now_s),
            relay=self._relay.look(state, policy, reports, instance, now_s),
            pages_staged=instance is None
            and state.page_check is not None
            and os.path.exists(beside(self._local.data_dir, STAGED_DIRECTORY) / READY_FILE),
            donor=donor(state, reports, policy, self.me.name, notes.damaged_sources),
            slots_there=needed_from(state, primary, reports),
            drift=self._faults.drift,
            sync=self._pending_actions.sync,
            admitted=self._pending_actions.admitted,
            opened_lsn=self._pending_actions.opened_lsn,
            log_incarnation=log_incarnation,
            electing_s=now_s - self._elected_s,
            watchdog=watchdog.seen(self._watchdog, guard),
            storage=storage,
            replay_still_s=self._replay.still_s,
            trouble="; ".join(filter(None, (trouble, self.file_reload.problem))),
            file_reload=self.file_reload,
            wrong_roles=self._faults.wrong_roles,
            away=self._away(state, reports, now_s),
            successors=successors(state, reports, policy, self.me.name),
            adoption=self._adoption.seen(state, self.answer, reports),
            upgrade=upgrade,
            lost=self._local.builder.lost(),
        )
        seen = self._pending_actions.with_stop(self._with_activity(seen, found.control, now_s), now_s)
        seen = with_peers(seen, state, reports, self._activity.reached_lsn)
        return seen if adopting else self._as_managed(seen, state, policy, reports, found.control, now_s)

    def _with_activity(self, seen: Observation, control: ControlData | None, now_s: float) -> Observation:
        segment_bytes = control.wal_segment_bytes if control is not None and not may_hang(seen.storage) else 0
        activity = self._activity.observe(seen, self._pid, now_s, self._estimator.dirty_bytes, segment_bytes)
        buffer_bytes = self.answer.buffer_bytes if self.answer is not None else 0
        estimate = self._estimator.observe(seen.instance, buffer_bytes, activity, now_s)
        return replace(seen, activity=activity, stop_estimate=estimate)

    def _as_managed(
        self,
        seen: Observation,
        state: ClusterState,
        policy: Policy,
        reports: Mapping[str, ReportSeen],
        control: ControlData | None,
        now_s: float,
    ) -> Observation:
        """Add the observations that concern only a server which runs with the appliance's settings."""
        seen = self._with_wal_end(self._with_upkeep(seen, state, policy, reports, now_s), state, now_s)
        seen = replace(seen, linked=self._linked(state, seen, reports))
        seen = replace(
            seen, logical=self._local.installation.logical.observe(state, policy, seen, self.answer, reports)
        )
        segment_bytes = control.wal_segment_bytes if control is not None else 0
        source = self._observe_source(state, policy, seen, reports, segment_bytes)
        seen = replace(seen, source=source)
        if self._health is not None:
            major = self._local.binaries.major if self.answer is not None or self._local.monitor.refusal else 0
            seen = self._health.observe(seen, state, policy, reports, self._pid, major)
            seen = self._estimator.with_unlogged(seen, self._health.unlogged_bytes)
        self._local.desired.use_conditions(self._conditions(state, seen))
        seen = self._with_settings(self._rebuild.observe(state, seen, reports, now_s), state, policy)
        if control is not None:
            self._archive.see(Inputs(state, seen, reports, self._archive_mode, control.wal_segment_bytes))
        sources = (
            self._settings,
            self._faults,
            self._archive,
            self._readiness,
            self._local.installation.source,
            self._health,
            self._checkpointer,
        )
        alerts = (*(alert for each in sources if each for alert in each.alerts), *outdated_alerts(seen.postmaster))
        return replace(
            seen,
            lag=self._lag.observe(state, seen, self.answer, reports, now_s),
            unarchived=self._lag.unarchived(seen, segment_bytes, now_s),
            alerts=(*alerts, *archiving_disabled(self.answer, self.me.name, reports)),
        )

    def _conditions(self, state: ClusterState, seen: Observation) -> Conditions:
        before = self._local.desired.conditions
        return Conditions(
            room=before.room,
            admits=admits(state, seen),
            standby_admits=standby_admits(state, seen),
            confirms_locally=self._checkpointer.confirms,
            fetches_wal=needs_archive(seen),
            pledge=seen.notes.pledge,
            failed_start=seen.failed_start,
        )

    def _observe_source(
        self,
        state: ClusterState,
        policy: Policy,
        seen: Observation,
        reports: Mapping[str, ReportSeen],
        segment_bytes: int,
    ) -> SourceSeen:
        own = (
            {name.lower(): value for name, value in self._local.desired.parameters.items()}
            if state.standby is not None
            else {}
        )
        command = {**policy.parameters_of(in_recovery=False), **own}.get("archive_command", "")
        return self._local.installation.source.observe(state, policy, seen, reports, segment_bytes, command)

    def _changing_primary(self, state: ClusterState, now_s: float) -> bool:
        """Return whether an election has just advanced. Clients are then waiting, and diagnostics can wait instead."""
        step = (state.epoch, state.election is None, state.appointment is not None and state.appointment.opened)
        if step != self._election_step[0]:
            self._election_step = (step, now_s)
        return now_s - self._election_step[1] < QUIET_S

    def _from_files(
        self,
        state: ClusterState,
        directory: DirectorySeen,
        instance: InstanceSeen | None,
        now_s: float,
        *,
        runs: bool,
    ) -> DirectorySeen:
        """Add the part of an observation that reads more from disk than the control file."""
        self._local.server.confirm_start(answered=instance is not None)
        if instance is not None:
            self._watch_replay(state, instance, now_s)
        elif not runs:
            self._replay.reset()
        elif directory.standby_signal and self._pending_actions.stop_s is None:
            directory = self._replaying(directory, now_s)
        return directory

    def _checked(
        self,
        state: ClusterState,
        directory: DirectorySeen,
        control: ControlData | None,
        instance: InstanceSeen | None,
        reports: Mapping[str, ReportSeen],
    ) -> DirectorySeen:
        """Check for lost WAL (R13b). Before a primary restarts in place, its standbys' newer reports count too."""
        if control is None:
            return directory
        held, known_lsn = state.appointment, reached_lsn(state, self.me.name, directory.incarnation)
        if held is not None and held.opened and state.primary == self.me.name:
            others = (seen.report for name, seen in reports.items() if name != self.me.name)
            standbys = (report for report in others if report.in_recovery and report.timeline == held.timeline)
            known_lsn = max([known_lsn, *(report.lsn for report in standbys if is_record_end(report.lsn))])
        return self._wal.checked(directory, control, instance, known_lsn)

    def _observe_session_module(self, seen: Observation, state: ClusterState, policy: Policy) -> None:
        module = self._local.session_module
        module.configure(wanted=policy.pooled_sessions != "off")
        if self.answer is None:
            return
        if not may_hang(seen.storage):
            module.check(self._local.binaries, at_once=module.is_absent)
        has_routers = any(not token.revoked for token in state.router_tokens)
        module.observe(self.answer, has_poolers=has_routers or self._local.config.pgbouncer is not None)

    def _with_upkeep(
        self, seen: Observation, state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen], now_s: float
    ) -> Observation:
        answer, durability = self.answer, self._durability
        idle = answer is not None and state.election is None and not may_hang(seen.storage)
        set_is_empty = seen.postmaster is not None and needs_no_standby(state, self.me.name)
        self._checkpointer.observe(answer, now_s, set_is_empty=set_is_empty)
        durability.observe(answer if idle else None, policy, now_s)
        commit_wait, held = self._local.commit_wait, state.appointment
        commit_wait.configure(wanted=policy.commit_wait != "off")
        if answer is not None and not may_hang(seen.storage):
            commit_wait.observe(answer, self._local.binaries, held.epoch if held and held.node == self.me.name else 0)
        self._observe_session_module(seen, state, policy)
        standbys = streaming_addresses(state, reports) if state.primary == self.me.name else {}
        self._readiness.observe(now_s, standbys, idle=idle and seen.job is None)
        self._archive_mode = self._archive_mode if answer is None else answer.archive_mode
        primary_runs = state.primary == self.me.name and seen.postmaster is not None
        unsafe = "fsync is off" if "fsync" in durability.unsafe_settings else self._readiness.unfit
        foreign = self._senders.observe(state, policy, answer, reports, now_s)
        impersonated = frozenset(sender.counts_as for sender in foreign if sender.lasting and sender.counts_as)
        return replace(
            seen,
            foreign_senders=foreign,
            durability=durability.seen and replace(durability.seen, impersonated=impersonated),
            commit_wait=commit_wait.seen,
            session_module=self._local.session_module.seen,
            weak_subscriptions=durability.weak_subscriptions,
            pinned_slots=self._xmin.due(answer, now_s),
            recent_crashes=self._crashes.count(
                state, now_s, primary_runs=primary_runs, stopping=seen.stopping_s is not None
            ),
            unfit=(self._faults.wrong_line or unsafe) if answer is not None and answer.in_recovery else "",
            archived=self._archive.archived,
            copy_bytes=self._readiness.result.copy_bytes,
            keeps_unarchived=self._archive_mode == "on",
        )

    def _with_wal_end(self, seen: Observation, state: ClusterState, now_s: float) -> Observation:
        """R6: read the end of WAL from the files when a vote or a promotion needs it and SQL cannot provide it."""
        held, instance, told = state.appointment, seen.instance, self._local.files.told
        detached = self._local.files.started_detached and seen.postmaster is not None
        if instance is None:
            final = detached or seen.postmaster is None or seen.postmaster.dead
        else:
            final = instance.detached and not (instance.replayed_all or instance.received_whole)
        promoting = held is not None and not held.opened and state.primary == self.me.name
        at_rest = seen.directory.standby_signal and not seen.directory.stray_pid and seen.job is None
        readable = wal_wait_s(seen.storage) <= WRITE_PATIENCE_S
        needed = final and at_rest and (state.election is not None or promoting) and readable
        wal_end = self._wal.wal_end(now_s, needed=needed)
        trouble = f"cannot read the end of its WAL: {self._wal.problem}" if self._wal.problem else ""
        return replace(
            seen,
            wal_end=wal_end,
            started_detached=detached,
            told_admits=told.admits if told is not None else None,
            trouble=seen.trouble or trouble,
        )

    def _watch_replay(self, state: ClusterState, instance: InstanceSeen, now_s: float) -> None:
        """Track replay progress while a promotion waits for it."""
        held = state.appointment
        if (
            instance.in_recovery
            and held is not None
            and state.primary == self.me.name
            and instance.replayed_lsn < held.start.lsn
        ):
            self._replay.look(self._local.data_dir, now_s)
        else:
            self._replay.reset()

    def _with_settings(self, seen: Observation, state: ClusterState, policy: Policy) -> Observation:
        if self.answer is None:
            return seen
        changed = self._settings.differ(state, policy, seen, self.answer)
        instance = seen.instance and replace(
            seen.instance,
            pending={**self._settings.pending, **self._local.commit_wait.pending, **self._local.session_module.pending},
            config_version=self._settings.config_version,
        )
        if changed and may_hang(seen.storage) and not self.answer.in_recovery:
            names = self._local.desired.sync_names(state, in_recovery=False)
            seen = replace(seen, sync_names_changed=names != self.answer.synchronous_standby_names)
        return replace(seen, settings_changed=changed, instance=instance)

    def _away(self, state: ClusterState, reports: Mapping[str, ReportSeen], now_s: float) -> Mapping[str, float]:
        """Return for how long each offline member has not reported.

        Earlier times are remembered, because a new Raft leader lists only the members that have reported to it.
        """
        others = state.members.keys() - {self.me.name}
        for name in others:
            last_s = now_s - reports[name].age_s if name in reports else 0.0
            self._heard_s[name] = max(self._heard_s.get(name, now_s), last_s)
        silent_s = {name: now_s - self._heard_s[name] for name in others}
        return {name: seconds for name, seconds in silent_s.items() if seconds > AWAY_S}

    def _compared(self, instance: InstanceSeen | None) -> InstanceSeen | None:
        """Add whether the standby could still receive WAL at the previous observation."""
        if instance is None or not instance.in_recovery:
            return instance
        return replace(instance, moving=not self._detached)

    def _postmaster(self, postmaster: Postmaster, guard: GuardStatus | None, now_s: float) -> PostmasterSeen:
        """Describe the postmaster. Keep its last known start time while it does not respond."""
        if self.answer is not None:
            self._started = postmaster.pid, started_at(self.answer)
        pid, started = self._started
        seen = postmaster_seen(postmaster, guard, now_s, started if pid == postmaster.pid else "")
        kill_s = self._pending_actions.kill_s
        is_overdue = guard is not None and guard.ending and kill_s is not None and now_s - kill_s > KILLED_WAIT_S
        if is_overdue and was_killed(postmaster.pid):  # the guard kills it last, and it may be stuck on the disk too
            seen = replace(seen, dead=True)
        return replace(seen, outdated=is_replaced(postmaster.pid))

    def _instance(self, state: ClusterState, answer: Answer, control: ControlData | None) -> InstanceSeen | None:
        """Add information from the files in pg_wal. Return None if they cannot be read.

        A standby without a WAL receiver is on the timeline of its WAL, not of its last restartpoint (R6). A primary
        reports its oldest WAL while a member is not streaming, because that member may have been offline for too long
        (R15).
        """
        seen, now_s = instance_seen(answer, state), boottime_s()
        wal_dir = self._local.data_dir / "pg_wal"
        if seen.streaming or seen.upstream != self._source:
            self._source, self._silent_since_s = seen.upstream, now_s
        if control is not None and not seen.in_recovery and seen.idle_slots:
            return replace(seen, oldest_lsn=self._oldest_lsn(seen, control))
        if not seen.in_recovery or control is None:
            return seen
        if state.standby_leader == self.me.name and seen.idle_slots:
            seen = replace(seen, oldest_lsn=self._oldest_lsn(seen, control))
        if answer.paused_with:
            seen = replace(seen, too_small=self._too_small(answer.paused_with))
        if answer.receiver in (None, CONNECTING):
            try:
                seen = _without_partial_record(seen, wal_dir, control.wal_segment_bytes)
                timeline = timeline_at(wal_dir, seen.lsn, control.wal_segment_bytes)
                seen = replace(seen, timeline=max(seen.timeline, timeline))
                seen = _with_whole_end(seen, wal_dir, control.wal_segment_bytes)
            except OSError:  # a standby must not vote with an unknown WAL position
                return None
        silent_s = now_s - self._silent_since_s
        if not seen.upstream or silent_s < SILENT_LIMIT_S:
            return replace(seen, silent_s=silent_s)
        return replace(seen, silent_s=silent_s, histories=self._local.server.histories_for_restart(seen.timeline))

    def _oldest_lsn(self, seen: InstanceSeen, control: ControlData) -> int:
        """Return the start of the WAL on disk. It is cached, because there may be tens of thousands of files."""
        now_s, (looked_s, of, lsn) = boottime_s(), self._oldest
        if now_s - looked_s < OLDEST_HOLDS_S and seen.idle_slots <= of:
            return lsn
        lsn = oldest_lsn(self._local.data_dir / "pg_wal", seen.lsn, control.wal_segment_bytes)
        self._oldest = (now_s, seen.idle_slots, lsn)
        return lsn

    def _replaying(self, directory: DirectorySeen, now_s: float) -> DirectorySeen:
        """Add the end of WAL for a standby that accepts no connections and whose replay has stalled."""
        if now_s - self._seen_s <= SILENT_LIMIT_S:
            return directory
        self._replay.look(self._local.data_dir, now_s)
        if self._replay.still_s <= STILL_S:  # a large backup has thousands of files, so read them only after a stall
            return directory
        return self._stalled(directory)

    def _too_small(self, paused_with: Mapping[str, int]) -> tuple[str, ...]:
        """Return the parameters below the primary's. Replay writes those to the control file, then pauses."""
        control = inspect(self._local.data_dir, self._local.binaries, afresh=True).control
        least = needed(control) if control is not None else {}
        return tuple(sorted(name for name, has in paused_with.items() if has < least.get(name, 0)))

    def _stalled(self, directory: DirectorySeen) -> DirectorySeen:
        """Read the WAL files: the standby may have diverged (R14), or wait for WAL that is lost (R15).

        Start at the current checkpoint. The WAL of the checkpoint at startup may be long gone and is not needed.
        """
        control = inspect(self._local.data_dir, self._local.binaries, afresh=True).control
        if control is None:
            return directory
        wal_dir = self._local.data_dir / "pg_wal"
        try:
            end_lsn = end_of_wal(wal_dir, control.checkpoint_lsn, control.wal_segment_bytes)
            last = last_record(wal_dir, control.checkpoint_lsn, end_lsn, control.wal_segment_bytes)
            histories = self._local.server.histories_for_restart(last.timeline) if last is not None else frozenset()
        except OSError:  # PostgreSQL cannot read it either, and logs that
            return directory
        return replace(directory, wal_end_lsn=end_lsn, last_record=last, histories=histories)

    def _without_guard(self) -> Postmaster | None:
        """Find the postmaster through the data directory. An unresponsive guard does not prove that none runs."""
        try:
            pid = postmaster_pid(self._local.data_dir)
        except OSError:  # no PostgreSQL of this user, or no free descriptor
            pid = None
        if pid is None and self._pid and lives_in(str(self._pid), self._local.data_dir):
            pid = self._pid  # a primary that seemed to have crashed would release its lease while it runs (R11)
        return Postmaster(pid, boottime_s(), self._local.data_dir) if pid is not None else None

    def _failed_start(self, guard: GuardStatus | None, *, answered: bool, now_s: float) -> FailedStart | None:
        refused, self._pending_actions.start_refused = self._pending_actions.start_refused, ""
        begin = self._local.server.log_begin
        return self._starts.look(guard, answered=answered, now_s=now_s, refused=refused, log_begin=begin)

    def _settle_checkpoint(self, now_s: float) -> None:
        pending_actions, monitor = self._pending_actions, self._local.monitor
        if not pending_actions.checkpointing or monitor.checkpointing:
            return
        pending_actions.checkpointing = False
        if monitor.checkpoint_error is None:
            pending_actions.checkpoint_ended(now_s)
        else:
            pending_actions.checkpoint_failed_s, pending_actions.checkpoint_error = now_s, monitor.checkpoint_error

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

    def _directory(self, found: Directory, guard: GuardStatus | None, upgrade: UpgradeSeen | None) -> DirectorySeen:
        found, incarnation = identified(found, self._local.data_dir)
        stray = found.postmaster_pid if guard is not None and guard.postmaster is None else None
        if upgrade is not None and (upgrade.runs(UpgradeStep.CONVERT) or upgrade.subscribes):
            stray = None  # R22, R31: a server on a private socket
        if stray and self._local.jobs.current is not None and self._local.jobs.current.owns(stray):
            stray = None  # R15: the recovery before a rewind accepts no sessions
        return directory_seen(found, incarnation, stray or 0)

    def _replaced_kept_s(self, now_s: float) -> float | None:
        """R12: return the age by ctime, but at most the time this process has observed: the clock may have stepped."""
        kept_s = self._local.builder.replaced_kept_s()
        if kept_s is None:
            self._none_replaced_s = now_s
            return None
        return min(kept_s, now_s - self._none_replaced_s)

    def _job(self, now_s: float) -> JobSeen | None:
        job = self._local.jobs.current
        if job is None:
            self._job_ended_s = None
            return None
        seen = job.look()
        if not seen.running and self._job_ended_s is None:
            self._job_ended_s = now_s
        return JobSeen(
            kind=seen.kind,
            running=seen.running,
            failed=seen.ok is False,
            seconds=seen.seconds if self._job_ended_s is None else now_s - self._job_ended_s,
            took_s=seen.seconds,
            phase=seen.phase,
            done_bytes=seen.done_bytes,
            total_bytes=seen.total_bytes,
            error=seen.error or "",
            earlier_error=self._local.jobs.error,
            needs_clone=seen.needs_clone,
            source_away=seen.source_away,
            note=seen.note,
            cause=seen.cause,
            asks=seen.asks,
            earlier_s=seen.earlier_s,
        )

    def _switch(self, state: ClusterState, directory: DirectorySeen) -> Mapping[int, Position]:
        """Return where each timeline forked from its parent, but only until this node's promotion is recorded."""
        held = state.appointment
        if held is None or held.opened or held.node != self.me.name or directory.kind is not DirectoryKind.CLUSTER:
            return {}
        try:
            history = read_history(self._local.data_dir / "pg_wal", held.timeline)
        except (OSError, ValueError):  # unreadable or half written: unknown rather than absent, so retry later
            return {}
        if not history:
            return {}
        ended = [Position(left.timeline, left.switch_lsn) for left in without_empty(history)]
        return dict(zip((*(each.timeline for each in ended[1:]), held.timeline), ended, strict=True))


def _without_partial_record(seen: InstanceSeen, wal_dir: Path, segment_bytes: int) -> InstanceSeen:
    """R6: end a standby's WAL at its last complete record, because the rest of the next one will never arrive."""
    if not seen.replay_waits or seen.replayed_lsn >= seen.received_lsn:
        return seen
    if comes_whole(wal_dir, seen.replayed_lsn, seen.received_lsn, segment_bytes):
        return seen  # it is about to be replayed
    return replace(seen, received_lsn=seen.replayed_lsn, lsn=seen.replayed_lsn)


def _with_whole_end(seen: InstanceSeen, wal_dir: Path, segment_bytes: int) -> InstanceSeen:
    """R6: find the last complete record that a detached standby has received and not replayed yet."""
    if seen.upstream or seen.received_lsn <= seen.replayed_lsn:
        return seen
    end_lsn: int | None = seen.received_lsn
    if not is_record_end(seen.received_lsn):
        end_lsn = last_record_end(wal_dir, seen.timeline, seen.replayed_lsn, seen.received_lsn, segment_bytes)
    # The record may belong to the previous timeline if only a part of the first one after the switch has arrived.
    if end_lsn is None or timeline_at(wal_dir, end_lsn, segment_bytes) != seen.timeline:
        return seen
    return replace(seen, received_lsn=end_lsn, lsn=end_lsn, received_whole=True)


def _patience_s(policy: Policy) -> float:
    return max(policy.failure_timeout_s, ROUND_LIMIT_S)


def _age(since_s: float | None, now_s: float) -> float | None:
    return None if since_s is None else now_s - since_s
