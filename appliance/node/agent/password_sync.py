"""Spread rotated passwords: a member fetches them from any member that reports newer ones.

A rotation is therefore one write on one host, and offline members catch up when they return. The primary's node applies
its passwords to the roles (postgres/config/roles.py). A member that doubts its own file fetches them too.
"""

from concurrent.futures import Future

from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.instance.manager import LocalPostgres
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import AskCredentials, MessageError, decode, encode
from appliance.postgres.config.credentials import Credentials
from appliance.status.snapshot import NodeSnapshot
from raft import Replica, ReplicaError

ASK_LIMIT_S = 2.0


class PasswordSync:
    """Used by the control loop. Never blocks."""

    def __init__(self, local: LocalPostgres, replica: Replica[ClusterState], events: EventLog) -> None:
        self._local, self._replica, self._events = local, replica, events
        self._asked: Future[bytes] | None = None
        self._again_s = 0.0
        self._attempts = 0

    @property
    def alerts(self) -> tuple[Alert, ...]:
        if self._local.passwords.doubted is None:
            return ()
        message = "its credentials.json is not used, because it lacks the replication password that the member last had"
        hint = "start another data member; or put the right file back, remove pgpass beside it, and restart the node"
        return (Alert("member.foreign_passwords", message, hint),)

    @property
    def rotated_at(self) -> str:
        return "" if self._local.passwords.credentials is None else self._local.passwords.credentials.rotated_at

    def see(self, snapshot: NodeSnapshot) -> None:
        if self._asked is not None and self._asked.done():
            asked, self._asked = self._asked, None
            try:
                self._local.passwords.take_newer(Credentials.from_json(decode(asked.result()).credentials))
            except (ReplicaError, MessageError, ValueError, OSError) as error:
                self._events.emit("action.failed", "warning", error=f"could not fetch the new passwords: {error}")
        if snapshot.taken_s < self._again_s or follows(snapshot.state):
            return  # each member of a standby site takes the primary site's, which may be older ones
        if holder := self._holder(snapshot):
            self._again_s = snapshot.taken_s + ASK_LIMIT_S
            self._attempts += 1
            self._asked = self._replica.request(holder, encode(AskCredentials(snapshot.node)), ASK_LIMIT_S)

    def _holder(self, snapshot: NodeSnapshot) -> str:
        """Return the member to ask, or an empty string."""
        fresh = (seen.report for seen in snapshot.reports.values() if seen.age_s <= snapshot.policy.failure_timeout_s)
        others = (
            report for report in fresh if report.node != snapshot.node and _has_cluster_data(snapshot.state, report)
        )
        times = {report.node: report.passwords_at for report in others}
        newest = max(times.values(), default="")
        is_behind = self._local.passwords.credentials is not None and newest > self.rotated_at
        if not times or not (is_behind or self._local.passwords.doubted is not None):
            return ""
        # In turn, because one of them may doubt its own file and have nothing to give.
        holders = sorted(name for name, at in times.items() if at == newest)
        return holders[self._attempts % len(holders)]


def _has_cluster_data(state: ClusterState, report: Report) -> bool:
    """A new member's host may still have the passwords of an earlier cluster. Its base backup replaces them."""
    member = state.members.get(report.node)
    return member is not None and bool(member.incarnation) and report.incarnation == member.incarnation
