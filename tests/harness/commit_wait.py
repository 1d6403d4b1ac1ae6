"""Build the C modules for the tests' servers, so that clusters run as the playbooks install them."""

import fcntl
import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from unittest.mock import patch

from appliance.features.commit_wait.build import SOURCES, build
from appliance.postgres.config.modules import VARIABLE
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from tests.suite import servers
from tests.suite.debian import CACHE

DIRECTORY = Path(sys.prefix, "commit-wait")


def environment():
    """Return the variable by which nodes find the modules. The tests of the module fail if it cannot be built."""
    _try_to_build(server_directories())
    return {VARIABLE: str(DIRECTORY)}


def server_directories():
    named = f"{os.environ.get(servers.VARIABLE, '')}:{os.environ.get(servers.CITUS, '')}".split(":")
    installed = (each.with_name("bin") for each in sorted(Path(sys.prefix).glob("postgresql-*/complete")))
    newest = (each.parent / f"usr/lib/postgresql/{servers.NEWEST}/bin" for each in CACHE.glob("newest-postgres/built"))
    return (*map(Path, filter(None, named)), *installed, None, *newest)


@cache
def _try_to_build(directories):
    with suppress(OSError, PostgresError):
        build_all(directories)


@contextmanager
def as_root():
    """The caller may have given up root, except for its saved user ID."""
    users = os.getresuid()
    os.setresuid(*[users[2]] * 3)
    try:
        yield
    finally:
        os.setresuid(*users)


def build_all(directories):
    """Compile with warnings as errors."""
    with as_root(), Path(sys.prefix, "commit-wait.lock").open("w") as lock, patch.dict(os.environ, CC="cc -Werror"):
        fcntl.flock(lock, fcntl.LOCK_EX)
        for binaries in {each.major: each for each in map(find, directories)}.values():
            for name in SOURCES:
                _build(name, binaries)


def _build(name, binaries):
    try:
        build(name, binaries, DIRECTORY, download=True)
    except PostgresError as error:
        if "apt-get" not in str(error):
            raise
        subprocess.run(["apt-get", "-qq", "update"], check=False)
        build(name, binaries, DIRECTORY, download=True)
