"""The commands for backups call no canary of an owner as a superuser, in production or in a copy."""

import pytest

from tests.harness import canaries
from tests.harness.backups import run, settled
from tests.nodes.backup.recovering import await_clean

pytestmark = pytest.mark.timeout(600)


def test_no_command_calls_a_canary_as_a_superuser(backed_up, tmp_path):
    primary = backed_up.primary()
    primary.order("ALTER SYSTEM SET autovacuum = off")  # it runs as a superuser, with the owner's rights
    primary.order("SELECT pg_reload_conf()")
    primary.order("CREATE ROLE keeper")
    primary.order("CREATE DATABASE shop OWNER keeper")
    with primary.superuser("shop") as session:
        session.execute("CREATE EXTENSION amcheck")
        session.execute("SET SESSION AUTHORIZATION keeper")
        # The log of a copy goes with its job, so these canaries also fail the statement.
        session.execute(canaries.planted("shop", "keeper", fails=True) + canaries.AMCHECK)
    extract = ("backup", "extract", "--latest", "--database", "shop")
    commands = (
        ("backup", "now"),
        ("backup", "drill"),
        ("backup", "find"),
        (*extract, "--table", "orders", "--file", str(tmp_path / "orders.dump")),
        ("backup", "open", "--latest"),
        (*extract, "--file", str(tmp_path / "shop.dump")),
        (*extract, "--into", "again", "--yes"),
        ("backup", "close"),
        ("restore", "--latest", "--yes"),
    )
    assert "as a superuser" in run(settled(backed_up), *extract, "--into", "again", "--dry-run")
    for command in commands:
        run(settled(backed_up), *command)
    await_clean(backed_up)
    logs = "".join(log.read_text(errors="replace") for node in backed_up for log in node.directory.rglob("*.log"))
    assert canaries.called(logs, by_superuser=True) == set()
    assert "index predicate" in canaries.called(logs, by_superuser=False)
