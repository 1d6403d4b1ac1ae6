"""The parsed cluster configuration that is in force."""

from contextlib import suppress

from appliance.cluster.config import Policy, policy_in_force
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Config
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment


class Policies:
    """Caches the policy in force, which is parsed once for each configuration and elected primary."""

    def __init__(self) -> None:
        self._read_for: tuple[Config, Appointment | None] | None = None
        self._policy = Policy()

    def of(self, state: ClusterState) -> Policy:
        """Return the policy, or the last readable one if a newer version wrote a configuration that this cannot parse.

        `apply` refuses any other unreadable configuration.
        """
        key = (state.config, state.appointment)
        if self._read_for is None or any(a is not b for a, b in zip(key, self._read_for, strict=True)):
            with suppress(ConfigError):
                self._policy = policy_in_force(state)
            self._read_for = key
        return self._policy
