"""The threads that look after a node's keys and certificates. Without TLS there are none, and nothing is done."""

from collections.abc import Callable, Mapping

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.ha.model.reports import CertificateSeen, ServerCertificateSeen
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import AnnounceKey, Renew, decode, encode
from appliance.node.tls.key_binder import KeyBinder
from appliance.node.tls.peer_keys import PeerKeys
from appliance.node.tls.peer_renewal import Issuer
from appliance.node.tls.renewal import Renewal
from appliance.node.tls.server_certificate import ServerCertificate, required_host
from appliance.status.snapshot import NodeSnapshot
from raft import PeerKey, Replica


class MemberKeys:
    """The parts that deal with the members' keys and their renewal."""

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


class NodeCertificates:
    def __init__(
        self, config: NodeConfig, replica: Replica[ClusterState], events: EventLog, pooler_problem: Callable[[], str]
    ) -> None:
        self._events = events
        self._logged_problem = ""
        self._keys: MemberKeys | None = None
        self._renewal: Renewal | None = None
        self._server: ServerCertificate | None = None
        if config.tls is None:
            return
        host = required_host(config)
        self._keys = MemberKeys(config, config.tls, replica)
        self._renewal = Renewal(config.tls, self._log_renewed, host, self._keys.issuers, config.postgresql.client_ca)
        if config.tls.server_ca is not None:
            self._server = ServerCertificate(config, config.tls, pooler_problem, self._log_loaded)

    def start(self) -> None:
        """Start renewing and checking the certificates. Call this before the replica starts."""
        for thread in (self._renewal, self._server):
            if thread is not None:
                thread.start()

    def announce_key(self) -> None:
        """Start binding this node's key to its name in the cluster state. The replica must be running."""
        if self._keys is not None:
            self._keys.binder.start()

    def stop(self) -> None:
        binder = self._keys.binder if self._keys is not None else None
        for thread in (self._renewal, binder, self._server):
            if thread is not None:
                thread.stop()

    @property
    def failure(self) -> str:
        has_died = self._renewal is not None and not self._renewal.alive
        return "the certificate renewal thread exited unexpectedly" if has_died else ""

    def own(self) -> CertificateSeen | None:
        return self._renewal.seen if self._renewal is not None else None

    def served(self) -> ServerCertificateSeen | None:
        return self._server.seen if self._server is not None else None

    def see(self, snapshot: NodeSnapshot) -> None:
        self.see_renewal(snapshot)
        if self._renewal is not None:
            self._renewal.see(snapshot)

    def see_renewal(self, snapshot: NodeSnapshot) -> None:
        """Take a snapshot with the cluster state of the last one."""
        if self._server is not None:
            self._server.snapshot = snapshot

    def key_problem(self, peer: PeerKey) -> str:
        return self._keys.problem(peer) if self._keys is not None else ""

    def answer(self, member: str, question: bytes) -> bytes | None:
        """Answer a member's request about its key or certificate. Return None for any other request."""
        if self._keys is not None and isinstance(request := decode(question), AnnounceKey | Renew):
            return self._keys.answer(member, request)
        return None

    def log_problem(self) -> None:
        """Log a certificate problem when it appears or changes."""
        seen = self.own()
        problem = seen.problem if seen is not None else ""
        if seen is not None and problem and problem != self._logged_problem:
            self._events.emit("certificate.problem", "warning" if seen.usable else "error", problem=problem)
        self._logged_problem = problem

    def _log_renewed(self, expires_at: str) -> None:
        self._events.emit("certificate.renewed", expires_at=expires_at)

    def _log_loaded(self, expires_at: str) -> None:
        self._events.emit("certificate.loaded", expires_at=expires_at)
