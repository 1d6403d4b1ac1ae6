"""A restore and a restart keep the rows and the logins that their safeguards have no reason to touch."""

import time

import psycopg
import pytest

from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.nodes.backup.rows import now

pytestmark = [pytest.mark.timeout(600), pytest.mark.slow]
MEMBERS = [f"member{number}" for number in range(20)]
LOGINS = [*MEMBERS, "renamed", "recreated", "first", "second", "leaver", "demoted"]
# Each table has three relations, and the exit of the session removes them one by one.
TEMPORARY_TABLES = """
DO $$ BEGIN FOR n IN 1..1000 LOOP
  EXECUTE format('CREATE TEMP TABLE t%s_%s (id serial PRIMARY KEY, body text)', {batch}, n);
END LOOP; END $$
"""


def rows_by_login(node):
    """Return the number of rows that each login can read."""
    found = {}
    for user in LOGINS:
        place = {"host": node.place.host, "port": node.place.postgres_port, "dbname": "postgres"}
        try:
            with psycopg.connect(user=user, password=f"{user}-secret", **place) as connection:
                found[user] = connection.execute("SELECT count(*) FROM public.orders").fetchone()[0]
        except (psycopg.OperationalError, psycopg.errors.InsufficientPrivilege):
            continue
    return found


def restored_to_before_renames(cluster):
    """Return the new primary, and the output of the dry run and of the restore."""
    backups.with_backups(cluster)
    primary = backups.up(cluster)
    primary.order("CREATE TABLE public.orders AS SELECT generate_series(1, 100)")
    primary.order("CREATE ROLE team; GRANT SELECT ON public.orders TO team")
    primary.order("; ".join(f"CREATE ROLE {user} LOGIN PASSWORD '{user}-secret' IN ROLE team" for user in LOGINS))
    record = primary.directory / "roles.json"
    cluster.wait_until(lambda: "leaver" in record.read_text(), 30, "the roles are recorded")
    moment = now(primary)
    primary.order(
        "ALTER ROLE team RENAME TO staff; ALTER ROLE renamed RENAME TO other;"
        " DROP ROLE recreated; CREATE ROLE recreated LOGIN PASSWORD 'recreated-secret' IN ROLE staff;"
        " ALTER ROLE first RENAME TO x; ALTER ROLE second RENAME TO first; ALTER ROLE x RENAME TO second;"
        " DROP ROLE leaver; REVOKE staff FROM demoted; DELETE FROM public.orders"
    )
    dry_run = backups.run(primary, "restore", "--to", moment, "--dry-run")
    result = backups.run(primary, "restore", "--to", moment, "--yes")
    cluster.wait_until(lambda: any(node.writable() for node in cluster), backups.LIMIT_S, "a primary serves")
    return cluster.primary(), " ".join(dry_run.split()), " ".join(result.split())


def test_a_restore_to_before_renames_keeps_every_login_that_was_not_withdrawn():
    before = dict.fromkeys(LOGINS, 100)
    with Cluster(2) as cluster:
        primary, dry_run, result = restored_to_before_renames(cluster)
        assert rows_by_login(primary) == {user: 100 for user in before if user not in {"leaver", "demoted"}}
        for output in (dry_run, result):
            assert "leaver cannot log in" in output
            assert "demoted is no member of" in output
            assert "member0" not in output
        primary.order(result.split("run as a superuser `")[1].split("`")[0])
        assert rows_by_login(primary) == before


def restarted_beside_temporary_tables():
    """Return the unlogged rows after the restart of the only member, and the seconds that its stop took."""
    with Cluster(1) as cluster:
        (node,) = cluster
        parameters = node.config["bootstrap"]["config"].setdefault("postgresql", {}).setdefault("parameters", {})
        parameters["max_locks_per_transaction"] = 3000
        cluster.up().wait_whole()
        node.order("CREATE UNLOGGED TABLE public.cache AS SELECT generate_series(1, 1000)")
        with node.superuser() as session:
            session.execute("SET statement_timeout = 0")
            for batch in range(20):
                session.execute(TEMPORARY_TABLES.format(batch=batch))
            began_s = time.monotonic()
            backups.run(node, "restart", node.name, "--yes")
            print(f"the restart took {time.monotonic() - began_s:.1f} s")
        cluster.wait_whole()
        return node.order("SELECT count(*) FROM public.cache")[0][0], node.logged("postgres.killed")


def test_a_restart_waits_for_a_session_that_drops_its_temporary_tables():
    assert restarted_beside_temporary_tables() == (1000, [])
