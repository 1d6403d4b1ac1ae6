"""Wait for work that goes on elsewhere: in a thread that does not keep the process from exiting, or in a process."""

import time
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


def poll_until(is_done: Callable[[], object], limit_s: float, every_s: float) -> bool:
    """Call `is_done` at least once, until it returns a true value. Return False if it has not after `limit_s`."""
    until_s = time.monotonic() + limit_s
    while not is_done():
        if time.monotonic() > until_s:
            return False
        time.sleep(every_s)
    return True
