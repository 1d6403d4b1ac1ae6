"""Learn from the peers' refusals that this host was removed or replaced while it was offline.

Its own log can never show that. After its next boot, PostgreSQL stays stopped, because the node finds no quorum.
"""

from appliance.cluster import old_texts
from raft import ReplicaStatus


def is_removed(status: ReplicaStatus) -> bool:
    return bool(status.removed_by) or _is_replaced(status)


def _is_replaced(status: ReplicaStatus) -> bool:
    refusals = ((peer.name, peer.refused_us.words) for peer in status.peers if peer.refused_us is not None)
    refusing = [name for name, words in refusals if old_texts.peer_refusal(words) == "key"]
    return bool(status.members.excluding(status.name, refusing))
