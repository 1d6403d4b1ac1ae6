"""Give the demo the two C modules, if this machine has them or can compile them."""

import os
from contextlib import suppress
from pathlib import Path

from appliance.cli.demo.citus import citus_bin_dir
from appliance.cli.demo.processes import own_command
from appliance.cli.term.exits import CommandError
from appliance.postgres.config.modules import COMMIT_WAIT, SESSIONS, VARIABLE, find_module, module_path
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run

WITHOUT_MODULES = (
    "this machine cannot compile PostgreSQL modules, so the demo sets commit_wait to off: a failover can lose a"
    " cancelled commit. Pooled ports give each client its own connection."
)
_BUILD_LIMIT_S = 120.0


def provide_module(directory: Path, *, citus: bool) -> bool:
    """Return whether the nodes will find the commit wait module."""
    try:
        binaries = find(citus_bin_dir() if citus else None)
    except (PostgresError, CommandError):
        return True  # the nodes report the missing PostgreSQL
    if not all(find_module(name, binaries.major) for name in (COMMIT_WAIT, SESSIONS)):
        options = (f"--bin-dir={binaries.directory}", f"--out={directory}", "--download-headers")
        with suppress(OSError, PostgresError):
            run([*own_command(), "commit-wait", "build", *options], limit_s=_BUILD_LIMIT_S)
        if module_path(COMMIT_WAIT, binaries.major, directory).exists():
            os.environ[VARIABLE] = str(directory)
    return find_module(COMMIT_WAIT, binaries.major) is not None
