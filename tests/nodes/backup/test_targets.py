"""A restore ends where the operator meant and has usable databases, or it changes nothing (R19)."""

import os
import re
import time
from random import Random

import pytest

from tests.harness import backups
from tests.harness.backups import run, settled
from tests.harness.cluster import Cluster
from tests.nodes.backup.rows import insert, now, rows

pytestmark = pytest.mark.timeout(400)
RESTORES = int(os.environ.get("APPLIANCE_TEST_RESTORES", "4"))


@pytest.fixture(scope="module")
def _alone():
    with Cluster(1) as cluster:
        backups.with_backups(cluster)
        backups.up(cluster).order("CREATE TABLE kept (n int PRIMARY KEY)")
        yield cluster


@pytest.fixture
def node(_alone):
    return settled(_alone)


def choices(refusal):
    return [choice.split() for choice in dict.fromkeys(re.findall(r"`(--to-lsn \S+ --timeline \d+)`", refusal))]


def test_a_moment_just_before_drop_database_has_the_database(node):
    node.order('CREATE DATABASE "Shöp\'s"')
    node.order("CREATE TABLE orders AS SELECT 7; CREATE UNLOGGED TABLE cache AS SELECT 1", "Shöp's")
    moment = now(node)
    node.order('DROP DATABASE "Shöp\'s"')
    plan, result = (run(node, "restore", "--to", moment, option) for option in ("--dry-run", "--yes"))
    assert node.order("TABLE orders", "Shöp's") == [(7,)]
    assert re.search(r"last commit restored is of (\S+ [\d:.]+?)0*\+00", plan)[1] in result
    assert "unlogged tables, which are empty: 1" in result


def test_a_position_inside_drop_database_changes_nothing_unless_that_is_accepted(node):
    node.order("CREATE DATABASE half")
    node.order("DROP DATABASE half")
    ((lsn,),), view = node.order("SELECT checkpoint_lsn::text FROM pg_control_checkpoint()"), node.view()
    inside = ("restore", "--to-lsn", lsn, "--timeline", str(view["timeline"]), "--yes")
    failed = run(node, *inside, code=1)
    assert ("--allow-damage" in failed, node.view()["epoch"]) == (True, view["epoch"])
    assert "'half' is in the middle of DROP DATABASE" in run(node, *inside, "--allow-damage")
    run(node, "restore", *choices(failed)[0], "--yes")
    assert node.order("SELECT 1", "half") == [(1,)]


def test_a_later_time_after_a_restore_that_was_too_early_is_refused_with_both_histories(node):
    early = now(node)
    insert(node)
    expected, later = rows(node), now(node)
    insert(node)
    run(node, "restore", "--to", early, "--yes")
    assert rows(node) == expected[:-1]
    run(node, "restore", "--to", now(node), "--dry-run")
    _, abandoned = choices(run(node, "restore", "--to", later, "--yes", code=4))
    run(node, "restore", *abandoned, "--yes")
    assert rows(node) == expected


def test_a_name_that_was_used_twice_is_refused_with_both_points(node):
    for _ in range(2):
        insert(node)
        node.order("SELECT pg_create_restore_point('nightly')")
    expected = rows(node)
    insert(node)
    _, newer = choices(run(node, "restore", "--to-name", "nightly", "--yes", code=4))
    run(node, "restore", *newer, "--yes")
    assert rows(node) == expected


def test_a_commit_record_that_spans_two_segments_is_restored(node):
    """20,000 subtransactions make a commit record of 80 kB. The first message fills a whole segment."""
    with node.superuser("postgres") as session, session.transaction():
        session.execute(
            "CREATE TABLE spanning (n int); SELECT pg_logical_emit_message(true, '', repeat('x', 35000000))"
        )
        each = "BEGIN INSERT INTO spanning VALUES (n); EXCEPTION WHEN OTHERS THEN RAISE; END"
        session.execute(f"DO $$BEGIN FOR n IN 1..20000 LOOP {each}; END LOOP; END$$")
        while session.execute("SELECT mod(pg_current_wal_insert_lsn() - '0/0', 16777216) < 16720000").fetchone()[0]:
            session.execute("SELECT pg_logical_emit_message(true, '', repeat('x', 30000))")
    moment = now(node)
    node.order("DROP TABLE spanning")
    run(node, "restore", "--to", moment, "--yes")
    assert node.order("SELECT count(*) FROM spanning") == [(20000,)]


def contents(primary):
    """Return every row of the tables and databases that `change` creates."""
    databases = primary.order("SELECT datname FROM pg_database WHERE datname ~ '^(postgres|d[0-9]+)$'")
    return {
        (database, table): primary.order(f"TABLE {table} ORDER BY 1", database)
        for (database,) in databases
        for (table,) in primary.order("SELECT tablename FROM pg_tables WHERE schemaname = 'public'", database)
    }


def change(cluster, kind, number):
    primary = cluster.primary()
    existing = contents(primary)
    if kind == "table":
        old = [table for _, table in existing if table.startswith("t")]
        primary.order(f"DROP TABLE {old[0]}" if old else f"CREATE TABLE t{number} AS SELECT {number}")
    elif kind == "database" and (old := [database for database, _ in existing if database != "postgres"]):
        primary.order(f"DROP DATABASE {old[0]}")
    elif kind == "database":
        primary.order(f"CREATE DATABASE d{number}")
        primary.order(f"CREATE TABLE orders AS SELECT {number}", f"d{number}")
    elif kind == "idle":
        primary.order("CHECKPOINT")
        backups.switch_wal(primary)
        time.sleep(1)
    elif kind == "failover":
        primary.lose_host()
        cluster.wait_until(lambda: any(node.writable() for node in cluster), backups.LIMIT_S, "a new primary")
        primary.start()
    elif kind == "backup":
        run(primary, "backup", "now")
    else:
        insert(primary)
    return settled(cluster)


@pytest.mark.timeout(300 + 150 * RESTORES)
def test_restores_to_random_times_equal_the_ledger(backed_up):
    """A refused time must offer the history that was in use then, and restoring that must equal the ledger too."""
    rng, ledger, primary = Random(53), [], backed_up.primary()
    kinds = {"row": 4, "table": 4, "database": 4, "idle": 2, "failover": 1.5, "backup": 0.5}
    for number in range(RESTORES):
        for kind in (*rng.choices(list(kinds), kinds.values(), k=4), "restore"):
            ledger.append((now(primary), contents(primary), kind))
            primary = primary if kind == "restore" else change(backed_up, kind, len(ledger))
        moment, expected, kind = rng.choice(rng.choice((ledger, ledger[-5:])))
        done = primary.command("restore", "--to", moment, "--yes", limit_s=backups.LIMIT_S)
        print(f"restore {number + 1}: {moment}, before the step {kind}: exit code {done.returncode}")
        if done.returncode:
            assert (done.returncode, "is ambiguous" in done.stderr) == (4, True), done
            run(primary, "restore", *choices(done.stderr)[-1], "--yes")
        primary = settled(backed_up)
        assert [contents(node) for node in backed_up] == [expected] * 3
