"""Run a part of the gate, one stage, one area or everything, and print the duration of each stage (`./dev test`)."""

import os
import random
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.suite import servers
from tests.suite.plugin import MEMORY, memory_suffices
from tests.suite.stages import AREAS, STAGES, Stage

TOOLS = Path(sys.executable).parent
REPORTS = Path(sys.prefix, "reports")
"""One JUnit file for each stage, with the duration of every test."""
MESSAGE_CHARACTERS = 1200
EXTENDED = "extended"
DEFER = "APPLIANCE_TEST_DEFER"
"""Moves the background stages of `./dev test` to `extended`, whose clusters leave CPU time for them."""
_TEMPORARY = "APPLIANCE_TEST_TEMPORARY"
LINTERS = (
    (TOOLS / "ruff", "format", "--check", "--quiet", "."),
    (TOOLS / "ruff", "check", "--quiet", "."),
    (TOOLS / "mypy",),
    (TOOLS / "lint-imports",),
    ("sh", "-n", "dev"),
)
LINT = (sys.executable, "-c", "from tests.suite.__main__ import lint; raise SystemExit(lint()[1] or 0)")
LOWEST_PRIORITY = ("sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh")
"""For a new session: Linux divides the CPU between sessions first (autogroup in sched(7))."""
Step = Callable[[], tuple[int, str]]
"""Returns an exit code as pytest's, and a summary."""


def usage() -> str:
    return "\n".join(
        (
            "usage: ./dev test [extended | all | release | newest | STAGE | AREA] [PYTEST OPTIONS]",
            "Without a name: lint, the unit tests, and a real cluster's failover, switchover and restore.",
            "`extended` is the rest of the gate; CI runs both. `all` runs every stage in full.",
            "`release` runs every stage in pieces and records the results. It has its own --help.",
            "`newest` tests the newest programs and libraries. It has its own --help.",
            "stages:",
            f"  {'lint':<15}format, lint, types, import contracts",
            *(f"  {stage.name:<15}{stage.about}" for stage in STAGES),
            f"areas: {', '.join(AREAS)}",
        )
    )


def lint() -> tuple[int, str]:
    failed = [Path(command[0]).name for command in LINTERS if subprocess.run(command, check=False).returncode]
    return int(bool(failed)), ", ".join(dict.fromkeys(failed))


def test(stage: Stage, options: Sequence[str], *, gate: bool, launcher: Sequence[str] = ()) -> tuple[int, str]:  # noqa: PT028
    if stage.every_major and not gate:
        servers.provide()
    if stage.needs_citus:
        try:
            servers.citus_bin_dir()
        except LookupError as error:
            _report(stage.name).unlink(missing_ok=True)
            return 1, str(error)
    if stage.hypothesis and not gate and not any(option.startswith("--hypothesis-seed") for option in options):
        options = (f"--hypothesis-seed={random.getrandbits(32)}", *options)
        print(f"dev: to repeat the random examples, pass {options[0]}", flush=True)
    command = [*launcher, *_command(stage, options, gate=gate)]
    return subprocess.run(command, check=False).returncode, _counted(_report(stage.name))


@contextmanager
def in_background(name: str, command: Sequence[str]) -> Iterator[Step]:
    """Start a stage's command at the lowest priority; yield the step that waits for it."""
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen([*LOWEST_PRIORITY, *command], stdout=output, stderr=output, start_new_session=True)

        def finish() -> tuple[int, str]:
            code = process.wait()
            output.seek(0)
            print(output.read(), end="")
            return code, "in the background" if name == "lint" else f"{_counted(_report(name))}, in the background"

        try:
            yield finish
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()


def gate_part(name: str) -> list[Stage]:
    """Return the stages of `./dev test` (no name) or of `./dev test extended`, each with its selection as `gate`."""
    is_deferring = DEFER in os.environ
    stages = (
        replace(stage, quick=None) if is_deferring and stage.background is not None else stage for stage in STAGES
    )
    parts = (replace(stage, gate=stage.extended if name else stage.quick) for stage in stages)
    return [stage for stage in parts if stage.gate]


def _includes_lint(name: str) -> bool:
    return name in {EXTENDED if DEFER in os.environ else "", "all", "lint", "fast"}


def _background_commands(name: str, options: Sequence[str]) -> dict[str, Sequence[str]]:
    if name not in {"", EXTENDED}:
        return {}
    return ({"lint": LINT} if _includes_lint(name) else {}) | {
        stage.name: _command(stage, ("-n", str(stage.background), "--timeout=1800", *options), gate=True)
        for stage in gate_part(name)
        if stage.background is not None
    }


def _report(stage: str) -> Path:
    return REPORTS / f"{stage}.xml"


def _command(stage: Stage, options: Sequence[str], *, gate: bool) -> list[str]:
    _report(stage.name).unlink(missing_ok=True)
    return [
        *(sys.executable, "-m", "pytest", "-q", "--durations=5", f"--junitxml={_report(stage.name)}", *stage.options),
        "--continue-on-collection-errors",  # otherwise pytest exits as if interrupted, and the later stages do not run
        *(f"tests/{path}" for path in stage.paths),
        *(f"--ignore=tests/{path}" for path in stage.without),
        *(("-m", stage.gate) if gate else ()),
        *([f"--basetemp={os.environ[_TEMPORARY]}/{stage.name}"] if _TEMPORARY in os.environ else ()),
        *options,
    ]


def _counted(report: Path) -> str:
    if not report.exists():
        return "no report"
    counts = ElementTree.parse(report).find("testsuite").attrib
    more = (f", {counts[key]} {key}" for key in ("failures", "errors", "skipped") if counts[key] != "0")
    return f"{counts['tests']} tests{''.join(more)}"


def failures(report: Path) -> list[str]:
    """Return each failed test with the start of its message, for a log of which only the end is kept."""
    return [
        f"{outcome.tag.upper()} {case.get('classname')}::{case.get('name')}\n"
        + textwrap.indent(outcome.get("message", "")[:MESSAGE_CHARACTERS], "    ")
        for case in (ElementTree.parse(report).iter("testcase") if report.exists() else ())
        for outcome in case
        if outcome.tag in {"failure", "error"}
    ]


def steps(name: str, options: Sequence[str]) -> dict[str, Step]:
    """Return the steps that `name` selects, in order; none for an unknown name."""
    is_gate = name in {"", EXTENDED}
    if is_gate:
        stages = gate_part(name)
    elif name in AREAS:
        stages = [part for stage in STAGES if (part := stage.limited_to(AREAS[name])).paths]
    else:
        stages = [stage for stage in STAGES if name in {"all", stage.name}]
    selected: dict[str, Step] = {"lint": lint} if _includes_lint(name) else {}
    for stage in stages:
        omits_slow_simulations = name == "fast" and stage.name == "simulation"
        selected[stage.name] = partial(test, stage, options, gate=is_gate or omits_slow_simulations)
    return selected


def run(selected: dict[str, Step], *, filtered: bool) -> int:
    """Run all steps, also after a failure. With `filtered`, a stage may select no test, but not all of them."""
    rows, codes = [], []
    for name, step in selected.items():
        print(f"dev: testing {name}", flush=True)
        started_s = time.monotonic()
        code, summary = step()
        empty = filtered and code == pytest.ExitCode.NO_TESTS_COLLECTED
        codes += [] if empty else [code]
        rows.append((name, time.monotonic() - started_s, "empty" if empty else "FAILED" if code else "passed", summary))
        print(f"dev: {_row(*rows[-1])}", flush=True)
        if code in {pytest.ExitCode.INTERRUPTED, pytest.ExitCode.USAGE_ERROR}:
            break
    passed = bool(codes) and not any(codes)
    for name in (row[0] for row in rows if row[2] == "FAILED"):
        print(*failures(_report(name)), sep="\n")
    if "APPLIANCE_SETUP_S" in os.environ:
        rows.insert(0, ("setup", float(os.environ["APPLIANCE_SETUP_S"]), "", ""))
    total = ("total", sum(row[1] for row in rows), "passed" if passed else "FAILED", "")
    print("", *(_row(*row) for row in (*rows, total)), sep="\n")
    return 0 if passed else 1


def _row(name: str, seconds: float, outcome: str, summary: str) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{name:<14}{minutes:>4}:{rest:02}  {outcome:<8}{summary}".rstrip()


def main(arguments: list[str]) -> int:
    if arguments[:1] in (["-h"], ["--help"]):
        print(usage())
        return 0
    name = arguments.pop(0) if arguments and not arguments[0].startswith("-") else ""
    if not (selected := steps(name, arguments)):
        print(f"dev: there is no stage or area {name!r}\n{usage()}", file=sys.stderr)
        return 2
    # Many images set this. Every worker would then rewrite the assertions of all plugins and test files again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    try:
        with ExitStack() as stack:
            # On a disk, deleting the unit tests' files takes a minute.
            if name in {"", EXTENDED, "fast"} and memory_suffices():
                os.environ[_TEMPORARY] = stack.enter_context(tempfile.TemporaryDirectory("", "", MEMORY))
            for stage, command in _background_commands(name, arguments).items():
                del selected[stage]  # and wait for it last
                selected[stage] = stack.enter_context(in_background(stage, command))
            return run(selected, filtered=bool(arguments))
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
