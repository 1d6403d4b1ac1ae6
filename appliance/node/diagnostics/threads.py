"""Report threads that end with an exception. By default, Python only prints a traceback and the node looks healthy."""

import threading
import traceback

from appliance.ha.model.observation import Alert
from appliance.node.runtime.event_log import EventLog


class ThreadWatch:
    def __init__(self, events: EventLog) -> None:
        self._events = events
        self._failed: dict[str, str] = {}
        """the type of the exception, by thread name; its text may contain secrets, so only the log has it"""

    def install(self) -> None:
        threading.excepthook = self._on_exception

    @property
    def alerts(self) -> tuple[Alert, ...]:
        hint = "restart the node process, and report the traceback in its log (`thread.failed`) as a bug"
        return tuple(
            Alert("node.thread_failed", f"the thread {name} of its node process stopped with {error}", hint)
            for name, error in sorted(self._failed.copy().items())
        )

    def _on_exception(self, failure: threading.ExceptHookArgs) -> None:
        name = failure.thread.name if failure.thread is not None else "unknown"
        self._failed[name] = failure.exc_type.__name__
        lines = traceback.format_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
        self._events.emit("thread.failed", "error", thread=name, error=lines[-1].strip(), traceback="".join(lines))
