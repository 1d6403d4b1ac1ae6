"""Wait for a request whose work grows with the database."""

from collections.abc import Callable
from concurrent.futures import Future, wait
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


def watched(request: Callable[[], T], check: Callable[[], object], every_s: float) -> T:
    """Return the result of `request`. Meanwhile call `check`, which raises an error to abandon it."""
    result = Future[T]()

    def run() -> None:
        try:
            result.set_result(request())
        except Exception as error:  # noqa: BLE001  # the caller gets it
            result.set_exception(error)

    Thread(target=run, daemon=True).start()
    while wait([result], every_s).not_done:
        check()
    return result.result()
