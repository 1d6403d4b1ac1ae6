"""The database that PostgreSQL's regression tests leave behind, with almost every kind of object."""

import os
import re
import subprocess
from pathlib import Path
from typing import ClassVar

from tests.harness.node import APPLICATION
from tests.real.packages import OLD, cached, unpack_source
from tests.real.production import LIMIT_S, Production, Refusal

_APPLICATION = """
DO $$ DECLARE s regnamespace; BEGIN
  FOR s IN SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)' LOOP
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO app; GRANT SELECT, USAGE ON ALL SEQUENCES IN SCHEMA %1$s TO app;
      GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA %1$s TO app', s);
  END LOOP;
END $$;
GRANT SELECT ON LARGE OBJECT 2121 TO app;
INSERT INTO regress_rls_schema.rls_tbl SELECT generate_series(1, 10);
-- The tests leave a publication of all tables, so an update needs a replica identity.
ALTER TABLE onek REPLICA IDENTITY FULL;
"""
_WORK = """
INSERT INTO onek SELECT * FROM onek ORDER BY random() LIMIT 20;
UPDATE onek SET odd = odd + 2 WHERE hundred = 3;
DELETE FROM onek WHERE ctid = (SELECT min(ctid) FROM onek);
INSERT INTO itest1 DEFAULT VALUES;
INSERT INTO gtest1 (a) SELECT max(a) + 1 FROM gtest1;
INSERT INTO pagg_tab_ml SELECT * FROM pagg_tab_ml ORDER BY random() LIMIT 20;
INSERT INTO stud_emp (name, age, location) VALUES ('ann', 23, '(1,2)');
INSERT INTO test_tsvector (t) VALUES ('written by the application');
INSERT INTO mvtest_t SELECT max(id) + 1, 'x', 7 FROM mvtest_t;
INSERT INTO regress_rls_schema.rls_tbl VALUES (11);
INSERT INTO spgist_unlogged_tbl (b) VALUES ('(1,1),(2,2)');
"""
_TABLES = "SELECT oid FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence = 'p'"
_KEYLESS = f"""{_TABLES} AND oid NOT IN (
  SELECT indrelid FROM pg_index WHERE (indisprimary OR indisreplident) AND indimmediate AND indisvalid)"""
_IDENTITY = """
  EXECUTE format('SELECT DISTINCT 1, * FROM %s LIMIT 0; ALTER TABLE %1$s REPLICA IDENTITY FULL', t);
EXCEPTION WHEN undefined_function THEN
  EXECUTE format('ALTER TABLE %s ADD IF NOT EXISTS key_ uuid DEFAULT gen_random_uuid(), ADD PRIMARY KEY (key_)', t)
"""
_RELATIVE_LIBRARIES = """DO $$ BEGIN EXECUTE (
  SELECT string_agg(regexp_replace(pg_get_functiondef(oid), '/.*/', '$libdir/'), ';') FROM pg_proc WHERE probin ~ '^/');
END $$"""
_OTHER_KEYS = """
ALTER TABLE gtest22b ADD UNIQUE (a), REPLICA IDENTITY USING INDEX gtest22b_a_key;
ALTER TABLE gtest23p ALTER x SET NOT NULL, ADD UNIQUE (x), REPLICA IDENTITY USING INDEX gtest23p_x_key;
"""


def _each(tables: str, block: str) -> str:
    return f"DO $$ DECLARE t regclass; BEGIN FOR t IN {tables} ORDER BY 1 LOOP BEGIN {block}; END; END LOOP; END $$"


@cached
def _regression_tests(directory: Path) -> None:
    unpack_source(f"postgresql-{OLD}", directory, "*/src/test/regress")
    schedule = (directory / "src/test/regress/parallel_schedule").read_text()
    (directory / "schedule").write_text(re.sub(r"test: tablespace\n| subscription\b", "", schedule))


class Regression(Production):
    database = "regression"
    victims = ("tenk1", "hash_i4_index", "pg_largeobject")
    tables: ClassVar = {
        "plain": "public.onek",
        "partitioned": "public.pagg_tab_ml",
        "partition": "public.pagg_tab_ml_p2_s1",
        "parent": "public.person",
        "child": "public.stud_emp",
        "typed": "public.persons",
        "identity": "public.itest1",
        "generated": "public.gtest1",
        "core_types": "public.tab_core_types",
        "own_range_type": "public.textrange_test",
        "own_access_method": "public.tableam_tbl_heap2",
        "foreign_key": "public.clstr_tst",
        "trigger": "public.test_tsvector",
        "row_security": "regress_rls_schema.rls_tbl",
        "materialized": "public.mvtest_tm",
        "unlogged": "public.spgist_unlogged_tbl",
    }
    refused_tables: ClassVar = {"unlogged": r"spgist_unlogged_tbl.* is unlogged.*; "}
    omissions: ClassVar = {
        r"publications.*dump_pub_all": "PUBLICATION ",
        r"inherited columns move.*(b_star|gtestxx_4)": "inherited columns ",
    }
    upgrade_refusals = (
        Refusal(r"function \S*autoinc.*\$libdir/autoinc", _RELATIVE_LIBRARIES),
        Refusal(r"drop the problem columns.*tab_core_types", "ALTER TABLE tab_core_types ALTER aclitem TYPE text"),
        Refusal(
            r"database regression: .*gtest_normal_child.* generated column.*change or drop",
            ";".join(f"ALTER TABLE gtest_normal_child{end} NO INHERIT gtest_normal" for end in ("", "2")),
        ),
    )
    rollback_refusals = (
        Refusal(r"would fail on public\.\w+.* add a primary key.* REPLICA IDENTITY FULL", _each(_KEYLESS, _IDENTITY)),
        Refusal(
            r"rls_tbl_force forces row level security.* NO FORCE",
            "ALTER TABLE regress_rls_schema.rls_tbl_force NO FORCE ROW LEVEL SECURITY",
        ),
        Refusal(
            r"only heap tables .*tableam_tbl_heap2.*; convert them",
            _each(f"{_TABLES} AND relam <> 2", "EXECUTE format('ALTER TABLE %s SET ACCESS METHOD heap', t)"),
        ),
        Refusal(r"gtest22b.* has a generated column.* USING INDEX", _OTHER_KEYS),
        Refusal(r"inv_ck of domain .*validate", "ALTER DOMAIN constraint_comments_dom VALIDATE CONSTRAINT inv_ck"),
        Refusal(r"trigger_parted_p2_2.* ordinary triggers", "ALTER TABLE trigger_parted_p2_2 ENABLE TRIGGER USER"),
        Refusal(r"large objects, such as \d+.* remove them", "SELECT lo_unlink(oid) FROM pg_largeobject_metadata"),
    )

    def install(self) -> None:
        source, primary = _regression_tests(), self.primary()
        argv = [self.binaries.directory / "../lib/pgxs/src/test/regress/pg_regress", f"--schedule={source}/schedule"]
        argv += [f"--inputdir={source}/src/test/regress", f"--bindir={self.binaries.directory}", "--max-connections=4"]
        argv += [f"--host={primary.directory}/run", f"--port={primary.place.postgres_port}", "--user=postgres"]
        # A query ID would change the expected output of EXPLAIN VERBOSE.
        done = subprocess.run(
            argv,
            cwd=self.directory,
            user=self.directory.stat().st_uid,
            env={"PATH": os.environ["PATH"], "PGOPTIONS": "-c synchronous_commit=off -c compute_query_id=off"},
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        # Some tests fail without the C library of the source tree.
        assert done.stdout.count("... ok") > 180, done
        assert self.sql("SELECT count(*) > 600 FROM pg_stat_user_tables") == [(True,)]
        self.sql(_APPLICATION)
        # In PostgreSQL 15.18, a promotion corrupts an unlogged sequence that is newer than the last restartpoint.
        self.sql("CHECKPOINT")
        for node in self.standbys():
            self.wait_replayed(node)
            node.order("CHECKPOINT")

    def work(self) -> None:
        """One materialized view is refreshed before the writes, so that a second refresh would change it."""
        self.sql("REFRESH MATERIALIZED VIEW mvtest_tm")
        self.sql(_WORK, APPLICATION)
