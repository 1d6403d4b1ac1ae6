"""Check periodically for latent faults of a running PostgreSQL, and report them before a failover depends on them.

Examples are a rejected reload and a role that can no longer log in. Existing connections hide both.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from appliance.cluster.spelling import truth
from appliance.ha.agent.upstream import SILENT_LIMIT_S
from appliance.ha.model.observation import Alert, Drift, InstanceSeen
from appliance.postgres.client.drift import drift
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.include import MAIN_FILE
from appliance.postgres.config.repair import DISABLED
from appliance.postgres.log.errors import last_complaint
from appliance.postgres.util.errors import PostgresError

LOOK_AGAIN_S = 10.0
_NO_CONNECTIONS = "SELECT FROM pg_database WHERE datname = 'postgres' AND (datconnlimit = 0 OR NOT datallowconn)"

_WRONG_HBA_LINE = "SELECT error FROM pg_hba_file_rules WHERE error NOT LIKE '%cannot match%' LIMIT 1"
"""A line that merely cannot match, such as hostssl without TLS, does not keep the file from loading."""


class LatentFaults:
    """Used by the control loop only. Costs some milliseconds every LOOK_AGAIN_S."""

    def __init__(self, monitor: Monitor, log_file: Path, data_dir: Path | None = None) -> None:
        self._data_dir = data_dir
        self._monitor = monitor
        self._log_file = log_file
        self._looked: tuple[float, object] = (-LOOK_AGAIN_S, None)
        self.words = ""
        """A description of the fault; empty if none is known."""
        self.wrong_roles: tuple[str, ...] = ()
        """On a primary: the appliance's roles that cannot log in or lack a privilege."""
        self.drift: tuple[Drift, ...] = ()
        """The drift found by the last check."""
        self.wrong_line = ""
        """A line in PostgreSQL's files that keeps every reload from taking effect."""
        self.alerts: tuple[Alert, ...] = ()

    def poll(
        self, seen: InstanceSeen | None, credentials: Credentials | None, now_s: float, repaired: Collection[Path] = ()
    ) -> None:
        """`repaired`: files in which this node process has disabled a line."""
        if seen is None:
            self.words, self.wrong_roles = self._monitor.refusal, ()
            return
        looked_s, of = self._looked
        stands = (seen.in_recovery, seen.timeline, seen.upstream, seen.streaming, credentials)
        if stands == of and now_s - looked_s < LOOK_AGAIN_S:
            self.wrong_roles = ()  # reported once: by now the repair has succeeded or been refused
            return
        self._looked = (now_s, stands)
        try:
            self.wrong_line = self._monitor.wrong_line() or self._wrong_hba_line()
            self.words = self.wrong_line or self._why_silent(seen) or self._without_database()
            has_roles = not seen.in_recovery and credentials is not None
            self.wrong_roles = self._monitor.wrong_roles(credentials) if has_roles and credentials else ()
        except PostgresError:  # it may have just stopped; do not retry sooner, as each query may time out
            self.words, self.wrong_roles = "", ()
            return
        if stands == of:  # otherwise a failover may be in progress, and this can wait
            with suppress(PostgresError):
                self.drift = drift(self._monitor)
        if stands == of or repaired:
            with suppress(PostgresError):
                self.alerts = (*self._disabled_lines(repaired), *self._read_only())

    def _wrong_hba_line(self) -> str:
        rows = self._monitor.execute(_WRONG_HBA_LINE, limit_s=ASIDE_LIMIT_S)
        return "".join(f"pg_hba does not load, so a restart or promotion would fail: {error}" for (error,) in rows)

    def _read_only(self) -> Iterator[Alert]:
        """Report it without reverting it: an operator may have stopped writes on purpose."""
        for line in self.drift:
            if line.name == "default_transaction_read_only" and line.effective and truth(line.value) is not False:
                message = f"{line.name} is on in {line.file}, so as the primary it refuses writes"
                yield Alert("config.read_only", message, "remove that setting and reload, unless it is intended")

    def _disabled_lines(self, repaired: Collection[Path]) -> tuple[Alert, ...]:
        names = (MAIN_FILE, AUTO_CONF)
        files = (*names, *sorted(str(file) for file in repaired if file.name not in names))
        found = ((file, name) for file in files for name in self._monitor.names_after(DISABLED, file))
        message = 'the line "{}" in {} was commented out, because PostgreSQL could not start or reload with it'
        hint = f"correct or delete the line that starts with {DISABLED.strip()!r}"
        return tuple(Alert("config.line_disabled", message.format(name, file), hint) for file, name in found)

    def _without_database(self) -> str:
        if not self._monitor.go_home():
            return "database postgres does not exist, so no member can be rewound or reinitialized; create it"
        if self._monitor.execute(_NO_CONNECTIONS, limit_s=ASIDE_LIMIT_S):
            return "database postgres accepts no connections, so no member can be rewound or reinitialized; allow them"
        return ""

    def _why_silent(self, seen: InstanceSeen) -> str:
        waits = seen.in_recovery and seen.upstream and not seen.streaming and seen.silent_s >= SILENT_LIMIT_S
        return last_complaint(self._log_file, self._data_dir) if waits and not seen.restoring else ""
