"""Print the state of a release run: each stage's results and duration, the failures, and what is left."""

import statistics
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tests.suite.release.progress import Case, Progress
from tests.suite.release.record import FAILED, PASSED, SKIPPED

_COLUMNS = ("tests", "passed", "older pass", "failed", "no result", "minutes", "left")


def summary(progress: Progress, workers: Mapping[str, int], logs: Path | None) -> str:
    """`logs` holds the output of failures. Without it, the text names no file of this machine."""
    return "\n".join(("", *_table(progress, workers), *_older_passes(progress), *_failures(progress, logs)))


def _table(progress: Progress, workers: Mapping[str, int]) -> Iterator[str]:
    yield _row("stage", _COLUMNS)
    left = progress.left()
    total = Counter[str]()
    unmeasured = []
    for stage, count in workers.items():
        cases = [case for case in progress.cases if case.stage == stage]
        if not cases:
            continue
        figures = Counter(_state(progress, case) for case in cases)
        figures["tests"] = len(cases)
        if seconds := _durations(progress, cases):
            figures["minutes"] = _minutes(list(seconds.values()), count)
            figures["left"] = _minutes([seconds[case] for case in cases if case in left], count)
        else:
            unmeasured.append(stage)
        total.update(figures)
        cells = [f"{figures[column]:.0f}" for column in _COLUMNS]
        yield _row(stage, cells if seconds else [*cells[:-2], "?", "?"])
    yield _row("total", [f"{total[column]:.0f}" for column in _COLUMNS])
    yield "The minutes are estimates: a test without a result counts as the mean of its stage."
    if unmeasured:
        yield f"They leave out the stages without any result: {', '.join(unmeasured)}."


def _row(name: str, cells: Sequence[str]) -> str:
    return f"{name:<14}" + "".join(f"{cell:>{len(title) + 2}}" for cell, title in zip(cells, _COLUMNS, strict=True))


def _state(progress: Progress, case: Case) -> str:
    result = progress.latest(case)
    if result is None or result.outcome == SKIPPED:
        return "no result"
    if result.outcome == FAILED:
        return "failed"
    return "passed" if progress.is_current(case, result) else "older pass"


def _durations(progress: Progress, cases: Sequence[Case]) -> dict[Case, float]:
    """Only a pass shows how long a test takes."""
    known = {case: each.seconds for case in cases for each in progress.results(case) if each.outcome == PASSED}
    if not known:
        return {}
    mean = statistics.mean(known.values())
    return {case: known.get(case, mean) for case in cases}


def _minutes(seconds: Sequence[float], workers: int) -> float:
    return max([sum(seconds) / workers, *seconds]) / 60


def _older_passes(progress: Progress) -> Iterator[str]:
    stages = defaultdict(Counter)
    for case in progress.cases:
        if _state(progress, case) == "older pass":
            stages[progress.latest(case).sources][case.stage] += 1
    if stages:
        yield "\nPassed only on older sources:"
    for key, counts in stages.items():
        yield f"  {_described(progress, key)}: {', '.join(f'{stage} {count}' for stage, count in counts.items())}"


def _failures(progress: Progress, logs: Path | None) -> Iterator[str]:
    lines = defaultdict(list)
    for case in progress.cases:
        latest = progress.latest(case)
        if latest is not None and latest.outcome == SKIPPED:
            lines["Skipped, which is no pass"].append(case.name)
        for result in progress.results(case):
            if result.outcome == FAILED:
                heading = "Failed, and passed later" if latest.outcome == PASSED else "Failed"
                log = f"; output in {logs / result.log}" if logs and result.log else ""
                lines[heading].append(f"{case.name}\n    on {_described(progress, result.sources)}{log}")
    for heading, entries in sorted(lines.items(), reverse=True):
        yield f"\n{heading}:"
        yield from (f"  {entry}" for entry in entries)


def _described(progress: Progress, key: str) -> str:
    return f"sources {key} (commit {progress.history.commits[key]})"
