"""The parts of a node with TLS that deal with the members' keys and their renewal."""

from collections.abc import Mapping

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.node.runtime.rpc import AnnounceKey, Renew, encode
from appliance.node.tls.key_binder import KeyBinder
from appliance.node.tls.peer_keys import PeerKeys
from appliance.node.tls.peer_renewal import Issuer
from raft import PeerKey, Replica


class MemberKeys:
    def __init__(self, config: NodeConfig, tls: TlsSection, replica: Replica[ClusterState]) -> None:
        self._config = config
        self._required = tls.required
        self._view = replica.view
        self._peers = PeerKeys(config.cluster, replica.view)
        self._issuer = Issuer(config.cluster, tls, self._peers.knows)
        self.binder = KeyBinder(config, tls, replica)

    def problem(self, peer: PeerKey) -> str:
        """Return why a peer's key is refused. While TLS is optional, any peer could connect without a key instead."""
        return self._peers.problem(peer) if self._required else ""

    def answer(self, member: str, request: AnnounceKey | Renew) -> bytes:
        """Answer a client without a certificate that claims to be `member`. Raises KeyRefusedError."""
        if isinstance(request, Renew):
            return encode(self._issuer.answer(member, request))
        self._peers.announce(member, request)
        return b""

    def issuers(self) -> Mapping[str, str]:
        """Return the other members' Raft addresses. Those that are known to have the CA key come first."""
        state = self._view().state
        addresses = {**self._config.members, **{name: member.raft for name, member in state.members.items()}}
        with_key = {name for name, bound in state.access.keys.items() if bound.ca}
        others = sorted(addresses.keys() - state.removed - {self._config.name})
        return {name: addresses[name] for name in sorted(others, key=lambda name: name not in with_key)}
