"""Take one observation of this node: what is read, when, and in which order.

`Reader` does all the I/O, and `Assembly` holds the timers and builds the value. The steps alternate, because an
expensive read is made only if the earlier ones call for it.
"""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member
from appliance.frozen import replace
from appliance.guard.client import GuardStatus
from appliance.ha.agent.stop import with_peers
from appliance.ha.agent.upstream import SILENT_LIMIT_S
from appliance.ha.model.disk.storage import may_hang, refusing
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.observation import (
    DirectorySeen,
    InstanceSeen,
    LeaseSeen,
    Notes,
    Observation,
    StorageSeen,
)
from appliance.ha.model.reports import ReportSeen
from appliance.node.instance import assembly
from appliance.node.instance.desired_settings import DesiredSettings
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.reader import Reader
from appliance.node.instance.readings import Context, ServerReading
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import ORDER_LIMIT_S
from appliance.postgres.client.status_query import ServerStatus as Answer

LOOK_LIMIT_S = 0.5
ROUND_LIMIT_S = LOOK_LIMIT_S + ORDER_LIMIT_S + 0.5
"""The longest time between two observations, including one command that times out.

A hung disk may cause that timeout, so this time still counts toward a stall.
"""

STILL_S = 1.0
"""Replay that has made no progress for this long may be waiting for WAL."""


class Observer:
    """Used by the control loop only."""

    def __init__(self, me: Member, reader: Reader, desired: DesiredSettings, pending_actions: PendingActions) -> None:
        self.me = me
        self.file_reload = FileReload()
        self.answer: Answer | None = None
        """The full result of the last status query, for the API; None if there was none."""
        self._reader = reader
        self._desired = desired
        self._pending_actions = pending_actions
        self._assembly = assembly.Assembly(me.name, pending_actions, boottime_s())

    def poll(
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
        now_s = boottime_s()
        context = Context(
            me=self.me,
            state=state,
            policy=policy,
            reports=reports,
            guard=guard,
            notes=notes,
            lease=lease,
            contact_s=contact_s,
            log_incarnation=log_incarnation,
            file_reload=self.file_reload,
            now_s=now_s,
        )
        server = self._reader.server(state, guard, LOOK_LIMIT_S)
        self.answer = server.answer
        instance = self._assembly.compared(self._instance(state, server))
        if not server.adopting and (not self._assembly.changing_primary(state, now_s) or instance is None):
            self._reader.check_faults(instance, now_s)
        self._assembly.advance(context, server, instance)
        self._note_finished_actions(server.directory, now_s)

        # The probe comes before the other files, which a hung disk would not deliver.
        storage = self._storage(context, server, instance)
        if may_hang(storage):
            self._reader.replay.reset()
            directory = server.directory
        else:
            directory = self._from_files(context, server, instance)

        new_timeline = assembly.unrecorded_timeline(context, directory)
        details = self._reader.details(context, server.postmaster, new_timeline, answered=instance is not None)
        observation = self._assembly.observation(context, directory, instance, storage, server.upgrade, details)
        observation = self._reader.with_activity(observation, now_s)
        observation = self._pending_actions.with_stop(observation, now_s)
        observation = with_peers(observation, state, reports, self._reader.reached_lsn)
        if server.adopting:
            return self._reader.with_installed_modules(observation, policy)
        return self._as_managed(context, observation)

    def _instance(self, state: ClusterState, server: ServerReading) -> InstanceSeen | None:
        """R6: read pg_wal after the status query, so that the files are at least as new as its positions."""
        if server.instance is None:
            return None
        silent_s = self._assembly.silent_s(server.instance, boottime_s())
        return self._reader.with_wal_files(state, server.instance, silent_s)

    def _note_finished_actions(self, directory: DirectorySeen, now_s: float) -> None:
        """Notice the end of a shutdown checkpoint, and of a requested one."""
        if self._assembly.awaits_checkpointer(directory) and not self._reader.checkpointer_works():
            self._assembly.shutdown_written(now_s)
        if self._pending_actions.checkpointing and not self._reader.checkpoint_runs():
            self._assembly.checkpoint_ended(self._reader.checkpoint_error(), now_s)

    def _storage(self, context: Context, server: ServerReading, instance: InstanceSeen | None) -> StorageSeen | None:
        """Probe the disks, and tell the desired settings whether there is room for writes."""
        is_stranger = bool(server.directory.stray_pid) and not server.directory.incarnation
        patience_s = max(context.policy.failure_timeout_s, ROUND_LIMIT_S)
        storage = self._reader.storage(patience_s, foreign=server.adopting or is_stranger)
        storage = assembly.limited_by_age(storage, server, context.now_s)
        before = self._desired.conditions
        self._desired.conditions = replace(before, room=refusing(instance, before.room, storage))
        return storage

    def _from_files(self, context: Context, server: ServerReading, instance: InstanceSeen | None) -> DirectorySeen:
        """Add what takes more reading than the control file: the progress of replay, and lost WAL (R13b)."""
        directory = server.directory
        runs = server.postmaster is not None
        self._reader.confirm_start(answered=instance is not None)
        if instance is not None and assembly.promotion_awaits_replay(context, instance):
            self._reader.watch_replay(context.now_s)
        elif instance is not None or not runs:
            self._reader.replay.reset()
        elif directory.standby_signal and self._pending_actions.stop_s is None:
            directory = self._replaying(directory, context.now_s)
        return self._reader.checked(directory, instance, assembly.known_lsn(context, directory, runs=runs))

    def _replaying(self, directory: DirectorySeen, now_s: float) -> DirectorySeen:
        """Add the end of WAL for a standby that accepts no connections and whose replay has stalled."""
        if self._assembly.unseen_s(now_s) <= SILENT_LIMIT_S:
            return directory
        self._reader.watch_replay(now_s)
        # A large backup has thousands of files, so read them only after a stall.
        if self._reader.replay.still_s <= STILL_S:
            return directory
        return self._reader.stalled(directory)

    def _as_managed(self, context: Context, observation: Observation) -> Observation:
        """Add the observations that concern only a server which runs with the appliance's settings."""
        upkeep = self._reader.upkeep(context, observation)
        observation = self._assembly.with_upkeep(context, observation, self.answer, upkeep)
        observation = self._with_wal_end(context, observation)
        observation = self._reader.with_features(context, observation)

        # The desired settings depend on this observation, so they are updated before they are compared.
        room = self._desired.conditions.room
        self._desired.conditions = assembly.conditions(
            context.state, observation, room, confirms_locally=self._reader.confirms_locally
        )
        observation = self._reader.with_rebuild(context, observation)
        observation = self._with_settings(context, observation)
        return self._reader.with_diagnostics(context, observation)

    def _with_wal_end(self, context: Context, observation: Observation) -> Observation:
        """R6: read the end of WAL from the files when a vote or a promotion needs it and SQL cannot provide it."""
        detached = self._reader.started_detached and observation.postmaster is not None
        needed = assembly.needs_wal_end(context.state, observation, started_detached=detached)
        wal_end, problem = self._reader.wal_end(context.now_s, needed=needed)
        trouble = f"cannot read the end of its WAL: {problem}" if problem else ""
        return replace(
            observation,
            wal_end=wal_end,
            started_detached=detached,
            told_admits=self._reader.told_admits,
            trouble=observation.trouble or trouble,
        )

    def _with_settings(self, context: Context, observation: Observation) -> Observation:
        answer = self.answer
        if answer is None:
            return observation
        settings = self._reader.settings(context, observation, answer)
        instance = observation.instance and replace(
            observation.instance, pending=settings.pending, config_version=settings.config_version
        )
        if settings.changed and may_hang(observation.storage) and not answer.in_recovery:
            names = self._desired.sync_names(context.state, in_recovery=False)
            observation = replace(observation, sync_names_changed=names != answer.synchronous_standby_names)
        return replace(observation, settings_changed=settings.changed, instance=instance)
