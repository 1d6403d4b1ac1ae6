"""PostgreSQL's log starts a check, and only the check makes a member unfit."""

import os
import time

import psycopg
import pytest
from psycopg import sql

from appliance.node.health.damage import forget_pages, suspect_pages
from appliance.postgres.datadir.checksum import checksum
from tests.postgres.instance.health_checks import Checks

FORMATS = ("stderr", "csvlog", "jsonlog")
PHRASES = (
    "invalid page in block 0 of relation {path}",
    "invalid page in block 4294967295 of relation {path}",
    'could not read block 900 in file "{path}": read only 0 of 8192 bytes',
    'could not read blocks 0..9999999999 in file "{path}": Input/output error',
    "invalid page in block 0 of relation base/1/../../../etc/passwd",
    'index "t_pkey" contains unexpected zero page at block 0',
    'index "t_pkey" contains corrupted page at block 77',
    "compressed data is corrupt",
    "compressed pglz data is corrupt",
    "found xmin 1 from before relfrozenxid 2",
    'failed to re-find parent key in index "t_pkey"',
    "corrupted line pointer: 1",
    "right sibling's left-link doesn't match",
    "unexpected chunk number 1 (expected 0) for toast value 1 in t",
    "missing chunk number 0 for toast value 1 in pg_toast_1",
    "could not access status of transaction 7",
    "canceling wait for synchronous replication",
    "startup process (PID 1) exited with exit code 1",
)
TRAP = """
CREATE FUNCTION public.trap() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  IF current_setting('application_name') LIKE 'appliance%' THEN RAISE 'invalid page in block' USING ERRCODE = 'XX001';
  END IF; RETURN 1; END $$
"""


def started(copies, form):
    collector = "off" if form == "stderr" else "on"
    member = copies("n1", parameters={"autovacuum": "off", "logging_collector": collector, "log_destination": form})
    member.start()
    member.sql("CREATE TABLE public.t (id int PRIMARY KEY, value text)")
    member.sql("INSERT INTO public.t VALUES (1, repeat('compressible', 1000))")
    member.sql("CHECKPOINT")
    checks = Checks(member)
    assert checks.after() == {}
    return checks


def fail(checks, *statements):
    with checks.session("postgres") as session:
        for statement in statements:
            with pytest.raises(psycopg.Error):
                session.execute(statement)
    time.sleep(0.2)  # the logging collector writes later


def path_of(checks, relation):
    return checks.member.value(f"SELECT pg_relation_filepath('public.{relation}')")


@pytest.mark.parametrize("form", FORMATS)
def test_nothing_that_a_role_without_rights_logs_is_a_fault(copies, form):
    checks = started(copies, form)
    member = checks.member
    for statement in ("CREATE ROLE guest", TRAP, "CREATE INDEX ON public.t ((id + public.trap()))"):
        with checks.session("postgres") as session:
            session.execute(f"SET application_name = test; {statement}")
    phrases = [each.format(path=path_of(checks, "t")) for each in PHRASES]
    with checks.session("postgres") as session:
        session.execute("SET SESSION AUTHORIZATION guest")
        for phrase in phrases:
            for level, state in (
                ("EXCEPTION", "P0001"),
                ("EXCEPTION", "XX001"),
                ("WARNING", "01000"),
                ("LOG", "XX002"),
            ):
                body = sql.SQL("BEGIN RAISE {} {} USING ERRCODE = {}; END -- t").format(sql.SQL(level), phrase, state)
                try:
                    session.execute(sql.SQL("DO {}").format(body.as_string()))
                except psycopg.Error as error:
                    assert error.diag.message_primary == phrase  # noqa: PT017
    for phrase in phrases:
        forged = {"user": f"a@postgres ERROR:  {phrase}"[:62] + "\n", "dbname": "\n2027-01-01 00:00:00.000 UTC [1] a@b"}
        with pytest.raises(psycopg.OperationalError, match="FATAL"):
            psycopg.connect(member.monitor.conninfo(), password="wrong", **forged)
    time.sleep(0.2)
    for _ in range(30):
        assert checks.after(4) == {}
    health = checks.result.health
    assert (health.checked, health.suspects_damage, health.interrupted_waits) == (True, True, 0)
    forget_pages(member.root)
    assert (checks.after(), checks.result.health.suspects_damage) == ({}, False)


@pytest.mark.parametrize("form", FORMATS)
def test_a_value_that_checksums_miss_is_a_fault_until_it_is_gone(copies, form):
    checks = started(copies, form)
    member, file = checks.member, checks.member.data_dir / path_of(checks, "t")
    member.stop()
    page = bytearray(file.read_bytes())
    start = page.index(b"compress") - 1
    page[start : start + 9] = b"\xff" * 9
    page[8:10] = checksum(bytes(page), 0).to_bytes(2, "little")
    file.write_bytes(page)
    member.start()
    assert checks.after() == {}
    fail(checks, f"SELECT 1 / 0 -- {'x' * 200_000}", "SELECT md5(value) FROM public.t")
    assert "cannot read table public.t in database postgres: compressed" in checks.after()["data.damaged"].message
    forget_pages(member.root)
    checks.restart_node()
    assert checks.after(1).keys() == {"data.damaged"}, "verify does not read values"
    member.sql("DELETE FROM public.t")
    assert (checks.after(80), checks.result.health.suspects_damage) == ({}, False)


def test_a_zeroed_page_of_an_index_is_left_to_the_comparison(copies):
    checks = started(copies, "stderr")
    member, path = checks.member, path_of(checks, "t_pkey")
    member.stop()
    with (member.data_dir / path).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(8192), 8192)
    member.start()
    fail(checks, "INSERT INTO public.t VALUES (2)")
    assert (checks.after(), checks.result.health.suspects_damage) == ({}, True)
    assert suspect_pages(member.root) == {path: (1,)}


@pytest.mark.parametrize(("is_real", "expected"), [(False, set()), (True, {"data.damaged"})])
def test_the_record_of_the_last_release_is_checked(copies, is_real, expected):
    checks = started(copies, "stderr")
    member, path = checks.member, path_of(checks, "t_pkey")
    evidence = f'could not read block 0 in file "{path}": read only'
    (member.root / "damage").write_text(f"{member.data_dir.stat().st_ino} {evidence}")
    if is_real:
        os.truncate(member.data_dir / path, 100)
    assert checks.after().keys() == expected


def test_temporary_objects_of_a_role_without_rights_are_no_fault(copies):
    checks = started(copies, "stderr")
    checks.member.sql("CREATE ROLE guest")
    checks.member.sql("CREATE COLLATION public.outdated (provider = icu, locale = 'de', version = '1')")
    with checks.session("postgres") as session:
        session.execute("""
            SET SESSION AUTHORIZATION guest;
            CREATE TEMP TABLE a (w text COLLATE public.outdated PRIMARY KEY CHECK (w > '' COLLATE public.outdated));
            CREATE TEMP VIEW v AS SELECT 'a' COLLATE public.outdated;
            CREATE DOMAIN pg_temp.d AS text COLLATE public.outdated;
            CREATE COLLATION pg_temp.c (provider = icu, locale = 'de', version = '1');
            CREATE TEMP TABLE b (word text COLLATE pg_temp.c PRIMARY KEY);
            CREATE TEXT SEARCH DICTIONARY pg_temp."stopwords=nope" (template = simple);
            CREATE TEXT SEARCH DICTIONARY pg_temp.t (
                template = thesaurus, dictfile = thesaurus_sample, dictionary = 'pg_temp."stopwords=nope"')
        """)
        assert (checks.after(40), checks.result.health.checked) == ({}, True)
    checks.member.sql("CREATE INDEX ON public.t (value COLLATE public.outdated)")
    assert checks.after(40).keys() == {"collation.differs"}
