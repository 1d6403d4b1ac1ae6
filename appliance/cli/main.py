"""Entry point of `appliance`: runs a command line, and converts every outcome to an exit code."""

import os
import sys
from collections.abc import Sequence
from contextlib import suppress

from appliance.cli.app import parse_and_run
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import OutputError, say, selection


def main() -> None:
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            # The parent process closed this stream. Keep the next opened file from taking its descriptor.
            setattr(sys, name, open(os.devnull, "r+"))  # noqa: SIM115  # open as long as the process
    sys.exit(run(sys.argv[1:]))


def run(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code. Errors are reported on stderr."""
    try:
        return parse_and_run(arguments)
    except CommandError as error:
        say(sys.stderr, f"appliance: {error}", *error.lines)
        return error.code
    except KeyboardInterrupt:
        return Code.INTERRUPTED
    except BrokenPipeError:
        _drop_output()
        return Code.FAILED
    except OutputError as error:
        _drop_output()
        with suppress(OutputError):
            say(sys.stderr, f"appliance: {error}")
        return Code.FAILED
    except OSError as error:
        # An unreadable file or a full disk is not a bug, so print no traceback.
        if error.strerror is None:
            raise
        reason = error.strerror.lower()
        say(sys.stderr, f"appliance: {error.filename}: {reason}" if error.filename else f"appliance: {reason}")
        return Code.NOT_ALLOWED if isinstance(error, PermissionError) else Code.FAILED
    finally:
        selection.clear()


def _drop_output() -> None:
    """Redirect stdout to /dev/null after a closed pipe or a full disk, so that the flush at exit cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


if __name__ == "__main__":
    main()
