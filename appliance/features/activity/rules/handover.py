"""Keep the primary's findings through a restart or a change of primary, until the server has been checked again.

Every member remembers the findings whose cause is in the data. A lock queue or an old session ends with its server.
"""

import math
from collections.abc import Collection, Iterable, Mapping

from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert

SEQUENCE_CODES = frozenset({"sequence.near_limit", "sequence.exhausted"})
LASTING_CODES = SEQUENCE_CODES | {"subscription.failing", "transaction.prepared", "transactions.failing"}
_KEPT_S = 600.0
"""After this time without a primary that checks, a finding is too old to be shown as current."""


class Handover:
    def __init__(self) -> None:
        self._known: tuple[Alert, ...] | None = None
        """None until this process has learned them"""
        self._known_s = -math.inf
        self._server: object = None
        """the primary, if it is this member's, for which `pending` was taken over"""
        self.pending: tuple[Alert, ...] = ()
        """those that this primary has taken over and not yet confirmed or dropped"""

    def remembered(self, now_s: float) -> tuple[Alert, ...]:
        return self._known if self._known and now_s - self._known_s < _KEPT_S else ()

    def follow(self, primary: Load | None, others: Mapping[str, Load], now_s: float) -> None:
        """Learn from the other members' reports. `primary` is None if it is this member, or reports nothing."""
        if primary is not None:
            # A new primary may not know of its election yet, and then still reports as a standby.
            self._known = tuple(dict.fromkeys((*_lasting(primary.alerts), *primary.remembered)))
            self._known_s = now_s
        elif self._known is None and others:
            self._known = max((load.remembered for load in others.values()), key=len)
            self._known_s = now_s
            self._server = None

    def step_down(self) -> None:
        self._server = None
        self.pending = ()

    def as_primary(
        self, server: object, own: tuple[Alert, ...], judged: Collection[str], now_s: float
    ) -> tuple[Alert, ...]:
        """Return the findings to report. `judged` has the codes for which `own` is complete."""
        if server != self._server:
            self._server = server
            self.pending = self.remembered(now_s)
        is_expired = now_s - self._known_s >= _KEPT_S
        self.pending = tuple(
            each
            for each in self.pending
            if not (is_expired or each.code in judged or _is_confirmed(each.code, own, self.pending))
        )
        waiting = {each.code for each in self.pending}
        alerts = (*(each for each in own if each.code not in waiting), *self.pending)
        if self._known is not None or alerts or judged:
            self._known = _lasting(alerts)
        if not self.pending:
            self._known_s = now_s
        return alerts


def _lasting(alerts: Iterable[Alert]) -> tuple[Alert, ...]:
    return tuple(each for each in alerts if each.code in LASTING_CODES)


def _is_confirmed(code: str, own: Iterable[Alert], pending: Iterable[Alert]) -> bool:
    """Return whether the server's own findings of that code are as many, and as severe."""
    new = [each.critical for each in own if each.code == code]
    old = [each.critical for each in pending if each.code == code]
    return len(new) >= len(old) and sum(new) >= sum(old)
