"""Run the independent parts of one job at the same time."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from typing import TypeVar

from appliance.background import in_background

Item = TypeVar("Item")
Value = TypeVar("Value")


def in_order(
    work: Callable[[Item], Value], items: Iterable[Item], at_once: int
) -> Generator[tuple[Item, Value], None, None]:
    """Yield each item with its result. An error is raised in its turn, after the running calls have ended.

    Unlike an executor, this takes the items one by one, and a hung call does not delay the exit of the process.
    """
    running = deque[tuple[Item, Future[Value]]]()
    try:
        for item in items:
            running.append((item, in_background(partial(work, item), "transfer")))
            if len(running) >= at_once:
                yield running[0][0], running.popleft()[1].result()
        while running:
            yield running[0][0], running.popleft()[1].result()
    finally:
        wait([future for _, future in running])


def in_parallel(parts: Iterable[Callable[[], object]], at_once: int) -> None:
    """Return when all have ended, so that no thread outlives the job. Raise the first one's exception."""
    with ThreadPoolExecutor(at_once) as pool:
        for future in [pool.submit(part) for part in parts]:
            future.result()
