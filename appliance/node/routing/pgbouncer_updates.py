"""Find out whether a running PgBouncer lacks an update that its own host already has or knows of.

There is no list of advisories here: it would be outdated within weeks, and distributions fix them without raising the
version. Only ROLE_ADVISORY is checked, because it defeats the separation of roles. No result means that a PgBouncer is
free of vulnerabilities.
"""

import gzip
import os
import re
import time
from contextlib import suppress
from enum import StrEnum
from functools import lru_cache
from pathlib import Path

from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run

_PACKAGED = "/usr/sbin/pgbouncer"
ROLE_ADVISORY = "CVE-2026-145683"
"""In transaction pooling, a client can run SQL as the role of another pool."""
ROLE_ADVISORY_FIXED = (1, 26, 2)
_PACKAGE_CHANGELOG = "/usr/share/doc/pgbouncer/changelog.Debian.gz"
_APT_LISTS = Path("/var/lib/apt/lists")
_DPKG_STATUS = Path("/var/lib/dpkg/status")
LISTS_VALID_DAYS = 30
_LIMIT_S = 3.0
_ASK_EVERY_S = 600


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
        with suppress(OSError):
            return package_update(_APT_LISTS.stat().st_mtime, _DPKG_STATUS.stat().st_mtime, time.time())
    return Update.UNKNOWN


def is_patched(pid: int) -> bool:
    """Return whether the process runs the installed package, and its changelog names ROLE_ADVISORY."""
    try:
        with gzip.open(_PACKAGE_CHANGELOG) as changelog:
            return os.readlink(f"/proc/{pid}/exe") == _PACKAGED and ROLE_ADVISORY.encode() in changelog.read()
    except (OSError, EOFError):
        return False


def package_update(lists_changed_s: float, packages_changed_s: float, now_s: float) -> Update:
    """Old package lists can show an update, but not that there is none."""
    update = _ask_apt(lists_changed_s, packages_changed_s, int(now_s // _ASK_EVERY_S))
    are_lists_old = now_s - lists_changed_s > LISTS_VALID_DAYS * 86400
    return Update.UNKNOWN if update is Update.NONE and are_lists_old else update


@lru_cache(maxsize=1)
def _ask_apt(*_cache_key: float) -> Update:
    """Read only local files. That can take seconds, so the result is kept for a while, and so is a failure."""
    environment = {"PATH": os.defpath, "LC_ALL": "C"}
    try:
        return read_apt_policy(run(["apt-cache", "policy", "pgbouncer"], limit_s=_LIMIT_S, env=environment))
    except (OSError, PostgresError):
        return Update.UNKNOWN


def read_apt_policy(printed: str) -> Update:
    versions = re.search(r"Installed: (\d\S*)\s+Candidate: (\d\S*)", printed)
    if versions is None:
        return Update.UNKNOWN
    if versions[1] != versions[2]:
        return Update.OFFERED
    # apt also names the installed version as the candidate if no repository has it: in most container images, for a
    # package from a file, or after its repository was removed. Its sources are the indented lines below the stars.
    has_repository = re.search(r"^ \*\*\* .*\n(?: {6}.*\n)*? {6}.* Packages$", printed, re.MULTILINE) is not None
    return Update.NONE if has_repository else Update.UNKNOWN
