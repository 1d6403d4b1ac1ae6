"""A member of the standby site fetches the role passwords from the other site's primary."""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial

from appliance.features.link.client import Watcher
from appliance.features.link.messages import AskPasswords, LinkError, Passwords
from appliance.features.link.wire import OPEN_LIMIT_S
from appliance.node.features.service import IsCurrent, Job
from appliance.postgres.config.credentials import Credentials

_AGAIN_S = 2.0
_LIMIT_S = 120.0


class PasswordFetch:
    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._arrived = deque[tuple[str, Credentials]](maxlen=1)
        self._fetched_over = ""
        """Passwords that were never rotated have no time to compare, so each link is asked once."""
        self.problem = ""

    def take(self, watcher: Watcher) -> Credentials | None:
        """Return the passwords to keep, when they have arrived. They replace the own ones even if they are older."""
        if not self._arrived:
            return None
        self._fetched_over, credentials = self._arrived.pop()
        return credentials if self._fetched_over == watcher.link else None

    def discard(self) -> None:
        self._arrived.clear()
        self.problem = ""

    def plan(self, watcher: Watcher, own: Credentials | None, theirs_at: str | None) -> Iterator[Job]:
        if own is not None and own.rotated_at == theirs_at and self._fetched_over == watcher.link:
            self.problem = ""
        elif theirs_at is not None and watcher.card.primary:
            yield Job("passwords", partial(self._fetch, watcher), _LIMIT_S, watcher.link)

    def _fetch(self, watcher: Watcher, _: IsCurrent) -> float:
        try:
            with watcher.connect(watcher.card.primary) as connection:
                answer = connection.ask(AskPasswords(), Passwords, OPEN_LIMIT_S)
            self._arrived.append((watcher.link, Credentials.from_json(answer.credentials)))
            self.problem = ""
            self._wake()
        except (LinkError, ValueError) as error:
            self.problem = str(error)
        return _AGAIN_S
