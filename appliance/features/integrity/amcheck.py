"""Run pg_amcheck in all databases, as a part of `verify`."""

import json
import re
import time
from contextlib import closing

from appliance.postgres.client.connection import ask
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.long_statement import backends
from appliance.postgres.client.session import open_session
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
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


def amcheck(binaries: Binaries, conninfo: str, progress: Progress) -> None:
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
