"""Renew a certificate through a member that has the CA key.

The request needs no valid certificate, so a member can also renew one that expired during its absence. The result is
of use only to the holder of the member's private key.
"""

from collections.abc import Callable, Mapping
from datetime import timedelta

from cryptography.x509 import Certificate

from appliance.config.tls import TlsSection
from appliance.node.runtime.rpc import Certified, Declined, MessageError, Renew, decode, encode
from appliance.node.tls import certificates as files
from raft import ReplicaError, certificates, joining
from raft.certificates import CertificateError, Subject

_ASK_LIMIT_S = 3.0
_REUSED = timedelta(seconds=5)
"""Limits the signatures that an unauthenticated client can cause."""


class Issuer:
    """Answers the requests of other members, on the replica's threads."""

    def __init__(self, cluster: str, tls: TlsSection, is_own_key: Callable[[str, str], bool]) -> None:
        """`is_own_key` takes a member's name and the digest of a key."""
        self._cluster = cluster
        self._tls = tls
        self._is_own_key = is_own_key
        self._issued: dict[str, tuple[Certificate, Certificate]] = {}
        """by member: the last certificate that was presented, and its successor"""

    def answer(self, member: str, request: Renew) -> Certified | Declined:
        if not self._tls.issuing_key.exists():
            return Declined("has no CA key")
        try:
            old = certificates.certificates_from_pem(request.certificate.encode(errors="replace"))[0]
            return Certified(certificates.certificates_to_pem([self._renewed(member, old)]).decode())
        except (OSError, CertificateError) as error:
            return Declined(str(error))

    def _renewed(self, member: str, old: Certificate) -> Certificate:
        is_member = certificates.subject_of(old) == Subject(self._cluster, member)
        if not (is_member and self._is_own_key(member, certificates.key_digest(old))):
            raise CertificateError(f"does not know this key as that of {member[:64]}")
        # The signature covers the hosts and the lifetime, which the new certificate gets too.
        if not any(certificates.is_signed_by(old, ca) for ca in files.read(self._tls.ca)):
            raise CertificateError("does not trust the certificate's CA")
        presented, issued = self._issued.get(member, (None, old))
        age = files.now() - issued.not_valid_before_utc - certificates.CLOCK_TOLERANCE
        if presented != old or not timedelta(0) <= age < _REUSED:
            authority = files.read_authority(self._tls.ca, self._tls.issuing_key)
            issued = certificates.renewed(authority, old, serial=certificates.new_serial(), now=files.now())
            self._issued[member] = old, issued
        return issued


def request_renewal(tls: TlsSection, peers: Mapping[str, str]) -> Certificate:
    """Ask the peers, given with their Raft addresses, until one has issued a certificate. Raises CertificateError."""
    old = files.read(tls.cert)[0]
    own = certificates.subject_of(old)
    request = encode(Renew(certificates.certificates_to_pem([old]).decode()))
    problems = []
    for peer, address in peers.items():
        try:
            door = joining.Door(own.cluster, {peer: address}, tls.ca.read_bytes())
            return _verified(decode(joining.ask(door, own.member, request, _ASK_LIMIT_S)), old, tls)
        except (CertificateError, MessageError) as error:
            problems.append(f"{peer}: {error}")
        except ReplicaError as error:
            problems.append(str(error))
    others = f", and no other member has renewed it ({'; '.join(problems)})" if problems else ""
    raise CertificateError(f"the CA key {tls.issuing_key} is not on this node{others}")


def _verified(answer: object, old: Certificate, tls: TlsSection) -> Certificate:
    if not isinstance(answer, Certified):
        raise CertificateError(answer.reason[:300] if isinstance(answer, Declined) else "sent an unexpected response")
    new = certificates.certificates_from_pem(answer.certificate.encode(errors="replace"))[0]
    if certificates.subject_of(new) != certificates.subject_of(old):
        raise CertificateError("sent the certificate of another member")
    if certificates.key_digest(new) != certificates.key_digest(old):
        raise CertificateError("sent a certificate for another key")
    if not any(certificates.is_signed_by(new, ca) for ca in files.read(tls.ca)):
        raise CertificateError(f"issues certificates with a CA that is not in {tls.ca}")
    if not new.not_valid_before_utc <= files.now() <= new.not_valid_after_utc:
        raise CertificateError("sent a certificate that is not valid by this host's clock")
    return new
