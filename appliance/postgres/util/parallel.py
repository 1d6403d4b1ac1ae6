"""Overlap calls that mostly wait for a distant repository."""

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, wait
from typing import TypeVar

Item = TypeVar("Item")
Value = TypeVar("Value")


def in_order(
    work: Callable[[Item], Value], items: Iterable[Item], at_once: int
) -> Generator[tuple[Item, Value], None, None]:
    """Yield each item with its result. An error is raised in its turn, after the running calls have ended.

    Unlike an executor, this takes the items one by one, and a hung call does not delay the exit of the process.
    """
    running = deque[tuple[Item, Future[Value]]]()

    def run(item: Item, future: Future[Value]) -> None:
        try:
            future.set_result(work(item))
        except Exception as error:  # noqa: BLE001  the caller gets it
            future.set_exception(error)

    try:
        for item in items:
            future = Future[Value]()
            threading.Thread(target=run, args=(item, future), name="transfer", daemon=True).start()
            running.append((item, future))
            if len(running) >= at_once:
                yield running[0][0], running.popleft()[1].result()
        while running:
            yield running[0][0], running.popleft()[1].result()
    finally:
        wait([future for _, future in running])
