"""An operator's request on its way to the Raft leader, and the answer."""

from typing import Literal

from appliance.cluster.records import Right
from appliance.cluster.values import NodeRole
from appliance.frozen import frozen
from appliance.ha.election.candidates import Prospect
from appliance.ha.leader.operations import AnyRequest
from appliance.ha.model.checks import Check


@frozen
class OperatorRequest:
    """An operator request, as forwarded to the Raft leader."""

    id: str
    """operation id and idempotency key"""
    requester: str
    wish: AnyRequest
    reason: str = ""
    dry_run: bool = False
    right: Right = Right.ADMIN
    """the requester's scope"""
    digest: str = ""
    """of the request as the client gave it; empty from a node's own rules"""


@frozen
class InviteRequest:
    """A request for a join token. The response carries the token in `message`."""

    id: str
    requester: str
    member: str
    role: NodeRole
    valid_for_s: float


@frozen
class OperatorAnswer:
    """The outcome. accepted: follow operation `id`; refused: nothing changed; unknown: it may still take effect."""

    outcome: Literal["accepted", "refused", "unknown", "no_quorum"]
    id: str = ""
    code: str = ""
    message: str = ""
    hint: str = ""
    checks: tuple[Check, ...] = ()
    prospect: Prospect | None = None
    """of a failover that may lose data"""
