"""Build and run the router's image with buildah, in a storage of its own and on the host's network."""

import json
import subprocess
from pathlib import Path

from tests.harness.sweeper import REPOSITORY

_TRUSTED = "/etc/ssl/certs/ca-certificates.crt"


class Buildah:
    def __init__(self, directory):
        self._directory = directory
        storage = ("--storage-driver", "vfs", "--root", directory / "storage", "--runroot", directory / "run")
        self._command = ["buildah", *storage]

    def __call__(self, *words):
        done = subprocess.run([*self._command, *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
        return done.stdout.strip()

    def make_base(self, name):
        """Make a Debian 13 whose pip trusts the same CAs as this host."""
        archive = self._directory / "base.tar"
        options = (
            "--variant=apt",
            '--aptopt=Acquire::Check-Valid-Until "false"; Acquire::Languages "none"',
            "--dpkgopt=force-unsafe-io",
            f"--customize-hook=upload {_TRUSTED} /etc/host-ca.crt",
            """--customize-hook=printf '[global]\\ncert = /etc/host-ca.crt\\n' >"$1/etc/pip.conf" """,
        )
        subprocess.run(["unshare", "--mount", "mmdebstrap", "--quiet", *options, "trixie", archive], check=True)
        container = self("from", "scratch")
        self("add", container, archive, "/")
        self("commit", "--rm", container, name)
        archive.unlink()

    def build(self, name, base):
        options = ("--isolation", "chroot", "--format", "docker", "--pull-never", "--build-arg", f"BASE={base}")
        self("build", *options, "-f", Path(REPOSITORY, ".ci/image/Containerfile"), "-t", name, REPOSITORY)

    def configuration(self, image):
        return json.loads(self("inspect", "--type", "image", image))["Docker"]["config"]

    def run_command(self, container, words, *options):
        """Return the command line that runs a program in the container, as the image's user."""
        return [*self._command, "run", "--isolation", "chroot", *options, container, "--", *words]
