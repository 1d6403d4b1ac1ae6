"""What the API may ask of its node."""

from concurrent.futures import Future
from typing import Protocol

from appliance.ha.leader.operator_request import InviteRequest, OperatorAnswer, OperatorRequest
from appliance.status.raft import RaftView
from appliance.status.snapshot import HostCheck, Logs, NodeSnapshot


class Gateway(Protocol):
    """The node's interface for the API."""

    def snapshot(self) -> NodeSnapshot: ...

    def submit(self, request: OperatorRequest | InviteRequest, limit_s: float) -> Future[OperatorAnswer]:
        """Forward a request to the Raft leader. The future always completes within about `limit_s`."""

    def logs(self, after: str, limit_s: float) -> Future[Logs]:
        """Collect the log lines later than `after` that the members still have in memory."""

    def fetch(self, member: str, question: object, limit_s: float) -> Future[bytes]:
        """Ask a member a feature's question whose answer is plain bytes. The future fails if there is no answer."""

    def catch_up(self, limit_s: float) -> Future[str]:
        """Wait until this node has applied everything committed before the call. Yields "" or the failure reason."""

    def raft(self) -> RaftView:
        """Return this node's current Raft state without blocking."""

    def own_metrics(self) -> str:
        """Return the cached results of the custom SQL metrics in Prometheus format. Runs no query."""

    def host(self) -> tuple[HostCheck, ...]:
        """Check this node's host. Reads kernel files, and may wait one second for other hosts."""

    def now_s(self) -> float:
        """Return CLOCK_BOOTTIME."""
