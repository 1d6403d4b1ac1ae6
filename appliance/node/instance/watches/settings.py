"""Detect whether PostgreSQL's files match the desired settings, and which parameters are pending a restart."""

from collections.abc import Mapping

from appliance.cluster.citus.groups import linked_epochs, trusted
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.ha.agent.sync_apply import to_load
from appliance.ha.agent.upstream import source
from appliance.ha.model.disk.storage import may_hang
from appliance.ha.model.observation import Alert, Observation, Pending
from appliance.node.instance.desired_settings import last_loss
from appliance.node.instance.manager import LocalPostgres
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.util.errors import SettingsError


class SettingsWatch:
    """Used by the control loop only."""

    def __init__(self, me: str, local: LocalPostgres) -> None:
        self._me = me
        self._local = local
        self._compared: tuple[object, ...] = ()
        """The inputs of the last comparison."""
        self._conf_load_time = ""
        self._differ = False
        self.pending: Mapping[str, Pending] = {}
        """Parameters that are pending a restart, as of the last comparison."""
        self.config_version = 0
        """The version of the cluster configuration that `pending` is complete for; 0 for none."""
        self.alerts: tuple[Alert, ...] = ()

    def differ(self, state: ClusterState, policy: Policy, observation: Observation, answer: Answer) -> bool:
        """Return whether the files differ from the desired settings.

        They are compared only if the inputs have changed or PostgreSQL has reloaded, which includes an outside reload.
        Files on a disk that may be hung are not read, and count as different.
        """
        there = source(state, observation) if answer.in_recovery else ""
        waited_for = to_load(state, self._me)
        key = (
            state.config.version,
            state.members,
            state.format,
            state.election,
            state.sync,
            there,
            answer.in_recovery,
            answer.conf_load_time,
            waited_for,
            self._local.desired.certificate(),
            self._local.desired.parameters,
            self._local.desired.conditions.room,
            self._local.desired.conditions.admits,
            self._local.desired.conditions.confirms_locally,
            self._local.desired.conditions.fetches_wal and state.appointment,
            self._local.installation.logical.inputs,
            state.logical_slots,
            state.router_tokens,
            last_loss(state),
            state.adoption,
            state.backups.stanza,
            state.joint,
            state.upgrade and state.upgrade.gated,
            policy.citus
            and (trusted(state), linked_epochs(state), state.citus, state.appointment, self._local.citus.resolved),
            state.standby and (state.standby, state.appointment, self._local.installation.source.address),
            self._local.installation.configuration.last_good.parameters,
        )
        if answer.conf_load_time == self._conf_load_time and self._local.files.refuses_reload(answer):
            return True
        if key != self._compared or self._differ:
            if may_hang(observation.storage):
                return True
            if answer.conf_load_time != self._conf_load_time:  # otherwise the last reload may still be in progress
                self._local.files.check_loaded(answer)
                self._conf_load_time = answer.conf_load_time
            self.config_version = 0
            try:
                self._differ = self._local.files.settings_differ(state, policy, there)
                self.pending = self._local.files.pending(state, policy, answer)
                if answer.config_version == str(state.config.version):
                    self.config_version = state.config.version
                self.alerts = self._local.desired.configuration_alerts(
                    policy, all_in_force=not (self.pending or self._differ)
                )
            except (OSError, SettingsError):
                self._differ = True  # applying the settings reports the error
            self._compared = key
        return self._differ
