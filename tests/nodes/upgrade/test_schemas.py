"""Schemas that pgbench lacks are refused before the stop, or have the same rows afterwards."""

import pytest

from tests.harness.findings import await_finding
from tests.harness.upgrades import LIMIT_S, PATIENT, UpgradeCluster

pytestmark = pytest.mark.timeout(900)
FOLDED = """
CREATE FUNCTION folded(text) RETURNS text IMMUTABLE LANGUAGE {};
CREATE TABLE people (id int PRIMARY KEY, name text); CREATE INDEX by_name ON people (folded(name));
"""
PROCEDURAL = FOLDED.format("plpgsql AS 'BEGIN RETURN unaccent($1); END'")
STALE = """
CREATE FUNCTION gross(int) RETURNS int IMMUTABLE RETURN $1 * 119;
CREATE TABLE bills (net int PRIMARY KEY, due int GENERATED ALWAYS AS (gross(net)) STORED); INSERT INTO bills VALUES (1);
CREATE OR REPLACE FUNCTION gross(int) RETURNS int IMMUTABLE RETURN $1 * 121
"""
UNREPLICATED = """
CREATE TABLE hashed (n int, key text GENERATED ALWAYS AS (md5(n::text)) STORED PRIMARY KEY);
CREATE DOMAIN digits AS text; ALTER DOMAIN digits ADD CONSTRAINT later CHECK (VALUE ~ '^[0-9]+$') NOT VALID;
CREATE TABLE deferred (n int PRIMARY KEY DEFERRABLE);
CREATE TABLE amounts WITH (fillfactor = 10) AS SELECT generate_series(1.0, 100000);
ALTER TABLE amounts REPLICA IDENTITY FULL; ALTER DATABASE app SET array_nulls = off;
"""
TAKEN_NAME = """
CREATE EXTENSION hstore VERSION '1.4'; CREATE FUNCTION hstore_hash_extended(hstore, int8) RETURNS int8 RETURN 0
"""
CARRIED = """
CREATE TABLE staging AS SELECT generate_series(1, 1000) n; ALTER TABLE staging ADD PRIMARY KEY (n);
CREATE MATERIALIZED VIEW closing AS TABLE staging; DELETE FROM staging WHERE n > 1;
CREATE MATERIALIZED VIEW dice AS SELECT n, random() FROM generate_series(1, 50000) n; CREATE UNIQUE INDEX ON dice (n);
CREATE TABLE tags (tag citext); ALTER TABLE tags REPLICA IDENTITY FULL; INSERT INTO tags VALUES ('Blue'), ('BLUE');
CREATE UNLOGGED TABLE cache (n int); CREATE PUBLICATION mine FOR TABLE staging;
CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql
  AS $$BEGIN ASSERT current_query() ~ 'REFRESH|DROP SCHEMA public'; END$$;
CREATE EVENT TRIGGER forbid ON ddl_command_start EXECUTE FUNCTION forbid(); ALTER EVENT TRIGGER forbid ENABLE ALWAYS;
ALTER DATABASE app SET extra_float_digits = -3;
"""


@pytest.fixture(scope="module")
def _shared():
    with UpgradeCluster(14, 15, settings=PATIENT) as cluster:
        yield cluster.up()


@pytest.fixture
def cluster(_shared):
    fresh = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE EXTENSION citext; CREATE EXTENSION unaccent"
    _shared.wait_clean(14).order(f"{fresh}; ALTER DATABASE app RESET ALL", "app")
    return _shared


def words(output):
    return " ".join(output.split())


@pytest.mark.parametrize(
    ("schema", "options", "named"),
    [
        (FOLDED.format("sql AS 'SELECT unaccent($1)'"), (), ("database app: CREATE INDEX by_name", "unaccent(text)")),
        (
            PROCEDURAL + STALE,
            ("--keep-current",),
            ("index public.by_name of public.people", "public.folded(text)", "column due of public.bills"),
        ),
        (UNREPLICATED, ("--keep-current",), ("hashed", "later of domain", "deferred", "amounts can", "array_nulls")),
        (TAKEN_NAME, ("--update-extensions",), ("ALTER EXTENSION hstore UPDATE in database app", "already exists")),
    ],
    ids=("restore", "apply", "catalog", "extension"),
)
def test_a_refusal_names_the_object_and_stops_nothing(cluster, schema, options, named):
    with cluster.primary().superuser("app") as session:
        session.execute(schema)
        refused = words(cluster.upgrade(*options, code=4))
        assert [text for text in named if text not in refused] == [], refused
        session.execute("SELECT")


def test_a_function_with_the_path_of_an_old_library_is_named(cluster):
    ((directory,),) = cluster.primary().order("SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")
    cluster.primary().order(f"CREATE FUNCTION autoinc() RETURNS trigger LANGUAGE c AS '{directory}/autoinc.so'", "app")
    refused = words(cluster.upgrade(code=4))
    assert all(text in refused for text in ("public.autoinc() in database app", "AS '$libdir/autoinc'"))


def test_a_rollback_waits_for_a_failing_apply_worker_and_returns_the_stored_rows(cluster):
    primary = cluster.primary()
    primary.order(CARRIED, "app")
    cluster.upgrade("--keep-current")
    with cluster.on_kept(primary.view()["upgrade"]["kept"]) as kept, primary.superuser("app") as session:
        kept.execute("INSERT INTO staging VALUES (2)")
        session.execute("INSERT INTO staging VALUES (2)")
        cluster.run("--rollback", code=4)
        await_finding(cluster, primary, "upgrade.not_following")
        kept.execute("DELETE FROM staging WHERE n = 2")
        checks = cluster.wait_until(lambda: cluster.run("--rollback", "--dry-run"), LIMIT_S, "it follows again")
        assert "empties unlogged public.cache" in words(checks)
        session.execute("DELETE FROM tags WHERE tag::text = 'BLUE'; REFRESH MATERIALIZED VIEW CONCURRENTLY dice")
    dice = primary.order(query := "SELECT float8send(random) FROM dice ORDER BY n", "app")
    # The first check can pass on a lag from before the failure, which expires before the next one is measured.
    cluster.wait_until(lambda: cluster.run("--rollback", "--dry-run"), LIMIT_S, "its lag is measured again")
    result = words(cluster.run("--rollback"))
    assert "the contents of 2 of 2 tables were compared; unlogged relations are emptied: app.public.cache" in result
    primary = cluster.wait_clean(14)
    assert primary.order(query, "app") == dice
    left = "SELECT tag, (SELECT count(*) FROM closing), pubname, evtenabled FROM tags, pg_publication, pg_event_trigger"
    assert primary.order(left, "app") == [("Blue", 1000, "mine", "A")]


def test_an_old_extension_and_an_index_that_needs_the_search_path_are_upgraded(cluster):
    primary = cluster.primary()
    primary.order(f"CREATE EXTENSION hstore VERSION '1.4'; {PROCEDURAL} INSERT INTO people VALUES (1, 'é')", "app")
    cluster.upgrade("--update-extensions")
    assert primary.order("SELECT count(*) FROM pg_stats WHERE tablename = 'by_name'", "app") == [(1,)]
    hint = await_finding(cluster, primary, "upgrade.unfinished")["hint"]
    assert "are lost" in words(cluster.run(*hint.split("`")[-2].split()[3:]))
    cluster.run("--rollback", "--allow-data-loss")


def test_a_schema_that_exceeds_the_lock_table_is_upgraded():
    small = {"max_locks_per_transaction": "32", "max_connections": "25", "max_wal_senders": "6"}
    settings = {**PATIENT, "synchronous_mode": "off", "postgresql": {"parameters": small}}
    with UpgradeCluster(15, 17, 1, settings=settings) as cluster:
        create = "EXECUTE format('CREATE TABLE public.t%s ()', n); COMMIT"
        cluster.up().primary().order(f"DO $$BEGIN FOR n IN 1..4000 LOOP {create}; END LOOP; END$$")
        cluster.upgrade("--dry-run")
        cluster.upgrade()
        assert cluster.primary().order("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'") == [(4000,)]
