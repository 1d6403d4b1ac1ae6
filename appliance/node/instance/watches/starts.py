"""Count PostgreSQL's failed starts, so that they are retried with a delay and reported with their cause.

The count is kept in memory only. Losing it costs one start without a delay.
"""

from pathlib import Path

from appliance.guard.client import GuardStatus
from appliance.ha.model.observation import FailedStart
from appliance.postgres.log.errors import ending

_FAILED = 1
"""The exit code of a postmaster that failed to start, or whose child crashed. A kill or a shutdown gives another."""
_UNEXPLAINED_FAILURES = 6
"""By then, the repair of the configuration and the last working settings have been tried."""


class StartWatch:
    def __init__(self, log_file: Path, data_dir: Path | None = None) -> None:
        self._data_dir = data_dir
        self._log_file = log_file
        self._pid = 0
        self._ended_s = 0.0
        self._in_a_row = 0
        self._error = ""
        self._record_lsn = 0
        self._in_recovery = False
        self._ran = self._crashed = False

    def poll(
        self, guard: GuardStatus | None, *, answered: bool, now_s: float, refused: str = "", log_begin: int = 0
    ) -> FailedStart | None:
        """Return the last start if it failed and PostgreSQL has not responded since.

        `refused` is why no postmaster was launched. `log_begin` is the size of the log before the start.
        """
        ended = guard.last_exit if guard is not None else None
        if answered:
            self._in_a_row = 0
        elif refused:
            self._failed(refused, now_s)
        elif ended is not None and ended.pid != self._pid and ended.code == _FAILED:
            logged = ending(self._log_file, log_begin, self._data_dir, ended.pid)
            # A new node process has not seen the server respond. A failed start ends with the startup process.
            crashed = self._ran or (bool(logged.crash) and not logged.crash.startswith("startup process"))
            error = logged.crash if crashed and not logged.record_lsn else logged.words
            self._failed(error, now_s, crashed=crashed)
            self._record_lsn = logged.record_lsn
            is_unexplained = logged.in_recovery is None and self._in_a_row >= _UNEXPLAINED_FAILURES
            self._in_recovery = logged.in_recovery or is_unexplained
        self._ran = answered or (self._ran and (ended is None or ended.pid == self._pid))
        self._pid = ended.pid if ended is not None else self._pid
        if not self._in_a_row:
            return None
        return FailedStart(
            seconds=now_s - self._ended_s,
            in_a_row=self._in_a_row,
            error=self._error,
            crashed=self._crashed,
            record_lsn=self._record_lsn,
            in_recovery=self._in_recovery,
        )

    def _failed(self, error: str, now_s: float, *, crashed: bool = False) -> None:
        self._record_lsn = 0
        self._in_recovery = False
        self._in_a_row += 1
        self._ended_s, self._error, self._crashed = now_s, error, crashed
