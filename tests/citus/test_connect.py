"""The workers admit the roles that the coordinator admits, and no others."""

import pytest

from tests.harness.citus import citus_groups
from tests.harness.node import APPLICATION
from tests.harness.operating import do
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(600)
DATABASES = (APPLICATION, "second")


def admitted(node):
    roles = "SELECT rolname FROM pg_roles WHERE rolname IN ('blog', 'report')"
    may = roles + " AND has_database_privilege(oid, '{}', 'CONNECT')"
    return [[name for (name,) in node.order(may.format(database))] for database in DATABASES]


def test_workers_get_the_grants_from_before_and_after_their_link():
    with citus_groups(citus_bin_dir(), (1, 1, 1), databases=["second"]) as groups:
        coordinator = groups.start().link(1).primary(0)
        connect = (f"databases.{name}.connect=[report]" for name in DATABASES)
        do(coordinator, "config", "set", "roles=[blog, report]", *connect)
        groups.link(2)
        for group in range(3):
            groups.wait_until(
                lambda group=group: admitted(groups.primary(group)) == [["report"]] * 2, "it has the grants"
            )
        lost = groups.primary(2)
        lost.lose_host()
        withdrawal = (f"databases.{name}.connect=[]" for name in DATABASES)
        assert coordinator.command("config", "set", *withdrawal, "--yes", limit_s=120).returncode != 0
        lost.start()
        for group in range(3):
            groups.wait_until(lambda group=group: admitted(groups.primary(group)) == [[], []], "they are revoked")
