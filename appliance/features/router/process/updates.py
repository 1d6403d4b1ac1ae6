"""Watch whether the router's PgBouncers lack an update, for `doctor`."""

import time
from threading import Thread

from appliance.node.routing.pgbouncer_updates import Update, is_patched, update_for

_INTERVAL_S = 10.0


class UpdateWatch:
    """Checks on a thread, because the package manager must not delay a pause or a redirection."""

    def __init__(self) -> None:
        self.update = Update.UNKNOWN
        self.is_patched = False
        self._checked: tuple[int, ...] = ()
        self._due_s = 0.0
        self._thread = Thread()

    def step(self, pids: tuple[int, ...]) -> None:
        is_due = pids != self._checked or time.monotonic() >= self._due_s
        if is_due and all(pids) and not self._thread.is_alive():
            self._checked = pids
            self._due_s = time.monotonic() + _INTERVAL_S
            self._thread = Thread(target=self._check, args=(pids,), daemon=True)
            self._thread.start()

    def _check(self, pids: tuple[int, ...]) -> None:
        self.update = min(map(update_for, pids), key=list(Update).index)
        self.is_patched = all(map(is_patched, pids))
