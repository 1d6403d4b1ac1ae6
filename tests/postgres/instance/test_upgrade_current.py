"""The SQL of an upgrade and of --keep-current meets the user's objects, on every major version."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from appliance.cluster.upgrade.values import UpgradePlan
from appliance.features.upgrade.current import contents, publisher, rows, sql
from appliance.features.upgrade.jobs.expressions import failing_expressions
from appliance.features.upgrade.jobs.server import Server, with_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.features.upgrade.jobs.tend import tend
from appliance.features.upgrade.rules.messages import CopyToKept, MatchKept
from appliance.features.upgrade.statistics import analyze_minimally
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run

OWNER = "CREATE ROLE owner; GRANT ALL ON SCHEMA public TO owner; CREATE EXTENSION citext; CREATE EXTENSION unaccent;"
NO_DDL = """
RESET ROLE;
CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql
  AS $$BEGIN IF current_user = 'postgres' THEN RAISE 'no DDL: %', tg_tag; END IF; END$$;
CREATE EVENT TRIGGER usual ON ddl_command_start EXECUTE FUNCTION forbid();
CREATE EVENT TRIGGER "Al ways" ON ddl_command_start EXECUTE FUNCTION forbid();
CREATE EVENT TRIGGER replica ON sql_drop EXECUTE FUNCTION forbid();
ALTER EVENT TRIGGER "Al ways" ENABLE ALWAYS; ALTER EVENT TRIGGER replica ENABLE REPLICA;
"""


def started(member, schema):
    member.start()
    server = Server(member.root, member.port, member.binaries.major)
    execute(server, f"RESET ROLE; {OWNER} SET ROLE owner; {schema}", "NONE")
    return server


def execute(server, statements, role="owner"):
    with psycopg.connect(host=str(server.socket_dir), port=server.port, user="postgres") as session:
        session.execute(f"SET ROLE {role}; {statements}")


def test_our_objects_are_in_no_dump_and_fire_no_event_trigger(copies):
    defaults = "ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO owner;"
    server = started(one := copies("pg1"), f"CREATE TABLE t (n int PRIMARY KEY); RESET ROLE; {defaults} {NO_DDL}")

    def dump():
        text = run([one.binaries.tool("pg_dump"), "--role=owner", server.conninfo()], limit_s=60)
        return [line for line in text.splitlines() if "restrict " not in line]

    before = dump()
    server.ask(sql.PUBLISH)
    assert (dump(), server.column(sql.STANDING)) == (before, [""])
    assert server.column(f"SELECT has_schema_privilege('owner', '{sql.NAME}', 'CREATE')") == ["f"]
    execute(server, "CREATE TABLE keyless AS SELECT 1 n; UPDATE keyless SET n = 2; DROP TABLE keyless")
    assert server.column(sql.STANDING) == ["the schema was changed by CREATE TABLE AS public.keyless"]
    for statement in ("SELECT", sql.UNPUBLISH, sql.REMOVE, sql.REMOVE, sql.PUBLISH, sql.REMOVE):
        server.ask(statement)
        assert dump() == before
    left = f"SELECT to_regnamespace('{sql.NAME}'), count(*) FROM pg_description WHERE description ~ 'keyless'"
    assert server.ask(left) == [("", "0")]


@pytest.mark.slow
def test_only_our_own_schema_and_large_objects_are_removed(copies):
    server = started(copies("pg1"), f"SELECT lo_from_bytea(7, 'mine'); RESET ROLE; CREATE SCHEMA {sql.NAME}")
    server.ask(sql.REMOVE)
    server.ask(f"DROP SCHEMA {sql.NAME}")
    server.ask(sql.PUBLISH)
    server.ask(f"SELECT lo_from_bytea(0, '{sql.NAME}:GRANT')")  # the mark of release 0.3.0
    assert server.column(sql.STANDING) == ["the schema was changed by GRANT"]
    publisher.unpublish(server, finish=False)
    assert server.column("SELECT oid FROM pg_largeobject_metadata") == ["7"]
    server.ask(sql.REMOVE)
    server.ask(sql.PUBLISH)
    manual = (Path(__file__).parents[3] / "docs/how-to/lossless-rollback.md").read_text()
    execute(server, manual.partition("```sql")[2].partition("```")[0], "NONE")
    assert server.ask("SELECT FROM pg_publication UNION SELECT FROM pg_event_trigger") == []


@pytest.fixture
def versions(copies, tmp_path):
    """Two servers with one schema, the primary's sender, and the questions that it has sent."""
    schema = f"""
    CREATE TABLE t (t int PRIMARY KEY, j json, p point, f float8, i interval, a text[], at timestamptz);
    INSERT INTO t SELECT n, '{{"a":  1}}', '(1,2)', n / 3.0, '-1 day -2 hours', ARRAY[NULL, E'\\n\\\\ž'], '2020-02-03Z'
      FROM generate_series(1, 3000) n;
    CREATE MATERIALIZED VIEW closing AS TABLE t;
    CREATE MATERIALIZED VIEW "Da'ily" AS SELECT *, 1 r, 2 line FROM t;
    CREATE FUNCTION unprivileged(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
      AS $$BEGIN ASSERT current_user = 'owner'; RETURN $1; END$$;
    CREATE UNIQUE INDEX ON "Da'ily" (t); CREATE INDEX ON "Da'ily" (unprivileged(t));
    DELETE FROM t WHERE t > 2500;
    CREATE TABLE tags (tag citext, size int GENERATED ALWAYS AS (length(tag)) STORED);
    ALTER TABLE tags REPLICA IDENTITY FULL;
    {NO_DDL}
    """
    new, old = (started(copies(name), schema) for name in ("new", "old"))
    for setting in ("extra_float_digits = -5", "intervalstyle = sql_standard", "datestyle = German", "timezone = 3"):
        new.ask(f"ALTER DATABASE postgres SET {setting}")
    receiver, sent = contents.Receiver(old, tmp_path / "in"), []
    sender = contents.Sender(new, tmp_path / "out", lambda question: sent.append(question) or receiver.answer(question))
    return new, old, sender, receiver, sent


def test_stored_rows_are_copied_and_other_values_are_noticed(versions):
    new, old, sender, receiver, sent = versions
    definition = old.ask(described := "SELECT * FROM pg_matviews ORDER BY 2")
    sender.carry_views()
    assert (sender.pending_views(), {type(each) for each in sent}) == ({}, {MatchKept})
    execute(new, """REFRESH MATERIALIZED VIEW "Da'ily"; INSERT INTO tags VALUES ('Blue')""")
    execute(old, "INSERT INTO tags VALUES ('BLUE'); REVOKE DELETE ON tags FROM owner")
    execute(old, "ALTER TABLE tags ADD CHECK (size > 9) NOT VALID, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    restrictions = old.ask(restricted := "SELECT relacl, relchecks, relforcerowsecurity FROM pg_class ORDER BY oid")
    assert sender.verify() == "the contents of 2 of 2 tables were compared"
    found = (
        """SELECT tag, (SELECT count(*) FROM public.closing), (SELECT count(*) FROM public."Da'ily") FROM public.tags"""
    )
    assert (old.ask(found), old.ask(described)) == ([("Blue", "3000", "2500")], definition)
    assert old.ask(restricted) == restrictions
    with pytest.raises(PostgresError, match="interrupted"):
        receiver.answer(next(each for each in sent if isinstance(each, CopyToKept)))
    execute(old, "UPDATE t SET f = f + 1e-15 WHERE t = 1")
    with pytest.raises(PostgresError, match=r"public\.t in database postgres has other values"):
        sender.verify()


@pytest.mark.slow
def test_a_concurrent_refresh_is_noticed_and_skipped_tables_are_named(versions, monkeypatch):
    new, old, sender, _, _ = versions
    for server in (new, old):
        execute(server, "CREATE MATERIALIZED VIEW dice AS SELECT random() n; CREATE UNIQUE INDEX ON dice (n)")
        execute(server, "".join(f'CREATE SEQUENCE "{{ž}}\\{n}";' for n in range(120)))
    new.ask("SELECT setval(oid, oid::int, oid::int % 2 = 0) FROM pg_class WHERE relkind = 'S'")
    sender.carry_views()
    execute(new, "REFRESH MATERIALIZED VIEW CONCURRENTLY dice")
    assert list(sender.pending_views()) == [("postgres", "public.dice")]
    monkeypatch.setattr(contents, "COMPARED_BYTES", 8192)
    assert sender.verify().endswith("1 of 2 tables were compared, but not those of postgres.public.t")
    assert old.ask(query := "SELECT float8send(n) FROM public.dice") == new.ask(query)
    query = "SELECT relname, nextval(oid) FROM pg_class WHERE relkind = 'S' ORDER BY 1"
    assert old.ask(query) == new.ask(query)


@pytest.mark.slow
def test_a_member_that_cannot_copy_a_view_fails_the_proof(versions, tmp_path, monkeypatch):
    new, _, sender, _, _ = versions
    execute(new, "REFRESH MATERIALIZED VIEW closing")
    full = disk_space.measure(tmp_path)._replace(free_bytes=1000)
    monkeypatch.setattr(disk_space, "measure", lambda _: full)
    with pytest.raises(PostgresError, match=r"public\.closing .* free some space"):
        sender.verify()
    assert list(sender.pending_views()) == [("postgres", "public.closing")]


@pytest.mark.slow
def test_types_whose_equal_values_can_differ_are_recognized(member, template):
    ambiguous = ("citext", "numeric", "float8", "interval", "jsonb", "bpchar", "numeric[]", "numrange", "amount")
    ambiguous += ("text COLLATE blind", "numeric UNIQUE", "numeric NOT NULL UNIQUE DEFERRABLE")
    kinds = (*ambiguous, "int", "text", "numeric(9,2)", "char(3)", "uuid[]", "timestamptz", "inet", "name")
    kinds += ("numeric NOT NULL UNIQUE",)
    schema = "CREATE DOMAIN amount numeric; CREATE COLLATION blind (provider=icu, locale='und', deterministic=false);"
    schema += "".join(
        f'CREATE TABLE "{each}." (v {each}); ALTER TABLE "{each}." REPLICA IDENTITY FULL;' for each in kinds
    )
    server = started(member("pg1", like=template), schema)  # not every build has ICU
    assert set(server.column(sql.AMBIGUOUS)) == {f'public."{each}."' for each in ambiguous}


def test_expressions_that_an_apply_worker_cannot_evaluate_are_named(copies):
    bodies = {
        "key": "RETURN lower(unaccent($1));",
        "nested": "RETURN public.key($1);",
        "rare": "IF $1 = 'never' THEN RETURN unaccent($1); END IF; RETURN $1;",
        "stored": "IF $1 = 'here' THEN PERFORM FROM sampled; END IF; RETURN $1;",
        "named": "RETURN ('pg_catalog.' || $1)::regconfig;",
        "far": "RETURN public.dblink_get_connections();",
        "sound": "/* unaccent(x) */ RETURN public.unaccent('public.unaccent', $1)::date;",
    }
    schema = "RESET ROLE; CREATE EXTENSION dblink; SET ROLE owner;" + "".join(
        f"CREATE FUNCTION {name}(text) RETURNS text IMMUTABLE STRICT LANGUAGE plpgsql AS $$BEGIN {body} END$$;"
        for name, body in bodies.items()
    )
    schema += """
    CREATE TABLE indexed (v text); CREATE INDEX ON indexed (lower(v), nested(v));
    CREATE TABLE partly (v text); CREATE INDEX ON partly (v) WHERE nested(v) > '';
    CREATE TABLE checked (v text CHECK (rare(v) > ''));
    CREATE TABLE computed (v uuid, k text GENERATED ALWAYS AS (nested(v::text)) STORED);
    CREATE TABLE parted (v text) PARTITION BY LIST (nested(v));
    CREATE DOMAIN word text NOT NULL CHECK (nested(VALUE) > ''); CREATE TYPE pair AS (a word[]);
    CREATE TABLE typed (v pair);
    CREATE TABLE sampled (v text CHECK (stored(v) > '')); INSERT INTO sampled VALUES ('here');
    CREATE TABLE tenant (v text CHECK (v = current_setting('app.tenant')));
    CREATE TABLE languages (v text); CREATE INDEX ON languages (named(v));
    CREATE FUNCTION gross(int) RETURNS numeric IMMUTABLE RETURN $1 * 1.19;
    CREATE TABLE stale (n int, "G" numeric(9, 1) GENERATED ALWAYS AS (gross(n)) STORED); INSERT INTO stale VALUES (100);
    CREATE OR REPLACE FUNCTION gross(int) RETURNS numeric IMMUTABLE RETURN $1 * 1.21;
    CREATE TABLE fresh (LIKE stale INCLUDING ALL); INSERT INTO fresh VALUES (1), (NULL);
    CREATE TABLE calling (v text); CREATE INDEX ON calling (far(v));
    CREATE TABLE fine (v text DEFAULT key('a') CHECK (sound(v) > ''), c citext CHECK (c <> 'x'));
    CREATE TABLE whole (v text); CREATE FUNCTION of(whole) RETURNS text IMMUTABLE RETURN $1.v;
    CREATE INDEX ON whole (of(whole));
    CREATE TABLE entire (v text); CREATE FUNCTION of(entire) RETURNS text IMMUTABLE RETURN nested($1.v);
    ALTER TABLE entire ADD CHECK (of(entire) > '');
    """
    server = started(copies("pg1"), schema + NO_DDL)

    def failing(*, applied):
        found = list(failing_expressions(server, server, applied=applied, indexes=not applied))
        assert [text for text in found if "unnest" in text] == []
        return {text.partition(" of public.")[2].partition(":")[0] for text in found}

    assert failing(applied=False) == {"indexed", "partly"}
    others = {"checked", "sampled", "calling", "tenant", "stale"}
    assert failing(applied=True) == {"indexed", "partly", "computed", "parted", "typed", "entire", *others}
    execute(server, "ALTER FUNCTION nested SET search_path = public")
    assert failing(applied=True) == others


def spec_of(one):
    plan = UpgradePlan(one.binaries.major, one.binaries.major, one.name, "", 60.0, {})
    return UpgradeSpec("test", one.name, one.data_dir, one.settings, plan, programs=(one.binaries,))


@pytest.mark.slow
def test_a_temporary_server_runs_no_background_worker(copies):
    one, found = copies("pg1"), []

    def use(server):
        server.ask("CREATE EXTENSION pg_prewarm")
        found.extend(server.column("SELECT backend_type FROM pg_stat_activity"))
        with pytest.raises(PostgresError, match="could not register background process"):
            server.ask("SELECT autoprewarm_start_worker()")

    with_server(spec_of(one), one.binaries, one.data_dir, "postgres", use, {"shared_preload_libraries": "pg_prewarm"})
    assert "logical replication launcher" not in found


@pytest.mark.slow
def test_a_table_that_cannot_be_analyzed_is_named_and_the_others_get_statistics(copies, tmp_path):
    schema = """
    CREATE FUNCTION f(int) RETURNS int IMMUTABLE RETURN $1;
    CREATE TABLE broken AS SELECT generate_series(1, 2000) n; CREATE INDEX ON broken (f(n));
    CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE RETURN $1 / 0;
    """
    schema += "".join(f"CREATE TABLE t{n} AS SELECT generate_series(1, 200) n;" for n in range(9))
    server = started(one := copies("pg1", parameters={"autovacuum": "off"}), schema)
    bounds = "SELECT array_length(histogram_bounds, 1) FROM pg_stats WHERE schemaname = 'public'"
    analyze_minimally(server, lambda: False)
    assert server.column(bounds) == ["2"] * 9
    with pytest.raises(PostgresError, match=r"ANALYZE public\.broken in database postgres .division by zero"):
        tend(spec_of(one), Progress(tmp_path / "progress"))
    assert server.column(bounds) == ["101"] * 9


@pytest.mark.slow
@pytest.mark.parametrize(
    "schema",
    [
        """CREATE DOMAIN known int NOT NULL CHECK (VALUE IS NOT NULL); CREATE TABLE rare (n known);
        CREATE MATERIALIZED VIEW v AS SELECT random(), n FROM (SELECT) one LEFT JOIN rare ON true""",
        """RESET ROLE; CREATE SCHEMA lib AUTHORIZATION owner; ALTER ROLE owner SET search_path = public, lib;
        SET ROLE owner; SET search_path = public, lib; CREATE FUNCTION lib.one() RETURNS int RETURN 1;
        CREATE FUNCTION f(float8) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
        CREATE MATERIALIZED VIEW v AS SELECT random(); CREATE INDEX ON v (f(random));
        CREATE OR REPLACE FUNCTION f(float8) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN one(); END'""",
        "CREATE MATERIALIZED VIEW v AS SELECT random(); RESET ROLE; REVOKE ALL ON SCHEMA public FROM PUBLIC, owner",
        """CREATE FUNCTION f(float8) RETURNS text IMMUTABLE
          RETURN set_config('appliance.unmute', 'ALTER ROLE owner CREATEDB', true);
        CREATE MATERIALIZED VIEW v AS SELECT random(); CREATE INDEX ON v (f(random))""",
    ],
    ids=("null in a domain", "search path", "closed schema", "function that changes a setting"),
)
def test_a_copy_changes_the_rows_and_nothing_else(copies, tmp_path, schema):
    server, file = started(one := copies("pg1"), schema), tmp_path / "rows"

    def dump():
        text = run([one.binaries.tool("pg_dumpall"), "-d", server.conninfo()], limit_s=60)
        return [line for line in text.splitlines() if "restrict " not in line], server.ask("TABLE public.v")

    before = dump()
    with rows.reader(server, "postgres") as read:
        digest = rows.export(read, "public.v", file)
    with pytest.raises(PostgresError, match="other values"), rows.session(server, "postgres") as ask:
        rows.load(ask, "public.v", file, "another digest")
    assert dump() == before
    stored = server.ask(place := "SELECT pg_relation_filenode('public.v')")
    with rows.session(server, "postgres") as ask:
        rows.load(ask, "public.v", file, digest)
    assert dump() == before
    assert server.ask(place) != stored


@pytest.mark.slow
def test_a_copy_waits_for_an_analyze_without_a_deadlock(copies, tmp_path):
    server = started(copies("pg1"), "CREATE MATERIALIZED VIEW v AS SELECT 1 n")
    with rows.reader(server, "postgres") as read:
        digest = rows.export(read, "public.v", tmp_path / "rows")
    with ThreadPoolExecutor() as pool, rows.session(server, "postgres") as ask, server.session() as other:
        other("BEGIN")
        other("COMMENT ON MATERIALIZED VIEW public.v IS 'takes the lock of ANALYZE'")
        copied = pool.submit(rows.load, ask, "public.v", tmp_path / "rows", digest)
        while not (copied.done() or other("SELECT FROM pg_locks WHERE NOT granted")):
            other("SELECT pg_sleep(0.02)")
        other("ANALYZE public.v")
        other("COMMIT")
        copied.result()


@pytest.mark.slow
def test_a_cancelled_detach_is_a_change_of_the_schema(copies):
    schema = "CREATE TABLE t (n int PRIMARY KEY) PARTITION BY LIST (n); CREATE TABLE p PARTITION OF t FOR VALUES IN (1)"
    server = started(copies("pg1"), schema)
    server.ask(sql.PUBLISH)
    with server.session() as reader, server.session(settings="-c lock_timeout=100ms") as ask:
        reader("BEGIN")
        reader("TABLE public.t")
        with pytest.raises(PostgresError, match="lock timeout"):
            ask("ALTER TABLE public.t DETACH PARTITION public.p CONCURRENTLY")
    assert server.column(sql.STANDING) == ["partition public.p is being detached"]
