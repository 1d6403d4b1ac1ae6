"""The part of psycopg's test suite that talks to a server."""

import subprocess
from xml.etree import ElementTree

from psycopg.conninfo import conninfo_to_dict

from tests.applications.suites.packages import psycopg_suite

_LIMIT_S = 1800
_FILES = (
    *("test_adapt", "test_column", "test_connection", "test_copy", "test_errors", "test_notify", "test_pipeline"),
    *("test_cursor", "test_cursor_client", "test_cursor_common", "test_cursor_raw", "test_cursor_server"),
    *("test_prepared", "test_rows", "test_sql", "test_tpc", "test_transaction", "test_typeinfo"),
    *("pq/test_async", "pq/test_copy", "pq/test_exec", "pq/test_pgresult", "pq/test_pipeline"),
    *("types/test_composite", "types/test_datetime", "types/test_enum", "types/test_string"),
)
"""The asynchronous twins of these files send the same messages."""
_OPTIONS = (
    *("-m", "not (slow or timing or flakey or subprocess or mypy or proxy or dns)"),
    *(f"--deselect=tests/test_connection.py::test_{name}" for name in ("connect", "multi_hosts", "resolve")),
)
"""The deselected tests try other addresses."""


class Driver:
    def __init__(self):
        self.directory = psycopg_suite()

    def run(self, url, scratch):
        """Return each test's outcome by its name, as one step without a statement: passed, skipped, or the error."""
        report = scratch / "report.xml"
        argv = [self.directory / "venv/bin/pytest", *_OPTIONS, "-q", "--tb=short", "--timeout=60"]
        argv += [f"--test-dsn={url}", f"--junit-xml={report}", "-o", f"cache_dir={scratch}/cache"]
        argv += [f"--basetemp={scratch}/temporary", *(f"tests/{name}.py" for name in _FILES)]
        address = conninfo_to_dict(url)
        done = subprocess.run(
            argv,
            cwd=self.directory,
            env={"PATH": "/usr/bin:/bin", "PGHOST": address["host"], "PGPORT": address["port"]},
            capture_output=True,
            text=True,
            timeout=_LIMIT_S,
            check=False,
        )
        assert done.returncode in (0, 1), done.stdout[-3000:] + done.stderr[-3000:]
        cases = ElementTree.parse(report).iter("testcase")
        return {_name(case): [["", _outcome(case)]] for case in cases}


def _name(case):
    return f"{case.get('classname').removeprefix('tests.')}.{case.get('name')}"


def _outcome(case):
    for kind in ("failure", "error"):
        if (problem := case.find(kind)) is not None:
            return f"failed: {problem.get('message')}"
    return "passed" if case.find("skipped") is None else "skipped"
