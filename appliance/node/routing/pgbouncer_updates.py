"""Find out whether a running PgBouncer lacks an update that its own host already has or knows of.

There is no list of advisories here: it would be outdated within weeks, and distributions fix them without raising the
version. No result means that a PgBouncer is free of vulnerabilities.
"""

import os
import re
from contextlib import suppress
from enum import StrEnum
from functools import lru_cache
from pathlib import Path

from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run

_PACKAGED = "/usr/sbin/pgbouncer"
_APT_STATE = (Path("/var/lib/apt/lists"), Path("/var/lib/dpkg/status"))
_LIMIT_S = 3.0


class Update(StrEnum):
    """In the order of urgency."""

    RESTART = "restart"
    """the process runs a file that has been replaced or removed"""
    OFFERED = "offered"
    """apt's package lists have another version than the installed one"""
    UNKNOWN = "unknown"
    NONE = "none"


def update_for(pid: int) -> Update:
    try:
        program = os.readlink(f"/proc/{pid}/exe")
    except OSError:
        return Update.UNKNOWN
    if program.endswith(" (deleted)"):
        return Update.RESTART
    if program == _PACKAGED:
        with suppress(OSError, PostgresError):
            return _ask_apt(tuple(path.stat().st_mtime_ns for path in _APT_STATE))
    return Update.UNKNOWN


@lru_cache(maxsize=1)
def _ask_apt(_changed_ns: tuple[int, ...]) -> Update:
    """Read only local files. That takes about a second, so the result is kept until they change."""
    environment = {"PATH": os.defpath, "LC_ALL": "C"}
    return read_apt_policy(run(["apt-cache", "policy", "pgbouncer"], limit_s=_LIMIT_S, env=environment))


def read_apt_policy(printed: str) -> Update:
    versions = re.search(r"Installed: (\d\S*)\s+Candidate: (\d\S*)", printed)
    # Without package lists, as in most container images, apt names the installed version as the candidate.
    has_repository = re.search(r" Packages$", printed, re.MULTILINE) is not None
    if versions is None or not has_repository:
        return Update.UNKNOWN
    return Update.NONE if versions[1] == versions[2] else Update.OFFERED
