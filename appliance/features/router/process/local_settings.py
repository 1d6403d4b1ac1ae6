"""The operator's own PgBouncer settings. A mistake in them must not keep the router from following a failover."""

import re
import ssl
from contextlib import suppress
from pathlib import Path

from appliance.node.routing.sessions import STATEMENTS
from appliance.postgres.util.files import write_atomically

LOCAL = "local.ini"
_SETTING = re.compile(r"(\w+)\s*=[ -~\xa0-\U0010ffff]*")
_FILES = re.compile(r"(?m)^\w+_file *= *(.+)")
_MANAGED = re.compile(r"listen_(addr|port)|unix_socket_dir|auth_file|pool_mode|stats_period|conffile|pidfile|user")
_COUNT = re.compile(r" *(0|[1-9][0-9]{0,5})")
_WITHOUT_KEY = re.compile(r"(?i)auth_type *= *(any|trust|plain|cert)")


def parse(text: str) -> str:
    """Drop a [pgbouncer] header, at which PgBouncer would reset all settings. Raises ValueError."""
    lines = []
    for number, line in enumerate(map(str.strip, text.expandtabs(1).splitlines()), 1):
        if line[:1] in ";#" or line == "[pgbouncer]":
            continue
        if (found := _SETTING.fullmatch(line)) is None:
            raise ValueError(f"line {number} is not NAME = VALUE")
        if _MANAGED.fullmatch(found[1]):
            raise ValueError(f"line {number}: the router sets {found[1]} itself")
        if found[1] == STATEMENTS and not _COUNT.fullmatch(line.partition("=")[2]):  # a change restarts PgBouncer
            raise ValueError(f"line {number}: {STATEMENTS} must be a plain number")
        if _WITHOUT_KEY.fullmatch(line):
            raise ValueError(f"line {number}: with this auth_type, PgBouncer gets no SCRAM key to log in with")
        lines.append(f"{line}\n")
    return "".join(lines)


def settings_in(text: str) -> dict[str, str]:
    """Return the values that a parsed text gives."""
    return dict(re.findall(r"(?m)^(\w+) *= *(.*)", text))


def setting_in(text: str, name: str) -> str | None:
    return settings_in(text).get(name)


def _with_file_times(text: str, directory: Path) -> str:
    """Add a comment that changes with the named files, so that a renewed certificate is loaded."""
    files = (directory / name for name in _FILES.findall(text))
    return text + "".join(f"; {file.stat().st_ctime_ns}\n" for file in files)


def _check_certificate(text: str, directory: Path) -> None:
    """Before 1.25, PgBouncer goes on without TLS after an error, and reports success."""
    tls = dict(re.findall(r"(?m)^client_tls_(\w+) *= *(.*)", text))
    if tls.get("sslmode", "disable") != "disable":
        try:
            files = directory / tls.get("cert_file", ""), directory / tls.get("key_file", "")
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(*files, password="")
        except OSError as error:
            raise ValueError(f"client_tls_cert_file or client_tls_key_file is unusable: {error}") from None


class LocalSettings:
    def __init__(self, directory: Path) -> None:
        self._file, self._copy = directory.parent / LOCAL, directory / "accepted.ini"
        self.accepted = self._copy.read_text("utf-8") if self._copy.exists() else None
        self.rejected: str | None = None
        self.problem = ""

    def read(self) -> str:
        """Fall back to the settings that PgBouncer last accepted. Raises ValueError if there are none."""
        try:
            text, self.problem = parse(self._file.read_text("utf-8-sig")) if self._file.exists() else "", ""
            if (text := _with_file_times(text, self._copy.parent)) != self.accepted:
                _check_certificate(text, self._copy.parent)
        except (OSError, ValueError) as error:
            text, self.problem = "", f"{self._file}: {error}"
        if text and text == self.rejected:
            self.problem = f"{self._file}: PgBouncer rejects it; see its messages"
        if not self.problem:
            return text
        if self.accepted is None:
            raise ValueError(self.problem)
        return self.accepted

    def accept(self, text: str) -> None:
        if text != self.accepted:
            self.accepted = text
            with suppress(OSError):
                write_atomically(self._copy, text)
