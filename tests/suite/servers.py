"""Provide every supported PostgreSQL major version: Debian's build where it is installed, otherwise conda-forge's."""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

from appliance.postgres.config.extensions import available_version
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError

VARIABLE = "APPLIANCE_TEST_SERVERS"
"""Directories of PostgreSQL programs, separated by colons. Version-dependent tests run on each."""
CITUS = "APPLIANCE_TEST_CITUS"
DEBIAN = Path("/usr/lib/postgresql")
MAJORS = range(14, 19)
NEWEST = 19
"""conda-forge lacks it, so it comes from Debian unstable or experimental, and only a few tests use it."""
INSTALL_LIMIT_S = 900


def provide() -> None:
    """Set VARIABLE, unless the caller has."""
    if not os.environ.get(VARIABLE):
        os.environ[VARIABLE] = ":".join(str(prefix / "bin") for prefix in map(prefix_of, MAJORS) if prefix)


def prefix_of(major: int, *, debian: bool = True) -> Path | None:
    """Return the installation of this version, which is installed first if necessary. Workers may call it at once."""
    if debian and (DEBIAN / f"{major}/bin/postgres").exists():
        return DEBIAN / str(major)
    if major == NEWEST:
        from tests.suite.debian import newest_program

        return newest_program("postgres").resolve().parents[1]
    with Path(sys.prefix, "postgresql.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return _conda_prefix(major)


def _conda_prefix(major: int) -> Path | None:
    own = Path(sys.prefix, f"postgresql-{major}")
    if not (own / "complete").exists():
        if shutil.which("micromamba") is None:
            print(f"dev: PostgreSQL {major} is left out: install it, or micromamba", file=sys.stderr)
            return None
        print(f"dev: installing PostgreSQL {major}", file=sys.stderr)
        install(own, f"postgresql={major}")
    return own


def citus_bin_dir(variable: str = CITUS) -> Path:
    """Return the programs of a PostgreSQL that has Citus. Raises LookupError."""
    given = os.environ.get(variable, "")
    try:
        if given and available_version(find(Path(given).absolute()), "citus", {}):
            return Path(given).absolute()
    except PostgresError as error:
        raise LookupError(f"{variable}: {error}") from None
    raise LookupError(
        f"{f'{given} has no Citus' if given else 'these tests need Citus'}; install Citus 13 or newer from your"
        f" vendor's packages, and set {variable} to the bin directory of its PostgreSQL 16 or newer"
    )


def s3_program() -> str:
    """Return the path of SeaweedFS, a real S3 server. It is installed from conda-forge if it is not in PATH."""
    own = Path(sys.prefix, "seaweedfs")
    if (found := shutil.which("weed")) is None and not (own / "complete").exists():
        install(own, "seaweedfs")
    return found or str(own / "bin" / "weed")


def minio_program() -> Path:
    """Return the path of MinIO, an S3 server with versioning, which is installed from conda-forge."""
    own = Path(sys.prefix, "minio")
    if not (own / "complete").exists():
        install(own, "minio-server")
    return own / "bin" / "minio"


def azure_program() -> Path:
    """Return the path of Azurite's blob service, which is installed from npm."""
    own = Path(sys.prefix, "azurite")
    if not (own / "complete").exists():
        npm = ["npm", "install", "--ignore-scripts", "--no-audit", "--prefix", own, "azurite@3.35"]
        subprocess.run(npm, check=True, timeout=INSTALL_LIMIT_S)
        (own / "complete").touch()
    return own / "node_modules/.bin/azurite-blob"


def install(prefix: Path, *packages: str) -> None:
    shutil.rmtree(prefix, ignore_errors=True)
    create = ["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "--override-channels"]
    subprocess.run([*create, "-c", "conda-forge", *packages], check=True, timeout=INSTALL_LIMIT_S)
    (prefix / "complete").touch()
