"""Serve the operator's own certificate to clients, once every member can verify it (docs/decisions/0084).

PostgreSQL, PgBouncer and HTTPS read a copy, which is replaced only by a pair that has passed the checks. Without a
valid one it holds the node's certificate, so that replication never depends on the operator's.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from functools import lru_cache
from pathlib import Path

from appliance.cluster.addresses import split_address
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection, server_files
from appliance.ha.model.reports import ServerCertificateSeen
from appliance.node.runtime.clock import boottime_s
from appliance.node.tls import certificates as files
from appliance.node.tls.libpq_login import why_login_fails
from appliance.node.tls.server_pair import (
    NotCheckedError,
    ServerPair,
    digest_of,
    read_cas,
    read_pair,
    signer_of,
    why_rejected,
)
from appliance.postgres.config.ssl import file_version
from appliance.postgres.util.binaries import Binaries, find_for
from appliance.postgres.util.files import read_text, write_if_changed
from appliance.status.snapshot import NodeSnapshot
from raft.certificates import CertificateError, words

POLL_S = 1.0
RECHECK_S = 60.0
"""Unchanged files are checked again after this time, because a CA also expires."""
FIRST_CHECK_S = 5.0
"""The node starts after this time, even if the configured files are on a file system that hangs."""
_FIRST_REPORTS_S = 60.0
"""After a start, a member without a report is awaited for this long, and then counts as offline."""
_WARNING = timedelta(days=14)
_WARNING_SHARE = 0.2
"""of the lifetime, for a short-lived certificate"""


class ServerCertificate:
    """Runs in its own thread. The control loop sets `snapshot` and reads `seen`."""

    def __init__(
        self, config: NodeConfig, tls: TlsSection, pooler_problem: Callable[[], str], on_loaded: Callable[[str], None]
    ) -> None:
        self._config = config
        self._tls = tls
        self._files = server_files(tls, config.state_dir)
        self._last_cas = self._files.ca.with_name("server-ca.crt")
        self._pooler_problem = pooler_problem
        self._on_loaded = on_loaded
        self._started_s = boottime_s()
        self._inputs: object = None
        self._served: ServerPair | None = None
        """the operator's certificate, if the copy holds it"""
        self._stop = threading.Event()
        self._checked_once = threading.Event()
        self.snapshot: NodeSnapshot | None = None
        self.seen: ServerCertificateSeen | None = None

    def start(self) -> None:
        """Write the files before any server needs them, and then follow their sources."""
        with suppress(OSError, CertificateError):  # the first step reports it
            self._write_missing_files()
        self.seen = ServerCertificateSeen(notice="its files are still being checked")
        threading.Thread(target=self._run, name="server certificate", daemon=True).start()
        self._checked_once.wait(FIRST_CHECK_S)

    def _write_missing_files(self) -> None:
        """Let the servers start with the node's own files, whatever becomes of the check."""
        self._files.ca.parent.mkdir(mode=0o700, exist_ok=True)
        for path in (self._files.ca, self._files.linked_ca):
            if path is not None and not path.exists():
                write_if_changed(path, read_cas(self._tls.ca))
        if not self._files.cert.exists():
            write_if_changed(self._files.cert, read_pair(self._tls.cert, self._tls.key).pem)

    def stop(self) -> None:
        self._stop.set()

    def _run(self) -> None:
        self.step()
        self._checked_once.set()
        while not self._stop.wait(POLL_S):
            self.step()

    def step(self) -> None:
        try:
            self._refresh_if_changed()
        except Exception as error:  # noqa: BLE001  no defect of a check may stop the node; the files stay as they are
            self.seen = ServerCertificateSeen(problem=_reason(error))

    def _refresh_if_changed(self) -> None:
        tls, snapshot, now = self._tls, self.snapshot, files.now()
        sources = (tls.ca, tls.cert, tls.key, tls.server_ca, tls.server_cert, tls.server_key, self._files.cert)
        inputs = (
            [file_version(path) for path in sources if path],
            boottime_s() // RECHECK_S,
            self._served is not None and self._served.not_after < now,
            snapshot and list(self._peers(snapshot)),
            self._linked_cas(),
            self._pooler_problem(),
        )
        if inputs != self._inputs:
            self.seen = self._refresh()
            self._inputs = inputs

    def _refresh(self) -> ServerCertificateSeen:
        self._files.ca.parent.mkdir(mode=0o700, exist_ok=True)
        cas, ca_problem = self._write_cas()
        served = self._valid_copy(cas)
        offered, problem = self._offered(cas)
        waiting = ""
        if offered is not None and offered != served:
            waiting = self._why_wait(cas, offered, served)
            served = served if waiting else offered
        pair = served or read_pair(self._tls.cert, self._tls.key)
        if write_if_changed(self._files.cert, pair.pem) and served is not None:
            self._on_loaded(served.not_after.isoformat())
        self._served = served
        if served is not None and (fault := self._login_fault(served, cas)):
            kept = "the certificate in use is kept, because other clients may rely on it"
            problem = f"{problem}; {kept}" if fault in problem else f"{kept}, but it {fault}; {problem}".rstrip("; ")
        elif problem:
            problem += f"; clients see the {'previous' if served else 'node'} certificate"
        pooler = self._pooler_problem()
        return ServerCertificateSeen(
            cas=digest_of(cas) if cas and not pooler else "",
            expires_at=served.not_after.isoformat() if served else "",
            problem=ca_problem or problem or ("" if waiting else _expiry_warning(served)),
            notice=pooler or waiting or "; ".join(self._unlisted_hosts(served, cas)),
        )

    def _write_cas(self) -> tuple[str, str]:
        """Return the operator's CAs, which are the last readable ones if there is a problem, and that problem."""
        assert self._tls.server_ca is not None
        assert self._files.linked_ca is not None
        problem = ""
        try:
            write_if_changed(self._last_cas, read_cas(self._tls.server_ca))
        except (OSError, CertificateError) as error:
            problem = f"tls.server_ca: {_reason(error)}"
        cas = read_text(self._last_cas) or ""
        trusted = read_cas(self._tls.ca) + cas
        write_if_changed(self._files.ca, trusted)
        # Before the log is replayed the links are unknown, but their connections go on.
        if self.snapshot is not None or not self._files.linked_ca.exists():
            write_if_changed(self._files.linked_ca, trusted + "".join(map(files.readable_cas, self._linked_cas())))
        return cas, problem

    def _linked_cas(self) -> list[str]:
        links = self.snapshot.state.links.values() if self.snapshot is not None else ()
        return sorted(link.card.authorities.pem for link in links if link.card and link.kind != "arbiter")

    def _valid_copy(self, cas: str) -> ServerPair | None:
        """Keep a copy that only libpq's logins fail with. Clients without channel binding may be using it."""
        if self._tls.server_cert is None:
            return None
        try:
            pair = read_pair(self._files.cert, self._files.key)
        except (OSError, CertificateError):
            return None
        try:
            return None if _why_invalid(self._config, self._tls, pair, cas) else pair
        except Exception:  # noqa: BLE001  clients depend on the copy, so only a failed check or its expiry removes it
            is_own = pair == read_pair(self._tls.cert, self._tls.key)
            return None if is_own or pair.not_after < files.now() else pair

    def _login_fault(self, served: ServerPair, cas: str) -> str:
        try:
            return _why_no_login(self._config, served, cas)
        except Exception:  # noqa: BLE001  the check of the configured files reports it
            return ""

    def _offered(self, cas: str) -> tuple[ServerPair | None, str]:
        try:
            return checked_pair(self._config, self._tls, cas), ""
        except Exception as error:  # noqa: BLE001  the copy must still be kept valid
            return None, f"tls.server_cert: {_reason(error)}"

    def _peers(self, snapshot: NodeSnapshot) -> Iterator[tuple[str, str | None]]:
        """Yield each other member that connects to PostgreSQL, with the CAs that it trusts; None: unknown."""
        is_early = boottime_s() - self._started_s < _FIRST_REPORTS_S
        for name, member in sorted(snapshot.state.members.items()):
            if name == self._config.name or member.role is NodeRole.WITNESS or member.maintenance is not None:
                continue
            if (seen := snapshot.reports.get(name)) is not None:
                yield name, seen.report.server_certificate.cas if seen.report.server_certificate else ""
            elif is_early:
                yield name, None

    def _why_wait(self, cas: str, offered: ServerPair, served: ServerPair | None) -> str:
        snapshot, digest, is_first = self.snapshot, digest_of(cas), served is None
        if snapshot is None or self._config.name not in snapshot.state.members:
            return "it is used once the other members have reported"
        # A renewal must not wait for a member that may be offline.
        late = [name for name, theirs in self._peers(snapshot) if theirs != digest and (is_first or theirs is not None)]
        # A new CA often has the name of the old one, so compare the CAs themselves.
        if late and (served is None or signer_of(offered, cas) != signer_of(served, cas)):
            return f"it is used once {', '.join(late)} can verify it, with the same tls.server_ca"
        return self._pooler_problem() if is_first else ""

    def _unlisted_hosts(self, served: ServerPair | None, cas: str) -> Iterator[str]:
        for host, clients in files.served_hosts(self._config).items() if served else ():
            if served is not None and why_rejected(served, cas, host):
                yield f"tls.server_cert does not list {host}, to which {clients} connect"


def required_host(config: NodeConfig) -> str:
    """Return the name that standbys and poolers verify; empty on a witness."""
    return split_address(config.postgres_address)[0] if config.postgres_address else ""


def checked_pair(config: NodeConfig, tls: TlsSection, cas: str) -> ServerPair | None:
    """Return the configured pair, if there is one. Raise CertificateError if members would reject it.

    Any other exception means that it could not be read or checked.
    """
    if tls.server_cert is None or tls.server_key is None:
        return None
    pair = read_pair(tls.server_cert, tls.server_key)
    if why := _why_invalid(config, tls, pair, cas) or _why_no_login(config, pair, cas):
        raise CertificateError(f"{tls.server_cert} {why}")
    return pair


def _why_invalid(config: NodeConfig, tls: TlsSection, pair: ServerPair, cas: str) -> str:
    """Return why no client can verify it. The copy and its source get this one check."""
    host = required_host(config)
    if pair.not_after < files.now():
        return f"expired on {words(pair.not_after)}"
    if why := why_rejected(pair, cas, ""):
        return f"does not verify with {tls.server_ca}, which needs its root CA: {why}"
    if why_rejected(pair, cas, host):
        remedy = "reissue it, or set postgresql.advertise to one of its names"
        return f"does not list {host}, to which standbys connect; {remedy}"
    return ""


def _why_no_login(config: NodeConfig, pair: ServerPair, cas: str) -> str:
    """Ask libpq, which needs more than a TLS handshake for the logins of standbys."""
    host = required_host(config)
    if not host:  # a witness
        return ""
    section = config.postgresql
    if why := _why_libpq_fails(find_for(section.data_dir, section.bin_dir, section.bin_dirs), pair, cas, host):
        remedy = "; have it signed by a CA with an RSA or ECDSA key" if files.lacks_digest(pair.pem) else ""
        return f"would make the password logins of libpq fail, those of standbys too: {why}{remedy}"
    return ""


_why_libpq_fails: Callable[[Binaries, ServerPair, str, str], str] = lru_cache(maxsize=4)(why_login_fails)
"""Each call starts a process. The dates, which alone change the result with time, are checked before it."""


def _expiry_warning(pair: ServerPair | None) -> str:
    if pair is None or pair.not_after - files.now() > min(
        _WARNING, (pair.not_after - pair.not_before) * _WARNING_SHARE
    ):
        return ""
    return f"tls.server_cert expires on {words(pair.not_after)}"


def _reason(error: Exception) -> str:
    if isinstance(error, CertificateError):
        return str(error)
    if isinstance(error, OSError) and error.filename:
        return f"{error.filename}: {(error.strerror or '').lower()}"
    kind = "" if isinstance(error, NotCheckedError) else f"{type(error).__name__}: "
    return f"it could not be checked: {kind}{error}"


def file_problems(config: NodeConfig, tls: TlsSection, can_read: Callable[[Path], bool]) -> Iterator[str]:
    """Check the configured files for `appliance node --check`."""
    paths = {"server_ca": tls.server_ca, "server_cert": tls.server_cert, "server_key": tls.server_key}
    for name, path in paths.items():
        if path is not None and not can_read(path):
            yield f"tls.{name}: the node's user cannot read {path}; grant access to it and its parent directories"
    try:
        if tls.server_ca is not None:
            checked_pair(config, tls, read_cas(tls.server_ca))
    except Exception as error:  # noqa: BLE001  the node also only reports it
        yield f"tls: {_reason(error)}"
