"""Give up hung server logins, and close the connections to unused databases. Members and routers share this.

PgBouncer has one fixed timeout for each, and no value suits every case.
"""

from collections.abc import Sequence
from contextlib import suppress

from appliance.cluster.pg_syntax import quoted
from appliance.node.routing.console import Console, Row
from appliance.postgres.util.errors import PostgresError

POLL_S = 1.0
"""The limits below assume that `Upkeep.step` is called this often."""
HUNG_S = 2.0
HUNG_IN_EMPTY_POOL_S = 4.0
"""After a failed login, a pool without a server connection rejects new clients until the next login succeeds."""
SLOW_LOGINS_S = 600.0
UNUSED_S = 2.0
"""DROP DATABASE waits 5 s for other connections. Noticing the state and closing them takes up to 1.5 s more."""
_TIMEOUT = "server_connect_timeout"
_OWN_TIMEOUTS_S = (15.0, 5.0)
"""PgBouncer's default and that of `appliance config pgbouncer`. Any other value is the operator's."""
_CONNECTED = ("sv_active", "sv_idle", "sv_used", "sv_tested")

Login = tuple[str, str]
"""a server's `ptr` and `connect_time`"""


class Upkeep:
    def __init__(self, console: Console) -> None:
        self._logins = HungLogins(console)
        self._databases = UnusedDatabases(console)

    def step(self, now_s: float, pools: Sequence[Row], *, paused: bool) -> None:
        """Take the rows of SHOW POOLS. A failure here must not keep the caller from following a failover."""
        if paused:  # PgBouncer has closed its logins and idle connections
            pools = []
        with suppress(PostgresError):
            self._logins.step(now_s, pools)
        with suppress(PostgresError):
            self._databases.step(now_s, pools)


class HungLogins:
    """A pool has one login at a time, so a hung one stalls all its waiting clients.

    This shortens PgBouncer's timeout while such a login lasts. The next attempt has the full timeout. If that is slow
    too, the server is slow, and no login is shortened for a while. A reload also restores the timeout, and the next
    router or node process begins with one.
    """

    def __init__(self, console: Console) -> None:
        self._console = console
        self._since_s: dict[Login, float] = {}
        self._suspects: set[Login] = set()
        self._retries: set[Login] = set()
        self._full_timeout = ""
        """the setting's own value while it is shortened; otherwise empty"""
        self._limit_s = 0.0
        self._patient_until_s = 0.0

    def step(self, now_s: float, pools: Sequence[Row]) -> None:
        stalled = [pool for pool in pools if pool["sv_login"] != "0" and pool["cl_waiting"] != "0"]
        names = {(pool["database"], pool["user"]) for pool in stalled}
        servers = self._console.servers() if stalled else []
        pending = {
            (server["ptr"], server["connect_time"])
            for server in servers
            if server["state"] == "new" and (server["database"], server["user"]) in names
        }
        self._since_s = {login: self._since_s.get(login, now_s) for login in pending}
        lasting = {login for login, since_s in self._since_s.items() if now_s - since_s >= 0.9 * POLL_S}

        if self._suspects - pending:
            self._retries = pending - self._suspects
            self._restore()
        elif lasting & self._retries or (lasting and now_s < self._patient_until_s):
            self._patient_until_s = now_s + SLOW_LOGINS_S
            self._restore()
        elif lasting:
            has_empty_pool = any(all(pool[state] == "0" for state in _CONNECTED) for pool in stalled)
            self._shorten(lasting, HUNG_IN_EMPTY_POOL_S if has_empty_pool else HUNG_S)

    def _shorten(self, logins: set[Login], limit_s: float) -> None:
        if not self._full_timeout:
            running = self._console.settings()
            retries_in_time = float(running["server_login_retry"]) <= limit_s
            if float(running[_TIMEOUT]) not in _OWN_TIMEOUTS_S or not retries_in_time:
                return
            self._full_timeout = running[_TIMEOUT]
        self._suspects = logins
        self._limit_s = limit_s
        self._console.run(f"SET {_TIMEOUT} = {limit_s:g}")

    def _restore(self) -> None:
        # A reload may have brought another value meanwhile.
        if self._full_timeout and float(self._console.setting(_TIMEOUT)) == self._limit_s:
            self._console.run(f"SET {_TIMEOUT} = {self._full_timeout}")
        self._full_timeout = ""
        self._suspects = set()


class UnusedDatabases:
    """Idle server connections make DROP DATABASE, its renaming and its use as a template fail."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._unused: dict[str, tuple[frozenset[tuple[str, str]], float]] = {}
        """by database without clients: when each of its servers was last used, and since when that is unchanged"""

    def step(self, now_s: float, pools: Sequence[Row]) -> None:
        before, self._unused = self._unused, {}
        names = _without_clients(pools)
        if not names:
            return
        servers = self._console.servers()
        for name in names:
            # Clients that come and go between two polls show only in this time.
            uses = frozenset((each["ptr"], each["request_time"]) for each in servers if each["database"] == name)
            earlier_uses, since_s = before.get(name, (None, now_s))
            self._unused[name] = (uses, since_s if uses == earlier_uses else now_s)
        due = {name for name, (_, since_s) in self._unused.items() if now_s - since_s >= UNUSED_S}
        if due:
            self._close(due)

    def _close(self, names: set[str]) -> None:
        kept = {
            database["name"]
            for database in self._console.run("SHOW DATABASES")
            if database["force_user"] and database["min_pool_size"] != "0"  # PgBouncer would open them again
        }
        for name in names:
            del self._unused[name]
        # RECONNECT would abort the login for a client that has just arrived.
        if commands := [
            f"RECONNECT {quoted(name)}" for name in (names - kept) & _without_clients(self._console.pools())
        ]:
            self._console.run(*commands)


def _without_clients(pools: Sequence[Row]) -> set[str]:
    """Return the databases that have server connections, but no client of any role and no login."""
    in_use = {
        pool["database"] for pool in pools if any(pool[key] != "0" for key in ("cl_active", "cl_waiting", "sv_login"))
    }
    return {pool["database"] for pool in pools if any(pool[state] != "0" for state in _CONNECTED)} - in_use
