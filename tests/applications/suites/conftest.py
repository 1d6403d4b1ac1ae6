"""One server behind a router's pooled port, for each chosen PostgreSQL and PgBouncer."""

import os
from pathlib import Path

import pytest

from appliance.postgres.util.binaries import find
from tests.harness.commit_wait import as_root
from tests.postgres.instance import conftest as instance
from tests.postgres.instance.sessions import conftest as sessions
from tests.suite.debian import newest_program, stable_pgbouncer
from tests.suite.servers import prefix_of

SERVERS = os.environ.get("APPLIANCE_TEST_SUITE_SERVERS", "15").split()
"""Major versions, or `bin` directories."""
POOLERS = os.environ.get("APPLIANCE_TEST_SUITE_POOLERS", "newest").split()
_PROGRAMS = {"1.24": stable_pgbouncer, "newest": lambda: newest_program("pgbouncer")}

scratch = instance.scratch
unprivileged = instance.unprivileged
root = instance.root
binaries = instance.binaries
member = instance.member
template_of_each = instance.template_of_each
copies = instance.copies
libraries = sessions.libraries
rig = sessions.rig
pytest_itemcollected = sessions.pytest_itemcollected


@pytest.fixture(scope="session", params=SERVERS)
def server(request):
    if not request.param.isdecimal():
        return find(Path(request.param))
    with as_root():
        prefix = prefix_of(int(request.param))
    assert prefix, f"PostgreSQL {request.param} cannot be installed"
    return find(prefix / "bin")


@pytest.fixture(scope="session", params=POOLERS)
def pgbouncer(request):
    assert request.param in _PROGRAMS, f"APPLIANCE_TEST_SUITE_POOLERS accepts only {' and '.join(_PROGRAMS)}"
    with as_root():
        return str(_PROGRAMS[request.param]())
