"""Log the exceptions that the node has survived, and report them to `status`."""

import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from appliance.cluster.defects import Defect
from appliance.ha.model.observation import Alert
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.event_log import EventLog

ALERT_S = 3600.0
"""How long a defect is reported after it last occurred."""
_HINT = "report the traceback in its log (`rule.failed`) as a bug; a restart of the node process clears this finding"


@contextmanager
def contained(where: str, record: Callable[[Defect], None]) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # noqa: BLE001  every node would exit with the same error, again after each restart
        record(Defect(where, error))


class DefectLog:
    """Callable from any thread."""

    def __init__(self, events: EventLog) -> None:
        self._events = events
        self._until_s: dict[str, float] = {}

    def record(self, defect: Defect) -> None:
        text, now_s = str(defect), boottime_s()
        if now_s >= self._until_s.get(text, 0.0):
            lines = traceback.format_exception(defect.error)
            fields = {"rule": defect.where, "error": lines[-1].strip(), "traceback": "".join(lines)}
            self._events.emit("rule.failed", "error", **fields)
        self._until_s[text] = now_s + ALERT_S

    @property
    def alerts(self) -> tuple[Alert, ...]:
        recent = (text for text, until_s in self._until_s.copy().items() if boottime_s() < until_s)
        return tuple(Alert("node.rule_failed", text, _HINT) for text in recent)
