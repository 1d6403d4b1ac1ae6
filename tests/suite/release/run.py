"""One call of a release run: list the tests, and run those that are left until the time is up."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import pytest

from tests.suite import servers
from tests.suite.__main__ import test
from tests.suite.release import sources
from tests.suite.release.plugin import Batch, started_file
from tests.suite.release.progress import MANUAL_AREA, Case, Progress, Turn
from tests.suite.release.record import FAILED, PASSED, Record, Result
from tests.suite.stages import Stage, within

LINT = "lint"
_PLUGIN = ("-p", "tests.suite.release.plugin")
_ENDS_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")
_INTERRUPTED = (pytest.ExitCode.INTERRUPTED, -signal.SIGINT, -signal.SIGTERM, -signal.SIGHUP)
"""Any other signal, such as a kill for lack of memory, fails the running test."""
_READS_MANUAL = re.compile(r"""\.md["']|["']docs["/]|tests\.manual|stable_names""")


class StoppedError(Exception):
    """The call cannot go on. The results so far are recorded."""


@dataclass(frozen=True, slots=True)
class Project:
    root: Path
    stages: Sequence[Stage]
    areas: Mapping[str, tuple[str, ...]]
    """The tests of each area."""
    area_sources: Mapping[str, tuple[str, ...]]
    lint: Callable[[], tuple[int, str]]
    final: tuple[str, ...] = ()
    """The long tests that the second tier always repeats."""


class Run:
    def __init__(self, project: Project, record: Record, work: Path, seed: int) -> None:
        """`work` holds the list of tests and the output of failures."""
        work.mkdir(parents=True, exist_ok=True)
        self._project = project
        self._record = record
        self._work = work
        self._marker = sources.change_marker(project.root)
        self.sources = sources.measure(project.root, project.area_sources)
        listed = self._list_tests(seed)
        results = record.read().results
        has_failed = {
            group for name, group, _ in listed if any(each.outcome == FAILED for each in results.get(name, []))
        }
        listed = [(name, group, is_sampled or group in has_failed) for name, group, is_sampled in listed]
        self.not_sampled = sum(not is_sampled for _, _, is_sampled in listed)
        self._cases = [Case(LINT, LINT, LINT, "", (MANUAL_AREA,), is_final=True)]
        describe = cache(self._describe)
        for name, group, is_sampled in listed:
            if is_sampled:
                self._cases.append(replace(describe(path_of(name)), name=name, group=group))

    def _list_tests(self, seed: int) -> list[tuple[str, str, bool]]:
        installed = zlib.crc32(ascii([os.environ.get(name) for name in (servers.VARIABLE, servers.CITUS)]).encode())
        file = self._work / f"tests-{self.sources.key}-{installed:x}-{seed}.json"
        if not file.exists():
            print("dev: listing the tests", flush=True)
            new = file.with_suffix(".new")
            options = ("-qq", "--collect-only", *_PLUGIN, f"--release-list={new}", f"--release-seed={seed}")
            command = [sys.executable, "-m", "pytest", *options]
            done = subprocess.run(command, cwd=self._project.root, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                raise StoppedError(f"pytest cannot collect the tests:\n{done.stdout[-4000:]}{done.stderr[-4000:]}")
            new.rename(file)
        return json.loads(file.read_text())

    def _describe(self, path: str) -> Case:
        """Return what all tests of a file have in common."""
        (stage,) = (each for each in self._project.stages if each.holds(path))
        areas = tuple(area for area, paths in self._project.areas.items() if within(path, paths))
        file = self._project.root / "tests" / path
        if MANUAL_AREA not in areas and _READS_MANUAL.search(file.read_text()):
            areas += (MANUAL_AREA,)
        is_final = within(path, self._project.final)
        return Case(path, stage.name, path, sources.file_digest(file), areas, stage.needs_lab, is_final)

    def progress(self) -> Progress:
        return Progress(self._cases, self._record.read(), self.sources)

    def resume(self, is_wanted: Callable[[Case], bool], deadline_s: float, commit: str, *, first_tier: bool) -> None:
        """Try each wanted test that is left once, or only those of the first tier. Raises StoppedError."""
        progress = self.progress()
        if self.sources.key not in progress.history.sources:
            self._record.add_sources(self.sources, commit)
        left = progress.left()
        wanted = (case for case in left if is_wanted(case))
        groups = {case.group for case in wanted if not first_tier or progress.needs_first_pass(case)}
        for turn in Turn:
            cases = [case for case in left if left[case] is turn and case.group in groups]
            if any(case.stage == LINT for case in cases) and time.monotonic() < deadline_s:
                self._lint()
            for stage in self._project.stages:
                own = [case for case in cases if case.stage == stage.name]
                if own and time.monotonic() < deadline_s:
                    reason = turn.name.lower().replace("_", " ")
                    print(f"dev: testing {stage.name}: {len(own)} tests ({reason})", flush=True)
                    self._run_stage(stage, own, deadline_s)

    def _lint(self) -> None:
        print("dev: testing lint", flush=True)
        began_s = time.monotonic()
        code, _ = self._project.lint()
        self._expect_unchanged()
        seconds = round(time.monotonic() - began_s, 3)
        self._record.add_result(Result(LINT, FAILED if code else PASSED, seconds, self.sources.key))

    def _run_stage(self, stage: Stage, cases: list[Case], deadline_s: float) -> None:
        """A timeout ends a serial pytest, so it is started again for the groups that it had not reached."""
        while cases and time.monotonic() < deadline_s:
            started, unfinished = self._run_pytest(stage, cases, deadline_s)
            for case in unfinished:
                self._record.add_result(Result(case.name, FAILED, 0.0, self.sources.key, case.file))
            if not unfinished:
                return
            reached = {case.group for case in started}
            cases = [case for case in cases if case.group not in reached]

    def _run_pytest(self, stage: Stage, cases: list[Case], deadline_s: float) -> tuple[list[Case], list[Case]]:
        """Return the tests that started, and those of them that have no new result."""
        file = self._work / "batch.json"
        batch = Batch(
            tests={case.name: case.file for case in cases},
            sources=self.sources.key,
            marker=self._marker,
            record=str(self._record.path),
            logs=str(self._work),
            deadline_s=deadline_s,
        )
        batch.write(file)
        started_file(file).write_text("")
        before = self.progress()
        files = replace(stage, paths=tuple(dict.fromkeys(path_of(case.name) for case in cases)), without=())
        code, message = test(files, (*_PLUGIN, f"--release-batch={file}"), gate=False, launcher=_ENDS_WITH_PARENT)
        self._expect_unchanged()
        if code in _INTERRUPTED:
            raise StoppedError("pytest was interrupted")
        names = set(started_file(file).read_text().splitlines())
        if code and not names:
            print(f"dev: {stage.name} did not start: {message}", flush=True)
        after = self.progress()
        started = [case for case in cases if case.name in names]
        unfinished = [case for case in started if after.results(case) == before.results(case)]
        if code and not unfinished and all(after.results(case)[-1].outcome == PASSED for case in started):
            return started, started[-1:]  # a shared fixture has failed at the end of the session
        return started, unfinished

    def _expect_unchanged(self) -> None:
        if sources.change_marker(self._project.root) != self._marker:
            raise StoppedError("the sources changed during the run; to edit meanwhile, run it in a second clone")


def path_of(test_name: str) -> str:
    """Return the test's file, relative to tests/."""
    return test_name.partition("::")[0].removeprefix("tests/")
