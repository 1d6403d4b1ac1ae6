"""An observer of a real data directory, without the rest of a node."""

from appliance.node.instance.observer import Observer
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.reader import Reader


def observer_of(me, local, pending_actions=None, probe=None):
    pending_actions = pending_actions or PendingActions()
    return Observer(me, Reader(me.name, local, pending_actions, probe=probe), local.desired, pending_actions)
