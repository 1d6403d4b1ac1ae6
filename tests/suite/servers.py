"""Provide every supported PostgreSQL major version: Debian's build where it is installed, otherwise conda-forge's."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

VARIABLE = "APPLIANCE_TEST_SERVERS"
"""Directories of PostgreSQL programs, separated by colons. Version-dependent tests run on each."""
MAJORS = range(14, 19)
INSTALL_LIMIT_S = 900


def provide() -> None:
    """Set VARIABLE, unless the caller has."""
    if not os.environ.get(VARIABLE):
        os.environ[VARIABLE] = ":".join(str(prefix / "bin") for prefix in map(_prefix, MAJORS) if prefix)


def _prefix(major: int) -> Path | None:
    debian, own = Path(f"/usr/lib/postgresql/{major}"), Path(sys.prefix, f"postgresql-{major}")
    if (debian / "bin" / "postgres").exists():
        return debian
    if not (own / "complete").exists():
        if shutil.which("micromamba") is None:
            print(f"dev: PostgreSQL {major} is left out: install it, or micromamba", file=sys.stderr)
            return None
        print(f"dev: installing PostgreSQL {major}", file=sys.stderr)
        shutil.rmtree(own, ignore_errors=True)
        create = ["micromamba", "create", "--quiet", "--yes", "--prefix", own, "--override-channels"]
        subprocess.run([*create, "-c", "conda-forge", f"postgresql={major}"], check=True, timeout=INSTALL_LIMIT_S)
        (own / "complete").touch()
    return own
