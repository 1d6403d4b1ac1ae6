"""Choose the cascading upstream, and fall back to the primary for a while if that standby does not deliver WAL."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.ha.election.cascade import relay, zone_relay
from appliance.ha.model.observation import InstanceSeen
from appliance.ha.model.reports import ReportSeen

_PATIENCE_S = 5.0
"""Streaming starts within milliseconds if the upstream has the needed WAL."""
_AGAIN_S = 60.0


class CascadeWatch:
    """Used by the control loop only."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._failed_s = -_AGAIN_S

    def poll(
        self,
        state: ClusterState,
        policy: Policy,
        reports: Mapping[str, ReportSeen],
        instance: InstanceSeen | None,
        now_s: float,
    ) -> str:
        """Return the standby to stream from; empty for the primary. Synchronous standbys always use the primary."""
        wanted = relay(state, reports, policy, self._me) or zone_relay(state, reports, policy, self._me)
        if not wanted or state.may_wait_for(self._me):
            return ""
        follows = instance is not None and instance.upstream == state.members[wanted].postgres
        if follows and instance is not None and not instance.streaming and instance.silent_s > _PATIENCE_S:
            self._failed_s = now_s
        return wanted if now_s - self._failed_s >= _AGAIN_S else ""
