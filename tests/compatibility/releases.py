"""Every release that this version must stay compatible with, and how to install one from the git history."""

import fcntl
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from dataclasses import dataclass
from pathlib import Path

from appliance import __version__
from tests.harness.installation import Installation
from tests.harness.sweeper import REPOSITORY

CHECKOUT = os.environ.get("APPLIANCE_TEST_CHECKOUT", str(REPOSITORY))
INSTALL_LIMIT_S = 300


@dataclass(frozen=True, slots=True)
class Release:
    version: str
    commit: str
    state_format: int


RELEASES = (
    Release("0.1.0", "a0c9a1104396d7d344a96579f2f658e2c5792d3b", state_format=1),
    Release("0.2.0", "15bd8672497e4d36b5d710fc08134e49a3d58fad", state_format=2),
    Release("0.3.0", "15df517bbf5dfd79e7c5151acfe227278a72be2b", state_format=3),
    Release("0.4.0", "b8e5f70fb5a2429558384ad1ee1fda6ebfbd2929", state_format=4),
    Release("0.5.0", "12473764f8e381e8a33a1f93035b6b76a30bf06a", state_format=5),
    Release("0.6.0", "736a48ec1d561faeef297f2fe1fb462d1a25269a", state_format=6),
)
PREVIOUS = next(release for release in reversed(RELEASES) if release.version != __version__)


class NoHistoryError(Exception):
    """The checkout does not contain the commit of a release."""


def install(release: Release, parent: Path = Path(sys.prefix)) -> Installation:
    """Install the release into a virtual environment, once for all runs. It shares the dependencies that fit."""
    home = parent / f"release-{release.version}"
    with open(parent / f"{home.name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / "complete").exists():
            archive = source_archive(release)
            shutil.rmtree(home, ignore_errors=True)
            _run(sys.executable, "-m", "venv", "--without-pip", home)
            (packages,) = home.glob("lib/python*/site-packages")
            (packages / "shared.pth").write_text(os.path.realpath(sysconfig.get_path("purelib")))
            (packages / "shared.pth").chmod(0o644)
            with tempfile.TemporaryDirectory() as sources:
                _run("tar", "-x", "-C", sources, input=archive)
                pip = (sys.executable, "-m", "pip", "--python", home / "bin" / "python")
                _run(*pip, "install", "--quiet", "--disable-pip-version-check", "--no-build-isolation", sources)
            (home / "complete").touch()
    return Installation(home / "bin" / "python")


def source_archive(release: Release) -> bytes:
    git = ("git", "-C", CHECKOUT)
    try:
        _run(*git, "cat-file", "-e", f"{release.commit}^{{commit}}", stderr=subprocess.DEVNULL)
    except (FileNotFoundError, subprocess.CalledProcessError):
        raise NoHistoryError(
            f"needs the git history: release {release.version} is commit {release.commit[:7]}, which this checkout"
            " lacks. Use `git clone`, or `git fetch --unshallow` in a shallow clone"
        ) from None
    return _run(*git, "archive", release.commit)


def _run(*command: object, **options) -> bytes:
    """Files must be readable for the nodes' user, whatever the caller's umask is."""
    return subprocess.run(
        command, check=True, stdout=subprocess.PIPE, timeout=INSTALL_LIMIT_S, umask=0o022, **options
    ).stdout
