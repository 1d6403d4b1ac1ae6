"""Decide whether a new demo on this machine can take backups."""

import os
import shutil

from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Repository
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import NoBinaries, PostgresError

_PROGRAM = "pgbackrest"


def obstacle() -> str:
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
