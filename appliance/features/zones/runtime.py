"""Remove a kept data directory on this node."""

from appliance.features.zones.rules.agent import DiscardLost
from appliance.node.agent.action_context import ActionContext, Handlers


def _discard(_action: DiscardLost, context: ActionContext) -> bool:
    context.local.discard_lost()
    return True


HANDLERS: Handlers = {DiscardLost: _discard}
