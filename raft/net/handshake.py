"""The handshake on a new connection: announce this replica's identity and verify the peer's."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from typing import Literal, TypeAlias, get_args

from raft import address
from raft.api import PeerKey
from raft.certificates import Subject
from raft.errors import ReplicaError
from raft.members import TEXT_LIMIT, Introduction
from raft.net import codec
from raft.net.codec import Message
from raft.refusals import RefusedByPeerError, RefusedError

Kind: TypeAlias = Literal["raft", "request", "join"]
"""The purpose of a connection: Raft messages, requests and answers, or one join request from a non-member."""

_REASON_LIMIT = 500
_KINDS: frozenset[str] = frozenset(get_args(Kind))
_HAS_TLS = "tls-"
"""Starts the session ID of a replica that has TLS. The protocol has no field for it, and session IDs are opaque."""


def any_key(_key: PeerKey) -> str:
    return ""


class Introducer:
    """Builds and checks hello and welcome messages. The text of a RefusedError follows the peer's name."""

    def __init__(
        self,
        own: Subject,
        members: Mapping[str, str],
        introduction: Callable[[], Introduction],
        *,
        admits: Callable[[str], bool],
        certified: bool,
        key_problem: Callable[[PeerKey], str] = any_key,
    ) -> None:
        """`admits` returns whether to accept, for now, a replica of this group that is not in the local membership."""
        self.own = own
        self.members = members
        """Name to address. Replaced atomically when it changes."""
        self._introduction = introduction
        self._admits = admits
        self._certified = certified
        self._key_problem = key_problem
        self._session = (_HAS_TLS if certified else "") + secrets.token_hex(8)

    def hello(self, peer: str, kind: Kind) -> Message:
        return {**self._introduce("hello"), "kind": kind, "to": peer, "session": self._session}

    def welcome(self) -> Message:
        return self._introduce("welcome")

    def refuse(self, who: str, error: RefusedError) -> Message:
        return {"type": "refuse", "cluster": self.own.cluster, "reason": f"{who} {error}"[:_REASON_LIMIT]}

    def check_hello(self, hello: Message, shown: Subject | None, *, unencrypted: bool = False) -> None:
        """Raise RefusedError if a hello is unacceptable. `shown` is the subject of the peer's certificate.

        `unencrypted` means that the port accepted this connection without TLS.
        """
        who, joins = hello["from"], hello["kind"] == "join"
        if unencrypted:
            self._check_fallback(hello)
        elif self._certified and not joins:
            self._check_certificate(who, hello, shown)
        self._check_cluster(hello)
        if hello["kind"] not in _KINDS:
            raise RefusedError("protocol", f"requested an unknown connection type, {hello['kind'][:40]!r}")
        if hello["to"] != self.own.member:
            raise RefusedError(
                "identity",
                f"expected to reach {hello['to']!r}, but reached {self.own.member!r}: check the members' addresses",
            )
        if joins:
            return  # a joining node has no credentials yet; its request must authorize it
        self.check_caller(who, hello["kind"], introduction_of(hello))
        self.check_introduction(introduction_of(hello))

    def check_server(self, peer: str, shown: Subject | None) -> None:
        """Verify the server's certificate before anything is sent to it."""
        expected = Subject(self.own.cluster, peer)
        if shown == expected:
            return
        if shown is None or shown.cluster != self.own.cluster:
            other = "no certificate" if shown is None else f"a certificate of cluster {shown.cluster!r}"
            raise RefusedError(
                "certificate", f"presented {other}, but a certificate of cluster {self.own.cluster!r} is required"
            )
        raise RefusedError(
            "identity", f"has the certificate of {shown.member!r}, not of {peer!r}: check the members' addresses"
        )

    def check_answer(self, peer: str, answer: Message) -> None:
        """Raise RefusedError unless the answer is a valid welcome from the expected peer."""
        if answer["type"] == "refuse" and answer["cluster"] == self.own.cluster:
            no_member = answer["reason"].startswith(f"{self.own.member!r} {_no_member(self.own.cluster)}")
            raise RefusedByPeerError(answer["reason"], no_member=no_member)
        self._check_cluster(answer)
        if answer["from"] != peer:
            raise RefusedError("identity", f"is {answer['from']!r}, not {peer!r}: check the members' addresses")
        self.check_introduction(introduction_of(answer))

    def check_introduction(self, other: Introduction) -> None:
        """Check that both replicas can belong to one group. Called again after this replica has joined a group."""
        _check_writable(other)
        own = self._introduction()
        if not own.cluster_id or not other.cluster_id:
            return
        if own.cluster_id != other.cluster_id:
            raise RefusedError(
                "cluster",
                f"belongs to cluster {self.own.cluster!r} with ID {other.cluster_id}, not {own.cluster_id}:"
                " two different clusters have the same name",
            )
        if other.incarnation < own.incarnation:
            raise RefusedError(
                "cluster",
                f"belongs to incarnation {other.incarnation} of the cluster,"
                f" which `raft recover` replaced with incarnation {own.incarnation}",
            )
        if other.incarnation > own.incarnation:
            raise RefusedError(
                "cluster",
                f"belongs to incarnation {other.incarnation} of the cluster,"
                f" which replaced incarnation {own.incarnation} through `raft recover`",
            )

    def fits(self, other: Introduction) -> bool:
        try:
            self.check_introduction(other)
        except RefusedError:
            return False
        return True

    def check_caller(self, name: str, kind: str, said: Introduction) -> None:
        """Accept a member, or a guest on a Raft connection. A guest may have joined without this replica's knowledge.

        A replica with an empty journal has no group yet, and accepts guests of any group: it may replace a member's
        lost journal, and the leader may be a newer member.
        """
        if self.is_peer(name):
            return
        of_the_group = said.cluster_id != "" and self._introduction().cluster_id in {"", said.cluster_id}
        other = name != self.own.member
        if not (other and of_the_group and kind == "raft" and said.address and self._admits(name)):
            raise RefusedError("stranger", f"{_no_member(self.own.cluster)}: removed, or not added yet")

    def check_key(self, name: str, kind: str, digest: str, *, established: bool) -> None:
        """Raise RefusedError if the replica's owner rejects the key. `digest` is empty on an unencrypted connection."""
        if digest and (
            problem := self._key_problem(PeerKey(name, digest, kind == "raft", self.is_peer(name), established))
        ):
            raise RefusedError("certificate", problem)

    def is_peer(self, name: str) -> bool:
        return name in self.members and name != self.own.member

    def _introduce(self, kind: str) -> Message:
        introduction = self._introduction()
        return {
            "type": kind,
            "proto": codec.PROTOCOL,
            "cluster": self.own.cluster,
            "cluster_id": introduction.cluster_id,
            "incarnation": introduction.incarnation,
            "from": self.own.member,
            "replica_id": introduction.replica_id,
            "address": introduction.address,
            "fill": codec.FILL,
        }

    def _check_fallback(self, hello: Message) -> None:
        """Refuse a peer that has TLS too. It mistook a dropped connection for a lack of TLS, and retries with it."""
        if self._certified and hello["session"].startswith(_HAS_TLS):
            raise RefusedError("tls", "connected without TLS, although both nodes have it")

    def _check_certificate(self, who: str, hello: Message, shown: Subject | None) -> None:
        if shown is None:
            raise RefusedError(
                "certificate", f"presented no certificate: a certificate of cluster {self.own.cluster!r} is required"
            )
        if shown.cluster != self.own.cluster:
            raise RefusedError(
                "certificate",
                f"presented a certificate of cluster {shown.cluster!r}, not of cluster {self.own.cluster!r}",
            )
        if shown.member != who or hello["cluster"] != shown.cluster:
            raise RefusedError(
                "identity",
                f"of cluster {hello['cluster']!r} has the certificate of {shown.member!r} of {shown.cluster!r}",
            )

    def _check_cluster(self, message: Message) -> None:
        if message["cluster"] != self.own.cluster:
            raise RefusedError(
                "cluster", f"belongs to cluster {message['cluster']!r}, not to cluster {self.own.cluster!r}"
            )


def _no_member(cluster: str) -> str:
    """Return the refusal text for a non-member. Peers of all versions match it, so it must never change."""
    return f"is no other member of cluster {cluster!r}"


def _check_writable(other: Introduction) -> None:
    """Validate the replica ID and address, because they may be written to the log and replicated to every member."""
    if len(other.replica_id) > TEXT_LIMIT:
        raise RefusedError(
            "protocol", f"has a replica ID of {len(other.replica_id)} characters; the limit is {TEXT_LIMIT}"
        )
    if not other.address:
        return
    try:
        address.parse(other.address)
    except ReplicaError as error:
        raise RefusedError("protocol", f"advertises {other.address[:64]!r}, which is not a valid address") from error


def introduction_of(message: Message) -> Introduction:
    return Introduction(message["replica_id"], message["cluster_id"], message["incarnation"], message["address"])
