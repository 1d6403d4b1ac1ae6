"""Check in the background that this member could be cloned, be rewound and vote, before a failover depends on it."""

import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from shutil import which

from appliance.ha.model.observation import Alert
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.ports import why_unreachable
from appliance.postgres.datadir.readiness import Readiness, check_readiness
from appliance.postgres.util.binaries import Binaries

_INTERVAL_S = 60.0
_SOON_S = 5.0
"""For the first check, and while there is a problem that an operator may be fixing."""
_TIME_SHARE = 0.01
"""A directory with very many files is read less often, so that the check takes at most this share of the time."""


class ReadinessWatch:
    """`observe` is called by the control loop only. A thread runs the checks, because they can take long."""

    def __init__(self, binaries: Binaries, data_dir: Path, pre_promote: str = "") -> None:
        self.binaries = binaries
        self._data_dir = data_dir
        self._pre_promote = pre_promote
        self._thread: threading.Thread | None = None
        self._due_s = boottime_s() + _SOON_S
        self._hook_problem = ""
        self._standbys: Mapping[str, str] = {}
        self._closed: Mapping[str, str] = {}
        self._closed_twice: Mapping[str, str] = {}
        """One failure may be a restart or a lost packet."""
        self.result = Readiness()

    def observe(self, now_s: float, standbys: Mapping[str, str], *, idle: bool) -> None:
        """`standbys`: on the primary, the addresses of the members that stream, by name.

        `idle`: PostgreSQL answers, and neither an election nor a job is in progress.
        """
        self._standbys = standbys
        if idle and now_s >= self._due_s and not (self._thread is not None and self._thread.is_alive()):
            self._thread = threading.Thread(target=self._check, name="readiness", daemon=True)
            self._thread.start()

    def _check(self) -> None:
        started_s = boottime_s()
        with suppress(OSError):  # The previous result stands until the next check.
            self.result = check_readiness(self.binaries, self._data_dir)
        took_s, hook = boottime_s() - started_s, self._pre_promote
        self._hook_problem = f"postgresql.pre_promote {hook} is not executable" if hook and not which(hook) else ""
        closed = {name: why for name, address in self._standbys.items() if (why := why_unreachable(address))}
        self._closed_twice, self._closed = {name: closed[name] for name in closed.keys() & self._closed.keys()}, closed
        interval_s = _SOON_S if closed or any(self.alerts) else _INTERVAL_S
        self._due_s = boottime_s() + max(interval_s, took_s / _TIME_SHARE)

    @property
    def unfit(self) -> str:
        """Why this member could not take over; empty if no reason is known."""
        return self.result.incomplete.rpartition("; ")[0] or self._hook_problem

    @property
    def alerts(self) -> Iterator[Alert]:
        result, standbys = self.result, self._standbys
        if result.incomplete:
            problem, _, remedy = result.incomplete.rpartition("; ")
            yield Alert("member.data_missing", problem, remedy, critical=True)
        if result.obstacle:
            problem, _, remedy = result.obstacle.rpartition("; ")
            yield Alert("member.copy_blocked", f"it could not be reinitialized or rewound: {problem}", remedy)
        if not result.has_waldump:
            message = "pg_waldump is missing, so it cannot vote in a primary election while it accepts no connections"
            yield Alert("member.tool_missing", message, f"install pg_waldump in {self.binaries.directory}")
        if self._hook_problem:
            message = f"it cannot be promoted: {self._hook_problem}"
            yield Alert("member.tool_missing", message, "install that program, or correct node.yml")
        for name, why in sorted(self._closed_twice.items()):
            if name in standbys:
                message = (
                    f"cannot connect to PostgreSQL on {name} at {standbys[name]} ({why}), as a failover would need"
                )
                hint = f"open that port between all members, and check postgresql.listen on {name}"
                yield Alert("member.port_closed", message, hint, subject=name)
