"""Test whether a new cluster starts with its settings, by running a postmaster briefly without client access.

Single values are validated earlier. Only a start detects conflicting values, a lack of memory and invalid client
authentication files.
"""

import subprocess
from collections.abc import Callable
from pathlib import Path

from appliance.frozen import replace
from appliance.postgres.config.settings import Settings, server_argv, server_environment, write_settings
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.log_errors import last_words
from appliance.postgres.util.temporary_server import abort, is_ready, shut_down, wait_until

TRIAL_LOG = "trial.log"
_OPTIONS = ("-F", "-c", "logging_collector=off", "-c", "log_destination=stderr")
"""No fsync, because the directory is synced afterwards. Log to stderr, so that errors can be found."""


def try_start(
    binaries: Binaries, data_dir: Path, settings: Settings, meanwhile: Callable[[], None] = lambda: None
) -> None:
    """Start and stop PostgreSQL. Raise PostgresError with its reason on failure; it is stopped in either case."""
    # A relative socket directory is inside the data directory, which other users cannot enter. There is no standby for
    # commits to wait for during the trial.
    private = replace(settings, listen="", unix_socket_dir=Path(), synchronous_standby_names="")
    write_settings(data_dir, private)
    run_once(server_argv(binaries, data_dir, private), data_dir, meanwhile)


def run_once(argv: list[str], data_dir: Path, meanwhile: Callable[[], None] = lambda: None) -> None:
    """Run a postmaster until it is ready, call `meanwhile`, and stop it. Raises PostgresError."""
    log = data_dir / TRIAL_LOG
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*argv, *_OPTIONS],
            stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=server_environment(),
        )  # fmt: skip
    try:
        if not wait_until(process, lambda: is_ready(data_dir), "start"):
            raise PostgresError(f"PostgreSQL does not start with these settings: {_reason(log)}")
        meanwhile()
        if not shut_down(process):
            raise PostgresError(f"PostgreSQL does not stop cleanly with these settings: {_reason(log)}")
    finally:
        abort(process)
        log.unlink()


def _reason(log: Path) -> str:
    return last_words(log) or "no reason was given"
