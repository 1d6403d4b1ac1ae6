"""A client's stamp keeps its meaning after a promotion, a restore and a major upgrade."""

import shutil
import struct
import subprocess
import time
from contextlib import contextmanager
from dataclasses import replace

import psycopg
import pytest

from appliance.features.upgrade.jobs import definition_times
from appliance.features.upgrade.jobs.server import Server
from appliance.node.routing.sessions import Sessions
from appliance.postgres.config.settings import server_argv
from appliance.postgres.datadir.control import read_control
from tests.harness.wire import BINARY, SYNC, bind, describe_statement, execute, parse
from tests.lab.host import wait_until

pytestmark = pytest.mark.slow
USE_IDS = "DO $$BEGIN FOR i IN 1..500 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END$$"
TABLE_LOCKS = "SELECT 1 FROM pg_locks WHERE relation = 'public.sums'::regclass"


@pytest.fixture(autouse=True)
def schemas(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=1)
    rig.administer("GRANT ALL ON SCHEMA public TO app; CREATE SCHEMA a AUTHORIZATION app")


def prepared(rig, text, **options):
    client = rig.wire(**options)
    client.ask(parse(text, "s"), describe_statement("s"))
    return client


def read(client, name="s"):
    answer = client.ask(bind(statement=name, results=BINARY), execute())
    return answer.sqlstate or answer.rows[0][0]


@contextmanager
def stopped(rig, *, promote=False):
    rig.follow(paused_until_s=time.monotonic() + 60)
    rig.server.stop()
    yield
    if promote:
        (rig.server.data_dir / "standby.signal").touch()
    rig.start(with_module=True)
    if promote:
        rig.server.promote(rig.server.seen().timeline + 1)
    rig.follow(paused_until_s=0.0)


def go_back(rig, copy):
    """Promote the copy, and use the discarded transaction IDs again."""
    with stopped(rig, promote=True):
        shutil.rmtree(rig.server.data_dir)
        copy.rename(rig.server.data_dir)
    rig.administer(USE_IDS)


def restore_to_before(server, xid):
    target = f"recovery_target_xid = {xid}\nrecovery_target_inclusive = off\nrecovery_target_action = promote\n"
    (server.data_dir / "postgresql.auto.conf").write_text(target)
    server.process = subprocess.Popen(server_argv(server.binaries, server.data_dir, server.settings))
    server.until(lambda seen: not seen.in_recovery)
    server.stop()


def test_a_client_keeps_its_statements_after_promotions(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    client = prepared(rig, "TABLE sums")
    for _ in range(2):
        with stopped(rig, promote=True):
            pass
        assert read(client) == struct.pack("!d", 42)


def test_a_restore_that_undoes_a_migration_lets_no_client_misread_a_column(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    earlier, backup = prepared(rig, "TABLE sums"), rig.server.root / "backup"
    with stopped(rig):
        shutil.copytree(rig.server.data_dir, backup)
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    later = prepared(rig, "TABLE sums")
    assert read(later) == struct.pack("!q", 42)
    go_back(rig, backup)
    assert [read(earlier), read(later)] == [struct.pack("!d", 42), "0A000"]


def test_a_restore_counts_for_a_client_with_more_statements_than_it_can_carry(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    client, backup = prepared(rig, "SELECT 1"), rig.server.root / "backup"
    rig.administer("CHECKPOINT")
    shutil.copytree(rig.server.data_dir, backup, ignore=shutil.ignore_patterns("postmaster.pid"))
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    for number in range(100):
        client.ask(parse(f"TABLE sums -- {number}", f"s{number}"), describe_statement(f"s{number}"))
    assert read(client, "s99") == struct.pack("!q", 42)
    go_back(rig, backup)
    assert read(client, "s99") == "0A000"


@pytest.mark.parametrize("server", [17], indirect=True)
def test_a_restore_counts_for_a_client_that_waited_for_the_migration_on_a_standby(rig):
    server, usual = rig.server, rig.server.settings
    old, backup = server.root / "old", server.root / "backup"
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    rig.client().execute("; ".join(f"CREATE TABLE a.t{number} (note text)" for number in range(300)))
    with stopped(rig):
        shutil.copytree(server.data_dir, old)
    with psycopg.connect(rig.dsn("direct")) as migration:
        migration.execute("ALTER TABLE sums ALTER amount TYPE bigint")
        migration.execute("DROP SCHEMA a CASCADE")  # the standby removes its files after it has released the locks
        (xid,) = migration.execute("SELECT txid_current()").fetchone()
    with stopped(rig):
        shutil.copytree(server.data_dir / "pg_wal", old / "pg_wal", dirs_exist_ok=True)
        (old / "standby.signal").touch()
        shutil.copytree(old, backup)
        shutil.rmtree(server.data_dir)
        old.rename(server.data_dir)
        server.settings = replace(usual, votes=False, parameters={**usual.parameters, "recovery_min_apply_delay": "1h"})
    wait_until(lambda: server.sql(f"{TABLE_LOCKS} AND granted"), 30, "the standby has replayed the lock")
    client = rig.wire()
    client.send(parse("TABLE sums", "s"), describe_statement("s"), SYNC)
    wait_until(lambda: server.sql(f"{TABLE_LOCKS} AND NOT granted"), 30, "the client waits for the lock")
    server.settings = usual
    server.reload()
    client.read()
    assert read(client) == struct.pack("!q", 42)
    with stopped(rig):
        shutil.rmtree(server.data_dir)
        backup.rename(server.data_dir)
        restore_to_before(server, xid)
    rig.administer(USE_IDS)
    assert read(client) == "0A000"


def test_a_failover_after_a_wal_switch_disconnects_no_client(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    rig.administer("SELECT pg_switch_wal()")
    client = prepared(rig, "TABLE sums")
    rig.server.crash()
    with stopped(rig, promote=True):
        pass
    assert read(client) == struct.pack("!d", 42)


def test_a_failover_that_uses_the_ids_of_rollbacks_again_hides_no_migration(rig):
    rig.administer("ALTER SYSTEM SET wal_writer_delay = '10s'")
    rig.restart()
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount; CREATE TABLE totals AS TABLE sums")
    for _ in range(10):
        rig.administer("BEGIN; SELECT pg_current_xact_id(); ROLLBACK")
    unchanged, changed = prepared(rig, "TABLE totals"), prepared(rig, "TABLE sums")
    rig.server.crash()
    with stopped(rig, promote=True):
        pass
    assert read(unchanged) == struct.pack("!d", 42)
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    rig.administer(USE_IDS)
    assert read(changed) == "0A000"


def test_a_standby_that_lacks_a_migration_lets_no_client_misread_a_column_and_can_catch_up(rig, copies):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    primary, standby = rig.server, copies("pg2", certificate=rig.server.certificate)
    with psycopg.connect(host=primary.root, port=primary.port, user="postgres") as migration:
        migration.execute("SELECT pg_current_xact_id()")
        rig.administer("CREATE TABLE later (id int)")
        rig.administer("CHECKPOINT")
        shutil.rmtree(standby.data_dir)
        shutil.copytree(primary.data_dir, standby.data_dir, ignore=shutil.ignore_patterns("postmaster.pid"))
        migration.execute("ALTER TABLE sums ALTER amount TYPE bigint")
    early, late = prepared(rig, "TABLE sums"), prepared(rig, "TABLE sums")
    rig.server, standby.settings = standby, replace(standby.settings, hba=primary.settings.hba)
    (standby.data_dir / "standby.signal").touch()
    rig.start(with_module=True)
    rig.follow(server=f"127.0.0.1:{standby.port}")
    assert (read(early), late.query("SELECT 1").values) == ("0A000", ["1"])
    with stopped(rig):
        shutil.copytree(primary.data_dir / "pg_wal", standby.data_dir / "pg_wal", dirs_exist_ok=True)
    standby.until(lambda seen: seen.replay_waits)
    assert read(late) == struct.pack("!q", 42)


def test_a_new_server_knows_that_the_public_schema_is_back(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS x; CREATE TABLE a.sums AS SELECT 42::bigint AS x")
    rig.administer("ALTER SCHEMA public RENAME TO old; ALTER SCHEMA a RENAME TO public")
    client = prepared(rig, "TABLE sums")
    rig.administer("ALTER SCHEMA public RENAME TO a; ALTER SCHEMA old RENAME TO public")
    rig.restart()
    assert read(client) == "0A000"


def test_a_new_server_knows_that_a_schema_of_functions_was_replaced(rig):
    for schema, kind in (("a", "float8"), ("b", "bigint")):
        rig.administer(f"CREATE SCHEMA IF NOT EXISTS {schema} AUTHORIZATION app")
        rig.administer(f"CREATE FUNCTION {schema}.answer() RETURNS {kind} LANGUAGE sql AS 'SELECT 42'")
    client = prepared(rig, "SELECT answer()", options="-c search_path=a")
    rig.administer("ALTER SCHEMA a RENAME TO old; ALTER SCHEMA b RENAME TO a")
    rig.restart()
    assert read(client) == "0A000"


def record(rig):
    server = rig.server
    definition_times.record(Server(server.root, server.port, server.binaries.major), server.data_dir, pytest.fail)


def upgrade(rig):
    """Run pg_upgrade to the same version, which writes the catalog again like any other."""
    server, tool = rig.server, rig.server.binaries.tool
    old, new, bin_dir = server.data_dir, server.root / "new", server.binaries.directory
    locale = server.value("SELECT datcollate FROM pg_database WHERE datname = 'template0'")
    with stopped(rig):
        initdb = [tool("initdb"), "-D", new, "-U", "postgres", "--data-checksums", "-E", "UTF8", "--no-sync"]
        subprocess.run([*initdb, f"--locale={locale}"], check=True)
        places = ("-b", bin_dir, "-B", bin_dir, "-d", old, "-D", new, "-U", "postgres", "-p", str(server.port))
        subprocess.run([tool("pg_upgrade"), *places, "-P", str(server.port)], check=True, cwd=server.root)
        definition_times.install(old, new, read_control(server.binaries, new).next_xid, pytest.fail)
        shutil.copy(old / "postgresql.conf", new)
        shutil.rmtree(old)
        new.rename(old)


@pytest.fixture
def upgradable(rig):
    rig.client().execute(
        "CREATE TABLE a.sums AS SELECT 42::float8 AS amount; CREATE TABLE a.totals AS SELECT 42::float8 AS amount;"
        " CREATE DOMAIN a.cash AS float8; CREATE FUNCTION a.answer() RETURNS a.cash LANGUAGE sql AS 'SELECT 42'"
    )
    return rig


def test_a_major_upgrade_changes_no_statement_and_hides_no_migration(upgradable):
    rig, texts = upgradable, ("SELECT answer()", "TABLE sums", "TABLE totals", "SELECT amount FROM totals")
    function, table, before, after = (prepared(rig, text, options="-c search_path=a") for text in texts)
    rig.administer("ALTER TABLE a.totals ALTER amount TYPE bigint")
    rig.administer("CREATE TABLE a.unrelated (id int)")
    record(rig)
    upgrade(rig)
    assert [read(each) for each in (function, table, before)] == [*[struct.pack("!d", 42)] * 2, "0A000"]
    rig.administer("ALTER TABLE a.sums ALTER amount TYPE bigint")
    with stopped(rig, promote=True):
        pass
    assert [read(each) for each in (function, table, after)] == [struct.pack("!d", 42), "0A000", "0A000"]


def test_a_major_upgrade_keeps_tenants_and_columns_apart(upgradable):
    rig = upgradable
    client = prepared(rig, "SELECT amount FROM a.sums")
    rig.administer("ALTER TABLE a.sums ADD note text; CREATE SCHEMA b; CREATE TABLE b.sums (amount bigint)")
    record(rig)
    rig.administer("CREATE TEMP TABLE t (id serial); ALTER TABLE t ADD PRIMARY KEY (id); CREATE TEMP VIEW v AS TABLE t")
    upgrade(rig)
    assert read(client) == struct.pack("!d", 42)


def test_a_migration_during_a_major_upgrade_counts(upgradable):
    rig, pending = upgradable, upgradable.server.data_dir / definition_times.PENDING_FILE
    client = prepared(rig, "TABLE a.sums")
    for migration in (
        "CREATE TABLE public.sums (amount bigint)",
        "CREATE FUNCTION a.answer(int) RETURNS bigint LANGUAGE sql AS 'SELECT 42'",
        "ALTER FUNCTION a.answer() RENAME TO old_answer",
        "DROP TABLE a.totals",
        "ALTER TABLE a.sums ALTER amount TYPE bigint",
    ):
        record(rig)
        assert pending.exists()
        rig.administer(migration)
        assert not pending.exists(), migration
    upgrade(rig)
    assert read(client) == "0A000"


def test_a_record_that_cannot_be_written_stops_no_upgrade(rig):
    server, notes = rig.server, []
    definition_times.record(Server(server.root, server.port, 0), server.root / "missing", notes.append)
    assert [note.split(" (")[0] for note in notes] == ["cannot record when tables have changed"]


def test_a_prepared_migration_leaves_no_record(rig):
    server, notes = rig.server, []
    server.settings = replace(
        server.settings, parameters={**server.settings.parameters, "max_prepared_transactions": "1"}
    )
    rig.restart()
    rig.administer("BEGIN; CREATE TABLE sums (id int); PREPARE TRANSACTION 'migration'")
    definition_times.record(Server(server.root, server.port, server.binaries.major), server.data_dir, notes.append)
    assert "a prepared transaction" in notes[0]
    assert not (server.data_dir / definition_times.PENDING_FILE).exists()


def test_the_rollback_of_an_upgrade_lets_no_client_misread_a_column(upgradable):
    rig, kept = upgradable, upgradable.server.root / "kept"
    earlier = prepared(rig, "TABLE a.totals")
    with stopped(rig):
        shutil.copytree(rig.server.data_dir, kept)
    record(rig)
    upgrade(rig)
    with stopped(rig, promote=True):
        pass
    rig.administer("ALTER TABLE a.sums ALTER amount TYPE bigint")
    later = prepared(rig, "TABLE a.sums")
    go_back(rig, kept)
    for _ in range(8):
        rig.administer("SELECT pg_logical_emit_message(true, 't', ''), pg_switch_wal()")
    assert [read(earlier), read(later)] == [struct.pack("!d", 42), "0A000"]


@pytest.mark.parametrize("content", [b"", b"\xff" * 100])
def test_a_damaged_record_of_an_upgrade_is_ignored(upgradable, content):
    rig = upgradable
    client = prepared(rig, "TABLE a.sums")
    rig.administer("ALTER TABLE a.sums ALTER amount TYPE bigint")
    with stopped(rig):
        (rig.server.data_dir / definition_times.TIMES_FILE).write_bytes(content)
    assert [read(client), read(prepared(rig, "TABLE a.sums"))] == ["0A000", struct.pack("!q", 42)]
