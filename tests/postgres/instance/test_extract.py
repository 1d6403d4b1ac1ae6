"""An extract carries each kind of object or names it, and a drill runs no code of the user."""

import subprocess

import psycopg
import pytest

from appliance.cluster.backup.values import Selection
from appliance.features.backup.jobs.detach import detach
from appliance.features.backup.jobs.drill import check_databases
from appliance.features.backup.jobs.specs import Load, Site
from appliance.features.backup.recovery.dump import write_dump
from appliance.features.backup.recovery.load import load
from appliance.features.backup.recovery.outputs import new_output_dir
from appliance.features.upgrade.current import sql as upgrade
from appliance.postgres.client.database import Database
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.errors import PostgresError

SCHEMA = """
CREATE ROLE clerk LOGIN; CREATE EXTENSION unaccent; CREATE SCHEMA "A, b";
CREATE TABLE sales (id serial, year int, PRIMARY KEY (id, year)) PARTITION BY LIST (year);
CREATE TABLE recent PARTITION OF sales FOR VALUES IN (2); CREATE TABLE old PARTITION OF sales DEFAULT;
INSERT INTO sales (year) VALUES (1), (2), (2);
CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT public.unaccent('public.unaccent', $1)$$;
CREATE FUNCTION loose(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)';
CREATE TABLE people (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text, photo oid, tags text[], pay money,
    key text GENERATED ALWAYS AS (loose(name)) STORED);
INSERT INTO people (name, photo, tags, pay) VALUES ('é', lo_from_bytea(0, 'face'), '{NULL}', 1.5);
CREATE TEXT SEARCH CONFIGURATION own (COPY = simple); ALTER TABLE people ADD l regconfig; UPDATE people SET l = 'own';
CREATE INDEX ON people (plain(name)); CREATE STATISTICS pair ON id, name FROM people;
COMMENT ON COLUMN people.name IS 'full'; GRANT SELECT (name) ON people TO clerk;
CREATE DOMAIN phone AS text; CREATE TYPE contact AS (number phone); CREATE TABLE contacts OF contact;
INSERT INTO contacts VALUES ('none'); ALTER DOMAIN phone ADD CHECK (VALUE ~ '^[0-9]+$') NOT VALID;
CREATE TABLE visible AS SELECT 1 AS n; CREATE TABLE notes AS SELECT generate_series(1, 3) AS n;
ALTER TABLE notes ENABLE ROW LEVEL SECURITY; CREATE POLICY listed ON notes USING (n IN (TABLE visible));
GRANT SELECT ON notes, visible TO clerk; CREATE RULE keep AS ON DELETE TO notes DO INSTEAD NOTHING;
CREATE TABLE base (a int); CREATE TABLE heir (b text, CHECK (current_database() = 'shop')) INHERITS (base);
ALTER TABLE base ADD c date; INSERT INTO heir VALUES (1, 'b', '2020-01-02');
CREATE MATERIALIZED VIEW "50% off" AS SELECT random(), now(), E'a\\n\\\\.' AS t FROM old;
CREATE UNIQUE INDEX ON "50% off" (t); CREATE MATERIALIZED VIEW never AS SELECT 1 WITH NO DATA;
CREATE MATERIALIZED VIEW late AS SELECT id, name, random() FROM people GROUP BY id;
CREATE UNLOGGED TABLE cache (); CREATE VIEW names AS SELECT name FROM people;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO clerk; REVOKE TEMP ON DATABASE shop FROM public;
"""
OBSTACLES = """
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'frozen'; END$$;
CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION refuse(); ALTER EVENT TRIGGER frozen ENABLE ALWAYS;
ALTER DATABASE shop SET search_path = "A, b", public; ALTER DATABASE shop SET DateStyle = 'SQL, DMY';
ALTER DATABASE shop SET quote_all_identifiers = on; ALTER DATABASE shop SET app.tenant = 'it''s';
ALTER ROLE postgres IN DATABASE shop SET role = pg_monitor; ALTER ROLE postgres SET statement_timeout = 1;
ALTER ROLE ALL SET default_transaction_read_only = on; ALTER ROLE ALL SET array_nulls = off;
"""


class Shop:
    """One server is both the restored copy and the cluster."""

    def __init__(self, member):
        self.member, self.binaries, root = member, member.binaries, str(member.root)
        self.server = Database(root, member.port, self.binaries.major)
        self.site = Site("", root, "", str(member.data_dir), "", root, member.port)
        self.progress = Progress(member.root / "progress")

    def sql(self, text, database="shop"):
        with psycopg.connect(self.server.named(database).conninfo, autocommit=True) as connection:
            cursor = connection.execute(f"SET search_path = public; {text}".encode())
            while cursor.nextset():
                pass
            return cursor.fetchall() if cursor.description else []

    def extract(self, *tables, database="shop", into="copy"):
        selection, directory = Selection(database, tables, into), new_output_dir(self.site, into)
        notes = write_dump(self.binaries, self.server, self.server, selection, directory, self.progress)
        loaded = [load(self.site, self.binaries, Load(into, selection, None), self.progress).message] if into else []
        return "; ".join(loaded + notes)

    def dump(self, database, *options):
        argv = [
            self.binaries.tool("pg_dump"),
            "--exclude-table-data=public.heir",
            *options,
            self.server.named(database).conninfo,
        ]
        lines = subprocess.run(argv, capture_output=True, check=True).stdout.splitlines()
        return [line for line in lines if b"restrict " not in line]


@pytest.fixture
def shop(copies):
    (member := copies("pg1", parameters={"max_prepared_transactions": "2"})).start()
    member.sql("CREATE DATABASE shop")
    return Shop(member)


def test_a_database_comes_back_equal(shop):
    shop.sql(SCHEMA + OBSTACLES)
    assert "unlogged tables, which are empty: public.cache" in shop.extract()
    assert shop.dump("copy") == shop.dump("shop")
    properties = """SELECT ARRAY(SELECT unnest(datacl)::text ORDER BY 1), setrole, setconfig FROM pg_database d
        JOIN pg_db_role_setting ON setdatabase = d.oid WHERE datname = current_database() ORDER BY 2"""
    for query in ('TABLE "50% off"', "TABLE late", "SELECT a, b, c FROM heir", properties):
        assert shop.sql(query, "copy") == shop.sql(query) != []
    shop.sql('DROP EVENT TRIGGER frozen; REFRESH MATERIALIZED VIEW CONCURRENTLY "50% off"', "copy")
    assert shop.sql('TABLE "50% off"', "copy") != shop.sql('TABLE "50% off"')
    assert 'computes again (--into keeps their rows): public."50% off", public.late' in shop.extract(into="")


def test_tables_come_with_what_they_need(shop):
    shop.sql(SCHEMA + OBSTACLES)
    tables = ("recent", "people", "contacts", "heir")
    message = shop.extract(*tables, "notes", "50% off")
    assert "has 9 rows in 6 tables" in message
    assert "inherited columns move to the front: public.heir" in message
    assert "rules left out: keep" in message
    assert "without their other rows: public.base, public.old, public.sales" in message
    options = [f"--table=public.{name}" for name in tables]
    assert shop.dump("copy", *options) == shop.dump("shop", *options)
    assert shop.sql('TABLE "50% off"', "copy") == shop.sql('TABLE "50% off"')
    assert shop.sql("SET ROLE clerk; TABLE notes", "copy") == [(1,)]
    facts = "SELECT lo_get(photo), nextval('sales_id_seq'), to_regclass('cache') FROM people"
    assert shop.sql(facts, "copy") == [(b"face", 4, None)]
    for name, reason in (("names", "is a view"), ("cache", "omit --table"), ("late", "use --into")):
        with pytest.raises(PostgresError, match=f"public.{name} .*{reason}"):
            shop.extract(name, into="")


def test_a_load_uses_the_time_zone_of_the_database_and_runs_no_check(shop):
    shop.sql("""ALTER DATABASE shop SET TimeZone = 'JST-9'; SET TimeZone = 'JST-9';
        CREATE FUNCTION day_of(timestamptz) RETURNS date IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1::date; END';
        CREATE TABLE calls (who text); CREATE SEQUENCE numbers START 7; CREATE DOMAIN required AS int NOT NULL;
        CREATE FUNCTION noted() RETURNS bool LANGUAGE sql AS 'INSERT INTO public.calls VALUES (user) RETURNING true';
        CREATE TABLE other (n required); CREATE MATERIALIZED VIEW m AS SELECT n FROM (SELECT) x LEFT JOIN other ON true;
        CREATE TABLE named ();
        CREATE TABLE t (at timestamptz CHECK (noted()), lo text, r regclass[], id int DEFAULT nextval('numbers'::text));
        INSERT INTO t VALUES ('2020-01-02 01:00', lo_create(0), '{named}'); CREATE INDEX ON t (day_of(at))""")
    assert "all large objects" in shop.extract("t", "m")
    indexed = "SET TimeZone = 'JST-9'; SET enable_seqscan = off; SELECT id FROM t WHERE day_of(at) = '2020-01-02'"
    assert shop.sql(indexed, "copy") == [(7,)]
    assert shop.sql("SELECT n, (SELECT count(*) FROM calls), nextval('numbers') FROM m", "copy") == [(None, 1, 8)]
    with pytest.raises(psycopg.errors.NotNullViolation):
        shop.sql("INSERT INTO other VALUES (NULL)", "copy")


def test_rows_are_delivered_although_objects_fail_and_a_second_attempt_says_the_same(shop):
    shop.sql("""CREATE FUNCTION f(int) RETURNS int IMMUTABLE RETURN $1; CREATE TABLE t AS VALUES (1), (2);
        CREATE UNIQUE INDEX broken ON t (f(column1)); CREATE INDEX sound ON t (column1);
        CREATE TABLE g (n int GENERATED ALWAYS AS (f(1)) STORED); INSERT INTO g DEFAULT VALUES;
        CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE RETURN 0""")
    for _ in range(2):
        with pytest.raises(PostgresError, match=r"is kept.*differ in: public.g; INDEX public broken: could not create"):
            shop.extract()
    assert shop.sql("SELECT count(*), to_regclass('sound') FROM t", "copy") == [(2, "sound")]


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["WIN1252", "SQL_ASCII"])
def test_bytes_without_an_equivalent_in_utf8_are_kept(shop, encoding):
    shop.server.ask(f"""CREATE DATABASE "ö" ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0""")
    shop.sql(
        r"""CREATE TABLE "é" AS SELECT E'\x81' AS t; CREATE MATERIALIZED VIEW "ü" AS TABLE "é";
        DO $$BEGIN EXECUTE E'CREATE TABLE "\xe4" AS SELECT 1'; END$$""",
        "ö",
    )
    for into, tables in (("whole", ()), ("part", ("é", "ü"))):
        shop.extract(*tables, database="ö", into=into)
        assert shop.sql('SELECT ascii(t) FROM "é" JOIN "ü" USING (t)', into) == [(0x81,)]
    check_databases(shop.binaries, shop.server)


def test_a_drill_passes_triggers_and_locks_and_finds_damage_in_a_closed_database(shop):
    shop.sql("CREATE EXTENSION amcheck VERSION '1.0'; CREATE TABLE t AS SELECT 1;" + OBSTACLES)
    ((path,),) = shop.sql("SELECT pg_relation_filepath('t')")
    shop.sql("BEGIN; LOCK t; PREPARE TRANSACTION 'held'")
    check_databases(shop.binaries, shop.server)
    shop.sql("ALTER DATABASE shop ALLOW_CONNECTIONS false; ALTER DATABASE shop SET zero_damaged_pages = on", "postgres")
    shop.member.stop()
    (shop.member.data_dir / path).write_bytes(b"x" * 8192)
    shop.member.start()
    with pytest.raises(PostgresError, match=r"in database 'shop'.*invalid page"):
        check_databases(shop.binaries, shop.server)


def test_a_restore_removes_the_objects_of_an_upgrade_and_fires_no_trigger(shop):
    shop.sql(OBSTACLES)
    objects = """SELECT evtname || evtenabled::text FROM pg_event_trigger UNION SELECT pubname FROM pg_publication
        UNION SELECT nspname FROM pg_namespace UNION SELECT oid::text FROM pg_largeobject_metadata ORDER BY 1"""
    before = shop.sql(objects)
    shop.sql(f"ALTER EVENT TRIGGER frozen DISABLE; {upgrade.PUBLISH}; CREATE SCHEMA later; DROP SCHEMA later")
    shop.sql("ALTER EVENT TRIGGER frozen ENABLE ALWAYS")
    assert shop.sql(objects) != before
    assert detach(shop.server) == []
    assert shop.sql(objects) == before


DEPENDENTS = """
CREATE ROLE reader; CREATE TABLE rental (id serial PRIMARY KEY, parent int REFERENCES rental);
INSERT INTO rental DEFAULT VALUES;
CREATE TABLE payment (rental int REFERENCES rental, y int) PARTITION BY LIST (y);
CREATE TABLE payment_1 PARTITION OF payment DEFAULT; CREATE TABLE unrelated (); CREATE VIEW other AS TABLE unrelated;
CREATE VIEW "Größe" AS SELECT id FROM rental; CREATE VIEW above AS TABLE "Größe"; GRANT SELECT ON above TO reader;
COMMENT ON VIEW above IS 'kept'; CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM above;
CREATE UNIQUE INDEX ON totals (count); CREATE PUBLICATION feed FOR TABLE rental;
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER instead INSTEAD OF INSERT ON above FOR EACH ROW EXECUTE FUNCTION skip();
CREATE TRIGGER own BEFORE UPDATE ON rental FOR EACH ROW EXECUTE FUNCTION skip();
CREATE FUNCTION newest() RETURNS rental LANGUAGE sql AS 'SELECT * FROM public.rental LIMIT 1';
CREATE POLICY listed ON payment USING (rental IN (SELECT id FROM rental));
ALTER TABLE payment ALTER rental SET DEFAULT nextval('rental_id_seq');
"""


CIRCULAR = """
CREATE POLICY own ON rental AS RESTRICTIVE USING (id IN (TABLE above));
CREATE FUNCTION label(rental) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1.id';
CREATE INDEX ON rental (label(rental));
CREATE FUNCTION next() RETURNS int LANGUAGE sql RETURN (SELECT max(id) FROM rental);
ALTER TABLE rental ALTER parent SET DEFAULT next(); CREATE DOMAIN known AS int CHECK (VALUE <= next());
CREATE CONSTRAINT TRIGGER elsewhere AFTER INSERT ON unrelated FROM rental FOR EACH ROW EXECUTE FUNCTION skip();
"""


@pytest.mark.parametrize("more", ["", CIRCULAR], ids=["plain", "parts that need dependents"])
def test_a_table_and_its_dependents_undo_a_drop_with_cascade(shop, more):
    shop.sql(DEPENDENTS + more)
    before = shop.dump("shop")
    assert "dependents.sql has the SQL for" in shop.extract("rental", into="")
    directory, conninfo = shop.site.output_dir(""), shop.server.named("shop").conninfo
    shop.sql("DROP TABLE rental CASCADE")
    subprocess.run([shop.binaries.tool("pg_restore"), "-d", conninfo, directory / "result"], check=not more)
    script = ["-1", "--set=ON_ERROR_STOP=1", "-f", directory / "dependents.sql"]
    subprocess.run([shop.binaries.tool("psql"), conninfo, *script], check=True)
    assert shop.dump("shop") == before
    assert shop.sql("TABLE totals") == [(1,)]


def test_an_extract_into_a_database_keeps_the_sql_of_the_tables_own_triggers_too(shop):
    shop.sql(DEPENDENTS)
    shop.extract("rental")
    ((sql,),) = shop.sql("TABLE appliance_extract.dependents", "copy")
    assert all(words in sql for words in ("TRIGGER own", "rental_parent_fkey", "payment_rental_fkey", 'public."Größe"'))
    assert "unrelated" not in sql
