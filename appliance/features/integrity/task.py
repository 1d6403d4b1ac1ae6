"""The child process of a job: `python -m appliance.features.integrity.task DIRECTORY`."""

import json
import os
import re
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from appliance.features.integrity.files import DataFiles
from appliance.postgres.client.connection import ask
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.long_statement import backends
from appliance.postgres.client.session import open_session
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.task import exit_job, run_job
from appliance.postgres.util.binaries import Binaries, find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import stream

_NOT_CORRUPTION = re.compile(
    r"canceling|terminating|connection|out of memory|could not (open relation|load|access file)"
    r"|does not exist|during recovery"
)
_DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"
_IMPOSTORS = """
SELECT p.oid::regprocedure FROM pg_extension JOIN pg_proc p ON pronamespace = extnamespace
WHERE extname = 'amcheck' AND proname IN ('verify_heapam', 'bt_index_check') AND prolang <> 13
"""
"""pg_amcheck calls these by name, and another function in their schema can match better. Only a superuser writes C."""
_QUERY_LIMIT_S = 60.0
_X86_64_V2 = frozenset({"ssse3", "sse4_1", "sse4_2", "popcnt"})
_NEEDS_V2_SINCE = (2, 4)


def perform(spec: dict[str, Any], progress: Progress) -> None:
    if spec["kind"] == "write":
        from appliance.features.integrity.write import write_staged

        progress.note(write_staged(Path(spec["data_dir"]), find(Path(spec["bin_dir"]))))
    elif spec["kind"] == "amcheck":
        _amcheck(find(Path(spec["bin_dir"])), spec["conninfo"], progress)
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


def _amcheck(binaries: Binaries, conninfo: str, progress: Progress) -> None:
    """Note the corruption and the skipped databases as JSON. Raise PostgresError if there is no result."""
    faults, errors, skipped, subject = list[str](), list[str](), list[str](), ""

    def read(line: str) -> None:
        nonlocal subject
        if found := re.search(r'skipping database (".*"): amcheck is not', line):
            skipped.append(found[1])
        elif line.startswith(("heap table", "btree index")):
            subject = line
        elif subject and not line.startswith("pg_amcheck:"):
            kept = errors if _NOT_CORRUPTION.search(re.sub('".*"', "", line)) else faults
            kept += [f"{subject} {line}"] * (len(kept) < 3)
            subject = ""

    _refuse_impostors(conninfo)
    argv = [binaries.tool("pg_amcheck"), "--all", "--verbose", "--heapallindexed", f"--maintenance-db={conninfo}"]
    try:
        stream(argv, read, Stall(lambda: backends(conninfo, "pg_amcheck")))
    except PostgresError as error:
        if "no relations to check" in str(error):
            raise PostgresError("no database has the extension; run CREATE EXTENSION amcheck in each") from None
        if not faults:
            raise PostgresError("pg_amcheck", error.exit_code, errors or error.lines[-2:]) from None
    progress.note(json.dumps(["; ".join(faults), ", ".join(skipped[:10])]))


def _refuse_impostors(conninfo: str) -> None:
    for (database,) in ask(conninfo, _DATABASES, limit_s=_QUERY_LIMIT_S):
        place = f"{conninfo} {keywords({'dbname': database or ''})}"
        until_s = time.monotonic() + _QUERY_LIMIT_S
        with closing(open_session(place, until_s)) as session:
            found = session.ask(_IMPOSTORS, (), until_s)
        if found:
            problem = f"pg_amcheck would call the function {found[0][0]} in database {database} as a superuser"
            raise PostgresError(f"{problem}; drop it, or run ALTER EXTENSION amcheck SET SCHEMA pg_catalog")


if __name__ == "__main__":
    exit_job(run_job(Path(sys.argv[1]), json.loads, perform))
