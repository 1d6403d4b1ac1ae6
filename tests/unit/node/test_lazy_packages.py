"""The node and its jobs load only parts of psycopg and uvicorn, and the rest still works for those that need it."""

import re
import subprocess
import sys
from pathlib import Path

import appliance

DEFER = "from appliance.lazy_packages import defer_psycopg; defer_psycopg()"


def printed(*statements):
    argv = [sys.executable, "-c", "\n".join(("import sys", DEFER, *statements))]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()


def test_the_node_and_a_base_backup_need_no_connection_class():
    imports = "import appliance.node.daemon, appliance.postgres.jobs.basebackup, appliance.postgres.jobs.rewind"
    assert printed(imports, "print('psycopg.pq' in sys.modules, 'psycopg.connection' in sys.modules)") == "True False"


def test_another_name_initializes_the_package_with_the_same_exception_classes():
    statements = (
        "from psycopg.errors import OperationalError",
        "from psycopg import sql",
        "import psycopg",
        "print(sql.Literal([1]).as_string(None), psycopg.OperationalError is OperationalError, hasattr(psycopg, 'x'))",
    )
    assert printed(*statements) == "'{1}'::int2[] True False"


def test_no_code_of_a_node_imports_a_submodule_that_needs_the_initialization():
    package = Path(appliance.__file__).parent
    sources = (path.read_text() for path in package.rglob("*.py") if not path.is_relative_to(package / "cli"))
    imported = {name for text in sources for name in re.findall(r"(?m)^\s*(?:from|import) psycopg\.(\w+)", text)}
    assert imported == {"conninfo", "errors"}


def test_the_server_is_configured_without_the_command_line_of_uvicorn():
    statements = (
        "from appliance.lazy_packages import defer_uvicorn; defer_uvicorn()",
        "from appliance.api import server",
        "server._configuration(None).load()",
        "print('uvicorn.lifespan.off' in sys.modules, 'uvicorn.main' in sys.modules)",
    )
    assert printed(*statements) == "True False"
