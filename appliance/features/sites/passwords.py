"""A member of the standby site fetches the role passwords from the other site's primary."""

import threading
from concurrent.futures import Future

from appliance.features.link.client import Watcher
from appliance.features.link.messages import AskPasswords, LinkError, Passwords
from appliance.features.link.wire import OPEN_LIMIT_S
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.config.credentials import Credentials

_AGAIN_S = 2.0


class PasswordFetch:
    """Used by the control loop only. Never blocks."""

    def __init__(self) -> None:
        self._running: Future[Credentials] | None = None
        self._fetched_over = ""
        """Passwords that were never rotated have no time to compare, so each link is asked once."""
        self._again_s = 0.0
        self.problem = ""

    def step(self, watcher: Watcher, own: Credentials | None, theirs_at: str | None) -> Credentials | None:
        """Return the passwords to keep, when they have arrived. They replace the own ones even if they are older."""
        if self._running is not None and self._running.done():
            done, self._running = self._running, None
            self.problem = str(done.exception() or "")
            if done.exception() is None:
                self._fetched_over = watcher.link
                return done.result()
        current = own is not None and own.rotated_at == theirs_at and self._fetched_over == watcher.link
        if current:
            self.problem = ""
        elif theirs_at is not None and watcher.card.primary and self._running is None and boottime_s() >= self._again_s:
            self._running, self._again_s = Future(), boottime_s() + _AGAIN_S
            threading.Thread(target=_fetch, args=(watcher, self._running), name="link passwords", daemon=True).start()
        return None


def _fetch(watcher: Watcher, result: Future[Credentials]) -> None:
    try:
        with watcher.connect(watcher.card.primary) as connection:
            answer: Passwords = connection.ask(AskPasswords(), Passwords, OPEN_LIMIT_S)
        result.set_result(Credentials.from_json(answer.credentials))
    except (LinkError, ValueError) as error:
        result.set_exception(error)
