"""Errors of the local PostgreSQL and its tools, with messages for the operator."""

from collections.abc import Sequence

from appliance.cluster.causes import Failure

LAST_LINES = 12
"""Lines kept of a failed command's output: enough to show the cause, and few enough for a log line."""


class PostgresError(Exception):
    """A tool or a statement failed. Holds the command, its exit code and the last lines of its output."""

    sqlstate = ""
    """Set if the server has rejected a statement."""

    def __init__(
        self, command: str, exit_code: int | None = None, lines: Sequence[str] = (), *, cause: Failure | None = None
    ) -> None:
        self.cause = Failure.KILLED if exit_code is not None and exit_code < 0 else cause
        self.command = command
        self.exit_code = exit_code
        """None if no child process was involved, or if it did not exit."""
        self.lines = tuple(line.strip() for line in lines[-LAST_LINES:])
        super().__init__(self._text())

    def _text(self) -> str:
        ended = "" if self.exit_code is None else f" exited with code {self.exit_code}"
        if self.exit_code is not None and self.exit_code < 0:
            ended = f" was terminated by signal {-self.exit_code}"
        return ": ".join(part for part in (f"{self.command}{ended}", "; ".join(self.lines)) if part)


class PostgresUnreachable(PostgresError):  # noqa: N818  # a missing response is not a PostgreSQL error
    """A connection failed or a request timed out. PostgreSQL may or may not be down."""


class NoBinaries(PostgresError):  # noqa: N818  # named after what is missing
    """No complete set of server programs was found. The message lists the searched directories and the fixes."""


class RewindError(PostgresError):
    """A rewind failed. `needs_clone`: the directory is now unusable, or a retry would fail in the same way."""

    def __init__(self, error: PostgresError, *, needs_clone: bool) -> None:
        super().__init__(error.command, error.exit_code, error.lines, cause=error.cause)
        self.needs_clone = needs_clone


class SettingsError(ValueError):
    """A setting is invalid for PostgreSQL or would break the appliance's guarantees."""
