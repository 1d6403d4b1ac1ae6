"""Decide which keys the Raft port accepts from peers (docs/safety/access.md)."""

from collections.abc import Callable

from appliance.cluster.access.keys import KeyStatus, key_status, revocation
from appliance.cluster.state import ClusterState
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.rpc import AnnounceKey
from appliance.node.tls.identity import is_signed
from raft import PeerKey, View

WITHOUT_LEADER_S = 5.0
"""Longer than any Raft election. After this time without a Raft leader, the local state may be outdated."""
CATCH_UP_S = 2.0
"""The time in which a new Raft leader applies the log that it already has."""


class KeyRefusedError(Exception):
    """The message is for the operator of the node that has announced the key."""


class PeerKeys:
    """Called on the replica's threads. No method blocks."""

    def __init__(self, cluster: str, view: Callable[[], View[ClusterState]]) -> None:
        self._cluster = cluster
        self._view = view
        self._started_s = boottime_s()
        self._announced: dict[str, tuple[str, str]] = {}
        """by member: a key that the log may not have yet, and the identity that has signed it"""
        self._tolerated: dict[str, tuple[str, float]] = {}
        """by member: an unknown key that may carry the log, and when this node last had no Raft leader"""

    def announce(self, member: str, announcement: AnnounceKey) -> None:
        """Accept a key that the member's identity has signed. That needs no quorum. Raises KeyRefusedError."""
        state, key = self._view().state, announcement.key
        bound = state.access.keys.get(member)
        if bound is not None and is_signed(bound.identity, announcement.signature, self._cluster, member, key):
            self._announced[member] = key, bound.identity
        elif (status := key_status(state, member, key)) in {KeyStatus.OTHER, KeyStatus.REVOKED}:
            raise KeyRefusedError(f"it {_problem(member, status)}")

    def knows(self, member: str, key: str) -> bool:
        """Return whether the key is the member's, by the log or by its own announcement."""
        bound = self._view().state.access.keys.get(member)
        return bound is not None and (bound.key == key or self._announced.get(member) == (key, bound.identity))

    def problem(self, peer: PeerKey) -> str:
        """Return why the key is refused, or an empty string."""
        if self.knows(peer.name, peer.digest):
            return ""
        view = self._view()
        status = key_status(view.state, peer.name, peer.digest)
        if status is KeyStatus.REVOKED:
            is_accepted = _may_finish(view.state, peer)
        elif status is KeyStatus.UNBOUND and (peer.is_member or not view.state.access.keys):
            is_accepted = True  # the member binds this key as soon as it is connected
        else:
            is_accepted = peer.carries_log and self._tolerates(view, peer)
        return "" if is_accepted else _problem(peer.name, status)

    def _tolerates(self, view: View[ClusterState], peer: PeerKey) -> bool:
        """Let a node that has missed the log catch up, also from a member that it does not know yet."""
        now_s = boottime_s()
        if now_s - (view.contact_s or self._started_s) > WITHOUT_LEADER_S:
            self._tolerated[peer.name] = peer.digest, now_s
            return True
        key, since_s = self._tolerated.get(peer.name, ("", 0.0))
        is_source = peer.name == view.leader
        return key == peer.digest and (is_source or now_s - since_s < CATCH_UP_S)


def _may_finish(state: ClusterState, peer: PeerKey) -> bool:
    """Return whether a revoked key may go on, because ending its connection would only harm the cluster."""
    revoked = revocation(state, peer.digest)
    if revoked is None or revoked.member != peer.name:
        return False
    if not revoked.host_left:
        bound = state.access.keys.get(peer.name)
        return peer.established and bound is not None and bound.identity == revoked.binding.identity
    # A removed member must learn of its removal, and its vote may be needed to remove it from Raft.
    newest = [each for each in state.access.revoked_keys if each.member == peer.name][-1]
    return peer.name in state.removed and peer.is_member and revoked == newest


def _problem(member: str, status: KeyStatus) -> str:
    what = "a revoked key" if status is KeyStatus.REVOKED else f"a key that is not bound to {member!r}"
    return f"presented {what}; a new host needs a join token from `appliance members add {member}`"
