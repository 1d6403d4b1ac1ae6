"""Keep this member's key recorded in the cluster state, and announce a new key to peers that may not know it."""

import secrets
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from appliance.cluster import oldest_format
from appliance.cluster.access.commands import BindKey
from appliance.cluster.access.values import MemberKey
from appliance.cluster.apply import apply
from appliance.cluster.codec import encode_command
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.rpc import AnnounceKey, encode
from appliance.node.tls import certificates as files
from appliance.node.tls.identity import Identity
from appliance.postgres.config.ssl import file_version
from raft import Replica, ReplicaError, Tls, certificates, joining
from raft.certificates import CertificateError, Subject
from raft.tls import Contexts

POLL_S = 1.0
_ASK_LIMIT_S = 2.0


class KeyBinder:
    """Runs in its own thread, which may wait for the disk and for peers."""

    def __init__(self, config: NodeConfig, tls: TlsSection, replica: Replica[ClusterState]) -> None:
        self._config = config
        self._tls = tls
        self._replica = replica
        self._identity: Identity | None = None
        self._own: tuple[object, MemberKey] | None = None
        self._stop = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="member key", daemon=True).start()

    def stop(self) -> None:
        self._stop.set()

    def _run(self) -> None:
        while not self._stop.is_set():
            with suppress(OSError, CertificateError, ReplicaError):  # the status reports unusable files
                self.step()
            self._stop.wait(POLL_S)

    def step(self) -> None:
        state = self._replica.view().state
        if not oldest_format.is_reached(state) or not state.initialised:  # before the bootstrap, no token is needed
            return
        if self._identity is None:
            self._identity = Identity(self._config.raft.dir)
        name, own = self._config.name, self._own_key(self._identity)
        bound = state.access.keys.get(name)
        is_new = bound is not None and bound.key != own.key
        peers = {peer.name: peer.address for peer in self._replica.status().peers if is_new or peer.refused_us}
        if peers:
            self._announce(peers, AnnounceKey(own.key, self._identity.sign(self._config.cluster, name, own.key)))
        if own != bound:
            self._bind(own)

    def _own_key(self, identity: Identity) -> MemberKey:
        """Read the files if they have changed. Raises an error while they are only partly replaced."""
        tls = self._tls
        versions = [file_version(path) for path in (tls.ca, tls.cert, tls.key, tls.issuing_key)]
        if self._own is None or self._own[0] != versions:
            Contexts(Tls(tls.ca, tls.cert, tls.key), Subject(self._config.cluster, self._config.name))
            key = certificates.key_digest(files.read(tls.cert)[0])
            self._own = versions, MemberKey(key, identity.public, self._issuing_ca())
        return self._own[1]

    def _issuing_ca(self) -> str:
        try:
            return files.issuing(self._tls.ca, self._tls.issuing_key).member
        except (OSError, CertificateError):
            return ""

    def _announce(self, peers: Mapping[str, str], announcement: AnnounceKey) -> None:
        """Ask all peers at once, so that a lost host delays no other."""
        ca, message = self._tls.ca.read_bytes(), encode(announcement)

        def send(peer: str) -> None:
            with suppress(ReplicaError):  # the status shows why the peer refuses this node
                door = joining.Door(self._config.cluster, {peer: peers[peer]}, ca)
                joining.ask(door, self._config.name, message, _ASK_LIMIT_S)

        with ThreadPoolExecutor(len(peers), "member key") as pool:
            pool.map(send, peers)

    def _bind(self, own: MemberKey) -> None:
        view = self._replica.view()
        # While TLS is optional, no peer is authenticated, and the key is bound without a proof.
        command = BindKey(self._config.name, own, wall_time(), replaces_host=not self._tls.required)
        # A node that replays an old log must not propose, and neither may one that would be refused again and again.
        if view.leader is not None and command.member in view.state.members and not apply(view.state, command).refused:
            self._replica.propose(encode_command(command), f"key-{secrets.token_hex(8)}", _ASK_LIMIT_S).result()
