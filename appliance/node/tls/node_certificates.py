"""The threads that look after a node's keys and certificates. Without TLS there are none, and nothing is done."""

from collections.abc import Callable

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.ha.model.reports import CertificateSeen, ServerCertificateSeen
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import AnnounceKey, Renew, decode
from appliance.node.tls.membership import MemberKeys
from appliance.node.tls.renewal import Renewal
from appliance.node.tls.server_certificate import ServerCertificate, required_host
from appliance.status.snapshot import NodeSnapshot
from raft import PeerKey, Replica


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
