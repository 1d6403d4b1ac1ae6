"""The child process of a job: `python -m appliance.features.integrity.task DIRECTORY`."""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

from appliance.features.integrity.files import DataFiles
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.task import exit_job, run_job
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text

_X86_64_V2 = frozenset({"ssse3", "sse4_1", "sse4_2", "popcnt"})
_NEEDS_V2_SINCE = (2, 4)


def perform(spec: dict[str, Any], progress: Progress) -> None:
    if spec["kind"] == "write":
        from appliance.features.integrity.write import write_staged

        progress.note(write_staged(Path(spec["data_dir"]), find(Path(spec["bin_dir"]))))
    elif spec["kind"] == "amcheck":
        from appliance.features.integrity.amcheck import amcheck

        amcheck(find(Path(spec["bin_dir"])), spec["conninfo"], progress)
    else:
        os.environ["OPENBLAS_NUM_THREADS"] = "1"
        check_cpu()
        from appliance.features.integrity import scan

        directory = Path(spec["directory"])
        if spec["kind"] == "scan":
            scan.scan(DataFiles(**spec["files"]), directory / "keys", spec["rate_bytes"], progress.bytes)
        scan.nominate(spec.get("scans") or {str(directory / "keys"): 0}, spec["end_lsn"], directory / "suspects")


def check_cpu(cpuinfo: Path = Path("/proc/cpuinfo")) -> None:
    """Raise PostgresError if NumPy needs instructions that this x86 CPU lacks. Its import would end in SIGILL."""
    flags = re.search(r"^flags\s*:(.*\bsse2\b.*)$", read_text(cpuinfo) or "", re.MULTILINE)
    missing = sorted(_X86_64_V2.difference(flags[1].split())) if flags else []
    if not missing:
        return
    from importlib.metadata import version

    installed = version("numpy")
    if tuple(map(int, re.findall(r"\d+", installed)[:2])) >= _NEEDS_V2_SINCE:
        raise PostgresError(
            f"NumPy {installed} needs an x86-64-v2 CPU, and this one lacks {', '.join(missing)}; "
            "give the virtual machine a newer CPU type, or install numpy<2.4 with Python 3.14 or older"
        )


if __name__ == "__main__":
    exit_job(run_job(Path(sys.argv[1]), json.loads, perform))
