"""Follow the walsenders of a server that is shutting down.

The shutdown checkpoint begins only when every walsender has emptied its buffer, and every logical one has exited.
"""

from appliance.ha.model.activity import Session
from appliance.postgres.config.credentials import REPLICATION_ROLE
from appliance.postgres.util.process_io import ProcessIo, process_io, waits_to_send
from appliance.postgres.util.process_titles import session_name

_PAGE_BYTES = 8192
_STUCK_S = 1.0
_MEMBER_STUCK_S = 3.0
"""A member gets longer, because it may be the next primary, and cannot connect again."""


class ShutdownSenders:
    """The walsenders of one shutdown."""

    def __init__(self) -> None:
        self._last: dict[int, tuple[ProcessIo, float]] = {}
        """By pid: the sample that last showed progress, and its time."""
        self.stuck: tuple[Session, ...] = ()
        self.sent_all = False

    def observe(self, titles: dict[int, str], now_s: float) -> None:
        stuck = []
        self.sent_all = False
        for pid, title in titles.items():
            if (found := process_io(pid)) is None:
                continue
            if pid not in self._last or found.read_bytes - self._last[pid][0].read_bytes >= _PAGE_BYTES:
                self._last[pid] = (found, now_s)
                continue
            name = session_name(title)
            serves_member = name.startswith(f"walsender {REPLICATION_ROLE} ")
            if not waits_to_send(pid):
                self.sent_all |= serves_member and found.state == "S"
            elif now_s - self._last[pid][1] >= (_MEMBER_STUCK_S if serves_member else _STUCK_S):
                stuck.append(Session(pid, name))
        self.stuck = tuple(stuck)
