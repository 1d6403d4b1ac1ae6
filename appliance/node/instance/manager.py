"""Control this node's PostgreSQL by combining node.yml, the cluster configuration and PostgreSQL's tools.

Methods start an action and return. The next observation shows whether it worked.
"""

import os
import signal
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from appliance.cluster import spelling, synchronous
from appliance.cluster.addresses import split_address
from appliance.cluster.config import Policy, read_policy
from appliance.cluster.config_parsers import duration_s
from appliance.cluster.names import slot_name
from appliance.cluster.sites.roles import peer_source
from appliance.cluster.standby.values import SOURCE, StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole, SyncSet
from appliance.cluster.zones.values import ZoneLoss
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.guard.client import Deadline, GuardClient
from appliance.guard.linux import look_at
from appliance.ha.agent.sync_apply import NOT_APPOINTED, to_load, waits_for
from appliance.ha.agent.upstream import may_fetch, restores
from appliance.ha.model.observation import Alert, LostSeen, Observation, Pending, StorageSeen
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.source import SourceSeen
from appliance.ha.model.storage import Room, is_full, may_hang
from appliance.ha.slots.members import DECODES_ON_DEMAND
from appliance.ha.slots.sites import with_feedback
from appliance.node.instance.archive_keeper import ArchiveKeeper
from appliance.node.instance.archive_settings import archive_parameters, restore_command
from appliance.node.instance.citus_access import Access
from appliance.node.instance.commit_wait import CommitWaitModule
from appliance.node.instance.configuration import Configuration
from appliance.node.instance.sessions import end_clients
from appliance.node.instance.wal_reserve import keep_wal_reserve, release_wal_reserve
from appliance.node.runtime.clock import boottime_s, wall_s
from appliance.node.runtime.local_state import new_incarnation
from appliance.node.slots.watch import LogicalWatch
from appliance.node.source import jobs as source_jobs
from appliance.node.source.login import first_credentials
from appliance.node.source.watch import SourceWatch
from appliance.postgres.client.conninfo import conninfo, keywords
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.check_settings import remove_leftovers
from appliance.postgres.config.check_values import check_values
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE, Credentials, write_passfile
from appliance.postgres.config.include import include_last
from appliance.postgres.config.pending_restart import awaits_restart
from appliance.postgres.config.settings import (
    NOBODY,
    STANDBY_SIGNAL,
    Settings,
    overruled,
    server_argv,
    server_environment,
    settings_differ,
    standby_names,
    take_back,
    version_defaults,
    write_settings,
    write_standby_signal,
)
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import inspect, postmaster_pid, remove_stale_lock
from appliance.postgres.datadir.incarnation import read_incarnation
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.datadir.lost import LostRecord, is_claimed, lost, read_record
from appliance.postgres.datadir.swap import discarded, replaced, settle
from appliance.postgres.datadir.tablespaces import check_mounted, make_missing
from appliance.postgres.jobs.runner import Job
from appliance.postgres.jobs.specs import Clone, Discard, InitdbOptions, Initialise, Rewind, Spec, kind_of
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import keep_reserve, remove_durably, write_if_changed
from appliance.postgres.util.log_errors import last_words
from appliance.postgres.wal import archive
from appliance.postgres.wal.partial_segments import remove_shadows
from appliance.postgres.wal.timeline_history import place_placeholders, remove_placeholders_above_real, settle_history

PROMOTE_SIGNAL = "promote"
"""PostgreSQL removes a leftover one at its start."""


def _names(wanted: SyncSet | None, state: ClusterState) -> str:
    if wanted is None:
        return NOBODY
    known = synchronous.standby_names(state)
    names = (known.get(member, member) for member in wanted.order or sorted(wanted.members))
    return standby_names(wanted.k, names, by_priority=bool(wanted.order))


def _milliseconds(duration: object) -> str:
    """A bare number in a tag is seconds, but PostgreSQL would read it as milliseconds."""
    return f"{round(1000 * duration_s('apply_delay', spelling.quantity(duration)))}ms"


RELOAD_AGAIN_S = 5.0
"""Interval for repeating a reload that had no effect, in case the configuration has been fixed since.

PostgreSQL ignores a whole reload while one line in any of its files is invalid, and reports that only in its log.
"""

RELOAD_CHECK_S = 0.3
"""A reload that has not taken effect by then has probably been refused."""
FALLBACK_LIMIT_S = 5.0
"""A postmaster has read its files by then, even if it answers no SQL."""
_RESERVE_AGAIN_S = 60.0
_NOT_ADOPTED = frozenset({"discard", "repair"})
"""These jobs lose nothing when they start again."""


class LocalPostgres:
    """Used by the control loop only."""

    def __init__(self, config: NodeConfig, binaries: Binaries, guard: GuardClient, monitor: Monitor) -> None:
        self.config = config
        self.parameters: Mapping[str, str] = config.postgresql.parameters
        """This node's own parameters, which override the cluster's."""
        self._guard = guard
        self._job_directory = config.state_dir / "job"
        self._credentials_file = config.credentials_file
        self._passfile = config.state_dir / "pgpass"
        self.binaries = binaries
        self.monitor = monitor
        self.data_dir = config.postgresql.data_dir
        self.log_file = config.state_dir / "postgres.log"
        self.log_begin = 0
        """The size of the log before the last start by this process; 0 if unknown."""
        self.configuration = Configuration(binaries, self.data_dir, config.state_dir)
        self.logical = LogicalWatch(config.name, self.data_dir, binaries, monitor)
        self.source = SourceWatch(config, binaries.major)
        self.citus = Access(config)
        self.commit_wait = CommitWaitModule()
        self.started_detached = False
        """The standby was started without an upstream, and has been given none since (R6)."""
        self._started_s: float | None = None
        """The time of a start after which PostgreSQL has not responded yet."""
        self._reload_checked = False
        self._loaded: Settings | None = None
        """The settings of the last start or reload by this process; None if unknown."""
        self._shown_in_vain: tuple[int, bool] | None = None
        """The unexpected sync version and gate state that sessions showed when a reload was last repeated for that."""
        self._reloaded_s = 0.0
        self._reserved_s = 0.0
        self.room = Room()
        """Set by each observation: the restrictions that follow from the free disk space."""
        self.admits = True
        """Set by each observation: whether applications may connect (R5a)."""
        self.standby_admits = True
        """The same for a start as a standby (R21)."""
        self.interim_set: SyncSet | None = None
        self.fetches_wal = False
        """Set by each observation: whether the standby takes missing WAL from the backup repository (R15)."""
        self.job: Job | None = None
        self.job_source = ""
        """The member that the last clone copied from."""
        self.job_error = ""
        """Why the last finished job failed."""
        self.credentials = Credentials.load(self._credentials_file)
        if self.credentials is not None:
            self.keep_credentials(self.credentials)

    def use(self, binaries: Binaries) -> None:
        """Change to another major version, and forget what was known about the last one."""
        self.binaries, self._loaded = binaries, None
        self.configuration = Configuration(binaries, self.data_dir, self.config.state_dir)
        self.logical = LogicalWatch(self.config.name, self.data_dir, binaries, self.monitor)
        self.source = SourceWatch(self.config, binaries.major)

    def keep_credentials(self, credentials: Credentials) -> None:
        """Store the credentials for later starts, and write the files that libpq and `appliance dsn` read (0600)."""
        credentials.store(self._credentials_file)
        write_passfile(self._passfile, credentials)
        if credentials.application is not None:
            write_if_changed(self.config.application_password_file, credentials.application + "\n")
        self.credentials = credentials

    def take_newer(self, credentials: Credentials | None) -> None:
        if credentials and self.credentials and credentials.rotated_at > self.credentials.rotated_at:
            self.keep_credentials(credentials)

    def keep_reserves(self, storage: StorageSeen | None) -> None:
        """Re-create the disk space reserves once a minute, unless the disk is full or hung.

        An empty data directory gets none, because a cluster has yet to be created there.
        """
        keep_wal_reserve(self.data_dir, storage)
        if self.configuration.failed_start is not None and is_full(storage) and not may_hang(storage):
            release_wal_reserve(self.data_dir)  # a standby waits for free space
        now_s = boottime_s()
        if now_s - self._reserved_s < _RESERVE_AGAIN_S or is_full(storage) or may_hang(storage):
            return
        self._reserved_s = now_s
        keep_reserve(self.config.state_dir)
        if os.path.exists(self.data_dir / "PG_VERSION"):  # unlike Path.exists, it raises nothing
            keep_reserve(self.data_dir)

    def settings(self, state: ClusterState, policy: Policy, upstream: str) -> Settings:
        """Return the desired settings. `upstream` is a member's name, SOURCE, or empty for none."""
        if upstream == SOURCE:
            return self._of_standby_leader(state, policy)
        section, sync = self.config.postgresql, to_load(state, self.config.name)
        in_recovery = (self.data_dir / STANDBY_SIGNAL).exists()
        kept = {"wal_level": "logical"} if self._needs_logical(policy) else {}
        member = state.members.get(self.config.name)
        late = member.tags.get("apply_delay") if member is not None else None
        delay = {"recovery_min_apply_delay": _milliseconds(late)} if late else {}
        standby = state.standby
        if (
            not late
            and standby is not None
            and standby.stage is StandbyStage.FOLLOWING
            and standby.source.apply_delay_s
        ):
            # A cascading standby is not delayed by its upstream, so every member gets the setting.
            delay = {"recovery_min_apply_delay": _milliseconds(standby.source.apply_delay_s)}
        archiving = archive_parameters(self.config, state, policy, self._configured(policy))
        parameters = {**self.configuration.usable(policy, self._configured(policy)), **kept, **delay, **archiving}
        parameters |= self.logical.parameters(state, policy, parameters, in_recovery=in_recovery)
        if in_recovery and state.upgrade is not None and state.upgrade.gated:
            parameters["wal_retrieve_retry_interval"] = "50ms"  # the primary is starting, and clients wait for both
        restore = ""
        if upstream and state.appointment is not None and restores(state, policy, self.config.name):
            upstream, restore = "", archive.filtered(policy.restore_command, state.appointment.timeline)
        elif upstream and state.appointment is not None and self.fetches_wal and may_fetch(state, policy):
            # PostgreSQL would stop after an exit code above 125, as for a missing program.
            fetch = restore_command(self.config, state, policy)
            restore = fetch and archive.filtered(f"{fetch} || exit 1", state.appointment.timeline)
        awaited = waits_for(state, self.config.name, in_recovery=in_recovery)
        if awaited is not None and awaited.asynchronous:
            awaited = self.interim_set or awaited
        settings = Settings(
            cluster_name=self.config.name,
            port=section.port,
            unix_socket_dir=section.socket_dir,
            listen=",".join(section.listen_hosts),
            parameters={**version_defaults(self.binaries.major), **parameters},
            hba=policy.hba_of(in_recovery=in_recovery),
            ident=policy.ident_of(in_recovery=in_recovery),
            primary_conninfo=self._conninfo(state, upstream) if upstream else "",
            primary_slot_name=slot_name(self.config.name) if upstream else "",
            restore_command=restore,
            synchronous_standby_names=_names(awaited, state),
            sync_version=sync.version if sync is not None else NOT_APPOINTED,
            config_version=state.config.version if self.configuration.last_good.parameters is None else 0,
            votes=self._may_win(state) and state.standby_leader is None,
            certificate=self.certificate(),
            slot_wal_mb=self.room.slot_wal_mb,
            refuses_writes=self.room.refuses_writes,
            admits=self.admits,
            serves_kept=state.upgrade is not None and state.upgrade.current is not None,
            source_roles=self._source_roles(state),
        )
        if policy.citus is None:
            return settings
        return self.citus.completed(settings, state, policy.citus, in_recovery=in_recovery)

    def _of_standby_leader(self, state: ClusterState, policy: Policy) -> Settings:
        standby, held, address = state.standby, state.appointment, self.source.address
        assert standby is not None
        assert held is not None
        settings, source = self.settings(state, policy.of_standby_leader(), ""), with_feedback(state, standby.source)
        restore = source.restore_command if standby.adopted else ""
        cleanup = {"archive_cleanup_command": source.archive_cleanup_command} if source.archive_cleanup_command else {}
        hurry = {"wal_retrieve_retry_interval": "200ms"} if standby.stage is StandbyStage.DRAINING else {}
        return replace(
            settings,
            parameters={**settings.parameters, **cleanup, **hurry},
            primary_conninfo=self.source.login.conninfo(address) if address else "",
            primary_slot_name=source.slot if address else "",
            restore_command=restore and archive.filtered(restore, held.timeline),
        )

    def _source_roles(self, state: ClusterState) -> tuple[str, ...]:
        login = self.source.login
        uses = state.standby is not None and state.site is None and self.config.source_login is not None
        return tuple(filter(None, (login.user, login.rewind_user))) if uses else ()

    def _configured(self, policy: Policy) -> Mapping[str, str]:
        in_recovery = (self.data_dir / STANDBY_SIGNAL).exists()
        own = {name.lower(): value for name, value in self.parameters.items()}
        return policy.with_citus({**policy.parameters_of(in_recovery=in_recovery), **own})

    def configuration_alerts(self, policy: Policy, *, all_in_force: bool) -> tuple[Alert, ...]:
        self.configuration.last_good.observe(self._configured(policy), all_in_force=all_in_force)
        return tuple(self.configuration.alerts(policy, self._configured(policy)))

    def confirm_start(self, *, answered: bool) -> None:
        """Remember the settings of a start that has succeeded, or end a fallback to earlier ones."""
        if self._started_s is None:
            return
        last_good = self.configuration.last_good
        if not answered and boottime_s() - self._started_s <= FALLBACK_LIMIT_S:
            return
        if last_good.parameters is not None:
            self._loaded = None  # so that the current settings are reloaded
        with suppress(OSError):  # tried again by the next observation
            if answered:
                last_good.started()
                self._started_s = None
            else:
                last_good.put_back()

    def check_parameters(self, parameters: Mapping[str, str], state: ClusterState, policy: Policy) -> None:
        """Raise SettingsError for invalid parameters: one unknown name would block every reload. Thread-safe."""
        if parameters != self.parameters:
            check_values(self.binaries, replace(self.settings(state, policy, ""), parameters=parameters))

    def _may_win(self, state: ClusterState) -> bool:
        """Return whether this member may become primary, automatically or at an operator's request."""
        member = state.members.get(self.config.name)
        kept_out = member is not None and (member.nofailover or member.maintenance is not None)
        chosen = state.election.target if state.election is not None else state.primary
        return not kept_out or chosen == self.config.name

    def _needs_logical(self, policy: Policy) -> tuple[str, ...]:
        """Return the logical slots that would keep PostgreSQL from starting with the configured wal_level."""
        configured = {**policy.parameters, **self.parameters}
        levels = [value.lower() for name, value in configured.items() if name.lower() == "wal_level"]
        starts = levels[-1:] == ["logical"] or self.binaries.major >= DECODES_ON_DEMAND
        return () if starts else logical_slots(self.data_dir)

    def certificate(self) -> Certificate | None:
        """Return the certificate with the current version of its files; None without TLS."""
        if (tls := self.config.tls) is None:
            return None
        client_ca = self.config.postgresql.client_ca
        return Certificate.found(tls.ca, tls.cert, tls.key, required=tls.required, client_ca=client_ca)

    def _conninfo(self, state: ClusterState, member: str, *, database: bool = False) -> str:
        login = self.source.login
        if member == SOURCE:
            return login.conninfo(self.source.address, database=database)
        host, port = split_address(state.members[member].postgres)
        name, roles, passfile = self.config.name, (REPLICATION_ROLE, REWIND_ROLE), self._passfile
        if state.standby_leader is not None:
            roles, passfile = (login.user, login.rewind_user), login.passfile
        if not database:
            name = synchronous.own_standby_name(state, name, read_incarnation(self.data_dir).id)
        return conninfo(
            host=host,
            port=port,
            user=roles[database],
            passfile=passfile,
            dbname="postgres" if database else "",
            application_name=name,
            ca=self.config.tls.ca if self.config.tls is not None and self.config.tls.required else None,
            major=self.binaries.major,
        )

    def database_of(self, state: ClusterState, member: str) -> str:
        """Return the connection string for SQL on another member. Thread-safe."""
        return self._conninfo(state, member, database=True)

    def publisher_of(self, state: ClusterState, member: str, database: str) -> str:
        """Return the connection string for a subscription to another member. Thread-safe."""
        own = {"user": REPLICATION_ROLE, "dbname": database, "application_name": "appliance kept member"}
        return f"{self.database_of(state, member)} {keywords(own)} target_session_attrs=primary"

    def settings_differ(self, state: ClusterState, policy: Policy, upstream: str) -> bool:
        """Return whether the files differ from the desired settings, or are not known to have been reloaded."""
        settings = self.settings(state, policy, upstream)
        return settings != self._loaded or settings_differ(self.data_dir, settings, self._floor())

    def pending(self, state: ClusterState, policy: Policy, answer: Answer) -> Mapping[str, Pending]:
        """Return the parameters that are pending a restart."""
        waits = awaits_restart(answer.fixed, self.settings(state, policy, ""), self.data_dir)
        return {name: Pending(*values) for name, values in waits.items()}

    def look_at_loaded(self, answer: Answer) -> None:
        """Schedule another reload if the loaded settings are not the requested ones.

        An outside reload may have loaded values that are no longer in any file. A role or database may also have an
        `appliance.*` setting, which sessions show regardless of what is loaded. The reload is therefore not repeated if
        sessions show the same values after it.
        """
        told = self._loaded
        if told is None:
            return
        loaded = (answer.synchronous_standby_names, answer.primary_conninfo, answer.restore_command)
        shown = (answer.sync_version, answer.admits)
        if loaded != (told.synchronous_standby_names, told.primary_conninfo, told.restore_command):
            self._loaded = None
        elif shown == (told.sync_version, told.admits):
            self._shown_in_vain = None
        elif shown != self._shown_in_vain:
            self._loaded, self._shown_in_vain = None, shown

    def refuses_reload(self, answer: Answer) -> bool:
        """Return whether PostgreSQL still has the old settings some time after a reload."""
        told = self._loaded
        if told is None or boottime_s() - self._reloaded_s <= (
            RELOAD_AGAIN_S if self._reload_checked else RELOAD_CHECK_S
        ):
            return False
        shown = (answer.synchronous_standby_names, answer.primary_conninfo)
        return shown != (told.synchronous_standby_names, told.primary_conninfo)

    @property
    def told(self) -> Settings | None:
        """The settings of the last start or reload by this process; None if there was none."""
        return self._loaded

    def _prepare_archive(self, state: ClusterState, settings: Settings) -> None:
        timeline = archive.restored_timeline(settings.restore_command)
        if timeline is not None and (control := self._floor()) is not None:
            archive.prepare(self.data_dir, state.timelines, timeline, control.wal_segment_bytes)

    def apply_settings(self, state: ClusterState, policy: Policy, upstream: str) -> tuple[str, ...]:
        """Write the settings and reload. Return the overrides that were reverted.

        Parameters that need a restart show as pending in PostgreSQL.
        """
        settings, repaired = self.settings(state, policy, upstream), False
        if settings == self._loaded and not self._reload_checked and boottime_s() - self._reloaded_s > RELOAD_CHECK_S:
            self._reload_checked = True
            repaired = self.configuration.repair(settings.parameters)
            settings = self.settings(state, policy, upstream)
        self.started_detached &= not upstream
        self._prepare_archive(state, settings)
        taken_back = overruled(self.data_dir, settings)
        changed = write_settings(self.data_dir, settings, self._floor())
        if changed or repaired or settings != self._loaded or boottime_s() - self._reloaded_s > RELOAD_AGAIN_S:
            self._guard.reload()
            self._loaded, self._reloaded_s, self._reload_checked = settings, boottime_s(), False
            if settings.certificate is not None:
                settings.certificate.check()  # last, so that a bad key does not block following a new primary
        return taken_back

    def _floor(self) -> ControlData | None:
        """Return a standby's control data: it cannot start with lower shared memory limits than its primary had."""
        directory = inspect(self.data_dir, self.binaries)
        return directory.control if directory.standby_signal else None

    def start_primary(self, state: ClusterState, policy: Policy, deadline: Deadline) -> tuple[str, ...]:
        """Start the primary in place, on its current timeline. The guard has the deadline before it runs (R4).

        Return the slots for which wal_level stays logical, as `start_standby` does.
        """
        release_wal_reserve(self.data_dir)
        remove_durably(self.data_dir / STANDBY_SIGNAL)
        self.commit_wait.forget_primary()
        self._prepare_start(state, policy)
        self.start(self.settings(state, policy, ""), deadline, None)
        return self._needs_logical(policy)

    def start_standby(self, state: ClusterState, policy: Policy, upstream: str) -> tuple[str, ...]:
        """Start as a standby. Remove placeholders of unused timelines first: they would block its startup (R14)."""
        release_wal_reserve(self.data_dir)
        write_standby_signal(self.data_dir)
        remove_placeholders_above_real(self.data_dir / "pg_wal")
        self._prepare_start(state, policy)
        settings = replace(self.settings(state, policy, upstream), admits=self.standby_admits)
        self._prepare_archive(state, settings)
        self.start(settings, None, self._floor())
        self.started_detached = not upstream
        return self._needs_logical(policy)

    def _prepare_start(self, state: ClusterState, policy: Policy) -> None:
        """After a failed start, remove what PostgreSQL refuses; if that is nothing, try its last working settings."""
        configuration, failed = self.configuration, self.configuration.failed_start
        self.started_detached = False
        configuration.last_good.put_back()
        settings = self.settings(state, policy, "")
        take_back(self.data_dir, settings)
        include_last(self.data_dir)
        if failed is not None:
            write_settings(self.data_dir, settings, self._floor())
        if failed is None or configuration.repair(settings.parameters):
            configuration.last_good.before_start(self._configured(policy), 0, "")
        else:
            configuration.last_good.before_start(self._configured(policy), failed.in_a_row, failed.error)

    def start(self, settings: Settings, deadline: Deadline | None, floor: ControlData | None) -> None:
        """Write the files and start the postmaster under the guard."""
        check_mounted(self.data_dir, self.binaries.major)
        write_settings(self.data_dir, settings, floor)
        make_missing(self.data_dir, last_words(self.log_file, self.log_begin, self.data_dir))
        self.config.postgresql.socket_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._guard.clean(self.data_dir)
        remove_stale_lock(self.data_dir, settings.socket)
        remove_shadows(self.data_dir / "pg_wal")
        self.log_begin = self.log_file.stat().st_size if self.log_file.exists() else 0
        env = {**server_environment(), "PGDATA": str(self.data_dir)}  # as pg_ctl does, for archive scripts
        self._guard.start_postgres(
            server_argv(self.binaries, self.data_dir, settings, floor),
            env=self.commit_wait.environment(env, self.binaries, self.configuration.failed_start),
            data_dir=self.data_dir,
            log_file=self.log_file,
            deadline=deadline,
        )
        self._loaded, self._started_s = settings, boottime_s()

    def end_receiver(self, pid: int, *, resume: bool) -> None:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
            if resume:
                os.kill(pid, signal.SIGCONT)

    def end_stray(self, pid: int) -> None:
        """Stop a postmaster that has no guard, in immediate mode. Crash recovery follows at the next start.

        A suspended postmaster does not handle the signal, and its children may or may not be suspended, so the guard
        cleans up.
        """
        if postmaster_pid(self.data_dir) != pid:
            return
        os.kill(pid, signal.SIGQUIT)
        process = look_at(pid)
        if process is not None and process.state == "T":
            self._guard.clean(self.data_dir)

    def synchronize_subscriptions(self, subscriptions: Iterable[tuple[str, str]], between: Callable[[], None]) -> None:
        """Try each subscription, given by database and name. Then raise PostgresError for those that failed."""
        failures = []
        for database, name in subscriptions:
            try:
                self.monitor.synchronize_subscription(database, name)
            except PostgresError as error:
                failures.append(f"subscription {name} in database {database}: {error}")
            between()
        if failures:
            raise PostgresError("; ".join(failures))

    def end_clients(self) -> None:
        if pid := postmaster_pid(self.data_dir):
            end_clients(self.monitor, pid)

    def promote(self, own: int, assigned: int, deadline: Deadline) -> None:
        """Arm the guard (R4), write placeholders so that PostgreSQL picks the assigned timeline (R14), and promote."""
        self._guard.set_deadline(deadline)
        release_wal_reserve(self.data_dir)
        place_placeholders(self.data_dir / "pg_wal", own, assigned)
        self.monitor.promote()

    def promote_without_sql(self, own: int, assigned: int, deadline: Deadline) -> None:
        self._guard.set_deadline(deadline)
        release_wal_reserve(self.data_dir)
        place_placeholders(self.data_dir / "pg_wal", own, assigned)
        # What `pg_ctl promote` does; it is not among the programs that a node requires.
        (self.data_dir / PROMOTE_SIGNAL).touch(mode=0o600)
        if pid := postmaster_pid(self.data_dir):
            os.kill(pid, signal.SIGUSR1)

    def settle_history(self, timeline: int) -> bool:
        """Remove empty ancestors from the timeline's history file (R14). Return whether it was rewritten."""
        return settle_history(self.data_dir / "pg_wal", timeline)

    def initialise(self, state: ClusterState, policy: Policy) -> None:
        """Start the job for initdb, the roles and a trial start, or for the first copy of a source."""
        source = policy.source or peer_source(state)
        if source is None:
            self._begin(self.first_directory(state, policy))
            return
        self._use_source_passwords(state)
        first = self._clone(state, "", "", keep_present=False)
        settings, restore = self.settings(state, policy, ""), self.config.bootstrap.restore or ()
        job = source_jobs.SourceJob(first, source, self.source.login, settings, restore)
        self.launch("initialise", source_jobs.MODULE, source_jobs.encode(job))

    def _use_source_passwords(self, state: ClusterState) -> None:
        if state.site is None:
            self.keep_credentials(first_credentials(self.config))
        elif self.credentials is None:
            raise ValueError(f"the passwords have not arrived from site {state.site.peer} yet")

    def first_directory(self, state: ClusterState, policy: Policy) -> Initialise:
        """Generate and store the passwords, and describe the first data directory."""
        section = self.config.bootstrap.application
        if self.credentials is None or (section is not None and self.credentials.application is None):
            # Passwords of an earlier attempt may lack the application's. Without a cluster they are not in use yet.
            self.keep_credentials(Credentials.generate(application=section is not None))
        assert self.credentials is not None
        initdb = self.config.initdb
        return Initialise(
            self.binaries,
            self.data_dir,
            self.credentials,
            application_role=section.user if section is not None else "",
            application_database=section.database if section is not None else "",
            wal_dir=self.config.postgresql.wal_dir,
            options=InitdbOptions(initdb.locale, initdb.encoding, initdb.wal_segsize, initdb.arguments),
            settings=replace(self.settings(state, policy, ""), refuses_writes=False),
            incarnation=new_incarnation(state.recovery.number),
            post_bootstrap=self.config.bootstrap.post_bootstrap or (),
            restore=self.config.bootstrap.restore or (),
        )

    def clone(
        self,
        state: ClusterState,
        source: str,
        *,
        keep_present: bool,
        loss: ZoneLoss | None = None,
        usable: bool,
        in_place: bool = False,
    ) -> None:
        """Start a base backup. A standby source may have no slot for this member; the primary's retains later WAL."""
        if source == SOURCE and self.credentials is None:
            self._use_source_passwords(state)
        database = self.database_of(state, source) if state.standby_leader is None else ""
        spec = self._clone(state, self._conninfo(state, source), database, keep_present=keep_present)
        record = LostRecord(loss.operation, loss.fork) if loss is not None and loss.fork is not None else None
        slot = slot_name(self.config.name) if source == state.leader else ""
        self._begin_copy(state, source, replace(spec, slot=slot, lost=record, usable=usable, in_place=in_place))

    def _clone(self, state: ClusterState, conninfo: str, database: str, *, keep_present: bool) -> Clone:
        return Clone(
            self.binaries,
            self.data_dir,
            conninfo,
            database,
            self.config.postgresql.wal_dir,
            incarnation=new_incarnation(state.recovery.number),
            keep_present=keep_present,
            arguments=(*read_policy(state.config.document).basebackup, *self.config.postgresql.basebackup),
        )

    def rewind(self, state: ClusterState, source: str, timeline: int) -> None:
        self.configuration.repair({})  # pg_rewind runs crash recovery with these files
        database, incarnation = self.database_of(state, source), new_incarnation(state.recovery.number)
        fetch = restore_command(self.config, state, read_policy(state.config.document), prefetch=False)
        self._begin_copy(state, source, Rewind(self.binaries, self.data_dir, database, timeline, incarnation, fetch))

    def _begin_copy(self, state: ClusterState, source: str, spec: Clone | Rewind) -> None:
        if source != SOURCE or state.standby is None:
            self._begin(spec)
            return
        job = source_jobs.SourceJob(spec, state.standby.source, self.source.login)
        self.launch(kind_of(spec), source_jobs.MODULE, source_jobs.encode(job))

    def observe_source(
        self,
        state: ClusterState,
        policy: Policy,
        seen: Observation,
        reports: Mapping[str, ReportSeen],
        segment_bytes: int,
    ) -> SourceSeen:
        own = {name.lower(): value for name, value in self.parameters.items()} if state.standby is not None else {}
        command = {**policy.parameters_of(in_recovery=False), **own}.get("archive_command", "")
        return self.source.observe(state, policy, seen, reports, segment_bytes, command)

    def fetch_slots(self, state: ClusterState) -> None:
        control = inspect(self.data_dir, self.binaries, afresh=True).control
        site = self.logical.site

        def conninfo_of(member: str) -> str:
            if member == SOURCE and site is not None:
                return self.source.login.conninfo(site.address, database=True)
            return self.database_of(state, member)

        self.logical.fetch(conninfo_of, control)

    def replaced_kept_s(self) -> float | None:
        """Return the age in seconds of a replaced directory that is kept or partly removed; None if none (R12)."""
        for copy in (replaced(self.data_dir), discarded(self.data_dir)):
            with suppress(OSError):
                return max(0.0, wall_s() - copy.stat().st_ctime)
        return None

    def discard_replaced(self) -> None:
        self._begin(Discard(self.data_dir))

    def lost(self) -> LostSeen | None:
        record = read_record(self.data_dir)
        if record is None:
            return None
        place = self.data_dir if is_claimed(self.data_dir) else lost(self.data_dir)
        return LostSeen(record.operation, str(place), record.fork, record.end)

    def discard_lost(self) -> None:
        self._begin(Discard(self.data_dir, dropped=True))

    def _begin(self, spec: Spec) -> None:
        self._end_discard()
        self._track(Job.start(spec, self._job_directory))

    def launch(self, kind: str, module: str, spec: str) -> None:
        """Start a feature's job on the data directory."""
        self._end_discard()
        self._track(Job.launch(kind, module, spec, self._job_directory))

    def _track(self, job: Job) -> None:
        self.job = job
        if job.kind not in _NOT_ADOPTED:
            job.make_adoptable(self.job_source, *self._job_places())

    def _job_places(self) -> tuple[str, ...]:
        return str(self.data_dir), str(self.config.postgresql.wal_dir)

    def forget_job(self) -> None:
        if self.job is not None:
            self.job.forget()
        self.job = None

    def kill_jobs(self) -> None:
        Job.kill_leftovers(self._job_directory)

    def _end_discard(self) -> None:
        if self.job is not None:  # a discard job, which need not finish before a clone
            self.job.kill()

    def settle(self) -> None:
        """Adopt an earlier node process's job, or finish an installation that a killed job left incomplete (R12)."""
        remove_leftovers(self.config.state_dir)
        job = Job.adopt(self._job_directory)
        if job is not None and job.label[1:] != self._job_places():
            job.kill()
        elif job is not None:
            self.job, self.job_source = job, str(job.label[0])
            if job.look().running:
                return
        settle(self.data_dir, removes=False)
        self.configuration.last_good.put_back()

    def archive_keeper(self) -> ArchiveKeeper:
        section = self.config.postgresql
        return ArchiveKeeper(self.config.state_dir, self.data_dir, Monitor(section.socket_dir, section.port))

    def fileno_of_job(self) -> int | None:
        return self.job.fileno() if self.job is not None else None


def state_directories(config: NodeConfig) -> tuple[Path, ...]:
    """Return the directories that must exist, private to the node's user, before anything starts."""
    directories = (config.state_dir, config.raft.dir, config.http.socket.parent)
    return directories if config.role is NodeRole.WITNESS else (*directories, config.postgresql.socket_dir)
