"""Give the demo the commit wait module, if this machine has it or can compile it. `status` shows the result."""

import os
from contextlib import suppress
from pathlib import Path

from appliance.cli.demo.citus import citus_bin_dir
from appliance.cli.demo.processes import own_command
from appliance.cli.term.exits import CommandError
from appliance.postgres.config.commit_wait import VARIABLE, find_module
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run


def provide_module(directory: Path, *, citus: bool) -> None:
    with suppress(OSError, PostgresError, CommandError):
        binaries = find(citus_bin_dir() if citus else None)
        if find_module(binaries.major) is None:
            options = (f"--bin-dir={binaries.directory}", f"--out={directory}")
            run([*own_command(), "commit-wait", "build", *options], limit_s=60)
            os.environ[VARIABLE] = str(directory)
