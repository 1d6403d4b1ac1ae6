"""Run the local tutorials as written. `python -m tests.manual.tutorials [NAME ...]` renews their output."""

import os
import shlex
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.harness import commit_wait
from tests.harness.places import fresh_directory
from tests.harness.sweeper import REPOSITORY, Sweeper
from tests.manual.blocks import PAGES, Sample, Terminal, run_blocks

_PROGRAM = """#!/bin/sh
[ "$1" != demo ] || set -- "$@" --dir "$APPLIANCE_CONFIG"
exec env --default-signal=INT {python} -P -m appliance.cli.main "$@"
"""
"""Never addresses the user's own demo. A test run in the background ignores SIGINT, which children would inherit."""


def _isolated_terminal(base: Path) -> Terminal:
    """Return a shell in which `appliance` is this checkout, with the C modules and its own demo directory."""
    (base / "appliance").write_text(_PROGRAM.format(python=shlex.quote(sys.executable)))
    (base / "appliance").chmod(0o755)
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("APPLIANCE_", "PG"))}
    own = {"PATH": f"{base}:{os.environ['PATH']}", "PYTHONPATH": str(REPOSITORY), "APPLIANCE_CONFIG": f"{base}/demo"}
    return Terminal(base, inherited | commit_wait.environment() | own)


def follow(page: Path) -> tuple[str, list[Sample]]:
    with ExitStack() as stack:
        base = fresh_directory()
        stack.callback(Sweeper(base).sweep)
        terminal = _isolated_terminal(base)
        stack.callback(terminal.run, "appliance demo down || true")
        result = run_blocks(page, terminal, stack)
        assert os.listdir(base) == ["appliance"], "the tutorial must clean up"
    return result


if __name__ == "__main__":
    for name in sys.argv[1:] or PAGES:
        PAGES[name].write_text(follow(PAGES[name])[0], encoding="utf-8")
