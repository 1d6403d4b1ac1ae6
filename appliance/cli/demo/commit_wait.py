"""Give the demo the two C modules, if this machine has them or can compile them. `status` shows the result."""

import os
from contextlib import suppress
from pathlib import Path

from appliance.cli.demo.citus import citus_bin_dir
from appliance.cli.demo.processes import own_command
from appliance.cli.term.exits import CommandError
from appliance.postgres.config.modules import COMMIT_WAIT, SESSIONS, VARIABLE, find_module
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run


def provide_module(directory: Path, *, citus: bool) -> None:
    with suppress(OSError, PostgresError, CommandError):
        binaries = find(citus_bin_dir() if citus else None)
        if not all(find_module(name, binaries.major) for name in (COMMIT_WAIT, SESSIONS)):
            options = (f"--bin-dir={binaries.directory}", f"--out={directory}")
            run([*own_command(), "commit-wait", "build", *options], limit_s=60)
            os.environ[VARIABLE] = str(directory)
