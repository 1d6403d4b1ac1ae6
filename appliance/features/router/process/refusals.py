"""Notice that PostgreSQL refuses a PgBouncer's logins. Only PgBouncer's log shows that."""

import re
from contextlib import suppress
from pathlib import Path

from appliance.node.routing.console import Console

_LASTS_S = 30.0
_TAIL_BYTES = 1 << 16
_REFUSAL = re.compile(
    r"(?m)^[^\[]*\[\d+\] WARNING (?:server login failed: (?P<error>.*)"
    r"|C-\S+ \S+ pooler error: (?P<cached>server login has been failing.*|pgbouncer cannot connect to server))"
)
_WRONG_NAME = re.compile(r'database ".*" does not exist')
"""One client's mistake is no problem of the router. The log has no SQLSTATE."""


class Refusals:
    def __init__(self, console: Console, log: Path) -> None:
        self._console = console
        self._log = log
        self.reason = ""
        self._until_s = 0.0
        self._servers: set[tuple[str, str]] = set()

    def observe(self, now_s: float, *, is_changing_server: bool) -> None:
        """Keep the last refusal until a later login succeeds, or for half a minute. Raises PostgresError."""
        found = [each for each in _REFUSAL.finditer(self._take_log()) if not _WRONG_NAME.search(each[0])]
        if is_changing_server:
            self.reason = ""
        elif found:
            errors = [each["error"] for each in found if each["error"]]
            self.reason = errors[-1] if errors else self.reason or found[-1]["cached"]
            self._until_s = now_s + _LASTS_S
            self._servers = self._logged_in()
        elif self.reason and (now_s > self._until_s or not self._logged_in() <= self._servers):
            self.reason = ""

    def _logged_in(self) -> set[tuple[str, str]]:
        return {(row["ptr"], row["connect_time"]) for row in self._console.servers() if row["state"] != "new"}

    def _take_log(self) -> str:
        """Empty the file. PgBouncer also writes each line to its standard error.

        A file that cannot be read or emptied must not keep the router from following a failover.
        """
        with suppress(OSError):
            if size := self._log.stat().st_size:
                with self._log.open("r+b") as file:
                    file.seek(max(0, size - _TAIL_BYTES))
                    text = file.read(_TAIL_BYTES).decode(errors="replace")
                    file.truncate(0)
                return text
        return ""
