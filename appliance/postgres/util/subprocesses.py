"""Run PostgreSQL's tools as child processes: in the C locale, without a terminal, and never without a limit."""

import os
import re
import selectors
import signal
import subprocess
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO

from appliance.postgres.util.environment import configured_variables
from appliance.postgres.util.errors import LAST_LINES, PostgresError
from appliance.postgres.util.process_io import descendants
from appliance.postgres.util.stall import Stall

_LINE_END = re.compile(rb"[\r\n]")
_ONLY_FOR_THE_SERVER = re.compile("PYTHON.*|PATH|HOME|TZ")
"""These would disturb the node's own jobs. Tools need the others, such as LD_LIBRARY_PATH, as the server does."""


def environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the tools' environment: the C locale for parsable messages, and no PG* variable that affects them."""
    given = {name: value for name, value in configured_variables().items() if not _ONLY_FOR_THE_SERVER.fullmatch(name)}
    kept = {name: value for name, value in (os.environ | given).items() if not name.startswith(("PG", "LC_", "LANG"))}
    return {**kept, "LC_ALL": "C", **(extra or {})}


def run(
    argv: Sequence[str],
    *,
    limit_s: float | Stall,
    text: str | None = None,
    with_errors: bool = False,
    env: Mapping[str, str] | None = None,
) -> str:
    """Run a tool and return its standard output, followed by its standard error if `with_errors` is set.

    Raise PostgresError if it fails or exceeds its limit. Work that grows with the database needs a `Stall`.
    """
    name = os.path.basename(argv[0])
    try:
        done = capture(argv, (text or "").encode(), limit_s, env)
    except subprocess.TimeoutExpired as error:
        problem = limit_s.problem if isinstance(limit_s, Stall) else f"timed out after {limit_s:g} s"
        raise PostgresError(name, None, [problem]) from error
    except OSError as error:
        raise PostgresError(name, None, [f"cannot be started: {error.strerror} ({argv[0]})"]) from error
    output, errors = (each.decode(errors="replace") for each in (done.stdout, done.stderr))
    if done.returncode != 0:
        raise PostgresError(name, done.returncode, (output + errors).splitlines())
    return output + errors if with_errors else output


def capture(
    argv: Sequence[str], given: bytes, limit_s: float | Stall, env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Run a tool to its end. Raises TimeoutExpired. With a `Stall`, the input must fit into a pipe."""
    env, pipe = env or environment(), subprocess.PIPE
    if not isinstance(limit_s, Stall):
        return subprocess.run(argv, input=given, capture_output=True, env=env, timeout=limit_s, check=False)
    return finish(subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, env=env), limit_s, given)


def finish(process: subprocess.Popen[bytes], stall: Stall, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    """Collect a child's output. Kill it and raise TimeoutExpired if it stands still."""
    with process:
        try:
            while stall.progresses(process.pid):
                with suppress(subprocess.TimeoutExpired):
                    output, errors = process.communicate(given, stall.poll_s)
                    return subprocess.CompletedProcess(process.args, process.returncode, output, errors)
                given = b""
            raise subprocess.TimeoutExpired(process.args, stall.limit_s)
        finally:
            process.kill()  # not its descendants: pg_ctl may have started a server that must stay


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a child that still runs, with its descendants, and wait for it."""
    if process.poll() is None:
        for pid in (process.pid, *descendants(process.pid)):
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        process.wait()


def stream(argv: Sequence[str], on_line: Callable[[str], None] = lambda _: None, stall: Stall | None = None) -> None:
    """Run a long-running tool and pass each output line to `on_line`. A carriage return also ends a line.

    The tool is killed if it stands still, or if `on_line` raises. A line that differs from the last one is progress.
    """
    name, stall = os.path.basename(argv[0]), stall or Stall()
    last = deque[str](maxlen=LAST_LINES)

    def forward(line: str) -> None:
        if not last or line != last[-1]:
            stall.reset()
        last.append(line)
        on_line(line)

    process = subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment()
    )
    assert process.stdout is not None
    try:
        with process.stdout:
            if not _forward_lines(process.stdout, forward, stall, process.pid):
                raise PostgresError(name, None, [*last, f"killed after {stall.problem}"])
        code = process.wait(stall.limit_s)
    finally:
        kill(process)
    if code != 0:
        raise PostgresError(name, code, tuple(last))


def _forward_lines(output: IO[bytes], forward: Callable[[str], None], stall: Stall, pid: int) -> bool:
    """Forward lines until the output ends. Return False if the tool stands still."""
    rest = b""
    with selectors.DefaultSelector() as selector:
        selector.register(output, selectors.EVENT_READ)
        while stall.progresses(pid):
            if not selector.select(stall.poll_s):
                continue
            read = os.read(output.fileno(), 65536)
            *lines, rest = _LINE_END.split(rest + read)
            for line in lines if read else [*lines, rest]:
                if text := line.decode(errors="replace").strip():
                    forward(text)
            if not read:
                return True
    return False
