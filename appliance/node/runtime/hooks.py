"""Run the operator's scripts that a step must wait for: `pre_promote` and `before_stop`."""

import time
from collections.abc import Callable, Sequence
from threading import Thread

from appliance.cluster.redaction import HIDDEN
from appliance.postgres.util.user_scripts import run_program

_ACTIONS = frozenset({"on_start", "on_stop", "on_restart", "on_reload", "on_role_change"})


def run_and_tell(command: Sequence[str], timeout_s: float, tell: Callable[..., object]) -> tuple[str, str]:
    """Call `run_program` and log the result with `tell`, which has the signature of `EventLog.emit`.

    Never raises, because a step may be waiting for the result.
    """
    began_s = time.monotonic()
    try:
        problem, output, _ = run_program(command, timeout_s)
    except (OSError, ValueError) as error:  # no temporary file for the output, or a NUL in an argument
        problem, output = f"cannot be run: {error}", ""
    seconds = round(time.monotonic() - began_s, 3)
    level = "error" if problem else "info"
    tell("callback.ended", level, command=_without_arguments(command), problem=problem, said=output, seconds=seconds)
    return problem, output


def _without_arguments(command: Sequence[str]) -> list[str]:
    """Hide the operator's arguments. The action, role and cluster name that a callback receives are kept."""
    appended = command[-3:] if len(command) > 3 and command[-3] in _ACTIONS else ()
    return [command[0], *[HIDDEN] * (len(command) > 1 + len(appended)), *appended]


class Hook:
    """Runs a script in a thread, so that the control loop, its only user, can keep renewing the lease."""

    def __init__(self, program: tuple[str, ...], timeout_s: float, tell: Callable[..., object]) -> None:
        """`tell` has the signature of `EventLog.emit`."""
        self._program = program
        self._timeout_s = timeout_s
        self._tell = tell
        self._occasion: object = None
        self._problem: str | None = ""

    def run(self, occasion: object) -> str | None:
        """Start the script once per occasion. Return None while it runs, then its error or an empty string."""
        if self._program and occasion != self._occasion:
            self._occasion, self._problem = occasion, None
            Thread(target=self._work, args=(occasion,), daemon=True).start()
        return self._problem

    def _work(self, occasion: object) -> None:
        problem, output = run_and_tell(self._program, self._timeout_s, self._tell)
        if occasion == self._occasion:
            self._problem = f"{self._program[0]}: {problem}{f': {output}' if output else ''}" if problem else ""


NO_HOOK = Hook((), 0.0, print)
"""Used when no script is configured: every step proceeds at once."""
