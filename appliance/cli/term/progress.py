"""A progress bar for waits longer than a second. It appears only on a terminal and is erased afterwards."""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta

AFTER_S = 1.0
_DRAW_S = 0.1


@dataclass(slots=True)
class Bar:
    """The state of a progress bar, which the waiting code updates."""

    words: str
    share: float | None = None
    """The completed fraction from 0 to 1, or None if unknown."""
    left_s: float | None = None
    _first: tuple[float, float] | None = None
    """The time and the share from which the rate is measured."""

    def advance(self, share: float | None, now_s: float, left_s: float | None = None) -> None:
        """Set the share. Without `left_s`, estimate the time left from the rate since this part of the work began."""
        if share is None or left_s is not None:
            self._first, self.left_s = None, left_s
        elif self._first is None or share < (self.share or 0):
            self._first, self.left_s = (now_s, share), None
        elif share != self.share:
            self.left_s = (now_s - self._first[0]) * (1 - share) / (share - self._first[1])
        self.share = share

    def timing(self, elapsed_s: float) -> str:
        left_s = self.left_s
        seconds, word = (elapsed_s, "elapsed") if left_s is None else (left_s, "left")
        return f"{timedelta(seconds=round(seconds))} {word}"


@contextmanager
def waiting(words: str) -> Iterator[Bar]:
    bar, over = Bar(words), threading.Event()
    # Only the main thread owns the screen.
    if not sys.stderr.isatty() or threading.current_thread() is not threading.main_thread():
        yield bar
        return
    drawing = threading.Thread(target=_draw, args=(bar, over), daemon=True)
    drawing.start()
    try:
        yield bar
    finally:
        over.set()
        drawing.join(AFTER_S)


def _draw(bar: Bar, over: threading.Event) -> None:
    began_s = time.monotonic()
    if over.wait(AFTER_S):
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn

    columns = SpinnerColumn(), BarColumn(20), TextColumn("{task.description}", markup=False)
    with Progress(*columns, console=Console(stderr=True), transient=True, redirect_stdout=False) as shown:
        task = shown.add_task("", total=None)
        while not over.is_set():
            words = "".join(filter(str.isprintable, bar.words))
            shown.tasks[0].total = None if bar.share is None else 1  # `update` cannot return to an unknown total
            text = f"{bar.timing(time.monotonic() - began_s)}  {words}"
            shown.update(task, description=text[: max(20, shown.console.width - 24)], completed=bar.share or 0)
            shown.tasks[0].finished_time = None  # another phase may follow, so the spinner continues
            over.wait(_DRAW_S)
