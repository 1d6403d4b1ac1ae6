"""Count PostgreSQL's failed starts, so that they are retried with a delay and reported with their cause.

The count is kept in memory only. Losing it costs one start without a delay.
"""

from pathlib import Path

from appliance.guard.client import GuardStatus
from appliance.ha.model.observation import FailedStart
from appliance.postgres.util.log_errors import last_words

_DID_NOT_START = 1
"""The exit code of a postmaster that failed to start. One that was killed or shut down has another."""


class StartWatch:
    def __init__(self, log_file: Path, data_dir: Path | None = None) -> None:
        self._data_dir = data_dir
        self._log_file = log_file
        self._pid = 0
        self._ended_s = 0.0
        self._in_a_row = 0
        self._error = ""

    def look(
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
        elif ended is not None and ended.pid != self._pid and ended.code == _DID_NOT_START:
            self._failed(last_words(self._log_file, log_begin, self._data_dir), now_s)
        self._pid = ended.pid if ended is not None else self._pid
        return FailedStart(now_s - self._ended_s, self._in_a_row, self._error) if self._in_a_row else None

    def _failed(self, error: str, now_s: float) -> None:
        self._in_a_row += 1
        self._ended_s, self._error = now_s, error
