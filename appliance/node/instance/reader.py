"""Read this host for an observation: the data directory, PostgreSQL's answers, the storage probe and /proc.

`Observer` decides what is read, and in which order. The simulator replaces this module's `Reader`.
"""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

from appliance.cluster.config import Policy
from appliance.cluster.progress import is_record_end
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole, Position
from appliance.config.sections import NO_WATCHDOG, WatchdogSection
from appliance.frozen import replace
from appliance.guard.client import GuardStatus, Postmaster
from appliance.ha.agent.page_repair import READY_FILE, STAGED_DIRECTORY
from appliance.ha.agent.stop import KILLED_WAIT_S
from appliance.ha.agent.sync_apply import needs_no_standby
from appliance.ha.agent.upstream import SILENT_LIMIT_S
from appliance.ha.election.cascade import streaming_addresses
from appliance.ha.model.disk.storage import may_hang
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.linked.source import SourceSeen
from appliance.ha.model.observation import (
    DirectorySeen,
    FailedStart,
    InstanceSeen,
    JobSeen,
    Observation,
    PostmasterSeen,
    StorageSeen,
)
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.upgrade import UpgradeSeen, UpgradeStep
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
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.probe_client import ProbeClient
from appliance.node.instance.readings import Context, Details, ServerReading, SettingsReading, Upkeep
from appliance.node.instance.watches.activity import ActivityWatch
from appliance.node.instance.watches.adoption import AdoptionWatch
from appliance.node.instance.watches.durability import DurabilityWatch
from appliance.node.instance.watches.executable import is_replaced, outdated_alerts
from appliance.node.instance.watches.lag import LagWatch
from appliance.node.instance.watches.late_checkpointer import LateCheckpointerWatch
from appliance.node.instance.watches.latent_faults import LatentFaults
from appliance.node.instance.watches.readiness import ReadinessWatch
from appliance.node.instance.watches.rebuild import RebuildWatch
from appliance.node.instance.watches.replay import ReplayWatch
from appliance.node.instance.watches.settings import SettingsWatch
from appliance.node.instance.watches.starts import StartWatch
from appliance.node.instance.watches.stop_estimate import StopEstimator
from appliance.node.instance.watches.wal import WalWatch
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import CONNECTING
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.settings import needed
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import Directory, beside, inspect, lives_in, postmaster_pid
from appliance.postgres.util.process_io import was_killed
from appliance.postgres.wal.segments import end_of_wal, oldest_lsn, timeline_at
from appliance.postgres.wal.timeline_history import read_history, without_empty
from appliance.postgres.wal.wal_end import comes_whole, last_record, last_record_end

OLDEST_HOLDS_S = 5.0


class Reader:
    """Used by the control loop only. Each observation begins with `server`, and the other methods refer to that."""

    def __init__(
        self,
        me: str,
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
        self._me = me
        self._local = local
        self._pending_actions = pending_actions
        self._watchdog = section
        self._probe = probe
        self._upgrade = upgrade
        self._linked = linked
        self._health = health
        # The results of the last call of `server`.
        self._control: ControlData | None = None
        self._pid = 0
        self._answer: Answer | None = None
        self._oldest = (0.0, frozenset[str](), 0)
        """When the oldest WAL on disk was last looked up, for which inactive slots, and its LSN."""
        self._started = (0, "")
        """PID and start time of the running PostgreSQL, from the last status query."""
        self._archive_mode = "off"
        self.replay = ReplayWatch()
        self._activity, self._estimator = ActivityWatch(local.data_dir), StopEstimator(local.data_dir)
        self._faults = LatentFaults(local.monitor, local.log_file, local.data_dir)
        self._starts = StartWatch(local.log_file, local.data_dir)
        self._settings = SettingsWatch(me, local)
        self._wal = WalWatch(local.binaries, local.data_dir)
        self._rebuild = RebuildWatch(local.binaries, local.data_dir)
        self._readiness = ReadinessWatch(local.binaries, local.data_dir, pre_promote)
        self._checkpointer = LateCheckpointerWatch(local.monitor)
        self._durability = DurabilityWatch(local.monitor)
        self._lag = LagWatch(local.monitor)
        self._adoption = AdoptionWatch(local.config, local.monitor)
        own_session = Monitor(local.config.postgresql.socket_dir, local.config.postgresql.port)
        self._archive = ArchiveKeeper(local.config.state_dir, local.data_dir, own_session)

    def server(self, state: ClusterState, guard: GuardStatus | None, limit_s: float) -> ServerReading:
        """Read the control file, find the postmaster, and wait at most `limit_s` for its status."""
        upgrade = self._upgrade(state)
        self._wal.binaries = self._rebuild.wal.binaries = self._readiness.binaries = self._local.binaries
        found = inspect(self._local.data_dir, self._local.binaries, afresh=self._pending_actions.stop_s is not None)
        directory = self._directory(found, guard, upgrade)
        postmaster = guard.postmaster if guard is not None else self._without_guard()
        adopting = self._adoption.is_foreign(state)
        postmaster = self._adoption.aim(found, postmaster, foreign=adopting)
        self._control = found.control
        self._pid = postmaster.pid if postmaster is not None else 0
        self._answer = self._local.monitor.poll(limit_s) if postmaster is not None else None
        return ServerReading(
            directory=directory,
            postmaster=postmaster,
            answer=self._answer,
            instance=instance_seen(self._answer, state) if self._answer is not None else None,
            refuses=postmaster is not None and self._local.monitor.refusal != "",
            adopting=adopting,
            upgrade=upgrade,
        )

    def with_wal_files(self, state: ClusterState, seen: InstanceSeen, silent_s: float) -> InstanceSeen | None:
        """Add information from the files in pg_wal. Return None if they cannot be read.

        A standby without a WAL receiver is on the timeline of its WAL, not of its last restartpoint (R6). A primary
        reports its oldest WAL while a member is not streaming, because that member may have been offline for too long
        (R15).
        """
        answer, control = self._answer, self._control
        assert answer is not None
        wal_dir = self._local.data_dir / "pg_wal"
        if control is not None and not seen.in_recovery and seen.idle_slots:
            return replace(seen, oldest_lsn=self._oldest_lsn(seen, control))
        if not seen.in_recovery or control is None:
            return seen
        if state.standby_leader == self._me and seen.idle_slots:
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
        if not seen.upstream or silent_s < SILENT_LIMIT_S:
            return replace(seen, silent_s=silent_s)
        return replace(seen, silent_s=silent_s, histories=self._local.server.histories_for_restart(seen.timeline))

    def check_faults(self, instance: InstanceSeen | None, now_s: float) -> None:
        repaired_files = self._local.installation.configuration.repaired_files
        self._faults.poll(instance, self._local.passwords.credentials, now_s, repaired_files)

    def checkpointer_works(self) -> bool:
        return self._activity.checkpointer_works(self._pid)

    def checkpoint_runs(self) -> bool:
        return self._local.monitor.checkpointing

    def checkpoint_error(self) -> str | None:
        return self._local.monitor.checkpoint_error

    def storage(self, patience_s: float, *, foreign: bool) -> StorageSeen | None:
        """Ask the probe. It writes a file, so it is not used on a `foreign` directory."""
        if self._probe is None:
            return None
        if self._answer is not None:
            self._probe.flushed_lsn = self._answer.flushed_lsn or self._answer.received_lsn or 0
        return None if foreign else self._probe.poll(patience_s)

    def confirm_start(self, *, answered: bool) -> None:
        self._local.server.confirm_start(answered=answered)

    def watch_replay(self, now_s: float) -> None:
        self.replay.poll(self._local.data_dir, now_s)

    def stalled(self, directory: DirectorySeen) -> DirectorySeen:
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

    def checked(self, directory: DirectorySeen, instance: InstanceSeen | None, known_lsn: int) -> DirectorySeen:
        """R13b: check that the WAL on disk reaches `known_lsn`."""
        if self._control is None:
            return directory
        return self._wal.checked(directory, self._control, instance, known_lsn)

    def details(
        self, context: Context, postmaster: Postmaster | None, new_timeline: int | None, *, answered: bool
    ) -> Details:
        """Take the smaller readings. The history of `new_timeline` is one of them."""
        state, guard, now_s = context.state, context.guard, context.now_s
        told = self._local.files.told
        may_have_pages = not answered and state.page_check is not None
        return Details(
            postmaster=self._postmaster(postmaster, guard, now_s) if postmaster else None,
            job=self._job(),
            failed_start=self._failed_start(guard, answered=answered, now_s=now_s),
            wall_time=wall_time(),
            switch=self._switch(new_timeline) if new_timeline is not None else {},
            replaced_kept_s=self._local.builder.replaced_kept_s(),
            told_upstream=upstream_address(told.primary_conninfo, told.restore_command) if told is not None else None,
            pages_staged=may_have_pages and os.path.exists(beside(self._local.data_dir, STAGED_DIRECTORY) / READY_FILE),
            drift=self._faults.drift,
            fault=self._faults.words,
            wrong_roles=self._faults.wrong_roles,
            watchdog=watchdog.seen(self._watchdog, guard),
            replay_still_s=self.replay.still_s,
            adoption=self._adoption.seen(state, self._answer, context.reports),
            lost=self._local.builder.lost(),
        )

    def with_activity(self, observation: Observation, now_s: float) -> Observation:
        segment_bytes = 0 if may_hang(observation.storage) else self._segment_bytes
        activity = self._activity.observe(observation, self._pid, now_s, self._estimator.dirty_bytes, segment_bytes)
        buffer_bytes = self._answer.buffer_bytes if self._answer is not None else 0
        estimate = self._estimator.observe(observation.instance, buffer_bytes, activity, now_s)
        return replace(observation, activity=activity, stop_estimate=estimate)

    @property
    def reached_lsn(self) -> int:
        """How far a stopping primary is known to have flushed."""
        return self._activity.reached_lsn

    def upkeep(self, context: Context, observation: Observation) -> Upkeep:
        """Run the periodic checks that are due."""
        state, policy, reports, now_s = context.state, context.policy, context.reports, context.now_s
        answer, durability = self._answer, self._durability
        idle = answer is not None and state.election is None and not may_hang(observation.storage)
        set_is_empty = observation.postmaster is not None and needs_no_standby(state, self._me)
        self._checkpointer.observe(answer, now_s, set_is_empty=set_is_empty)
        durability.observe(answer if idle else None, policy, now_s)
        commit_wait, appointment = self._local.commit_wait, state.appointment
        self._configure_modules(policy)
        if answer is not None and not may_hang(observation.storage):
            commit_wait.observe(
                answer, self._local.binaries, appointment.epoch if appointment and appointment.node == self._me else 0
            )
        elif not state.initialised and observation.me.role is not NodeRole.WITNESS:
            commit_wait.observe_files(self._local.binaries)  # a bootstrap needs to know whether it is installed
        self._observe_session_module(observation, state)
        standbys = streaming_addresses(state, reports) if state.primary == self._me else {}
        self._readiness.observe(now_s, standbys, idle=idle and observation.job is None)
        self._archive_mode = self._archive_mode if answer is None else answer.archive_mode
        unsafe = "fsync is off" if "fsync" in durability.unsafe_settings else self._readiness.unfit
        return Upkeep(
            durability=durability.seen,
            unfit=self._faults.wrong_line or unsafe,
            archived=self._archive.archived,
            keeps_unarchived=self._archive_mode == "on",
            commit_wait=commit_wait.seen,
            session_module=self._local.session_module.seen,
            weak_subscriptions=durability.weak_subscriptions,
            copy_bytes=self._readiness.result.copy_bytes,
        )

    @property
    def started_detached(self) -> bool:
        return self._local.files.started_detached

    @property
    def told_admits(self) -> bool | None:
        told = self._local.files.told
        return told.admits if told is not None else None

    @property
    def confirms_locally(self) -> bool:
        return self._checkpointer.confirms

    def wal_end(self, now_s: float, *, needed: bool) -> tuple[Position | None, str]:
        """R6: return the end of WAL once it has been read from the files, and why that has failed."""
        return self._wal.wal_end(now_s, needed=needed), self._wal.problem

    def with_features(self, context: Context, observation: Observation) -> Observation:
        """Add the link, the logical slots, the source of a standby cluster and the health checks."""
        state, policy, reports = context.state, context.policy, context.reports
        observation = replace(observation, linked=self._linked(state, observation, reports))
        logical = self._local.installation.logical.observe(state, policy, observation, self._answer, reports)
        observation = replace(observation, logical=logical)
        observation = replace(
            observation, source=self._observe_source(state, policy, observation, reports, self._segment_bytes)
        )
        if self._health is None:
            return observation
        major = self._local.binaries.major if self._answer is not None or self._local.monitor.refusal else 0
        observation = self._health.observe(observation, state, policy, reports, self._pid, major)
        return self._estimator.with_unlogged(observation, self._health.unlogged_bytes)

    def with_rebuild(self, context: Context, observation: Observation) -> Observation:
        return self._rebuild.observe(context.state, observation, context.reports, context.now_s)

    def settings(self, context: Context, observation: Observation, answer: Answer) -> SettingsReading:
        changed = self._settings.differ(context.state, context.policy, observation, answer)
        pending = {**self._settings.pending, **self._local.commit_wait.pending, **self._local.session_module.pending}
        return SettingsReading(changed, pending, self._settings.config_version)

    def with_diagnostics(self, context: Context, observation: Observation) -> Observation:
        """Hand the observation to the archive's keeper, and add the lag and the alerts."""
        state, reports, now_s = context.state, context.reports, context.now_s
        if self._control is not None:
            self._archive.see(Inputs(state, observation, reports, self._archive_mode, self._segment_bytes))
        sources = (
            self._settings,
            self._faults,
            self._archive,
            self._readiness,
            self._local.installation.source,
            self._health,
            self._checkpointer,
        )
        alerts = (
            *(alert for each in sources if each for alert in each.alerts),
            *outdated_alerts(observation.postmaster),
        )
        return replace(
            observation,
            lag=self._lag.observe(state, observation, self._answer, reports, now_s),
            unarchived=self._lag.unarchived(observation, self._segment_bytes, now_s),
            alerts=(*alerts, *archiving_disabled(self._answer, self._me, reports)),
        )

    @property
    def _segment_bytes(self) -> int:
        return self._control.wal_segment_bytes if self._control is not None else 0

    def _directory(self, found: Directory, guard: GuardStatus | None, upgrade: UpgradeSeen | None) -> DirectorySeen:
        found, incarnation = identified(found, self._local.data_dir)
        stray = found.postmaster_pid if guard is not None and guard.postmaster is None else None
        if upgrade is not None and (upgrade.runs(UpgradeStep.CONVERT) or upgrade.subscribes):
            stray = None  # R22, R31: a server on a private socket
        if stray and self._local.jobs.current is not None and self._local.jobs.current.owns(stray):
            stray = None  # R15: the recovery before a rewind accepts no sessions
        return directory_seen(found, incarnation, stray or 0)

    def _without_guard(self) -> Postmaster | None:
        """Find the postmaster through the data directory. An unresponsive guard does not prove that none runs."""
        try:
            pid = postmaster_pid(self._local.data_dir)
        except OSError:  # no PostgreSQL of this user, or no free descriptor
            pid = None
        if pid is None and self._pid and lives_in(str(self._pid), self._local.data_dir):
            pid = self._pid  # a primary that seemed to have crashed would release its lease while it runs (R11)
        return Postmaster(pid, boottime_s(), self._local.data_dir) if pid is not None else None

    def _oldest_lsn(self, seen: InstanceSeen, control: ControlData) -> int:
        """Return the start of the WAL on disk. It is cached, because there may be tens of thousands of files."""
        now_s, (looked_s, of, lsn) = boottime_s(), self._oldest
        if now_s - looked_s < OLDEST_HOLDS_S and seen.idle_slots <= of:
            return lsn
        lsn = oldest_lsn(self._local.data_dir / "pg_wal", seen.lsn, control.wal_segment_bytes)
        self._oldest = (now_s, seen.idle_slots, lsn)
        return lsn

    def _too_small(self, paused_with: Mapping[str, int]) -> tuple[str, ...]:
        """Return the parameters below the primary's. Replay writes those to the control file, then pauses."""
        control = inspect(self._local.data_dir, self._local.binaries, afresh=True).control
        least = needed(control) if control is not None else {}
        return tuple(sorted(name for name, has in paused_with.items() if has < least.get(name, 0)))

    def _postmaster(self, postmaster: Postmaster, guard: GuardStatus | None, now_s: float) -> PostmasterSeen:
        """Describe the postmaster. Keep its last known start time while it does not respond."""
        if self._answer is not None:
            self._started = postmaster.pid, started_at(self._answer)
        pid, started = self._started
        seen = postmaster_seen(postmaster, guard, now_s, started if pid == postmaster.pid else "")
        kill_s = self._pending_actions.kill_s
        is_overdue = guard is not None and guard.ending and kill_s is not None and now_s - kill_s > KILLED_WAIT_S
        if is_overdue and was_killed(postmaster.pid):  # the guard kills it last, and it may be stuck on the disk too
            seen = replace(seen, dead=True)
        return replace(seen, outdated=is_replaced(postmaster.pid))

    def _failed_start(self, guard: GuardStatus | None, *, answered: bool, now_s: float) -> FailedStart | None:
        refused, self._pending_actions.start_refused = self._pending_actions.start_refused, ""
        begin = self._local.server.log_begin
        return self._starts.poll(guard, answered=answered, now_s=now_s, refused=refused, log_begin=begin)

    def _job(self) -> JobSeen | None:
        job = self._local.jobs.current
        if job is None:
            return None
        seen = job.poll()
        return JobSeen(
            kind=seen.kind,
            running=seen.running,
            failed=seen.ok is False,
            seconds=seen.seconds,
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

    def _switch(self, timeline: int) -> Mapping[int, Position]:
        """Return where `timeline` and each earlier one forked from its parent."""
        try:
            history = read_history(self._local.data_dir / "pg_wal", timeline)
        except (OSError, ValueError):  # unreadable or half written: unknown rather than absent, so retry later
            return {}
        if not history:
            return {}
        ended = [Position(left.timeline, left.switch_lsn) for left in without_empty(history)]
        return dict(zip((*(each.timeline for each in ended[1:]), timeline), ended, strict=True))

    def with_installed_modules(self, observation: Observation, policy: Policy) -> Observation:
        """Prepare the modules for the first start of a server that is being adopted."""
        self._configure_modules(policy)
        self._local.commit_wait.observe_files(self._local.binaries)
        return replace(observation, commit_wait=self._local.commit_wait.seen)

    def _configure_modules(self, policy: Policy) -> None:
        self._local.commit_wait.wanted = policy.commit_wait != "off"
        self._local.session_module.wanted = policy.pooled_sessions != "off"

    def _observe_session_module(self, observation: Observation, state: ClusterState) -> None:
        module = self._local.session_module
        if self._answer is None:
            return
        if not may_hang(observation.storage):
            module.check(self._local.binaries, at_once=module.is_absent)
        has_routers = any(not token.revoked for token in state.router_tokens)
        module.observe(self._answer, has_poolers=has_routers or self._local.config.pgbouncer is not None)

    def _observe_source(
        self,
        state: ClusterState,
        policy: Policy,
        observation: Observation,
        reports: Mapping[str, ReportSeen],
        segment_bytes: int,
    ) -> SourceSeen:
        own = (
            {name.lower(): value for name, value in self._local.desired.parameters.items()}
            if state.standby is not None
            else {}
        )
        command = {**policy.parameters_of(in_recovery=False), **own}.get("archive_command", "")
        return self._local.installation.source.observe(state, policy, observation, reports, segment_bytes, command)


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
