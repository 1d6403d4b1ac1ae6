"""Unpack other projects' test suites from Debian's source packages, each once, below .venv/real."""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.suite.debian import cached, call, private_apt

RELEASES = {15: ("bookworm", "bookworm-security"), 17: ("trixie", "trixie-security"), 18: ("sid",)}
"""The suites of Debian that have the source of each major version. It must not be older than the psql that reads it."""


def _unpack(suites, package, directory, *members):
    with TemporaryDirectory() as home:
        apt = private_apt(Path(home), *(("deb-src", suite) for suite in suites))
        call("apt-get", *apt, "source", "--download-only", "--tar-only", package, cwd=home)
        (archive,) = (file for file in Path(home).glob("*.orig.tar.*") if file.suffix != ".asc")
        call("tar", "-xf", archive, "-C", directory, "--strip-components=1", "--no-same-owner", "--wildcards", *members)


@cached
def postgresql_suite(directory, major):
    _unpack(RELEASES[major], f"postgresql-{major}", directory, "*/src/test/regress", "*/src/pl/plpgsql/src")


@cached
def psycopg_suite(directory):
    """PyPI's source distribution has no tests. The driver is installed in the version that they belong to."""
    _unpack(["trixie"], "psycopg3", directory)
    version = (directory / "psycopg/setup.cfg").read_text().split("\nversion = ")[1].split()[0]
    call(sys.executable, "-m", "venv", directory / "venv")
    call(directory / "venv/bin/pip", "install", f"psycopg[binary]=={version}", "pytest~=8.3", "pytest-timeout", "anyio")
