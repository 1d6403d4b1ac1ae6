"""TLS for the API's TCP connections. The certificate files can be replaced without a restart."""

import ssl
from contextlib import suppress
from pathlib import Path


class Encryption:
    def __init__(self, cert: Path, key: Path, ca: Path, *, asks_clients: bool = True) -> None:
        """Load the files, or raise OSError. Client certificates are optional and are verified against `ca`."""
        self._verify_mode = ssl.CERT_OPTIONAL if asks_clients else ssl.CERT_NONE
        self._files = cert, key, ca
        self._loaded = self._found()
        self.context = self._newest = self._load()
        self.context.sni_callback = self._choose

    def renew(self) -> None:
        """Load changed files for new connections. If certificate and key do not match, keep the previous pair."""
        with suppress(OSError):
            if (found := self._found()) != self._loaded:
                self._newest, self._loaded = self._load(), found

    def _choose(self, connection: ssl.SSLObject | ssl.SSLSocket, _name: str | None, _context: object) -> None:
        """Switch to the newest context. Contexts are never reloaded, because a failed load loses the certificate."""
        connection.context = self._newest

    def _load(self) -> ssl.SSLContext:
        cert, key, ca = self._files
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(cert, key, password="")  # otherwise OpenSSL would ask for one on the terminal
        context.load_verify_locations(ca)
        context.verify_mode = self._verify_mode
        # A session ticket would stay valid after the client's CA is no longer trusted.
        context.num_tickets = 0
        context.options |= ssl.OP_NO_TICKET
        return context

    def _found(self) -> tuple[int, ...]:
        """Use ctime, like the reload of PostgreSQL: a new file can have the mtime of the old one."""
        return tuple(path.stat().st_ctime_ns for path in self._files)
