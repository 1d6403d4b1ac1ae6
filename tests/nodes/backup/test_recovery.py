"""Data come back beside production: `backup find`, `extract`, `open`, `close` and `restore --from-open`."""

import json
import subprocess

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.harness import backups
from tests.harness.backups import run, settled
from tests.harness.ledger import Ledger
from tests.nodes.backup.recovering import await_clean, document, target_before
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows

pytestmark = pytest.mark.timeout(400)
ODD = "host=x Заказы.\"a\" 'b'; $(c) *%s\\"


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


def opened(node, *target):
    done = document(node, "backup", "open", *target)
    return done["copy"]["dsn"], done["message"]


def read(dsn, sql="SELECT n FROM kept ORDER BY n"):
    with psycopg.connect(dsn, options="-c statement_timeout=10s") as connection:
        return [row[0] for row in connection.execute(sql)]


def test_three_commands_bring_a_table_back_under_a_writer(backed_up, tmp_path):
    primary = backed_up.primary()
    with Ledger(backed_up) as ledger:
        insert(primary)
        ledger.wait_for_writes(20)
        before = rows(primary)
        primary.order("DROP TABLE kept")
        target, file = target_before(primary, "drop", "kept"), str(tmp_path / "kept.dump")
        run(primary, "backup", "extract", *target, "--database", "postgres", "--table", "kept", "--file", file)
        place = f"host={primary.directory}/run port={primary.place.postgres_port} user=postgres"
        subprocess.run(["pg_restore", "-d", place, file], check=True)
        ledger.wait_for_writes(20)
        ledger.stop()
        ledger.audit(primary).expect_no_loss()
    expect_everywhere(backed_up, before)
    assert [path.name for path in tmp_path.iterdir()] == ["kept.dump"]
    await_clean(backed_up)


def test_a_result_lists_one_file_as_before_and_an_earlier_script_is_kept(backed_up, tmp_path):
    primary = backed_up.primary()
    primary.order("CREATE TABLE viewed AS SELECT 1 AS n; CREATE VIEW of_viewed AS TABLE viewed")
    (script := tmp_path / "viewed.dump.dependents.sql").write_text("edited")
    extract = ("backup", "extract", "--latest", "--database", "postgres", "--table", "viewed")
    run(primary, *extract, "--file", str(tmp_path / "viewed.dump"))
    assert "CREATE VIEW public.of_viewed" in script.read_text()
    assert [path.read_text() for path in tmp_path.glob("*.before-*")] == ["edited"]

    body = {"target": {"latest": True}, "database": "postgres", "tables": ["viewed"]}
    operation = primary.post("backups/extract", body).body["id"]

    def listed():
        artifacts = primary.get("backups")["artifacts"]
        return [[file["name"] for file in each["files"]] for each in artifacts if each["operation"] == operation]

    assert backed_up.wait_until(listed, 120, "the extract is done") == [["result"], ["dependents.sql"]]
    primary.order("DROP TABLE viewed CASCADE")


def test_find_names_each_kind_of_accident_and_nothing_else(backed_up):
    primary = backed_up.primary()
    primary.order("CREATE DATABASE gone")
    primary.order("CREATE TABLE t AS SELECT 7 AS n", "gone")
    primary.order("CREATE SCHEMA lost")
    for name in ("lost.dropped", "cut", "changed", "rewritten", "parent"):
        primary.order(
            f"CREATE TABLE {name} (n int PRIMARY KEY, t text); INSERT INTO {name} SELECT generate_series(1, 1500)"
        )
    primary.order("ALTER TABLE lost.dropped ADD FOREIGN KEY (n) REFERENCES parent; CREATE INDEX extra ON parent (t)")
    primary.order("CHECKPOINT")
    since = now(primary)
    for statement in (
        "BEGIN; DROP TABLE cut; DELETE FROM changed; ROLLBACK",
        "DROP INDEX extra; REINDEX TABLE parent",
        "CREATE TEMP TABLE scratch (n int); CREATE TABLE brief (n int); DROP TABLE brief",
        "UPDATE changed SET t = 'few' WHERE n < 999",
        "DROP SCHEMA lost CASCADE",
        "TRUNCATE cut",
        "TRUNCATE cut",
        (
            "BEGIN; UPDATE changed SET t = '' WHERE n <= 600; SAVEPOINT a; DELETE FROM changed WHERE n <= 600;"
            " SAVEPOINT b; DELETE FROM changed; ROLLBACK TO b; COMMIT"
        ),
        "ALTER TABLE rewritten ALTER n TYPE bigint",
        "DROP DATABASE gone",
    ):
        primary.order(statement)
    found = document(primary, "backup", "find", "--since", since)["transactions"]
    shown = [
        [tuple(c[key] for key in ("action", "database", "schema", "table", "rows")) for c in t["changes"]]
        for t in found
    ]
    assert shown == [
        [("drop", "postgres", "lost", "dropped", None)],
        [("truncate", "postgres", "public", "cut", None)],
        [("truncate", "postgres", "public", "cut", None)],
        [("change", "postgres", "public", "changed", 1200)],
        [("replace", "postgres", "public", "rewritten", None)],
        [("drop database", "gone", None, None, None)],
    ]
    run(primary, "backup", "extract", "--to-lsn", found[-1]["target"]["lsn"], "--database", "gone", "--into", "gone")
    assert primary.order("TABLE t", "gone") == [(7,)]


def test_a_table_with_odd_names_brings_its_partitions_and_types_into_a_new_database(backed_up):
    primary, name = backed_up.primary(), quoted(ODD)
    primary.order(f"CREATE DATABASE {name}")
    primary.order(f"REVOKE CONNECT ON DATABASE {name} FROM public; CREATE ROLE reader")
    primary.order(
        f"""CREATE SCHEMA {name}; CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('ok');
        CREATE FUNCTION one() RETURNS int IMMUTABLE RETURN 1; CREATE DOMAIN small AS int CHECK (VALUE >= one());
        CREATE TABLE other (n int PRIMARY KEY); INSERT INTO other VALUES (1); CREATE UNLOGGED TABLE cache ();
        CREATE TABLE {name}.{name} (id serial PRIMARY KEY, m mood, c citext, s small DEFAULT one() REFERENCES other)
            PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF {name}.{name} DEFAULT; GRANT SELECT ON part TO reader;
        CREATE TRIGGER t BEFORE UPDATE ON part FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        INSERT INTO {name}.{name} (m, c) VALUES ('ok', 'Ж'), ('ok', 'b')""",
        ODD,
    )
    run(primary, "backup", "now")
    words = ("--to", now(settled(backed_up)), "--database", ODD)
    primary.order(f"DROP TABLE {name}.{name}; DROP ROLE reader", ODD)
    dsn, _ = opened(primary, *words)
    with pytest.raises(psycopg.OperationalError):
        read(make_conninfo(dsn, dbname="app"), "SELECT 1")
    assert "alone" in run(primary, "restore", "--from-open", "--yes", code=4)

    extract = ("backup", "extract", *words, "--into", f"{ODD}2", "--table")
    assert "did you mean public.other?" in run(primary, *extract, "Other", code=1)
    assert "is unlogged" in run(primary, *extract, "cache", code=1)
    assert "lacks the role 'reader'" in run(primary, *extract, ODD, code=1)
    primary.order("CREATE ROLE reader")
    assert "has 2 rows in 2 tables" in run(primary, *extract, f"{ODD}.{ODD}")
    assert primary.order(f"SELECT id, c::text FROM {name}.{name} ORDER BY 1", f"{ODD}2") == [(1, "Ж"), (2, "b")]
    facts = "SELECT to_regclass('other'), has_database_privilege('reader', current_database(), 'CONNECT')"
    assert primary.order(facts, f"{ODD}2") == [(None, False)]
    assert "already exists" in run(primary, *extract, ODD, code=4)
    assert "outside the recovery windows" in run(primary, "backup", "open", "--to", "-30d", code=4)
    run(primary, "backup", "close")
    await_clean(backed_up)


def test_a_database_that_took_the_name_of_another_is_restored_whole(backed_up):
    primary = backed_up.primary()
    for name in ("blue", "green"):
        primary.order(f"CREATE DATABASE {name}")
        primary.order(f"CREATE TABLE t AS SELECT '{name}'::text", name)
    run(primary, "backup", "now")
    primary.order("DROP DATABASE blue WITH (FORCE)")
    primary.order("ALTER DATABASE green RENAME TO blue")
    run(primary, "backup", "extract", "--latest", "--database", "blue", "--into", "teal")
    assert primary.order("TABLE t", "teal") == [("green",)]
    assert "does not exist at the target" in run(primary, "backup", "open", "--latest", "--database", "green", code=1)
    await_clean(backed_up)


def test_r19_an_open_copy_moves_forward_and_becomes_the_cluster(backed_up):
    primary = backed_up.primary()
    first, moment = rows(primary), now(primary)
    insert(primary)
    dsn, _ = opened(primary, "--to", moment)
    assert read(dsn) == first
    assert (read(dsn, "SHOW listen_addresses"), read(dsn, "SHOW archive_mode")) == ([""], ["off"])
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        read(dsn, "DELETE FROM kept")
    assert "used the open copy" in opened(primary, "--latest")[1]
    second = rows(primary)
    assert read(dsn) == second
    assert "a restored copy is open" in run(primary, "status")
    insert(primary)
    assert "the open copy is the cluster's data" in run(primary, "restore", "--from-open", "--yes")
    backed_up.wait_whole(backups.LIMIT_S)
    expect_everywhere(backed_up, second)
    await_clean(backed_up)


def test_r19_a_copy_from_inside_drop_table_is_readable_and_is_used_only_unchanged(backed_up):
    primary = backed_up.primary()
    insert(primary)
    before = rows(primary)
    primary.order("ALTER DATABASE postgres SET default_transaction_read_only = off")
    primary.order("DROP TABLE kept")
    target = target_before(primary, "drop", "kept")
    dsn, _ = opened(primary, *target)
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), psycopg.connect(dsn) as connection:
        connection.execute("DELETE FROM kept")
    assert read(dsn) == before
    with psycopg.connect(dsn, options="-c default_transaction_read_only=off") as connection:
        connection.execute("DELETE FROM kept")
    assert "was written to" in run(primary, "restore", "--from-open", "--yes", code=1)
    assert read(opened(primary, *target)[0]) == before
    assert "the open copy is the cluster's data" in run(primary, "restore", "--from-open", "--yes")
    primary = backed_up.wait_whole(backups.LIMIT_S)
    expect_everywhere(backed_up, before)
    insert(primary)


def test_a_copy_that_is_resumed_stops_instead_of_becoming_a_primary(backed_up):
    primary = backed_up.primary()
    read(opened(primary, "--latest")[0], "SELECT pg_wal_replay_resume()")
    await_clean(backed_up)
    assert "its server has stopped" in json.dumps(primary.get("events"))
    assert "no restored copy is open" in run(primary, "backup", "close", code=4)
