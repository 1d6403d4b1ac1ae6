"""The joining node's side: create a key, send a join request to any member, and store the returned certificates."""

import os
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path

from appliance.cluster.addresses import reachable_address
from appliance.cluster.state import FORMAT
from appliance.config.tls import TlsSection
from appliance.frozen import replace
from appliance.ha.model.protections import Host
from appliance.node.membership.join_token import INCOMPLETE, JoinTicket
from appliance.node.runtime.privileges import user_for
from appliance.node.runtime.rpc import Join, Joined, KeyRevoked, MessageError, decode, encode
from appliance.node.tls import certificates as files
from raft import ReplicaError, certificates
from raft.address import parse
from raft.certificates import CertificateError, Subject, key_digest
from raft.joining import JoinError, ask


class JoinProblem(Exception):  # noqa: N818  as ConfigProblem
    """The join failed or its outcome is unknown. The same request can safely be repeated."""

    def __init__(self, message: str, *, answered: bool = True) -> None:
        super().__init__(message)
        self.answered = answered
        """False if no member could be reached"""
        self.incomplete = INCOMPLETE in message
        """a member may have carried out some steps, so this is no refusal"""


def check_address(address: str) -> None:
    """Raise JoinProblem unless the address is host:port."""
    try:
        parse(address)
        reachable_address(address)
    except (ReplicaError, ValueError) as error:
        raise JoinProblem(str(error)) from None


def join(
    invitation: JoinTicket,
    address: str,
    tls: TlsSection | None,
    hosts: tuple[str, ...],
    timeout_s: float,
    role: str = "",
    host: Host | None = None,
) -> Joined:
    """Join the cluster and write the files named in `tls`. Raises JoinProblem."""
    answer = _ask(invitation, replace(_question(invitation, address, tls, hosts), role=role, host=host), timeout_s)
    if isinstance(answer, KeyRevoked) and tls is not None:  # this host was a member before
        files.write_key(tls.key, certificates.new_key())
        answer = _ask(invitation, replace(_question(invitation, address, tls, hosts), role=role, host=host), timeout_s)
    if not isinstance(answer, Joined):
        raise JoinProblem(f"unexpected {type(answer).__name__} response; run the same version on all nodes")
    if tls is not None and answer.certificate:
        files.write_readable(tls.ca, answer.ca)
        files.write_readable(tls.cert, answer.certificate)
    return answer


def _ask(invitation: JoinTicket, question: Join, timeout_s: float) -> object:
    try:
        return decode(ask(invitation.door, invitation.member, encode(question), timeout_s))
    except JoinError as error:
        what = (
            f"no member accepted the join request of {invitation.member}"
            if error.answered
            else "no member can be reached"
        )
        raise JoinProblem(f"{what}: {error}", answered=error.answered) from None
    except MessageError as error:
        raise JoinProblem(f"no member accepted the join request of {invitation.member}: {error}") from None


def _question(invitation: JoinTicket, address: str, tls: TlsSection | None, hosts: tuple[str, ...]) -> Join:
    member = invitation.member
    if tls is None:
        drawn = sha256(f"{member} {address}".encode()).hexdigest()
        return Join(invitation.token, invitation.secret, member, address, drawn, format=FORMAT)
    try:
        for place in (tls.ca, tls.cert, tls.key):
            _make_directory(place.parent)
        if not tls.key.exists():
            files.write_key(tls.key, certificates.new_key())
        key = certificates.key_from_pem(tls.key.read_bytes())
        request = certificates.request(Subject(invitation.cluster, member), key)
    except CertificateError as error:
        raise JoinProblem(f"{tls.key}: {error}; move the file away to have a new key generated") from None
    pem = certificates.request_to_pem(request).decode()
    digest = key_digest(key.public_key())
    has_certificate = _has_certificate(tls, Subject(invitation.cluster, member), digest)
    return Join(invitation.token, invitation.secret, member, address, digest, pem, hosts, FORMAT, has_certificate)


def _has_certificate(tls: TlsSection, subject: Subject, key: str) -> bool:
    """Return whether a certificate for this key was installed by hand. The members verify it when the node connects."""
    try:
        own = files.read(tls.cert)[0]
        is_current = own.not_valid_after_utc > datetime.now(UTC)
        return tls.ca.exists() and is_current and (certificates.subject_of(own), key_digest(own)) == (subject, key)
    except (CertificateError, OSError):
        return False


def _make_directory(path: Path) -> None:
    """Create a directory owned by the node's user, even as root. Files written there get the same owner."""
    user = user_for(path)
    missing = [parent for parent in (path, *path.parents) if not parent.exists()]
    for parent in reversed(missing):
        parent.mkdir(mode=0o700)
        # The new directory may already have been replaced by a symbolic link.
        os.chown(parent, user.pw_uid, user.pw_gid, follow_symlinks=False)
