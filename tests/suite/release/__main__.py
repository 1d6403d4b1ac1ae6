"""Run the tests of a release in pieces. Each call goes on where the last one ended, and prints what is left."""

import argparse
import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from tests.compatibility.releases import CHECKOUT, RELEASES
from tests.harness.sweeper import REPOSITORY
from tests.suite import servers
from tests.suite.__main__ import REPORTS, lint
from tests.suite.release.progress import Case
from tests.suite.release.record import FAILED, Record
from tests.suite.release.run import LINT, Project, Run, StoppedError, path_of
from tests.suite.release.summary import summary
from tests.suite.stages import AREA_SOURCES, AREAS, FINAL, STAGES, within

RECORD = Path(CHECKOUT, "docs/evidence/release.jsonl")
"""Git ignores it. A complete run writes its summary beside it, as release.txt, which is committed."""
UNFINISHED = 3
"""The exit code if tests are left and none has failed."""


def parse(arguments: Sequence[str], project: Project) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev test release",
        description=__doc__,
        epilog=f"exit codes: 0 both tiers are complete, 1 a test fails, {UNFINISHED} tests are left",
    )
    parser.add_argument("only", nargs="*", metavar="NAME", help="run only these stages, areas or paths below tests/")
    parser.add_argument(
        "--minutes", type=float, default=math.inf, help="start no test after this time; 0 only prints what is left"
    )
    parser.add_argument(
        "--first-tier", action="store_true", help="run only the tests without a pass, while more fixes may follow"
    )
    parser.add_argument(
        "--seed", type=int, default=len(RELEASES), help="choose the sampled cases (default: the number of releases)"
    )
    parser.add_argument("--record", type=Path, default=RECORD, help="default: docs/evidence/release.jsonl")
    options = parser.parse_args(arguments)
    if not options.minutes >= 0:
        parser.error("--minutes must be 0 or more")
    known = {LINT, *project.areas, *(stage.name for stage in project.stages)}
    for name in options.only:
        if name not in known and not (name.startswith("tests/") and (project.root / name).exists()):
            parser.error(f"there is no stage, area or test path {name!r}; `./dev test --help` lists the names")
    return options


def is_selected(case: Case, only: Sequence[str]) -> bool:
    if not only or case.stage in only:
        return True
    if case.stage == LINT:
        return False
    return not set(only).isdisjoint(case.areas) or within(f"tests/{path_of(case.name)}", tuple(only))


def commit() -> str:
    """Return the checked-out commit, with `+` if the files differ from it."""

    def git(*arguments: str) -> str:
        return subprocess.run(["git", "-C", CHECKOUT, *arguments], capture_output=True, text=True, check=True).stdout

    try:
        changes = git("status", "--porcelain", "--", ".", ":!docs/evidence")
        return git("rev-parse", "--short", "HEAD").strip() + ("+" if changes else "")
    except (OSError, subprocess.CalledProcessError):
        return "unknown"


def release(project: Project, options: argparse.Namespace, work: Path) -> int:
    deadline_s = time.monotonic() + 60 * options.minutes
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    with closing(Record(options.record)) as record:
        if options.minutes and not record.try_lock():
            raise StoppedError(f"another release run is writing to {record.path}")
        run = Run(project, record, work, options.seed)
        try:
            if options.minutes:
                is_wanted = partial(is_selected, only=options.only)
                run.resume(is_wanted, deadline_s, commit(), first_tier=options.first_tier)
        except (StoppedError, KeyboardInterrupt) as error:
            print(f"dev: stopped: {str(error) or 'interrupted'}", flush=True)
        progress = run.progress()
    workers = {LINT: 1} | {stage.name: stage.workers for stage in project.stages}
    sampled = f"\nSeed {options.seed} leaves out {run.not_sampled} cases of the version and kill matrices."
    print(summary(progress, workers, work), sampled, sep="\n")
    left = progress.left()
    if not left:
        passed = f"Every test has passed, and the second tier has passed on the sources {run.sources.key}."
        file = options.record.with_suffix(".txt")
        file.write_text(f"{passed}\nCommit: {commit()}.\n{summary(progress, workers, logs=None)}\n{sampled}\n")
        print(passed)
        print(f"Commit: {commit()}. PostgreSQL: {os.environ.get(servers.VARIABLE)}.")
        print(f"The summary is in {file}; commit it.")
        return 0
    first = sum(map(progress.needs_first_pass, left))
    print(f"{len(left)} tests are left, {first} of them in the first tier. Call `./dev test release` again.")
    latest = (progress.latest(case) for case in left)
    return 1 if any(result is not None and result.outcome == FAILED for result in latest) else UNFINISHED


def main(arguments: Sequence[str]) -> int:
    project = Project(REPOSITORY, STAGES, AREAS, AREA_SOURCES, lint, FINAL)
    options = parse(arguments, project)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ.pop("PYTEST_ADDOPTS", None)  # it could deselect tests
    try:
        is_chosen = bool(os.environ.get(servers.VARIABLE))
        servers.provide()  # the versions are part of the tests' names
        if not is_chosen and len(os.environ[servers.VARIABLE].split(":")) < len(servers.MAJORS):
            raise StoppedError("a release needs every supported PostgreSQL; install the missing ones, or micromamba")
        return release(project, options, REPORTS / "release")
    except StoppedError as error:
        print(f"dev: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
