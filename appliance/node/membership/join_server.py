"""Handle join requests: bind the token to the node's key, add the node as a member and issue its certificate.

The joining node repeats its whole request until it gets a response, so every step is idempotent. The token records its
key, members are identified by name, and a certificate may be issued twice. Every check runs before the token is used,
so a refused request has changed nothing.
"""

import re
import secrets
import threading
from datetime import UTC, datetime, timedelta
from typing import TypeVar

from appliance.cluster import join_tokens, oldest_format
from appliance.cluster.access.commands import BindKey
from appliance.cluster.access.keys import revocation
from appliance.cluster.access.values import MemberKey
from appliance.cluster.addresses import is_reachable
from appliance.cluster.api_tokens import digest
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import InviteMember, UseToken
from appliance.cluster.config import stored_policy
from appliance.cluster.records import JoinToken, Order
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.admission.members import check_replacement
from appliance.ha.leader.operator_request import InviteRequest, OperatorAnswer
from appliance.ha.leader.raft_membership import awaits_copy
from appliance.ha.model import protections
from appliance.ha.model.checks import first_failed
from appliance.ha.model.replicas import Replicas
from appliance.node.membership.join_token import INCOMPLETE, JoinTicket
from appliance.node.runtime.clock import wall_s, wall_time
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.rpc import (
    Admit,
    Admitted,
    Certified,
    Certify,
    Declined,
    Join,
    Joined,
    KeyRevoked,
    MessageError,
    decode,
    encode,
)
from appliance.node.tls.certificates import read, read_authority
from raft import Applied, Member, Members, Outcome, Refused, Replica, ReplicaError, certificates
from raft.address import parse
from raft.certificates import CertificateError, PublicKey, Subject, key_digest
from raft.members import Role

PROPOSE_LIMIT_S = 3.0
CHANGE_LIMIT_S = 4.0
VALID_FOR = timedelta(days=365)
_DIGEST = re.compile(r"[0-9a-f]{64}", re.ASCII)

T = TypeVar("T")


class JoinError(Exception):
    """The node cannot join, or not yet. The message is for the operator who runs `appliance join`."""


class JoinServer:
    """Called on the replica's threads, including for unauthenticated peers. Every wait has a timeout."""

    def __init__(self, config: NodeConfig, replica: Replica[ClusterState]) -> None:
        self._config = config
        self._replica = replica
        self._cluster = ClusterAccess(replica)
        self._binding = threading.Lock()
        """two replacements at once must not each count on the vote that the other revokes"""

    def invite(self, request: InviteRequest, limit_s: float) -> OperatorAnswer:
        """Create a join token for one node. Its secret is returned once and never stored."""
        if not oldest_format.is_reached(self._replica.view().state):  # the sender retries, as without a Raft leader
            return OperatorAnswer("no_quorum", request.id, "quorum.none", oldest_format.WAITING)
        secret, identity, now_s = secrets.token_urlsafe(24), secrets.token_hex(4), wall_s()
        expires_s = now_s + request.valid_for_s
        token = JoinToken(identity, digest(secret), request.member, request.role, expires_s)
        command = InviteMember(token, now_s, Order(request.requester, at=wall_time()))
        # The new node asks the members in this order, and a witness lacks most settings that it should take over.
        witnesses = {m.name for m in self._replica.view().state.members.values() if m.role is NodeRole.WITNESS}
        ordered = sorted(self._replica.status().members.all, key=lambda member: member.name in witnesses)
        members = {member.name: member.address for member in ordered}
        try:
            ca = self._trusted()
        except CertificateError as error:
            return OperatorAnswer("refused", request.id, "tls.unreadable", str(error))
        except OSError as error:
            return OperatorAnswer("refused", request.id, "tls.unreadable", f"{error.filename}: {error.strerror}")
        outcome = self._replica.propose(encode_command(command), f"invite-{request.id}", limit_s).result()
        match outcome:
            case Applied() if all(token.id != identity for token in self._replica.view().state.tokens):
                # An earlier request with this ID was applied instead, and its secret is no longer known.
                message = "this request already created a token, which is shown only once; use a new Idempotency-Key"
                return OperatorAnswer("refused", request.id, "token.told", message)
            case Applied():
                line = JoinTicket(self._config.cluster, members, ca, identity, secret, request.member).encode()
                return OperatorAnswer("accepted", request.id, message=line)
            case Refused(reason=reason, index=None):
                return OperatorAnswer("no_quorum", request.id, "quorum.none", reason)
            case Refused(reason=reason):
                code, text = Refusal.parse(reason)
                return OperatorAnswer("refused", request.id, code, text)
            case _:
                return OperatorAnswer("unknown", request.id, "outcome.unknown", outcome.reason)

    def join(self, name: str, question: bytes) -> bytes:
        """Answer an unauthenticated peer that claims to be `name`.

        Raises JoinError or MessageError, and the peer receives the message.
        """
        match decode(question):
            case Join() as asked if asked.member == name:
                check_address(asked.address)
                self._check_format(asked)
                self._check_tls(asked)
                if not self._use_token(asked):
                    return encode(KeyRevoked())
                try:
                    return encode(self._complete(asked))
                except JoinError as error:
                    if INCOMPLETE in str(error):
                        raise
                    raise JoinError(f"{error} ({INCOMPLETE})") from error
            case other:
                raise MessageError(
                    f"an unauthenticated peer is not allowed to send this {type(other).__name__} message"
                )

    def _complete(self, asked: Join) -> Joined:
        """Perform the steps that follow the use of the token."""
        token = self._used_token(asked.token, asked.key)
        certificate = ""
        if self._config.tls is not None:
            vip = self._config.vip if token.role is not NodeRole.WITNESS else None
            hosts = (*asked.hosts, *(vip.addresses.values() if vip else ()))
            certify = Certify(token.id, asked.member, asked.address, asked.key, asked.request, hosts)
            certificate = self._certificate(certify, is_needed=not asked.has_certificate)
        # Last, because it revokes the key of a host that is being replaced.
        admitted = self._admit(Admit(token.id, asked.member, asked.address, asked.key))
        return self._joined(admitted, token.role, certificate)

    def _joined(self, admitted: Admitted, role: NodeRole, certificate: str) -> Joined:
        from appliance.config.shared import shared_settings

        config, ca = self._config, self._trusted().decode()
        complete = config.role is not NodeRole.WITNESS or role is NodeRole.WITNESS
        return Joined(config.cluster, admitted.members, role, certificate, ca, shared_settings(config, role), complete)

    def answer(self, asked: Admit | Certify) -> Admitted | Certified | Declined:
        """Perform one step of a join for the member that the new node contacted."""
        try:
            return self.admit(asked) if isinstance(asked, Admit) else self.certify(asked)
        except JoinError as error:
            return Declined(str(error))

    def admit(self, asked: Admit) -> Admitted:
        """Add the node that used a token to Raft's membership. Runs on the Raft leader. Raises JoinError."""
        check_address(asked.address)
        token = self._used_token(asked.token, asked.key)
        if token.member != asked.member:
            raise JoinError(f"the token is for {token.member}, not for {asked.member}")
        state = self._replica.view().state

        def admitted(members: Members) -> Members:
            waits = awaits_copy(state, token.role, [member.role for member in members.all])
            role: Role = "learner" if waits or token.role is NodeRole.LEARNER else "joining"
            known = members.get(asked.member) or Member(asked.member, "", asked.address, role)
            return members.with_member(replace(known, address=asked.address))

        members = self._replica.status().members
        self._check_address(asked)
        with self._binding:
            self._check_replacement(asked)
            self._bind_key(asked)
        if admitted(members) != members:
            # Revise the membership in force when this is logged, so that a concurrent removal is not undone.
            _applied(
                self._replica.revise_members(admitted, CHANGE_LIMIT_S).result(), "could not change the Raft membership"
            )
        return Admitted({member.name: member.address for member in admitted(members).all})

    def _binds_key(self, asked: Admit | Join) -> bool:
        """Return whether this request binds a new key to the name, which locks out any host that has that name now."""
        state = self._replica.view().state
        bound = state.access.keys.get(asked.member)
        is_bound = bound is not None and bound.key == asked.key
        return self._config.tls is not None and not is_bound

    def _bind_key(self, asked: Admit) -> None:
        if not self._binds_key(asked):
            return
        command = encode_command(BindKey(asked.member, MemberKey(asked.key), wall_time(), replaces_host=True))
        proposed = self._replica.propose(command, f"key-{secrets.token_hex(8)}", PROPOSE_LIMIT_S)
        _applied(proposed.result(), "could not record the key")

    def _check_replacement(self, asked: Admit | Join) -> None:
        """Refuse to revoke a host that the cluster still needs."""
        status = self._replica.status()
        if asked.member not in status.members.names or not self._binds_key(asked):
            return
        roles = {member.name: member.role for member in status.members.all}
        replicas = Replicas(
            self._replica.view().leader or "", roles, self._cluster.working_members(status.members.names)
        )
        failed = first_failed(check_replacement(self._replica.view().state, replicas, asked.member))
        if failed is not None:
            raise JoinError(f"{asked.member} cannot be replaced now: {failed.detail} ({failed.code})")

    def _check_address(self, asked: Admit | Join) -> None:
        """Refuse an address that another member uses, or a new address for a member that is still connected."""
        status = self._replica.status()
        holder = next((member for member in status.members.all if member.address == asked.address), None)
        if holder is not None and holder.name != asked.member:
            raise JoinError(
                f"{asked.address} is the address of {holder.name}; set --address to the address of {asked.member}"
            )
        known = status.members.get(asked.member)
        up = {status.name, *(peer.name for peer in status.peers if peer.connected)}
        if known is not None and known.address != asked.address and asked.member in up:
            raise JoinError(
                f"{asked.member} is already a connected member at {known.address}; stop that node if {asked.address}"
                " should replace it, or add the new node under another name"
            )

    def certify(self, asked: Certify) -> Certified:
        """Issue a certificate for the key that used a token. Needs the CA key on this node. Raises JoinError."""
        tls = self._config.tls
        if tls is None or not tls.issuing_key.exists():
            raise JoinError(f"{self._config.name} does not have the cluster's CA key (tls.ca_key)")
        if self._used_token(asked.token, asked.key).member != asked.member:
            raise JoinError(f"the token is not for {asked.member}")
        key = self._own_key(asked)
        try:
            issued = certificates.issue(
                read_authority(tls.ca, tls.issuing_key),
                asked.member,
                key,
                hosts=_hosts(asked),
                serial=certificates.new_serial(),
                now=datetime.now(UTC),
                valid_for=VALID_FOR,
            )
        except (CertificateError, OSError) as error:
            raise JoinError(str(error)) from error
        return Certified(certificates.certificates_to_pem([issued]).decode())

    def _trusted(self) -> bytes:
        """Return the CA certificates to send, without anything else that the file contains. Empty without TLS."""
        tls = self._config.tls
        return b"" if tls is None else certificates.certificates_to_pem(read(tls.ca))

    def _check_format(self, asked: Join) -> None:
        """Refuse a version that could not read the log, before its token is used up."""
        agreed = self._replica.view().state.format
        if asked.format < agreed:
            raise JoinError(
                f"the cluster uses format {agreed}, but {asked.member} supports only formats up to {asked.format};"
                " install the version that the other members run"
            )

    def _check_tls(self, asked: Join) -> None:
        """Refuse a node that could not reach every member while TLS is being enabled, before its token is used up."""
        tls = self._config.tls
        if tls is None or tls.required:
            return
        if not asked.request:
            raise JoinError(f"{self._config.name} uses TLS, but the token was created without it; create a new token")
        if without := [peer.name for peer in self._replica.status().peers if peer.encrypted is False]:
            raise JoinError(f"TLS is not enabled on {', '.join(without)} yet; enable it on every member, then retry")

    def _use_token(self, asked: Join) -> bool:
        """Validate the whole request first, then use the token, which works only once. False: the key is revoked."""
        command = UseToken(asked.token, digest(asked.secret), asked.member, asked.key, wall_s())
        state = self._replica.view().state
        # Check the local state first, so that unauthenticated or repeated requests cannot fill the log.
        if isinstance(used := join_tokens.use(state, command), str):
            raise JoinError(f"could not use the token: {used}")
        self._check_key(asked)
        role = next(token.role for token in state.tokens if token.id == asked.token)
        if asked.role not in {"", role}:
            raise JoinError(f"its role is {asked.role}, but the token is for role {role}; correct node.yml and retry")
        self._check_address(asked)
        _check_protections(state, asked, role)
        # Using the token already locks out a removed member whose vote Raft still needs.
        self._check_replacement(asked)
        if revocation(state, asked.key) is not None:
            return False
        if used != state:
            proposed = self._replica.propose(encode_command(command), f"join-{secrets.token_hex(8)}", PROPOSE_LIMIT_S)
            _applied(proposed.result(), "could not use the token")
        return True

    def _check_key(self, asked: Join) -> None:
        """Require proof that the sender owns the key, because its digest is not secret.

        Otherwise anyone with an already used token could move that token's member to another address.
        """
        if not _DIGEST.fullmatch(asked.key):
            raise JoinError("the key digest is invalid; run the same version on all nodes")
        if self._config.tls is not None:
            self._own_key(asked)
            try:
                certificates.check_hosts(_hosts(asked))
            except CertificateError as error:
                raise JoinError(str(error)) from error

    def _own_key(self, asked: Join | Certify) -> PublicKey:
        """Return the key that signed the certificate request. It must be the key bound to the token."""
        try:
            requested = certificates.request_from_pem(asked.request.encode(errors="replace"))
            key = certificates.requested_key(requested, Subject(self._config.cluster, asked.member))
        except CertificateError as error:
            raise JoinError(str(error)) from error
        if key_digest(key) != asked.key:
            raise JoinError("the certificate request does not match the key that the token was used with")
        return key

    def _used_token(self, identity: str, key: str) -> JoinToken:
        """Look up a used token after a barrier, because the caller acts on the result (R2)."""
        _applied(self._replica.barrier(PROPOSE_LIMIT_S).result(), "could not look up the token")
        known = self._replica.view().state.tokens
        found = next((token for token in known if (token.id, token.used_by) == (identity, key)), None)
        if found is None:
            raise JoinError(f"token {identity} does not exist or was not used with this key")
        return found

    def _admit(self, asked: Admit) -> Admitted:
        leader = self._replica.view().leader
        if leader is None:
            raise JoinError("there is no Raft leader; try again")
        return self._ask(leader, asked, Admitted)

    def _certificate(self, asked: Certify, *, is_needed: bool) -> str:
        """Obtain a certificate from this node, or else from any member that has the CA key."""
        names = sorted(self._replica.status().members.names, key=lambda name: name != self._config.name)
        problems = []
        for name in names:
            try:
                return self._ask(name, asked, Certified).certificate
            except JoinError as error:
                problems.append(str(error))
        if not is_needed:
            return ""
        remedy = "or install a key and a certificate from `appliance certs issue MEMBER` first"
        raise JoinError(f"no member can issue a certificate: {'; '.join(problems)}; start one that can, {remedy}")

    def _ask(self, name: str, question: Admit | Certify, kind: type[T]) -> T:
        answer = self._cluster.ask(name, question, CHANGE_LIMIT_S + 1.0)
        if isinstance(answer, Unanswered):
            raise JoinError(f"{name}: {answer.reason}")
        if isinstance(answer, Declined):
            raise JoinError(answer.reason)
        if not isinstance(answer, kind):
            raise JoinError(f"{name} sent an unexpected {type(answer).__name__} response")
        return answer


def check_address(address: str) -> None:
    """Validate an address before it reaches the log, the other members and the certificate. Raises JoinError."""
    try:
        host, _ = parse(address)
    except ReplicaError as error:
        raise JoinError(str(error)) from None
    if not is_reachable(host):
        raise JoinError(f"{address!r} is not an address that other members can reach; use one like 10.0.0.11:7400")


def _hosts(asked: Join | Certify) -> list[str]:
    """Return the hosts for the certificate: the Raft address and PostgreSQL's addresses."""
    return list(dict.fromkeys((parse(asked.address)[0], *asked.hosts)))


def _applied(outcome: Outcome, what: str) -> None:
    match outcome:
        case Applied():
            return
        case Refused(reason=reason):
            raise JoinError(f"{what}: {reason}")
        case _:
            raise JoinError(f"{what} (outcome unknown): {outcome.reason}; try again ({INCOMPLETE})")


def _check_protections(state: ClusterState, asked: Join, role: NodeRole) -> None:
    """Judge only the joining host, so that a lost host can be replaced whatever the others lack."""
    if asked.host is None or not state.initialised:
        return
    host = replace(asked.host, commit_wait=None) if role is NodeRole.WITNESS else asked.host
    cluster = protections.Subject(state, stored_policy(state.config), state.config.document)
    for gap in protections.missing(cluster, [host]):
        if gap.member:
            fix = gap.protection.fix.format(member=gap.member)
            raise JoinError(f"{gap.risk}; {fix if gap.protection.key == 'commit_wait' else gap.remedy}")
