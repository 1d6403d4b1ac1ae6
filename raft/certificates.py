"""The cluster's certificate authority (CA) and member certificates, as pure functions of keys and times.

A certificate identifies a member (CN) and its cluster (O). It lists host names for other users of the same certificate,
such as PostgreSQL clients. Nothing here reads a clock or a file.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import IPv4Address, IPv6Address, ip_address

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509 import Certificate, CertificateSigningRequest
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

PrivateKey = ec.EllipticCurvePrivateKey
PublicKey = ec.EllipticCurvePublicKey

CLOCK_TOLERANCE = timedelta(minutes=5)
"""Certificates are backdated by this much, for members with a clock that is behind."""
NAME_LIMIT = 64
"""Maximum length of a member or cluster name in a certificate, in characters."""
HOSTS_LIMIT = 64
"""Maximum DNS names and IP addresses per certificate, so that it fits in a handshake together with its CAs."""
_UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion)
"""Exceptions that `cryptography` raises for malformed input, some only when the malformed part is accessed."""
_DNS_NAME = re.compile(r"(?=.{1,253}\Z)[A-Za-z0-9_]([A-Za-z0-9_-]{0,62})?(\.[A-Za-z0-9_]([A-Za-z0-9_-]{0,62})?)*")


class CertificateError(Exception):
    """A certificate, key or certificate request is invalid or unsuitable. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Subject:
    """The member and cluster that a certificate identifies."""

    cluster: str
    member: str


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA: the certificate that all members trust, and the private key that must stay on its host."""

    certificate: Certificate
    key: PrivateKey

    @property
    def cluster(self) -> str:
        return _only(self.certificate.subject, NameOID.ORGANIZATION_NAME)


def new_key() -> PrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def new_serial() -> int:
    return x509.random_serial_number()


def make_authority(cluster: str, *, key: PrivateKey, serial: int, now: datetime, valid_for: timedelta) -> Authority:
    """Create a CA for a cluster. Its name includes the serial, to distinguish two CAs of one cluster."""
    name = _name(cluster, f"ca-{serial:x}"[:NAME_LIMIT])
    certificate = (
        _builder(name, name, key.public_key(), serial, now, valid_for)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256())
    )
    return Authority(certificate, key)


def issue(
    authority: Authority,
    member: str,
    key: PublicKey,
    *,
    hosts: Iterable[str],
    serial: int,
    now: datetime,
    valid_for: timedelta,
) -> Certificate:
    """Issue a certificate for a member of the CA's cluster. It never outlives the CA.

    `hosts` are the DNS names and IP addresses at which the member is reached.
    """
    issuer = authority.certificate
    left = issuer.not_valid_after_utc - now
    if left <= timedelta(0):
        raise CertificateError(f"the CA expired on {words(issuer.not_valid_after_utc)}: create a new CA")
    builder = (
        _builder(_name(authority.cluster, member), issuer.subject, key, serial, now, min(valid_for, left))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False
        )
        .add_extension(_signed_by(issuer), critical=False)
    )
    if names := _names(hosts):
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(authority.key, hashes.SHA256())


def renewed(authority: Authority, certificate: Certificate, *, serial: int, now: datetime) -> Certificate:
    """Reissue a certificate with the same member, key, hosts and lifetime. Fail if CA expiry prevents any extension.

    Keeping the key means that only one file is replaced, so certificate and key match at all times.
    """
    subject, life = subject_of(certificate), expires_at(certificate) - certificate.not_valid_before_utc
    if subject.cluster != authority.cluster:
        raise CertificateError(
            f"the certificate is for {subject.member!r} of cluster {subject.cluster!r},"
            f" but the CA is for cluster {authority.cluster!r}"
        )
    fresh = issue(
        authority,
        subject.member,
        _ec_key(certificate),
        hosts=hosts_of(certificate),
        serial=serial,
        now=now,
        valid_for=life - CLOCK_TOLERANCE,
    )
    end = expires_at(authority.certificate)
    if expires_at(fresh) == end <= expires_at(certificate):
        raise CertificateError(f"the CA itself expires on {words(end)}: replace the CA")
    return fresh


def request(subject: Subject, key: PrivateKey) -> CertificateSigningRequest:
    """Create the certificate signing request that a new member sends instead of its private key."""
    name = _name(subject.cluster, subject.member)
    return x509.CertificateSigningRequestBuilder().subject_name(name).sign(key, hashes.SHA256())


def requested_key(asked: CertificateSigningRequest, subject: Subject) -> PublicKey:
    """Return the request's public key, after verifying its signature and its subject.

    Everything else in the request is ignored: the issuer chooses hosts and validity.
    """
    try:
        genuine = asked.is_signature_valid
    except (InvalidSignature, *_UNREADABLE) as error:
        raise CertificateError(f"the request's signature cannot be checked: {error}") from error
    if not genuine:
        raise CertificateError("the request is not signed with the key it contains")
    found = subject_of(asked)
    if found != subject:
        raise CertificateError(
            f"the request is for {found.member!r} of cluster {found.cluster!r},"
            f" not for {subject.member!r} of {subject.cluster!r}"
        )
    return _ec_key(asked)


def subject_of(holder: Certificate | CertificateSigningRequest) -> Subject:
    try:
        return _subject(holder.subject)
    except _UNREADABLE as error:
        raise CertificateError(f"the subject cannot be read: {error}") from error


def issuer_of(certificate: Certificate) -> Subject:
    """Return the issuer that the certificate names, without verifying the signature."""
    return _subject(certificate.issuer)


def is_authority(certificate: Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False


def hosts_of(certificate: Certificate) -> tuple[str, ...]:
    """Return the certificate's DNS names and IP addresses."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    known = (name for name in names if isinstance(name, x509.DNSName | x509.IPAddress))
    return tuple(str(name.value) for name in known)


def check_hosts(hosts: Iterable[str]) -> None:
    """Raise CertificateError if a certificate cannot list these hosts."""
    _names(hosts)


def is_signed_by(certificate: Certificate, issuer: Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, *_UNREADABLE):
        return False
    return True


def authority_with(trusted: Iterable[Certificate], key: PrivateKey) -> Authority:
    """Return the trusted CA that this private key belongs to."""
    for certificate in trusted:
        if certificate.public_key() == key.public_key():
            return Authority(certificate, key)
    raise CertificateError("the CA key does not match any trusted CA certificate")


def expires_at(certificate: Certificate) -> datetime:
    return certificate.not_valid_after_utc


def renew_at(certificate: Certificate) -> datetime:
    """Return the time at which two thirds of the certificate's lifetime have passed."""
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return begin + (end - begin) * 2 / 3


def fingerprint(certificate: Certificate) -> str:
    """Return the SHA-256 of the certificate, in hexadecimal."""
    return certificate.fingerprint(hashes.SHA256()).hex()


def key_digest(holder: Certificate | PublicKey) -> str:
    """Return the SHA-256 of a public key, in hexadecimal. A renewal does not change it."""
    try:
        key = holder.public_key() if isinstance(holder, Certificate) else holder
    except _UNREADABLE as error:
        raise CertificateError(f"the certificate's key cannot be read: {error}") from error
    encoded = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(encoded).hexdigest()


def words(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M:%S} UTC"


# -- PEM -------------------------------------------------------------------------------------------------


def certificates_to_pem(certificates: Iterable[Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)


def certificates_from_pem(data: bytes) -> tuple[Certificate, ...]:
    """Parse all certificates in PEM data. There must be at least one."""
    try:
        return tuple(x509.load_pem_x509_certificates(data))
    except _UNREADABLE as error:
        raise CertificateError(
            "no PEM certificate found: replace the file with a complete copy of the certificate"
        ) from error


def key_to_pem(key: PrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def key_from_pem(data: bytes) -> PrivateKey:
    try:
        key = serialization.load_pem_private_key(data, password=None)
    except _UNREADABLE as error:
        raise CertificateError("no PEM private key found that can be read without a password") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CertificateError("the private key has an unsupported type (EC P-256 is required)")
    return key


def request_to_pem(asked: CertificateSigningRequest) -> bytes:
    return asked.public_bytes(serialization.Encoding.PEM)


def request_from_pem(data: bytes) -> CertificateSigningRequest:
    try:
        return x509.load_pem_x509_csr(data)
    except _UNREADABLE as error:
        raise CertificateError(f"no PEM certificate request found: {error}") from error


# -- parts of a certificate ------------------------------------------------------------------------------


def _name(cluster: str, common: str) -> x509.Name:
    for value in (cluster, common):
        if not 0 < len(value) <= NAME_LIMIT:
            raise CertificateError(f"the name {value!r} has {len(value)} characters: it must have 1 to {NAME_LIMIT}")
    return x509.Name(
        [x509.NameAttribute(NameOID.ORGANIZATION_NAME, cluster), x509.NameAttribute(NameOID.COMMON_NAME, common)]
    )


def _subject(name: x509.Name) -> Subject:
    return Subject(cluster=_only(name, NameOID.ORGANIZATION_NAME), member=_only(name, NameOID.COMMON_NAME))


def _only(name: x509.Name, oid: x509.ObjectIdentifier) -> str:
    """Return the only value of an attribute. With two values, parsers could disagree about the identity."""
    values = [attribute.value for attribute in name.get_attributes_for_oid(oid)]
    if len(values) != 1 or not isinstance(values[0], str):
        raise CertificateError(
            f"the subject {name.rfc4514_string()!r} does not name exactly one member and one cluster"
        )
    return values[0]


def _builder(
    subject: x509.Name, issuer: x509.Name, key: PublicKey, serial: int, now: datetime, valid_for: timedelta
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(serial)
        .not_valid_before(now - CLOCK_TOLERANCE)
        .not_valid_after(now + valid_for)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _signed_by(issuer: Certificate) -> x509.AuthorityKeyIdentifier:
    own = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


def _names(hosts: Iterable[str]) -> list[x509.GeneralName]:
    each = dict.fromkeys(hosts)
    if len(each) > HOSTS_LIMIT:
        raise CertificateError(f"{len(each)} hosts exceed the limit of {HOSTS_LIMIT} per certificate")
    return [_host(host) for host in each]


def _host(host: str) -> x509.GeneralName:
    try:
        address: IPv4Address | IPv6Address = ip_address(host)
    except ValueError:
        return _dns_name(host)
    return x509.IPAddress(address)


def _dns_name(host: str) -> x509.GeneralName:
    try:
        name = host.encode("idna").decode("ascii")
    except UnicodeError:
        name = ""
    if not _DNS_NAME.fullmatch(name):
        raise CertificateError(f"{host!r} is neither a DNS name nor an IP address")
    return x509.DNSName(name)


def _ec_key(holder: Certificate | CertificateSigningRequest) -> PublicKey:
    what = "certificate" if isinstance(holder, Certificate) else "request"
    try:
        key = holder.public_key()
    except _UNREADABLE as error:
        raise CertificateError(f"the {what}'s key cannot be read: {error}") from error
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CertificateError(f"the {what}'s key has an unsupported type (EC P-256 is required)")
    return key
