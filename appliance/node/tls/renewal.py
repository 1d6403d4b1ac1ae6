"""Renew the node's certificate after two thirds of its lifetime, with the CA key or through a member that has it.

This runs in its own thread, which may block on the disk. The control loop reads the latest result. A new certificate
needs no restart, because every new connection checks the files (raft.tls).
"""

import os
import threading
import time
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from pathlib import Path

from cryptography.x509 import Certificate

from appliance.cluster.causes import CertificateFault
from appliance.config.tls import TlsSection
from appliance.frozen import replace
from appliance.ha.model.reports import CertificateSeen
from appliance.node.tls import certificates
from appliance.node.tls.peer_renewal import request_renewal
from appliance.postgres.util.errors import SettingsError
from appliance.status.snapshot import NodeSnapshot
from raft import Tls
from raft.certificates import CertificateError, renew_at, words
from raft.tls import TRIAL_S, CertificateStatus

LOOK_S = 10.0


def is_due(certificate: Certificate, now: datetime) -> bool:
    """Return whether renewal is due. That includes a certificate that a wrong clock dated in the future."""
    return now >= renew_at(certificate) or now < certificate.not_valid_before_utc


def _fault(status: CertificateStatus) -> CertificateFault:
    if status.premature:
        return CertificateFault.CLOCK
    return CertificateFault.FILE if status.unreadable else CertificateFault.CONTENT


def judged(status: CertificateStatus, not_renewed: str, unnamed: str = "", unserved: str = "") -> CertificateSeen:
    """Summarize a certificate's state for the report.

    `not_renewed` is why a due renewal did not happen. `unnamed` is PostgreSQL's host if the certificate omits it: that
    goes unnoticed on a standby, but no standby could connect after a promotion. `unserved` is why PostgreSQL rejects
    the key, which PostgreSQL reports only in its own log.
    """
    until = "" if status.expires_at is None else status.expires_at.isoformat()
    if status.problem is not None:
        why = f"; renewal failed: {not_renewed}" if not_renewed else ""
        return CertificateSeen(until, f"{status.problem}{why}", usable=False, fault=_fault(status))
    if not_renewed and status.expires_at is not None:
        return CertificateSeen(
            until,
            f"it expires on {words(status.expires_at)} and could not be renewed: {not_renewed}",
            fault=CertificateFault.CONTENT,
        )
    if unserved:
        return CertificateSeen(until, unserved, fault=CertificateFault.FILE)
    if unnamed:
        why = f"it does not include PostgreSQL's host {unnamed}; reissue it with --host {unnamed}"
        return CertificateSeen(until, why, fault=CertificateFault.CONTENT)
    return CertificateSeen(until)


class Renewal:
    def __init__(
        self,
        section: TlsSection,
        on_renewed: Callable[[str], None],
        host: str = "",
        peers: Callable[[], Mapping[str, str]] = dict,
        client_ca: Path | None = None,
    ) -> None:
        """`on_renewed` gets the new expiry time, on this thread. `host` is PostgreSQL's host, or empty on a witness.

        `peers` returns the Raft addresses of the members to ask for a renewal, the most promising first.
        """
        self._peers = peers
        self._section = section
        self._tls = Tls(section.ca, section.cert, section.key)
        self._on_renewed = on_renewed
        self._host = host
        self._client_ca = client_ca
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="certificate", daemon=True)
        self._verified: tuple[object, CertificateStatus] = (None, CertificateStatus(None, None))
        self._clock_ahead = timedelta(0)
        """of the other members' clocks, when that was last measured"""
        self.seen: CertificateSeen | None = None
        """None before the first check"""

    def see(self, snapshot: NodeSnapshot) -> None:
        """Note how far this host's clock is ahead. Called by the control loop."""
        own = snapshot.reports.get(snapshot.node)
        if own is not None and own.clock is not None:
            self._clock_ahead = timedelta(seconds=max(0.0, own.clock.wall_ahead_s))

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Signal the thread to stop. Do not wait for it, because it may be blocked on the disk."""
        self._stop.set()

    @property
    def alive(self) -> bool:
        return self._thread.is_alive()

    def poll(self) -> None:
        not_renewed = self._renew_if_due()
        seen = judged(self._status(), not_renewed, self._unnamed(), self._unserved())
        issuer, trusts = certificates.authorities(self._section)
        self.seen = replace(seen, issuer=issuer, trusts=trusts)

    def _status(self) -> CertificateStatus:
        """Repeat the test handshake of unchanged, valid files only every TRIAL_S, because it is expensive."""
        tls, (before, status) = self._tls, self._verified
        try:
            inputs = (hash(tuple(path.read_bytes() for path in (tls.ca, tls.cert, tls.key))), time.time() // TRIAL_S)
        except OSError:
            return tls.status()
        if inputs != before or status.problem or status.expires_at is None or status.expires_at < certificates.now():
            self._verified = inputs, tls.status()
        return self._verified[1]

    def _unnamed(self) -> str:
        try:
            certificate = certificates.read(self._section.cert)[0]
        except (OSError, CertificateError):
            return ""  # already reported by the TLS status
        return self._host if self._host and not certificates.names(certificate, self._host) else ""

    def _unserved(self) -> str:
        try:
            if self._host:
                certificates.key_for_postgres(self._section, os.geteuid(), self._client_ca)
        except SettingsError as error:
            return str(error)
        return ""

    def _run(self) -> None:
        while not self._stop.is_set():
            self.poll()
            self._stop.wait(LOOK_S)

    def _renew_if_due(self) -> str:
        """Renew the certificate if that is due. Return the reason for a failure, or an empty string."""
        try:
            old, ahead = certificates.read(self._section.cert)[0], self._clock_ahead
            if not is_due(old, certificates.now()):
                return ""
            if ahead > (old.not_valid_after_utc - old.not_valid_before_utc) / 2:  # a new one would soon be due again
                return f"this host's clock is {ahead.total_seconds():.0f} s ahead of the other members; correct it"
            if self._section.issuing_key.exists():
                # Dated by a clock that is ahead, it would replace one that the others accept with one that they refuse.
                renewed = certificates.renew(self._section, backdated=ahead)
            else:
                renewed = certificates.install(self._section, request_renewal(self._section, self._peers()))
            self._on_renewed(renewed.expires_at)
        except OSError as error:
            return f"{error.filename or self._section.cert}: {(error.strerror or str(error)).lower()}"
        except CertificateError as error:
            return str(error)
        return ""
