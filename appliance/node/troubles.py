"""What will stand in PostgreSQL's way one day, though it runs: looked for now and then, and told while nobody needs it.

A reload that it refuses, a role that nobody can use any more: all connections that stand go on, and the next failover
would find out.
"""

from contextlib import suppress
from pathlib import Path

from appliance.ha.seen import Drift, InstanceSeen
from appliance.ha.standby import SILENT_LIMIT_S
from appliance.postgres.credentials import Credentials
from appliance.postgres.drift import drift
from appliance.postgres.errors import PostgresError
from appliance.postgres.last_words import last_complaint
from appliance.postgres.monitor import Monitor

LOOK_AGAIN_S = 10.0


class Troubles:
    """Used by the control loop only. Costs some milliseconds every LOOK_AGAIN_S."""

    def __init__(self, monitor: Monitor, log_file: Path) -> None:
        self._monitor = monitor
        self._log_file = log_file
        self._looked: tuple[float, object] = (-LOOK_AGAIN_S, None)
        self.words = ""
        """empty: nothing is known"""
        self.wrong_roles: tuple[str, ...] = ()
        """of the appliance's, on a primary: those that no standby could connect as"""
        self.drift: tuple[Drift, ...] = ()
        """as found last"""

    def look(self, seen: InstanceSeen | None, credentials: Credentials | None, now_s: float) -> None:
        if seen is None:
            self.words, self.wrong_roles = self._monitor.refusal, ()
            return
        looked_s, of = self._looked
        stands = (seen.in_recovery, seen.timeline, seen.upstream, seen.streaming, credentials)
        if stands == of and now_s - looked_s < LOOK_AGAIN_S:
            self.wrong_roles = ()  # told once: they are mended by then, or that is refused
            return
        self._looked = (now_s, stands)
        try:
            self.words = self._monitor.wrong_line() or self._why_silent(seen) or self._without_database()
            has_roles = not seen.in_recovery and credentials is not None
            self.wrong_roles = self._monitor.wrong_roles(credentials) if has_roles and credentials else ()
        except PostgresError:  # it has just ended, say; asked no sooner for that, as each question may cost its limit
            self.words, self.wrong_roles = "", ()
            return
        if stands == of:  # else a failover may be under way, and this can wait
            with suppress(PostgresError):
                self.drift = drift(self._monitor)

    def _without_database(self) -> str:
        if self._monitor.go_home():
            return ""
        return "there is no database postgres: nobody can be rewound or cloned; create it"

    def _why_silent(self, seen: InstanceSeen) -> str:
        waits = seen.in_recovery and seen.upstream and not seen.streaming and seen.silent_s >= SILENT_LIMIT_S
        return last_complaint(self._log_file) if waits and not seen.restoring else ""
