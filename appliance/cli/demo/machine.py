"""Find out what this machine can give a demo: backups, Citus, and the two C modules, which it may have to compile."""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from appliance.cli.demo.processes import own_command
from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.citus.values import LEAST_CITUS, LEAST_POSTGRESQL
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Repository
from appliance.postgres.config.extensions import available_version
from appliance.postgres.config.modules import COMMIT_WAIT, SESSIONS, VARIABLE, find_module, module_path
from appliance.postgres.util.binaries import MAJORS, find, find_major
from appliance.postgres.util.errors import NoBinaries, PostgresError
from appliance.postgres.util.subprocesses import run

_PROGRAM = "pgbackrest"
WITHOUT_MODULES = (
    "this machine cannot compile PostgreSQL modules, so the demo sets commit_wait to off: a failover can lose a"
    " cancelled commit. Pooled ports give each client its own connection."
)
_BUILD_LIMIT_S = 120.0


def backup_obstacle() -> str:
    """Return what prevents backups and how to fix it, or an empty string. The nodes repeat these checks."""
    if shutil.which(_PROGRAM) is None:
        return "pgBackRest is not installed; install the package pgbackrest"
    try:
        binaries = find()
        # Reading the version needs no cluster.
        Repository(Site(_PROGRAM, "", str(binaries.directory), "", "", "", 0)).check_version(binaries.major)
    except NoBinaries:
        return "PostgreSQL is not installed; install the package postgresql"
    except PostgresError as error:
        return " ".join(str(error).split())
    if not os.access(binaries.tool("pg_waldump"), os.X_OK):
        return f"{binaries.directory} has no pg_waldump; install the package postgresql"
    return ""


def citus_bin_dir() -> Path:
    """Prefer the PostgreSQL that a node would choose, then the newest. Raise CommandError if none has Citus."""
    unfit = {}
    for major in (None, *range(MAJORS[-1], LEAST_POSTGRESQL - 1, -1)):
        with suppress(PostgresError):
            binaries = find() if major is None else find_major(major, None, {})
            name = f"{binaries.directory}: PostgreSQL {binaries.version}"
            unfit[name] = "without a working pg_config"
            version = available_version(binaries, "citus", {}) or ""
            first = version.partition(".")[0]
            if binaries.major >= LEAST_POSTGRESQL and first.isdecimal() and int(first) >= LEAST_CITUS:
                return binaries.directory.absolute()
            unfit[name] = f"with Citus {version}" if version else "without Citus"
    message = (
        f"--citus needs Citus {LEAST_CITUS} or newer on PostgreSQL {LEAST_POSTGRESQL} or newer; install it, or put the"
        " bin directory of such a PostgreSQL first in PATH"
    )
    raise CommandError(Code.REFUSED, message, [f"{name} {why}" for name, why in unfit.items()])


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
