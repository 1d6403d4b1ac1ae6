"""While the link is down, ask the other site's PostgreSQL servers whether one of them is a primary (R25)."""

import math
import threading
from collections.abc import Sequence

from appliance.features.standby import hosts
from appliance.features.standby.login import Login
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.util.errors import PostgresError

_EVERY_S = 3.0
_VALID_S = 10.0


class PrimaryProbe:
    """`step` is for the control loop, and never waits."""

    def __init__(self) -> None:
        self._thread = threading.Thread()
        self._found = ("", -math.inf)

    @property
    def address(self) -> str:
        """The primary that the last recent probe has reached, or an empty string."""
        address, at_s = self._found
        return address if boottime_s() - at_s <= _VALID_S else ""

    def step(self, login: Login, addresses: Sequence[str], system_identifier: str) -> None:
        def run() -> None:
            try:
                server = hosts.choose(login, addresses, system_identifier)
                self._found = server.address if server.writable else "", boottime_s()
            except (PostgresError, OSError):
                self._found = "", boottime_s()

        if addresses and not self._thread.is_alive() and boottime_s() - self._found[1] >= _EVERY_S:
            self._thread = threading.Thread(target=run, name="site probe", daemon=True)
            self._thread.start()
