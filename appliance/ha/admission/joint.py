"""Admit a request that linked clusters carry out together (R30). The link's service then asks the other clusters."""

from collections.abc import Iterator

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command
from appliance.cluster.joint.commands import BeginJoint
from appliance.cluster.joint.roles import leading_link, peers
from appliance.cluster.joint.values import SETTLED, Joint, JointKind, Standing
from appliance.frozen import frozen
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check
from appliance.ha.model.linked.link_messages import JOINT


@frozen
class Share:
    """The part of a request that only nodes set."""

    relayed: bool = False
    """it comes from the leading cluster"""
    keeps_back: bool = False
    finished: tuple[str, ...] = ()
    """the links to clusters that have nothing left to do"""


def joint_checks(share: Share, context: RequestContext, code: str, otherwise: str = "") -> Iterator[Check]:
    """Yield the failed checks. `code` and the remedy `otherwise` are for clusters that cannot act together."""
    state, leader = context.state, leading_link(context.state)
    if leader is not None and not share.relayed:
        yield Check(code, "", False, f"run this in {leader.peer}, which leads the linked clusters{otherwise}")
        return
    if state.citus.removal is not None:
        yield Check("citus.busy", "", False, "a worker group is being removed; see `appliance citus status`")
    for link in peers(state):
        if (seen := context.linked.links.get(link.id)) is None or not seen.up:
            yield Check("link.down", "", False, f"{link.peer} does not answer; repair the link{otherwise}")
        elif JOINT not in seen.capabilities:
            yield Check(code, "", False, f"upgrade pg-appliance in {link.peer} first{otherwise}")


def jointly(kind: JointKind, share: Share, command: Command, context: RequestContext) -> BeginJoint:
    """A finish replaces no data, so it needs no decision."""
    links = tuple(link.id for link in peers(context.state) if link.id not in share.finished)
    first = SETTLED if kind is JointKind.FINISH else 0
    joint = Joint(
        kind, Standing(context.id, first, first), not share.relayed, links, context.now_unix_s, share.keeps_back
    )
    return BeginJoint(joint, encode_command(command).decode())
