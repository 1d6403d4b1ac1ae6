"""Start, promote and signal PostgreSQL.

Methods start an action and return. The next observation shows whether it worked.
"""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.guard.client import Deadline, GuardClient
from appliance.guard.linux import look_at
from appliance.node.instance.desired_settings import DesiredSettings
from appliance.node.instance.installation import Installation
from appliance.node.instance.module_blame import ModuleBlame
from appliance.node.instance.preloaded_module import CommitWaitModule, SessionModule
from appliance.node.instance.reserves import WalReserve
from appliance.node.instance.sessions import end_clients
from appliance.node.instance.settings_files import SettingsFiles
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.include import include_last
from appliance.postgres.config.settings import (
    STANDBY_SIGNAL,
    Settings,
    server_argv,
    server_environment,
    take_back,
    write_settings,
    write_standby_signal,
)
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import postmaster_pid, remove_stale_lock
from appliance.postgres.datadir.tablespaces import check_mounted, make_missing
from appliance.postgres.util.files import remove_durably
from appliance.postgres.util.process_io import parent
from appliance.postgres.wal.listing import WalFiles
from appliance.postgres.wal.partial_segments import remove_shadows
from appliance.postgres.wal.timeline_history import (
    place_placeholders,
    real_histories,
    remove_placeholders_above_real,
    settle_history,
)

PROMOTE_SIGNAL = "promote"
"""PostgreSQL removes a leftover one at its start."""
FALLBACK_LIMIT_S = 5.0
"""A postmaster has read its files by then, even if it answers no SQL."""


class Server:
    """Used by the control loop only."""

    def __init__(
        self,
        config: NodeConfig,
        installation: Installation,
        desired: DesiredSettings,
        files: SettingsFiles,
        commit_wait: CommitWaitModule,
        session_module: SessionModule,
        reserve: WalReserve,
        guard: GuardClient,
        monitor: Monitor,
        log_file: Path,
    ) -> None:
        self._config = config
        self._installation = installation
        self._desired = desired
        self._files = files
        self._commit_wait = commit_wait
        self._session_module = session_module
        self._blame = ModuleBlame()
        self._reserve = reserve
        self._guard = guard
        self._monitor = monitor
        self._log_file = log_file
        self._data_dir = config.postgresql.data_dir
        self._histories_at_start = frozenset[str]()
        self.log_begin = 0
        """The size of the log before the last start by this process; 0 if unknown."""
        self._started_s: float | None = None
        """The time of a start after which PostgreSQL has not responded yet."""

    def start_primary(self, state: ClusterState, policy: Policy, deadline: Deadline) -> tuple[str, ...]:
        """Start the primary in place, on its current timeline. The guard has the deadline before it runs (R4).

        Return the slots for which wal_level stays logical, as `start_standby` does.
        """
        self._reserve.release()
        remove_durably(self._data_dir / STANDBY_SIGNAL)
        self._commit_wait.forget_primary()
        self._prepare_start(state, policy)
        self.start(self._desired.settings(state, policy, ""), deadline, None)
        return self._desired.needs_logical(policy)

    def start_standby(self, state: ClusterState, policy: Policy, upstream: str) -> tuple[str, ...]:
        """Start as a standby. Remove placeholders of unused timelines first: they would block its startup (R14)."""
        self._reserve.release()
        write_standby_signal(self._data_dir)
        remove_placeholders_above_real(self._data_dir / "pg_wal")
        self._prepare_start(state, policy)
        settings = replace(
            self._desired.settings(state, policy, upstream), admits=self._desired.conditions.standby_admits
        )
        self._files.prepare_archive(state, settings)
        self._histories_at_start = self._history_files()
        self.start(settings, None, self._installation.floor())
        self._files.started_detached = not (upstream or settings.restore_command)
        return self._desired.needs_logical(policy)

    def histories_for_restart(self, above: int) -> frozenset[int]:
        """Return the timelines above this one, unless the last start had the same files and so made the same choice."""
        if self._history_files() == self._histories_at_start:
            return frozenset()
        return real_histories(self._data_dir / "pg_wal", above)

    def _history_files(self) -> frozenset[str]:
        return frozenset(WalFiles(self._data_dir / "pg_wal").ending(".history"))

    def _prepare_start(self, state: ClusterState, policy: Policy) -> None:
        """After a failed start, remove what PostgreSQL refuses; if that is nothing, try its last working settings."""
        configuration, failed = self._installation.configuration, self._desired.conditions.failed_start
        self._files.started_detached = False
        configuration.last_good.put_back()
        settings = self._desired.settings(state, policy, "")
        take_back(self._data_dir, settings)
        include_last(self._data_dir)
        if failed is not None:
            write_settings(self._data_dir, settings, self._installation.floor())
        if failed is None or configuration.repair(settings.parameters):
            configuration.last_good.before_start(self._desired.configured(policy), 0, "")
        else:
            configuration.last_good.before_start(self._desired.configured(policy), failed.in_a_row, failed.error)

    def start(self, settings: Settings, deadline: Deadline | None, floor: ControlData | None) -> None:
        """Write the files and start the postmaster under the guard."""
        check_mounted(self._data_dir, self._installation.binaries.major)
        write_settings(self._data_dir, settings, floor, self._files.override_file)
        failed = self._desired.conditions.failed_start
        if failed is not None and failed.record_lsn:
            make_missing(self._data_dir, failed.error)
        self._config.postgresql.socket_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._guard.clean(self._data_dir)
        remove_stale_lock(self._data_dir, settings.socket)
        remove_shadows(self._data_dir / "pg_wal")
        self.mark_log()
        env = {**server_environment(), "PGDATA": str(self._data_dir)}  # as pg_ctl does, for archive scripts
        binaries = self._installation.binaries
        argv = server_argv(binaries, self._data_dir, settings, floor)
        inputs = (argv, settings.parameters, settings.hba, self._installation.configuration.last_good.start_digest)
        omitted = self._blame.before_start(inputs, failed, disk_is_full=self._desired.conditions.disk_is_full)
        for module in (self._session_module, self._commit_wait):  # the commit wait must end up first in LD_PRELOAD
            env = module.environment(env, binaries, failed if module.name in omitted else None)
        self._guard.start_postgres(
            argv,
            env=env,
            data_dir=self._data_dir,
            log_file=self._log_file,
            deadline=deadline,
        )
        self._files.told = settings
        self._started_s = boottime_s()

    def mark_log(self) -> None:
        """Remember where the log of the next start begins."""
        self.log_begin = self._log_file.stat().st_size if self._log_file.exists() else 0

    def confirm_start(self, *, answered: bool) -> None:
        """Remember the settings of a start that has succeeded, or end a fallback to earlier ones."""
        if self._started_s is None:
            return
        last_good = self._installation.configuration.last_good
        if not answered and boottime_s() - self._started_s <= FALLBACK_LIMIT_S:
            return
        if last_good.parameters is not None:
            self._files.forget_loaded()  # so that the current settings are reloaded
        with suppress(OSError):  # tried again by the next observation
            if answered:
                last_good.started()
                self._started_s = None
            else:
                last_good.put_back()

    def promote(self, own: int, assigned: int, deadline: Deadline) -> None:
        """Arm the guard (R4), write placeholders so that PostgreSQL picks the assigned timeline (R14), and promote."""
        self._guard.set_deadline(deadline)
        self._reserve.release()
        place_placeholders(self._data_dir / "pg_wal", own, assigned)
        self._monitor.promote()

    def promote_without_sql(self, own: int, assigned: int, deadline: Deadline) -> None:
        self._guard.set_deadline(deadline)
        self._reserve.release()
        place_placeholders(self._data_dir / "pg_wal", own, assigned)
        # What `pg_ctl promote` does; it is not among the programs that a node requires.
        (self._data_dir / PROMOTE_SIGNAL).touch(mode=0o600)
        if pid := postmaster_pid(self._data_dir):
            os.kill(pid, signal.SIGUSR1)

    def settle_history(self, timeline: int) -> bool:
        """Remove empty ancestors from the timeline's history file (R14). Return whether it was rewritten."""
        return settle_history(self._data_dir / "pg_wal", timeline)

    def end_receiver(self, pid: int, *, resume: bool) -> None:
        if parent(pid) != postmaster_pid(self._data_dir):
            return  # it has exited since the observation, and its ID may have been reused
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
            if resume:
                os.kill(pid, signal.SIGCONT)

    def end_sessions(self, pids: Collection[int]) -> None:
        """Send SIGTERM to these processes of PostgreSQL, which may answer no SQL any more."""
        postmaster = postmaster_pid(self._data_dir)
        for pid in pids:
            if parent(pid) == postmaster:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)

    def end_stray(self, pid: int) -> None:
        """Stop a postmaster that has no guard, in immediate mode. Crash recovery follows at the next start.

        A suspended postmaster does not handle the signal, and its children may or may not be suspended, so the guard
        cleans up.
        """
        if postmaster_pid(self._data_dir) != pid:
            return
        os.kill(pid, signal.SIGQUIT)
        process = look_at(pid)
        if process is not None and process.state == "T":
            self._guard.clean(self._data_dir)

    def end_clients(self) -> None:
        if pid := postmaster_pid(self._data_dir):
            end_clients(self._monitor, pid)
