"""Notice that PostgreSQL refuses a PgBouncer's logins. Only PgBouncer's log shows that."""

import os
import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from appliance.node.routing.console import Console

_LASTS_S = 30.0
_PERSISTS_S = 3.0
_TAIL_BYTES = 1 << 16
_REFUSAL = re.compile(
    r"(?m)^[^\[]*\[\d+\] WARNING (?:server login failed: (?P<error>.*)"
    r"|C-\S+ \S+ pooler error: (?P<cached>server login (?:has been failing|failed).*|pgbouncer cannot connect to server"
    r"|(?P<full>no more connections allowed.*)))"
)
_WRONG_NAME = re.compile(r'database ".*" (?:does not exist|is not currently accepting)|permission denied for database')
"""One client's mistake is no problem of the router. The log has no SQLSTATE."""


class Refusals:
    def __init__(self, console: Console, own_log: Path) -> None:
        self._console = console
        self._own_log = own_log
        self._read: tuple[Path, int] = (own_log, 0)
        """the log, and its size at the last check"""
        self.reason = ""
        self.persists = False
        """logins have failed for seconds, while no client is served or max_client_conn is reached"""
        self._first_s = 0.0
        self._until_s = 0.0
        self._servers: set[tuple[str, str]] = set()

    def observe(self, now_s: float, log: Path, old_logins: Collection[str], *, is_changing_server: bool) -> None:
        """Keep the last refusal until a later login succeeds, or for half a minute. Raises PostgresError.

        The roles in `old_logins` are known to lack a valid key.
        """
        expected = [f'password authentication failed for user "{role}"' for role in old_logins]
        found = [
            each
            for each in _REFUSAL.finditer(self._take(log))
            if not _WRONG_NAME.search(each[0]) and not any(text in each[0] for text in expected)
        ]
        if is_changing_server or (self.reason and (now_s > self._until_s or not self._logged_in() <= self._servers)):
            self.reason = ""
            self.persists = False
        if found and not is_changing_server:
            self._first_s = self._first_s if self.reason else now_s
            errors = [each["error"] for each in found if each["error"]]
            self.reason = errors[-1] if errors else self.reason or found[-1]["cached"]
            self._until_s = now_s + _LASTS_S
            self._servers = self._logged_in()
            concerns_port = not self._servers or any(each["full"] for each in found)
            self.persists = concerns_port and now_s - self._first_s >= _PERSISTS_S

    def _logged_in(self) -> set[tuple[str, str]]:
        return {(row["ptr"], row["connect_time"]) for row in self._console.servers() if row["state"] != "new"}

    def _take(self, log: Path) -> str:
        """Return the new lines, and empty the router's own file. PgBouncer also writes them to its standard error.

        A file that cannot be read or emptied must not keep the router from following a failover.
        """
        with suppress(OSError):
            size = log.stat().st_size
            known, start = self._read
            self._read = (log, size)
            if known != log or size == start:
                return ""
            with log.open("rb") as file:
                file.seek(max(start if start < size else 0, size - _TAIL_BYTES))
                text = file.read(_TAIL_BYTES).decode(errors="replace")
            if log == self._own_log:
                os.truncate(log, 0)
                self._read = (log, 0)
            return text
        return ""
