"""Write the desired settings to PostgreSQL's files, reload them, and track which ones it has loaded."""

from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.guard.client import GuardClient
from appliance.ha.model.observation import Pending
from appliance.node.instance.desired_settings import DesiredSettings
from appliance.node.instance.installation import Installation
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.include import check_not_being_written
from appliance.postgres.config.pending_restart import awaits_restart
from appliance.postgres.config.settings import (
    SYNC_SET,
    UPSTREAM,
    Settings,
    overruled,
    settings_differ,
    write_override,
    write_settings,
)
from appliance.postgres.wal import archive
from appliance.postgres.wal.segment_check import write_script

RELOAD_AGAIN_S = 5.0
"""Interval for repeating a reload that had no effect, in case the configuration has been fixed since.

PostgreSQL ignores a whole reload while one line in any of its files is invalid, and reports that only in its log.
"""

RELOAD_CHECK_S = 0.3
"""A reload that has not taken effect by then has probably been refused."""


class SettingsFiles:
    """Used by the control loop only."""

    def __init__(
        self,
        data_dir: Path,
        override_file: Path,
        installation: Installation,
        desired: DesiredSettings,
        guard: GuardClient,
    ) -> None:
        self._data_dir = data_dir
        self.override_file = override_file
        self._installation = installation
        self._desired = desired
        self._guard = guard
        self.started_detached = False
        """The standby was started without an upstream, and has been given none since (R6)."""
        self._reload_checked = False
        self.told: Settings | None = None
        """The settings of the last start or reload by this process; None if unknown."""
        self._shown_in_vain: tuple[int, bool] | None = None
        """The unexpected sync version and gate state that sessions showed when a reload was last repeated for that."""
        self._reloaded_s = 0.0

    def forget_loaded(self) -> None:
        """Make the next comparison ask for a reload."""
        self.told = None

    def settings_differ(self, state: ClusterState, policy: Policy, upstream: str) -> bool:
        """Return whether the files differ from the desired settings, or are not known to have been reloaded."""
        settings = self._desired.settings(state, policy, upstream)
        if settings != self.told:
            return True
        return settings_differ(self._data_dir, settings, self._installation.floor(), self.override_file)

    def pending(self, state: ClusterState, policy: Policy, answer: Answer) -> Mapping[str, Pending]:
        """Return the parameters that are pending a restart."""
        waits = awaits_restart(answer.fixed, self._desired.settings(state, policy, ""), self._data_dir)
        return {name: Pending(*values) for name, values in waits.items()}

    def check_loaded(self, answer: Answer) -> None:
        """Schedule another reload if the loaded settings are not the requested ones.

        An outside reload may have loaded values that are no longer in any file. A role or database may also have an
        `appliance.*` setting, which sessions show regardless of what is loaded. The reload is therefore not repeated if
        sessions show the same values after it.
        """
        told = self.told
        if told is None:
            return
        loaded = (answer.synchronous_standby_names, answer.primary_conninfo, answer.restore_command)
        shown = (answer.sync_version, answer.admits)
        if loaded != (told.synchronous_standby_names, told.primary_conninfo, told.restore_command):
            self.told = None
        elif shown == (told.sync_version, told.admits):
            self._shown_in_vain = None
        elif shown != self._shown_in_vain:
            self.told, self._shown_in_vain = None, shown

    def refuses_reload(self, answer: Answer) -> bool:
        """Return whether PostgreSQL still has the old settings some time after a reload."""
        told = self.told
        if told is None or boottime_s() - self._reloaded_s <= (
            RELOAD_AGAIN_S if self._reload_checked else RELOAD_CHECK_S
        ):
            return False
        shown = (answer.synchronous_standby_names, answer.primary_conninfo)
        return shown != (told.synchronous_standby_names, told.primary_conninfo)

    def prepare_archive(self, state: ClusterState, settings: Settings) -> None:
        timeline = archive.restored_timeline(settings.restore_command)
        if timeline is not None and (control := self._installation.floor()) is not None:
            write_script(self._installation.binaries, self._data_dir, control)
            archive.prepare(self._data_dir, state.timelines, timeline, control.wal_segment_bytes)

    def apply_settings(self, state: ClusterState, policy: Policy, upstream: str) -> tuple[str, ...]:
        """Write the settings and reload. Return the overrides that were reverted.

        Parameters that need a restart show as pending in PostgreSQL.
        """
        settings, repaired = self._desired.settings(state, policy, upstream), False
        if settings == self.told and not self._reload_checked and boottime_s() - self._reloaded_s > RELOAD_CHECK_S:
            self._reload_checked = True
            repaired = self._installation.configuration.repair(settings.parameters)
            settings = self._desired.settings(state, policy, upstream)
        self.started_detached &= not (upstream or settings.restore_command)
        self.prepare_archive(state, settings)
        taken_back = overruled(self._data_dir, settings)
        changed = write_settings(self._data_dir, settings, self._installation.floor(), self.override_file)
        if changed or repaired or settings != self.told or boottime_s() - self._reloaded_s > RELOAD_AGAIN_S:
            self._guard.reload()
            self.told, self._reloaded_s, self._reload_checked = settings, boottime_s(), False
            if settings.certificate is not None:
                settings.certificate.check()  # last, so that a bad key does not block following a new primary
        return taken_back

    def follow_aside(self, state: ClusterState, policy: Policy, upstream: str) -> None:
        """Change a standby's upstream without a write to the data directory. An archive would need one."""
        settings = replace(self._desired.settings(state, policy, upstream), restore_command="")
        self.started_detached &= not upstream
        self._override(settings, UPSTREAM)
        if self.told is not None:
            self.told = replace(self.told, primary_conninfo=settings.primary_conninfo, restore_command="")

    def load_sync_aside(self, state: ClusterState, policy: Policy) -> None:
        """Change a primary's synchronous set without a write to the data directory."""
        self._override(self._desired.settings(state, policy, ""), SYNC_SET)

    def _override(self, settings: Settings, names: tuple[str, ...]) -> None:
        check_not_being_written(self._data_dir)
        changed = write_override(self.override_file, self._data_dir, settings, names)
        if changed or boottime_s() - self._reloaded_s > RELOAD_AGAIN_S:
            self._guard.reload()
            self._reloaded_s = boottime_s()
