"""The judge notices each kind of difference, and accepts an equal copy."""

import psycopg
import pytest

from tests.harness.places import fresh_directory
from tests.harness.sweeper import Sweeper
from tests.real import judge
from tests.real.packages import NEW, OLD, call
from tests.real.production import Production, plain_server

pytestmark = pytest.mark.timeout(1800)
SCHEMA = """
CREATE TABLE t (id serial PRIMARY KEY, word text, amount float8);
INSERT INTO t (word, amount) VALUES ('a', 0.1), (NULL, 2);
CREATE TABLE bag AS VALUES (1), (1), (2);
CREATE TABLE child () INHERITS (bag);
CREATE UNLOGGED TABLE cache AS SELECT 1;
CREATE VIEW v AS SELECT word FROM t WHERE id > 1;
CREATE MATERIALIZED VIEW m AS SELECT random();
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON t USING (id = 1);
GRANT SELECT ON t TO app;
SELECT lo_from_bytea(7, 'content');
"""
CHANGES = {
    "UPDATE t SET word = upper(word)": ("rows", "public.t"),
    "UPDATE t SET word = '' WHERE word IS NULL": ("rows", "public.t"),
    "UPDATE t SET amount = amount + 2e-17": ("rows", "public.t"),
    "TRUNCATE bag; INSERT INTO bag VALUES (1), (2), (2)": ("rows", "public.bag"),
    "INSERT INTO child TABLE bag; TRUNCATE ONLY bag": ("rows", "public.bag"),
    "ALTER TABLE bag ADD more int": ("inherited columns", "public.child"),
    "TRUNCATE cache": ("unlogged rows", "public.cache"),
    "REFRESH MATERIALIZED VIEW m": ("rows", "public.m"),
    "REFRESH MATERIALIZED VIEW m WITH NO DATA": ("rows", "public.m"),
    "SELECT setval('t_id_seq', 2, false)": ("sequence", "public.t_id_seq"),
    "SELECT lo_put(7, 0, 'C')": ("large object", "7"),
    "SELECT lo_create(8)": ("large object", "8"),
    "GRANT SELECT ON LARGE OBJECT 7 TO app": ("large object for the application", "7"),
    "DROP POLICY own ON t": ("rows for the application", "public.t"),
    "REVOKE USAGE ON SCHEMA public FROM PUBLIC": ("rows for the application", "public.t"),
    "ALTER TABLE t DROP CONSTRAINT t_pkey": ("CONSTRAINT", "public.t t_pkey"),
    "ALTER TABLE bag OWNER TO app": ("TABLE", "public.bag"),
    "CREATE OR REPLACE VIEW v AS SELECT word FROM t WHERE id > 2": ("VIEW", "public.v"),
    "CREATE PUBLICATION p": ("PUBLICATION", "p"),
    "ALTER DATABASE changed SET work_mem = 100": ("settings", "-"),
    "ALTER DATABASE changed OWNER TO app": ("database", "properties"),
}


def execute(login, statements):
    with psycopg.connect(login, autocommit=True) as session:
        session.execute(statements)


def read(login):
    return judge.contents(Production.programs(NEW), login, f"{login} user=app")


@pytest.fixture(scope="module")
def servers():
    """Yield the logins of the original on the old version and of its copy on the new, and the respelled schema."""
    directory, programs = fresh_directory(), Production.programs(NEW)
    sweeper = Sweeper(directory, ())
    with plain_server(directory, Production.programs(OLD), {}) as old, plain_server(directory, programs, {}) as new:
        execute(old, f"CREATE ROLE app LOGIN; {SCHEMA}")
        execute(new, "CREATE ROLE app LOGIN")
        call(programs / "psql", "--no-psqlrc", new, input=call(programs / "pg_dump", old).encode())
        yield old, new, judge.reloaded(programs, read(old), f"{new} dbname=postgres")
    sweeper.sweep()


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_is_noticed(servers, change):
    old, _, respelled = servers
    execute(old, "DROP DATABASE IF EXISTS changed (FORCE)")
    execute(old, "CREATE DATABASE changed TEMPLATE app")
    expected, copy = read(old), f"{old} dbname=changed"
    execute(copy, "UPDATE t SET id = id WHERE id = 1")  # the order of rows is no difference
    assert judge.differences(expected, read(copy)) == {}
    execute(copy, change)
    assert CHANGES[change] in judge.differences(expected, read(copy), respelled)


def test_a_dump_loaded_by_another_version_differs_only_in_the_refreshed_view(servers):
    old, new, respelled = servers
    assert ("VIEW", "public.v") in judge.differences(read(old), read(new))
    assert list(judge.differences(read(old), read(new), respelled)) == [("rows", "public.m")]
