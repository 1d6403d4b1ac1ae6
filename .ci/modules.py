"""usage: modules.py DIRECTORY. Write a wheel with both C modules for each PostgreSQL whose headers can be had.

pip installs them in lib/pg-appliance of the environment, where the node looks for them.
"""

import base64
import hashlib
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from pathlib import Path

from appliance import __version__
from appliance.features.commit_wait.build import build_for_package
from appliance.postgres.util.binaries import MAJORS

NAME = f"pg_appliance_modules-{__version__}"
TAG = f"py3-none-{sysconfig.get_platform().replace('-', '_')}"


def has_headers(major: int) -> bool:
    if Path(f"/usr/include/postgresql/{major}/server/postgres.h").exists():
        return True
    if shutil.which("apt-cache") is None:
        return False
    offered = subprocess.run(
        ["apt-cache", "madison", f"postgresql-server-dev-{major}"], capture_output=True, check=True
    )
    return bool(offered.stdout)


def write_wheel(modules: Path, wheel: Path) -> None:
    files = {f"{NAME}.data/data/lib/pg-appliance/{file.name}": file.read_bytes() for file in sorted(modules.iterdir())}
    metadata = f"Metadata-Version: 2.1\nName: pg-appliance-modules\nVersion: {__version__}\n"
    files[f"{NAME}.dist-info/METADATA"] = metadata.encode()
    files[f"{NAME}.dist-info/WHEEL"] = f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {TAG}\n".encode()
    record = ""
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
            record += f"{name},sha256={digest},{len(content)}\n"
        archive.writestr(f"{NAME}.dist-info/RECORD", f"{record}{NAME}.dist-info/RECORD,,\n")


def main() -> None:
    majors = [major for major in MAJORS if has_headers(major)]
    if not majors:
        sys.exit("no PostgreSQL server headers can be had; run `apt-get update`, or install postgresql-server-dev-NN")
    with tempfile.TemporaryDirectory() as modules:
        for major in majors:
            build_for_package(major, Path(modules))
        write_wheel(Path(modules), Path(sys.argv[1], f"{NAME}-{TAG}.whl"))


if __name__ == "__main__":
    main()
