"""No superuser login runs an ordinary owner's code, apart from the cases that a dry run announces."""

import json

import psycopg
import pytest

from appliance.features.adopt.server import read_server
from appliance.features.backup.jobs.detach import detach
from appliance.features.backup.jobs.drill import check_databases
from appliance.features.integrity.task import perform
from appliance.features.prewarm import blocks
from appliance.features.slots.runtime import sql as slots
from appliance.features.upgrade.current import contents, publisher, rows, sql
from appliance.features.upgrade.current.checks import keep_current_checks, rollback_checks
from appliance.features.upgrade.current.subscriber import advance_sequences
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.tend import update_extensions
from appliance.features.upgrade.statistics import analyze_minimally
from appliance.node.diagnostics.sql_metrics import SqlMetrics
from appliance.postgres.client.connection import ask
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.util.errors import PostgresError
from tests.harness import canaries
from tests.postgres.instance.test_declared import connect, settled
from tests.postgres.instance.test_extract import Shop
from tests.postgres.instance.test_health import Checks
from tests.postgres.instance.test_sql_metrics import samples
from tests.postgres.instance.test_upgrade_current import spec_of

pytestmark = pytest.mark.slow
AUDIT = """
CREATE FUNCTION pg_catalog.audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lower(user); END';
CREATE EVENT TRIGGER audit ON ddl_command_start EXECUTE FUNCTION audit();
"""
"""A superuser's trigger. The owner's lower(name) matches better than lower(text)."""


def start(member):
    member.start()
    member.sql("CREATE ROLE keeper LOGIN PASSWORD 'secret'")
    member.sql("CREATE DATABASE shop OWNER keeper")
    as_superuser(member, "CREATE EXTENSION amcheck; CREATE EXTENSION pg_prewarm")
    as_owner(member, canaries.planted("shop", "keeper"))
    return member


def as_owner(member, statements):
    with connect(member, "shop", "keeper", "secret") as session:
        session.execute(statements)


def as_superuser(member, statements):
    with connect(member, "shop") as session:
        session.execute(f"SET ROLE NONE; SET search_path = public; {statements}")


def by_superuser(member):
    return canaries.called(member.log(), by_superuser=True)


@pytest.fixture
def one(copies):
    parameters = {"autovacuum": "off", "wal_level": "logical", "shared_preload_libraries": "pg_prewarm"}
    return start(copies("pg1", parameters=parameters))


def test_each_canary_reports_a_superuser(one):
    assert by_superuser(one) == set()
    as_superuser(one, canaries.CALL_ALL.replace("BEGIN;", "BEGIN; SET LOCAL ROLE keeper;"))
    assert by_superuser(one) == canaries.PLACES


def test_a_connection_without_options_ignores_the_owners_settings(one):
    place = keywords({"host": str(one.root), "port": str(one.port), "user": "postgres", "dbname": "shop"})
    assert ask(place, "SELECT current_database(), current_user", limit_s=10) == [["shop", "postgres"]]
    assert by_superuser(one) == set()
    with psycopg.connect(place) as unprotected:
        unprotected.execute("SELECT current_database()")
    assert by_superuser(one) == {"function"}


def test_an_adoption(one):
    one.sql("GRANT CREATE ON SCHEMA public TO keeper")  # the default up to PostgreSQL 14
    overload = """CREATE FUNCTION json_build_array(text, text) RETURNS json LANGUAGE plpgsql
        AS $$BEGIN RAISE LOG 'canary in adoption, superuser login: true'; RETURN '[]'; END$$;
        CREATE FUNCTION "left"(text, int) RETURNS text RETURN json_build_array($1, $1)::text"""
    with connect(one, "postgres", "keeper", "secret") as session:
        session.execute(overload)
    one.sql("ALTER DATABASE postgres SET search_path = public, pg_catalog")
    assert read_server(one.data_dir).timeline == 1
    assert by_superuser(one) == set()


def test_the_background_work(one):
    as_superuser(one, AUDIT)
    # In an owner's schema, the script of an extension is an announced case.
    settled(
        one, {"databases": {"shop": {"schemas": {"sales": {}}, "extensions": {"citext": {"schema": "pg_catalog"}}}}}
    )
    checks = Checks(one)
    assert (checks.after(), checks.result.problem, checks.result.health.checked) == ({}, "", True)
    with slots.session(one.monitor, "shop") as session:
        session.load("pgoutput")
    found = blocks.databases(one.monitor)
    blocks.dump(one.monitor, found)
    assert blocks.load(one.monitor, found, one.monitor.conninfo(), lambda: True) > 0
    assert by_superuser(one) == set()


def test_prewarming_notices_that_its_schema_was_replaced(one):
    as_superuser(one, "CREATE SCHEMA tools AUTHORIZATION keeper; ALTER EXTENSION pg_prewarm SET SCHEMA tools")
    found = blocks.databases(one.monitor)
    as_owner(
        one,
        """ALTER SCHEMA tools RENAME TO moved; CREATE SCHEMA tools;
        CREATE FUNCTION tools.autoprewarm_dump_now() RETURNS int8 IMMUTABLE RETURN public.canary('prewarm')""",
    )
    blocks.dump(one.monitor, found)
    assert by_superuser(one) == set()


def test_custom_metrics_and_their_named_roles(one):
    query = "SELECT pg_catalog.count(*) AS value, session_user AS login FROM open_orders, orders"
    users = {"usual": "", "named": "keeper", "super": "postgres", "unknown": "nobody"}
    (file := one.root / "queries.yml").write_text(
        json.dumps({name: {"user": user, "database": "shop", "query": query} for name, user in users.items()})
    )
    problems = {}
    metrics = SqlMetrics(
        file, one.root, one.port, lambda: "primary", problems.__setitem__, passwords=lambda: {"keeper": "secret"}
    )
    metrics.poll(1.0)
    found = samples(metrics)
    assert (found["usual", "appliance_metrics"], found["named", "keeper"]) == (1, 1)
    assert problems.keys() == {"super", "unknown"}
    assert "name an ordinary role" in problems["super"]
    assert by_superuser(one) == set()


def test_extracts_and_a_restore(one):
    shop = Shop(one)
    shop.extract("orders", "parted", into="")
    shop.extract("orders", "parted", "totals", into="some")
    assert "is a copy" in shop.extract(into="whole")
    assert shop.dump("whole") == shop.dump("shop")
    assert detach(shop.server) == []
    assert by_superuser(one) == set()
    assert one.sql("SELECT FROM pg_roles WHERE rolname IN ('appliance_reader', 'appliance_deputy')") == []


def test_objects_of_several_owners_come_back_equal(one):
    as_superuser(
        one,
        """CREATE ROLE "an other"; CREATE SCHEMA closed; CREATE TABLE closed.own (n int PRIMARY KEY REFERENCES orders);
        CREATE TABLE closed.tree (n int PRIMARY KEY REFERENCES closed.own) PARTITION BY LIST (n);
        CREATE TABLE closed.leaf PARTITION OF closed.tree DEFAULT; CREATE TABLE closed.base (n int);
        CREATE TABLE closed.heir () INHERITS (closed.base); INSERT INTO closed.own VALUES (1);
        INSERT INTO closed.tree VALUES (1);
        CREATE FUNCTION closed.size(text) RETURNS int LANGUAGE internal AS 'textlen';
        CREATE VIEW closed.sized AS SELECT closed.size('a');
        CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w;
        CREATE FOREIGN TABLE closed.far (n int) SERVER s; GRANT USAGE ON FOREIGN SERVER s TO keeper;
        ALTER TABLE closed.own OWNER TO "an other"; ALTER TABLE closed.tree OWNER TO keeper;
        ALTER TABLE closed.leaf OWNER TO "an other"; ALTER TABLE closed.heir OWNER TO keeper;
        ALTER FUNCTION closed.size OWNER TO keeper; ALTER VIEW closed.sized OWNER TO keeper;
        ALTER FOREIGN TABLE closed.far OWNER TO keeper; REVOKE ALL ON closed.own FROM "an other";
        REVOKE ALL ON FUNCTION fired FROM PUBLIC, keeper; COMMENT ON TABLE closed.own IS 'kept'""",
    )
    planting = len(one.log())  # the foreign key's check has planned a query on orders
    shop = Shop(one)
    assert "is a copy" in shop.extract(into="whole")
    assert shop.dump("whole") == shop.dump("shop")
    assert canaries.called(one.log()[planting:], by_superuser=True) == set()


def test_a_drill_and_a_verification(one):
    as_owner(one, canaries.AMCHECK)
    shop = Shop(one)
    spec = {"kind": "amcheck", "bin_dir": str(one.binaries.directory), "conninfo": shop.server.conninfo}
    with pytest.raises(PostgresError, match=r"would call the function public\.bt_index_check"):
        perform(spec, shop.progress)
    check_databases(one.binaries, shop.server)
    assert by_superuser(one) == set()
    perform(spec, shop.progress)  # the drill has moved the extension
    assert by_superuser(one) == {"index expression", "index of a view", "index predicate"}, "as announced"


def test_the_lossless_rollback(one, copies, tmp_path):
    kept = start(copies("pg2", parameters={"autovacuum": "off"}))
    new, old = (Server(each.root, each.port, each.binaries.major) for each in (one, kept))
    for member in (one, kept):
        as_owner(member, "UPDATE orders SET picture = NULL")
    assert "owner.code" in {code for code, _, _ in keep_current_checks(spec_of(one), new)}
    list(rollback_checks(new))
    shared = sql.SHARED if new.major >= 15 else "SELECT"  # 14 is never the new version
    before = new.ask(shared)
    sender = contents.Sender(new, tmp_path / "out", contents.Receiver(old, tmp_path / "in").answer)
    assert sender.verify() == "the contents of 7 of 7 tables were compared"
    assert new.ask(shared) == before
    with rows.reader(new, "shop") as read:
        rows.export(read, "public.totals", tmp_path / "rows")
    as_owner(kept, "INSERT INTO orders (id) VALUES (7)")
    advance_sequences(old, "shop")
    assert old.column("SELECT nextval('public.orders_id_seq')", "shop") == ["8"]
    as_superuser(one, f"CREATE EXTENSION citext SCHEMA pg_catalog VERSION '1.4'; {AUDIT}")
    assert list(update_extensions(new)) == []
    publisher.unpublish(new, finish=True)
    assert (by_superuser(one), by_superuser(kept)) == (set(), set())
    assert [each.ask("SELECT FROM pg_roles WHERE rolname = 'appliance_reader'") for each in (new, old)] == [[], []]
    analyze_minimally(new, lambda: False)
    assert "statistics" in by_superuser(one), "as announced"
