"""What the transport proves about a client: its user on the unix socket, or its certificate."""

import asyncio
import hashlib
import socket
import struct

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from appliance.frozen import frozen
from appliance.status.audit import other_login_uid

PEER_UID = "peer_uid"
"""The key in the connection state under which the protocol stores the uid of a unix socket peer."""
PEER_LOGIN = "peer_login"
"""The key for the uid that had logged in before becoming that one, or None."""
PEER_CERTIFICATE = "peer_certificate"

_CREDENTIALS = struct.Struct("3i")
"""struct ucred: pid, uid, gid"""


@frozen
class ClientCertificate:
    """A certificate that a CA in tls.ca has signed. That alone grants nothing."""

    name: str
    key: str
    """as in `MemberKey`"""
    expires_unix_s: float


def peer_state(transport: asyncio.Transport) -> dict[str, object]:
    peer = transport.get_extra_info("socket")
    if peer is None or peer.family != socket.AF_UNIX:
        return {PEER_CERTIFICATE: _certificate(transport)}
    pid, uid, _ = _CREDENTIALS.unpack(peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return {PEER_UID: uid, PEER_LOGIN: other_login_uid(pid, uid)}


def _certificate(transport: asyncio.Transport) -> ClientCertificate | None:
    """Python exposes only verified certificates."""
    tls = transport.get_extra_info("ssl_object")
    if tls is None or (encoded := tls.getpeercert(binary_form=True)) is None:
        return None
    subject = tls.getpeercert().get("subject", ())
    name = next((str(value) for part in subject for key, value in part if key == "commonName"), "")
    try:
        certificate = x509.load_der_x509_certificate(encoded)
        key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    except (ValueError, UnsupportedAlgorithm):
        return None
    return ClientCertificate(name, hashlib.sha256(key).hexdigest(), certificate.not_valid_after_utc.timestamp())
