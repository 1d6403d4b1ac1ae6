"""TLS between members. A peer is identified by the name in a certificate from the cluster's own CA.

Only TLS 1.3 is used, without session resumption, so every connection authenticates both ends. Host names are not
checked, so members can change their address.
"""

from __future__ import annotations

import os
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeAlias, TypeVar

from cryptography import x509
from cryptography.x509 import Certificate

from raft import certificates
from raft.certificates import CertificateError, Subject
from raft.errors import ReplicaError

T = TypeVar("T")

_Stamp: TypeAlias = tuple[tuple[int, int, int] | None, ...]

_RECORD_BYTES = 16 * 1024
LOOK_S = 10.0
"""Interval between checks of the certificate files. A connection that finds changed files triggers a check at once."""
TRIAL_S = 60.0
"""Unchanged files are verified again after this long, because CA certificates also expire."""
_EXPIRED, _NOT_YET_VALID = 10, 9
_NO_ISSUER = frozenset({18, 19, 20, 21})
"""OpenSSL's certificate verification error codes."""

_NO_TLS = frozenset({"HTTP_REQUEST", "RECORD_LAYER_FAILURE", "UNSUPPORTED_PROTOCOL", "WRONG_VERSION_NUMBER"})
_ALERTS = {
    "CERTIFICATE_EXPIRED": "reports that this node's certificate has expired",
    "UNKNOWN_CA": "does not trust the CA that signed this node's certificate",
    "BAD_CERTIFICATE": "rejects this node's certificate; it may not be valid yet by the peer's clock",
    "UNSUPPORTED_CERTIFICATE": "rejects this node's certificate as unsuitable for this purpose",
}


class TlsError(ReplicaError):
    """The certificate files are unusable. The message names the file and the fix."""


class UnreadableError(TlsError):
    """A certificate or key file cannot be opened."""


@dataclass(frozen=True, slots=True)
class Tls:
    """The paths of a member's certificate, its private key and the trusted CA certificates."""

    ca: Path
    cert: Path
    key: Path
    required: bool = True
    """False while TLS is enabled member by member: peers without TLS are then reached and accepted unencrypted."""

    def subject(self) -> Subject:
        """Return the certificate's subject. Raise TlsError if it cannot be read."""
        return self._certificate(certificates.subject_of)

    def expires_at(self) -> datetime:
        return self._certificate(certificates.expires_at)

    def problem(self, now: datetime | None = None) -> str | None:
        """Return why peers would reject this certificate now, with the fix, or None.

        This does not check whether the peers trust the same CAs.
        """
        try:
            return self._validity_problem(now or datetime.now(UTC)) or self._handshake_problem()
        except TlsError as error:
            return str(error)

    def status(self) -> CertificateStatus:
        now = datetime.now(UTC)
        expires_at = None
        try:
            expires_at = self.expires_at()
            premature = now < self._certificate(lambda found: found.not_valid_before_utc)
            problem = self._validity_problem(now) or self._handshake_problem()
        except TlsError as error:
            return CertificateStatus(expires_at, str(error), unreadable=isinstance(error, UnreadableError))
        return CertificateStatus(expires_at, problem, premature=premature)

    def _validity_problem(self, now: datetime) -> str | None:
        begin, end = self._certificate(lambda found: (found.not_valid_before_utc, found.not_valid_after_utc))
        if now > end:
            return f"the certificate in {self.cert} expired on {certificates.words(end)}: renew it"
        if now < begin:
            return (
                f"the certificate in {self.cert} is not valid until {certificates.words(begin)},"
                f" but the time on this host is {certificates.words(now)}: set the clock"
            )
        return None

    def _handshake_problem(self) -> str | None:
        """Run a handshake against this node's own files, to get the error that OpenSSL would report on a peer."""
        server, client = Sealed(_context(self, server=True), server=True), Sealed(_context(self, server=False))
        try:
            while not (client.established() and server.established()):
                server.receive(client.to_send())
                server.established()
                client.receive(server.to_send())
        except ssl.SSLCertVerificationError as error:
            return f"the certificate in {self.cert} does not verify with the CAs in {self.ca}: {_verify_reason(error)}"
        except ssl.SSLError as error:
            return f"the certificate in {self.cert} cannot be used: {error}"
        return None

    def _certificate(self, part: Callable[[Certificate], T]) -> T:
        try:
            return part(certificates.certificates_from_pem(_content(self.cert))[0])
        except CertificateError as error:
            raise TlsError(f"{self.cert}: {error}") from error


@dataclass(frozen=True, slots=True)
class CertificateStatus:
    expires_at: datetime | None
    """None when the certificate cannot be read."""
    problem: str | None
    premature: bool = field(default=False, compare=False)
    """The problem is that the certificate is not valid yet by this host's clock."""
    unreadable: bool = field(default=False, compare=False)
    """The problem is that one of the files cannot be opened."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The TLS contexts for new connections, built from the files at the time of loading."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    expires_at: datetime
    """Expiry of the certificate that both contexts present."""


class Contexts:
    """Supplies TLS contexts. The files are checked before each new connection, so a renewal needs no restart.

    If the files are unusable, for example only partly replaced, the last usable contexts stay in use and `certificate`
    reports the problem.
    """

    def __init__(self, tls: Tls, subject: Subject) -> None:
        """Load the files. Raise TlsError if they are unusable."""
        self._tls = tls
        self.required = tls.required
        self._subject = subject
        self._mutex = threading.Lock()
        self._stamp = _stamp(tls)
        self._credentials = self._load()
        self._checked: tuple[_Stamp, float] = self._stamp, time.monotonic()
        self.certificate = tls.status()
        """The result of the last check. Replaced atomically, so reading it needs no lock or I/O."""
        self._wake = threading.Event()
        self._closed = False

    def start(self) -> None:
        """Start checking in a background thread, so that no reader waits for a file or a test handshake."""
        threading.Thread(target=self._run, name="raft certificate", daemon=True).start()

    def close(self) -> None:
        self._closed = True
        self._wake.set()

    def look(self) -> None:
        """Refresh `certificate` if it may have changed, at the cost of a handshake. Call from one thread only."""
        stamp, now_s = _stamp(self._tls), time.monotonic()
        known, checked_s = self._checked
        if stamp != known or now_s - checked_s > TRIAL_S or self._has_expired():
            self._checked = stamp, now_s
            self.certificate = self._check()

    def current(self) -> Credentials:
        with self._mutex:
            stamp = _stamp(self._tls)
            if stamp != self._stamp:
                self._wake.set()
                try:
                    self._credentials = self._load()
                    self._stamp = stamp
                except TlsError:
                    pass  # retried at the next connection
            return self._credentials

    def _run(self) -> None:
        while not self._closed:
            self.look()
            self._wake.wait(LOOK_S)
            self._wake.clear()

    def _check(self) -> CertificateStatus:
        try:
            status = self._tls.status()
            return (
                status if status.problem is not None else CertificateStatus(status.expires_at, self._subject_problem())
            )
        except Exception as error:  # noqa: BLE001  the thread must survive: nothing else updates the status
            return CertificateStatus(None, f"{self._tls.cert} cannot be used: {type(error).__name__}: {error}")

    def _has_expired(self) -> bool:
        end, problem = self.certificate.expires_at, self.certificate.problem
        return problem is None and end is not None and datetime.now(UTC) > end

    def _load(self) -> Credentials:
        if (mismatch := self._subject_problem()) is not None:
            raise TlsError(mismatch)
        end = self._tls.expires_at()
        return Credentials(_context(self._tls, server=True), _context(self._tls, server=False), end)

    def _subject_problem(self) -> str | None:
        found, own = self._tls.subject(), self._subject
        if found == own:
            return None
        return (
            f"the certificate in {self._tls.cert} is for {found.member!r} of cluster {found.cluster!r},"
            f" but this node is {own.member!r} of {own.cluster!r}: install this node's own certificate"
        )


class Sealed:
    """TLS on memory buffers, without a socket.

    A sending thread therefore never waits for a reading thread or for the peer. Not thread-safe: callers that share an
    instance hold a lock around each call, which lasts only as long as the computation.
    """

    def __init__(self, context: ssl.SSLContext, *, server: bool = False) -> None:
        self._received, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._received, self._to_send, server_side=server)

    def established(self) -> bool:
        """Continue the handshake. Return False while it needs more data from the peer; raise SSLError on failure."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def receive(self, data: bytes) -> None:
        self._received.write(data)

    def to_send(self) -> bytes:
        return self._to_send.read()

    def peer(self) -> Subject | None:
        """Return the subject of the peer's certificate, or None if it presented none."""
        shown = self._shown()
        return None if shown is None else certificates.subject_of(shown)

    def peer_key(self) -> str:
        """Return the digest of the peer's public key, or an empty string if it presented no certificate."""
        shown = self._shown()
        return "" if shown is None else certificates.key_digest(shown)

    def peer_expires_at(self) -> datetime | None:
        """Return the expiry of the peer's certificate, or None if it presented none."""
        shown = self._shown()
        return None if shown is None else certificates.expires_at(shown)

    def seal(self, data: bytes) -> bytes:
        self._tls.write(data)
        return self._to_send.read()

    def open(self, data: bytes) -> bytes:
        """Decrypt the received bytes, as far as they form complete records."""
        self._received.write(data)
        parts: list[bytes] = []
        try:
            while not parts or self._received.pending:
                if not (part := self._tls.read(_RECORD_BYTES)):
                    raise ConnectionResetError("the peer closed the connection")
                parts.append(part)
        except ssl.SSLWantReadError:
            pass
        return b"".join(parts)

    def _shown(self) -> Certificate | None:
        shown = self._tls.getpeercert(binary_form=True)
        return None if shown is None else x509.load_der_x509_certificate(shown)


def explain(error: ssl.SSLError) -> str:
    """Describe a TLS error as a phrase that follows the peer's name."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"presented a certificate that was rejected: {_verify_reason(error)}"
    reason = error.reason or str(error)
    _, _, alert = reason.partition("_ALERT_")
    if alert:
        return _ALERTS.get(alert, f"rejected this node: {alert.lower().replace('_', ' ')}")
    if reason in _NO_TLS:
        return "does not use TLS 1.3; check whether TLS is enabled on it"
    return f"violated the TLS protocol: {reason.lower().replace('_', ' ')}"


def _verify_reason(error: ssl.SSLCertVerificationError) -> str:
    match error.verify_code:
        case code if code == _EXPIRED:
            return "it has expired"
        case code if code == _NOT_YET_VALID:
            return "it is not valid yet by this host's clock"
        case code if code in _NO_ISSUER:
            return "it is not signed by a trusted CA"
        case _:
            return error.verify_message


def visitor(ca: bytes) -> ssl.SSLContext:
    """Create a client context without a certificate that trusts these CAs (PEM). Raise TlsError if there are none."""
    return _trusting(ca, "the supplied CA data", server=False)


def _context(tls: Tls, *, server: bool) -> ssl.SSLContext:
    context = _trusting(_content(tls.ca), str(tls.ca), server=server)
    if server:
        context.num_tickets = 0
    _load_own(context, tls)
    return context


def _trusting(ca: bytes, where: str, *, server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # the caller checks the member name instead
    # A joining node has no certificate yet. The transport requires one for every other connection.
    context.verify_mode = ssl.CERT_OPTIONAL if server else ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    try:
        context.load_verify_locations(cadata=ca.decode("ascii"))
    except (ssl.SSLError, ValueError) as error:
        raise TlsError(f"{where} contains no PEM CA certificates: copy the cluster's CA certificate there") from error
    return context


def _load_own(context: ssl.SSLContext, tls: Tls) -> None:
    for path in (tls.cert, tls.key):
        _content(path)  # OpenSSL does not report which of the two it could not read
    try:
        context.load_cert_chain(tls.cert, tls.key, password=lambda: _no_password(tls.key))
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise TlsError(
                f"the key in {tls.key} does not match the certificate in {tls.cert}: install a matching pair"
            ) from error
        raise TlsError(
            f"{tls.cert} and {tls.key} are not a PEM certificate and key: install a matching pair"
        ) from error
    except OSError as error:
        raise TlsError(f"{tls.cert} or {tls.key} cannot be read: {error}") from error


def _no_password(key: Path) -> str:
    raise TlsError(f"the key in {key} is password-protected: store it without a password, readable by its owner only")


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        remedy = "grant the node's user read access" if isinstance(error, PermissionError) else "install the file"
        raise UnreadableError(f"cannot read {path}: {error.strerror}; {remedy}") from error


def _stamp(tls: Tls) -> _Stamp:
    return tuple(_file_stamp(path) for path in (tls.ca, tls.cert, tls.key))


def _file_stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino
