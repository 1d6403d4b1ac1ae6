"""One figure of several runs."""

import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Result:
    name: str
    what: str
    unit: str
    runs: tuple[float, ...]
    notes: str = ""
    limit: float | None = None
    """the highest acceptable median"""
    goal: float | None = None
    """the lowest acceptable median"""
    phases: str = ""

    @property
    def missed(self) -> bool:
        middle = statistics.median(self.runs)
        return (self.limit is not None and middle > self.limit) or (self.goal is not None and middle < self.goal)

    def line(self) -> str:
        middle = statistics.median(self.runs)
        spread = f"{min(self.runs):.2f} - {max(self.runs):.2f}"
        kind, bound = ("limit", self.limit) if self.goal is None else ("goal", self.goal)
        limit = "" if bound is None else f"; {kind} {bound:g}: {'MISSED' if self.missed else 'met'}"
        limit += f"\n    phases in seconds: {self.phases}" if self.phases else ""
        return f"{self.what:<66} {middle:8.2f} {self.unit:<10} ({spread}, {len(self.runs)} runs) {self.notes}{limit}"


def alternate(sides: Sequence[Callable[[], T]], runs: int) -> list[list[T]]:
    """Measure each side `runs` times. The order is reversed after each run, so that none is always first."""
    times, order = [list[T]() for _ in sides], list(range(len(sides)))
    for _ in range(runs):
        for number in order:
            times[number].append(sides[number]())
        order.reverse()
    return times


def ratio(
    name: str, what: str, ours: Sequence[float], theirs: Sequence[float], limit: float | None = None, unit: str = "s"
) -> Result:
    notes = f"{statistics.median(ours):.2f} {unit} against {statistics.median(theirs):.2f} {unit}"
    return Result(name, what, "times", tuple(a / b for a, b in zip(ours, theirs, strict=True)), notes, limit)


def difference(
    name: str, what: str, ours: Sequence[float], theirs: Sequence[float], limit: float, unit: str = "s"
) -> Result:
    notes = f"{statistics.median(ours):.2f} {unit} against {statistics.median(theirs):.2f} {unit}"
    return Result(name, what, f"{unit} more", tuple(a - b for a, b in zip(ours, theirs, strict=True)), notes, limit)
