"""Run a call that may hang, such as a request to a node, in a thread that does not keep the process from exiting."""

from collections.abc import Callable
from concurrent.futures import Future, wait
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


def in_background(work: Callable[[], T], name: str | None = None) -> Future[T]:
    """Start `work`, and return its result or its exception as a future. Raise RuntimeError if threads have run out."""
    done = Future[T]()
    done.set_running_or_notify_cancel()

    def run() -> None:
        try:
            done.set_result(work())
        except Exception as error:  # noqa: BLE001  raised again where the result is read
            done.set_exception(error)

    Thread(target=run, name=name, daemon=True).start()
    return done


def watched(request: Callable[[], T], check: Callable[[], object], every_s: float) -> T:
    """Return the result of `request`. Meanwhile call `check`, which raises an error to abandon it."""
    result = in_background(request)
    while wait([result], every_s).not_done:
        check()
    return result.result()
