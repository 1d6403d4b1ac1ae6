"""New code cannot open a superuser's session, or start a server, past the one place that makes it safe."""

import re
from functools import cache
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

import appliance
from appliance.postgres.client.connection import _pinned
from appliance.postgres.client.search_path import as_sql, names_of

SOURCE = Path(appliance.__file__).parent
_PROGRAM = r'tool\("{}"\)'


@cache
def sources():
    return {str(file.relative_to(SOURCE)): file.read_text() for file in SOURCE.rglob("*.py")}


@pytest.mark.parametrize(
    ("pattern", "reviewed"),
    [
        (
            r"PGconn\.connect|psycopg\.connect|(?<!Sql)(?<!HTTP)Connection\.connect\(",
            # The others run the operator's own statements, those of the demo, or use an empty scratch server.
            {
                "postgres/client/connection.py",
                "cli/handlers/query.py",
                "cli/demo/session.py",
                "cli/demo/target.py",
                "features/sessions/trial.py",
            },
        ),
        ("inherits=True", {"node/diagnostics/sql_metrics.py", "features/adopt/server.py"}),
        (
            _PROGRAM.format("(pg_dump|pg_dumpall|pg_restore|psql|pg_amcheck|vacuumdb|reindexdb|pg_upgrade)"),
            {
                *("features/backup/jobs/drill.py", "features/integrity/amcheck.py"),
                *("features/backup/recovery/dump.py", "features/backup/recovery/pg_restore.py"),
                "features/backup/recovery/dependents.py",
                *(f"features/upgrade/jobs/{name}.py" for name in ("pg_upgrade", "rehearsal", "tend")),
            },
        ),
        (
            # These others start the member's own server, or only read settings or the program's file.
            _PROGRAM.format("postgres") + r'(?!, "(-C|--describe-config)")',
            {
                *("postgres/config/private_server.py", "postgres/config/settings.py", "postgres/config/modules.py"),
                *("postgres/jobs/restore.py", "features/backup/jobs/resume.py"),
            },
        ),
        (r'"--single"', {"postgres/config/private_server.py"}),
    ],
    ids=("libpq", "the owner's settings", "client programs", "servers", "single-user mode"),
)
def test_only_reviewed_files_do_it(pattern, reviewed):
    """Before you add a file here, read docs/explanation/owner-code.md, and add its feature to the test of canaries."""
    assert {name for name, text in sources().items() if re.search(pattern, text)} == reviewed


def test_a_superusers_login_gets_the_defaults_that_it_lacks():
    options = conninfo_to_dict(_pinned("user=postgres dbname='a b' options='-c lock_timeout=2s'"))["options"]
    assert {"search_path=pg_catalog", "role=none", "lock_timeout=2s"} <= set(options.split())
    assert "lock_timeout=0" not in options
    for other in ("user=app", "user=postgres replication=true"):
        assert _pinned(other) == other


def test_a_stored_path_becomes_only_names():
    assert as_sql(names_of('$user,public;DROP, "A ""b",""')) == '"$user", "public;drop", "A ""b"'
