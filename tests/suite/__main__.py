"""Run the gate, one stage, one area or everything, and print the duration of each stage (`./dev test`)."""

import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.suite import servers
from tests.suite.stages import AREAS, STAGES, Stage

TOOLS = Path(sys.executable).parent
REPORTS = Path(sys.prefix, "reports")
"""One JUnit file for each stage, with the duration of every test."""
MESSAGE_CHARACTERS = 1200
LINTERS = (
    (TOOLS / "ruff", "format", "--check", "--quiet", "."),
    (TOOLS / "ruff", "check", "--quiet", "."),
    (TOOLS / "mypy",),
    (TOOLS / "lint-imports",),
    ("sh", "-n", "dev"),
)
LOWEST_PRIORITY = ("sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh")
"""For a new session: Linux divides the CPU between sessions first (autogroup in sched(7))."""
Step = Callable[[], tuple[int, str]]
"""Returns an exit code as pytest's, and a summary."""


def usage() -> str:
    return "\n".join(
        (
            "usage: ./dev test [all | STAGE | AREA] [PYTEST OPTIONS]",
            "Without a name: the gate, about 25 minutes. `all` runs every stage in full.",
            "stages:",
            f"  {'lint':<15}format, lint, types, import contracts",
            *(f"  {stage.name:<15}{stage.about}" for stage in STAGES),
            f"areas: {', '.join(AREAS)}",
        )
    )


def lint() -> tuple[int, str]:
    failed = [Path(command[0]).name for command in LINTERS if subprocess.run(command, check=False).returncode]
    return int(bool(failed)), ", ".join(dict.fromkeys(failed))


def test(stage: Stage, options: Sequence[str], *, gate: bool) -> tuple[int, str]:
    if stage.every_major and not gate:
        servers.provide()
    if stage.needs_citus:
        try:
            servers.citus_bin_dir()
        except LookupError as error:
            _report(stage.name).unlink(missing_ok=True)
            return 1, str(error)
    return subprocess.run(_command(stage, options, gate=gate), check=False).returncode, _counted(_report(stage.name))


@contextmanager
def in_background(stage: Stage, options: Sequence[str]) -> Iterator[Step]:
    """Start the stage's part of the gate at the lowest priority; yield the step that waits for it."""
    command = [*LOWEST_PRIORITY, *_command(stage, ("-n", "0", "--timeout=1800", *options), gate=True)]
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)

        def finish() -> tuple[int, str]:
            code = process.wait()
            output.seek(0)
            print(output.read(), end="")
            return code, f"{_counted(_report(stage.name))}, in the background"

        try:
            yield finish
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()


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
    if name in AREAS:
        stages = [part for stage in STAGES if (part := stage.limited_to(AREAS[name])).paths]
    else:
        stages = [stage for stage in STAGES if name in {"all", stage.name} or (not name and stage.gate)]
    first = {"lint": lint} if name in {"", "all", "lint", "fast"} else {}
    return first | {stage.name: partial(test, stage, options, gate=not name) for stage in stages}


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
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    try:
        with ExitStack() as stack:
            for stage in (stage for stage in STAGES if stage.background and not name):
                del selected[stage.name]  # and wait for it last
                selected[stage.name] = stack.enter_context(in_background(stage, arguments))
            return run(selected, filtered=bool(arguments))
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
