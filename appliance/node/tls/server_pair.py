"""Read a server certificate with its key, and check it as a client would."""

import hashlib
import os
import ssl
from contextlib import suppress
from dataclasses import field
from datetime import datetime
from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from appliance.frozen import frozen
from appliance.node.tls import certificates as files
from raft import certificates
from raft.certificates import CertificateError

_ROUNDS = 5


@frozen
class ServerPair:
    pem: str = field(repr=False)
    """the certificate, its intermediate CAs and its key"""
    not_before: datetime
    not_after: datetime


def read_cas(path: Path) -> str:
    """Return only the certificates of a file. Raises CertificateError or OSError."""
    return certificates.certificates_to_pem(files.read(path)).decode()


def digest_of(cas: str) -> str:
    """Identify a set of CAs, whatever their order."""
    fingerprints = sorted(map(certificates.fingerprint, certificates.certificates_from_pem(cas.encode())))
    return hashlib.sha256(" ".join(fingerprints).encode()).hexdigest()[:16]


def read_pair(cert: Path, key: Path) -> ServerPair:
    """Raises CertificateError or OSError."""
    chain = files.read(cert)
    try:
        private = serialization.load_pem_private_key(key.read_bytes(), password=None)
        matches = private.public_key() == chain[0].public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise CertificateError(f"{key}: no PEM private key found that can be read without a password") from error
    if not matches:
        raise CertificateError(f"the key in {key} does not match the first certificate in {cert}")
    encoded = private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    pem = (certificates.certificates_to_pem(chain) + encoded).decode()
    return ServerPair(pem, chain[0].not_valid_before_utc, chain[0].not_valid_after_utc)


def why_rejected(pair: ServerPair, cas: str, host: str) -> str:
    """Return why a client that trusts these CAs rejects the certificate for `host`; empty if it accepts it.

    With an empty host, no name is checked.
    """
    try:
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = bool(host)
        client.load_verify_locations(cadata=cas)
        _shake_hands(client, _server_context(pair), host)
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except (ssl.SSLError, ValueError) as error:
        return str(error)
    return ""


def _server_context(pair: ServerPair) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with open(os.memfd_create("server.pem"), "w") as file:  # OpenSSL reads only from a path, and this one is on no disk
        file.write(pair.pem)
        file.flush()
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context


def _shake_hands(client: ssl.SSLContext, server: ssl.SSLContext, host: str) -> None:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    asking = client.wrap_bio(to_client, to_server, server_hostname=host or None)
    serving = server.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(_ROUNDS):
        with suppress(ssl.SSLWantReadError):
            asking.do_handshake()
            return
        with suppress(ssl.SSLWantReadError):
            serving.do_handshake()
    raise ValueError("the TLS handshake did not end")
