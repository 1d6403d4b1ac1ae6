"""Decide from the record which tests are left, and in which order they run.

In the first tier, every test passes once, on any sources. The second tier repeats a part of them on the final sources.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum

from tests.suite.release.record import FAILED, PASSED, History, Result
from tests.suite.release.sources import Sources

MANUAL_AREA = "docs"
SHORT_S = 20.0
"""The second tier repeats every faster test that needs no lab."""


@dataclass(frozen=True, slots=True)
class Case:
    """One test of the release."""

    name: str
    stage: str
    group: str
    """Ordered tests share their group, and run again together."""
    file: str
    """The digest of its file."""
    areas: tuple[str, ...]
    needs_lab: bool = False
    is_final: bool = False
    """The second tier always repeats it."""


class Turn(IntEnum):
    """Why a test is left, in the order of the run."""

    FAILED_BEFORE_A_CHANGE = 1
    NO_RESULT = 2
    TOUCHED = 3
    SECOND_TIER = 4
    FAILED_ON_THESE_SOURCES = 5
    """It comes last, so that a failure without a fix does not use up every call. A skipped test counts as this."""


class Progress:
    def __init__(self, cases: Sequence[Case], history: History, now: Sources) -> None:
        self.cases = cases
        self.history = history
        self._now = now

    def results(self, case: Case) -> list[Result]:
        return self.history.results.get(case.name, [])

    def is_current(self, case: Case, result: Result) -> bool:
        then = self.history.sources[result.sources]
        reads_manual = MANUAL_AREA in case.areas
        return then.code == self._now.code and (not reads_manual or then.manual == self._now.manual)

    def latest(self, case: Case) -> Result | None:
        """Prefer a result of these sources: a change may have been reverted."""
        results = self.results(case)
        current = [each for each in results if self.is_current(case, each)]
        return (current or results or [None])[-1]

    def needs_first_pass(self, case: Case) -> bool:
        """A pass that a failure or a skip has followed does not count."""
        result = self.latest(case)
        return result is None or result.outcome != PASSED

    def left(self) -> dict[Case, Turn]:
        """Return the tests that either tier still needs, and the other tests of their groups."""
        turns = defaultdict(list)
        for case in self.cases:
            if (turn := self._turn(case)) is not None:
                turns[case.group].append(turn)
        return {case: _turn_of_group(turns[case.group]) for case in self.cases if case.group in turns}

    def _turn(self, case: Case) -> Turn | None:
        result = self.latest(case)
        if result is None:
            return Turn.NO_RESULT
        if self.is_current(case, result):
            return None if result.outcome == PASSED else Turn.FAILED_ON_THESE_SOURCES
        if result.outcome == FAILED:
            return Turn.FAILED_BEFORE_A_CHANGE
        if result.outcome != PASSED:
            return Turn.NO_RESULT
        if self._is_always_repeated(case):  # any further fix repeats it, so it waits for the long tests
            return Turn.SECOND_TIER
        is_touched = result.file != case.file or self._is_touched(case, self.history.sources[result.sources])
        return Turn.TOUCHED if is_touched else None

    def _is_always_repeated(self, case: Case) -> bool:
        results = self.results(case)
        if case.is_final or any(each.outcome == FAILED for each in results):
            return True
        return not case.needs_lab and any(each.outcome == PASSED and each.seconds < SHORT_S for each in results)

    def _is_touched(self, case: Case, since: Sources) -> bool:
        if MANUAL_AREA in case.areas and since.manual != self._now.manual:
            return True
        return any(since.areas.get(area) != self._now.areas.get(area) for area in case.areas)


def _turn_of_group(turns: Iterable[Turn]) -> Turn:
    return Turn.FAILED_ON_THESE_SOURCES if Turn.FAILED_ON_THESE_SOURCES in turns else min(turns)
