"""The health checks against one real server, on a virtual clock."""

import os
import shutil
from contextlib import ExitStack, suppress

import psycopg
import pytest

from appliance.node.health.damage import forget_pages
from appliance.postgres.util.errors import PostgresError
from tests.harness import host_faults
from tests.harness.certificates import Certificates
from tests.postgres.instance.health_checks import Checks


@pytest.fixture
def checks(copies, root, monkeypatch):
    monkeypatch.setenv("LOCPATH", str(root))
    one = copies("n1", parameters={"dynamic_library_path": f"$libdir:{root}", "autovacuum": "off"})
    one.start()
    return Checks(one)


def test_a_changed_sort_order_is_a_fault_until_the_indexes_are_rebuilt(checks, root):
    host_faults.install_locale(root)
    checks.member.monitor.close()
    checks.member.sql(host_faults.CREATE_DATABASE)
    checks.sql("CREATE TABLE public.words (word text PRIMARY KEY)")
    assert (checks.after(1), checks.result.health.checked) == ({}, True), checks.result.problem
    reference = checks.result.health.reference

    host_faults.change_sort_order(root)
    assert "--allow-unfit" in checks.after(reference=reference)["collation.differs"].hint
    checks.restart_node()
    fault = checks.after()["collation.differs"]
    assert (fault.critical, "public.words_pkey in database shop" in fault.message) == (True, True)
    checks.sql(*fault.hint.split("`")[1::2])
    assert checks.after() == {}

    checks.sql(
        f"""CREATE COLLATION public."o'd {{d}}" (locale = '{host_faults.LOCALE}', version = '2.27')""",
        'CREATE INDEX odd ON public.words (word COLLATE public."o\'d {d}")',
    )
    fault = checks.after()["collation.differs"]
    assert "instead of 2.27" in fault.message
    checks.sql(*fault.hint.split("`")[1::2])
    assert checks.after() == {}

    checks.member.sql(f"CREATE COLLATION public.english (locale = '{host_faults.LOCALE}')")
    checks.member.sql("CREATE TABLE public.notes (note text COLLATE public.english)")
    shutil.rmtree(root / host_faults.LOCALE)
    assert checks.after().keys() == {"database.unusable", "collation.missing"}
    assert checks.result.logins is None


def test_missing_files_and_damage_are_faults(checks, root):
    member = checks.member
    library = host_faults.install_library(root, member.sql)
    member.sql("CREATE DATABASE shop")
    checks.sql(
        host_faults.CREATE_FUNCTION,
        "CREATE EXTENSION unaccent SCHEMA public; CREATE EXTENSION hstore SCHEMA public VERSION '1.4'",
        "CREATE TEXT SEARCH DICTIONARY public.plain (TEMPLATE = simple, StopWords = english)",
    )
    member.sql("CREATE TABLE public.t AS SELECT 1")
    assert checks.after(1) == {}
    assert checks.after(8, {"english.stop": "another digest"}).keys() == {"search_file.differs"}
    assert checks.after(1) == {}

    library.unlink()
    assert checks.after(1) == {}, "a package update may remove it for a moment"
    assert ("is missing" in checks.after(1)["library.unusable"].message, checks.result.lasting) == (True, set())
    host_faults.install_library(root, member.sql, "hstore")
    assert "lacks the function similarity" in checks.after(30)["library.unusable"].message
    assert checks.result.lasting
    host_faults.install_library(root, member.sql)
    assert checks.after(1) == {}

    member.sql("ALTER SYSTEM SET shared_preload_libraries = gone")
    assert (checks.after(48).keys(), checks.result.lasting) == ({"library.unusable"}, set()), "only a restart fails"
    member.sql("ALTER SYSTEM RESET shared_preload_libraries")
    checks.sql(
        "UPDATE pg_ts_dict SET dictinitoption = 'stopwords = ''gone''' WHERE dictname = 'plain'",
        "UPDATE pg_extension SET extversion = '1.99' WHERE extname = 'hstore'",
        "ALTER DATABASE shop SET session_preload_libraries = gone",
    )
    assert checks.after().keys() == {"search_file.missing", "extension.outdated", "library.unusable"}
    member.sql("DROP DATABASE shop")

    checks.restart_server()
    host_faults.damage_first_page(member.data_dir / member.value("SELECT pg_relation_filepath('public.t')"))
    assert checks.after() == {}
    with pytest.raises(PostgresError, match="invalid page"):
        member.sql("TABLE public.t")
    assert checks.after().keys() == {"data.damaged"}
    member.crash()
    member.start()
    checks.restart_node()
    assert checks.after(1).keys() == {"data.damaged"}
    forget_pages(member.root)
    assert checks.after() == {}


@pytest.mark.parametrize("prefix", ["%m [%p] %q%u@%d ", "%t [%p]: %e user=%u,db=%d,app=%a,client=%h %i ", ""])
def test_the_names_of_refused_logins_are_not_damage_and_hide_none(checks, prefix):
    member, error = checks.member, "ERROR:  invalid page in block 1 of relation base/1/2"
    member.sql("CREATE TABLE public.t AS SELECT 1")
    checks.restart_server(log_line_prefix=prefix, log_connections="on")
    assert checks.after() == {}

    def refuse_logins():
        for name in ("XX001", f"a {error}", f"a\n{error}\n", f"{error}\n", "a\nERROR:  XX001: x\n"):
            for field in ("user", "dbname"):
                with pytest.raises(psycopg.OperationalError, match="FATAL"):
                    psycopg.connect(member.monitor.conninfo(), password="wrong", **{field: name})

    refuse_logins()
    assert checks.after() == {}

    # The checksums do not count a file that ends within a page, so only the log tells.
    member.sql("CREATE INDEX short ON public.t ((1))")
    path = member.data_dir / member.value("SELECT pg_relation_filepath('public.short')")
    checks.restart_server()
    assert checks.after() == {}
    os.truncate(path, 100)
    refuse_logins()
    with pytest.raises(PostgresError, match="could not read block"):
        member.sql("INSERT INTO public.t VALUES (2)")
    refuse_logins()
    assert "could not read block" in checks.after()["data.damaged"].message


def test_ordinary_work_raises_no_fault_and_the_checks_write_no_wal(checks):
    member = checks.member
    checks.restart_server(max_connections="8")
    for name in ("shop", "closed", '"o\'d ü=1"'):
        member.sql(f"CREATE DATABASE {name}")
    assert checks.after(24) == {}
    lsn, log = member.value("SELECT pg_current_wal_insert_lsn()"), member.log()
    assert (checks.after(), member.log()) == ({}, log)
    written = member.value("SELECT pg_current_wal_insert_lsn() - $1::pg_lsn", lsn)
    assert int(written) <= 100, "only the background writer's list of running transactions"

    member.sql("ALTER DATABASE closed ALLOW_CONNECTIONS false")
    member.sql('ALTER DATABASE "o\'d ü=1" RENAME TO other')
    member.sql("DROP DATABASE shop")
    for _ in range(6):
        assert (checks.after(1), checks.result.health.checked) == ({}, True)
    with ExitStack() as sessions:
        for _ in range(12):
            with suppress(psycopg.OperationalError):
                sessions.enter_context(checks.session("other"))
        assert checks.after(40).keys() == {"connections.full"}
        assert (checks.result.logins, checks.result.health.checked) == (None, True)


def test_a_server_check_that_stops_working_is_unknown(checks):
    members = checks.member.data_dir / "pg_multixact/members"
    for mode, checked in ((0o700, True), (0o300, False), (0o700, True)):
        members.chmod(mode)
        assert (checks.after(16), checks.result.health.checked) == ({}, checked)


def test_limits_are_reported_with_their_cause(checks, root):
    member, tls = checks.member, Certificates(root / "tls", "shop").aged_member("n1", 1.1)
    checks.restart_server(wal_level="logical", ssl="on", ssl_cert_file=str(tls.cert), ssl_key_file=str(tls.key))
    member.sql("SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")
    member.stop()
    host_faults.advance_transaction_ids(member.binaries.tool("pg_resetwal"), member.data_dir, 2040 << 20)
    member.start()
    found = checks.after(1)
    assert {code for code, alert in found.items() if alert.critical} == {"wraparound.near", "certificate.expired"}
    assert "replication slot forgotten" in found["wraparound.near"].message


@pytest.mark.slow
def test_a_database_with_many_indexes_is_checked_less_often(checks):
    checks.member.sql("CREATE DATABASE shop")
    checks.sql(
        "CREATE TEMP TABLE many AS SELECT i.* FROM (TABLE pg_index LIMIT 1) AS i, generate_series(1, 1000)",
        "CREATE TEMP SEQUENCE ids START 1000000",
        *["UPDATE many SET indexrelid = nextval('ids'), indrelid = 1; INSERT INTO pg_index TABLE many"] * 100,
    )
    checks.restart_server(log_connections="on")
    assert (checks.after(240), checks.result.health.checked) == ({}, True)
    assert 4 <= (checks.member.root / "log").read_text().count("database=shop") <= 14


def test_unlogged_tables_are_measured_across_segments_and_despite_locks(checks):
    with checks.session("postgres") as session:
        session.execute("CREATE UNLOGGED TABLE public.staging (n int); COMMIT; BEGIN; LOCK public.staging")
        file = checks.member.data_dir / session.execute("SELECT pg_relation_filepath('public.staging')").fetchone()[0]
        os.truncate(file, 1 << 30)
        file.with_suffix(".1").write_bytes(bytes(8192))
        checks.after(1)
    assert checks.result.unlogged_bytes == (1 << 30) + 8192
