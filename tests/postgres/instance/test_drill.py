"""`demo load --dsn` on plain PostgreSQL with an asynchronous standby, which can lose commits."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import psycopg
import pytest

from tests.harness.places import free_ports
from tests.lab.host import wait_until

pytestmark = pytest.mark.slow
_IMPATIENT = """
from appliance.cli.demo import audit, session
from appliance.cli.main import main
audit.PRIMARY_LIMIT_S, session.SILENCE_LIMIT_S = 3, 3
main()
"""
TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"


@pytest.fixture
def primary(primary):
    if not primary.sql("SELECT FROM pg_roles WHERE rolname = 'app'"):
        primary.sql("CREATE ROLE app LOGIN")
    primary.sql(f"ALTER ROLE app PASSWORD '{primary.credentials.application}'")
    primary.sql("CREATE DATABASE app OWNER app")
    return primary


def dsn(*members):
    return f"host={','.join('127.0.0.1' for _ in members)} port={','.join(str(m.port) for m in members)} user=app"


def sql(member, statement):
    with psycopg.connect(
        host=str(member.root), port=member.port, user="postgres", dbname="app", autocommit=True
    ) as one:
        cursor = one.execute(statement)
        return cursor.fetchall() if cursor.description else []


def rows(member):
    return sum(sql(member, f"SELECT count(*) FROM {name}")[0][0] for (name,) in sql(member, TABLES))


def await_rows(member):
    before = rows(member)
    wait_until(lambda: rows(member) >= before + 20, 60, f"the load writes to {member.name}")


def detach(standby):
    standby.follow(None)
    standby.reload()
    standby.until(lambda seen: not seen.streaming)


@contextmanager
def load(member, target, *words):
    argv = [sys.executable, "-c", _IMPATIENT, "demo", "load", "--dsn", target, "-o", "json", *words]
    environment = {**os.environ, "PGPASSWORD": member.credentials.application}
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, cwd="/", env=environment, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process, number=signal.SIGTERM):
    if number:
        process.send_signal(number)
    printed, errors = process.communicate(timeout=90)
    assert "Traceback" not in errors
    return process.returncode, json.loads(printed or "null"), errors


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_ends_the_load_and_only_its_table_is_removed(primary, number):
    sql(primary, "CREATE TABLE demo_load AS SELECT 1 AS own")
    with load(primary, dsn(primary)) as process:
        await_rows(primary)
        code, result, errors = finish(process, number)

    assert (code, result["lost"], result["errors"], result["table_removed"]) == (0, 0, 0, True)
    assert errors.startswith(f"Writing only to the new table {result['table']} in database app.")
    assert (sql(primary, TABLES), rows(primary)) == ([("demo_load",)], 1)


@pytest.mark.parametrize("loses_table", [False, True])
def test_an_asynchronous_failover_reports_its_loss(pair, loses_table):
    primary, standby = pair
    if loses_table:
        detach(standby)
    with load(primary, dsn(primary, standby)) as process:
        await_rows(primary)
        if not loses_table:
            await_rows(standby)
            detach(standby)
        await_rows(primary)
        primary.crash()
        primary.start(standby=True)  # it serves reads, and has all rows
        written = rows(primary)
        primary.stop()
        kept = rows(standby)
        standby.promote(2)
        await_rows(standby)
        code, result, _ = finish(process)

    assert (code, result["timelines"], result["writes_resumed"]) == (1, [1, 2], True)
    assert result["lost"] in {written - kept, written - kept - 1}, "only the last row may be unacknowledged"
    assert result["errors"] > 0
    assert sql(standby, TABLES) == []


def test_a_row_without_an_acknowledgement_is_no_loss_and_a_silent_server_no_hang(pair):
    primary, standby = pair
    with load(primary, dsn(primary, standby)) as process:
        await_rows(standby)
        sql(primary, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        sql(primary, "SELECT pg_reload_conf()")
        waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_until(lambda: sql(primary, waiting), 30, "a commit waits")
        standby.caught_up(primary)
        detach(standby)
        wait_until(lambda: len(sql(primary, waiting)) > 1, 30, "the load gives up, and tries another row")
        primary.crash()
        standby.promote(2)
        await_rows(standby)
        code, result, _ = finish(process)

    assert (code, result["lost"]) == (0, 0)
    assert "no answer for 3 s" in result["error_messages"]
    assert result["longest_gap_s"] >= 3


def test_the_check_passes_over_a_former_primary_that_still_accepts_writes(pair):
    primary, standby = pair
    with load(primary, dsn(primary, standby)) as process:
        await_rows(standby)
        standby.promote(2)
        await_rows(primary)
        code, result, _ = finish(process)

    assert (code, result["checked_on"]) == (1, f"127.0.0.1:{standby.port}")
    assert result["lost"] >= 19
    assert (sql(primary, TABLES), sql(standby, TABLES)) == ([], [])


def test_a_host_that_does_not_answer_may_be_the_new_primary(pair):
    primary, standby = pair
    with load(primary, dsn(primary, standby)) as process:
        await_rows(standby)
        standby.promote(2)
        sql(standby, "ALTER ROLE app CONNECTION LIMIT 0")
        await_rows(primary)
        code, result, errors = finish(process)

    assert (code, result["lost"], result["not_checked"]) == (5, None, [f"127.0.0.1:{standby.port}"])
    assert f"127.0.0.1:{standby.port} did not answer" in errors
    assert (result["table_removed"], len(sql(standby, TABLES))) == (False, 1)


def test_an_earlier_failover_explains_only_the_silence_of_its_own_primary(pair, member):
    first, second = pair
    third = member("pg3")
    with load(first, dsn(first, second, third)) as process:
        await_rows(second)
        first.stop()
        second.promote(2)
        await_rows(second)
        assert third.clone(second).ok
        third.follow(second)
        third.start(standby=True)
        third.until(lambda seen: seen.streaming)
        third.promote(3)
        sql(third, "ALTER ROLE app CONNECTION LIMIT 0")
        await_rows(second)
        code, result, errors = finish(process)

    assert (code, result["lost"], result["timelines"]) == (5, None, [1, 2])
    assert f"but 127.0.0.1:{third.port} did not answer" in errors


def test_a_name_with_several_addresses_hides_no_silent_host(primary):
    target = f"host=db,db hostaddr=127.0.0.1,127.0.0.2 port={primary.port} user=app"
    with load(primary, target, "--seconds", "1") as process:
        code, result, _ = finish(process, None)

    assert (code, result["not_checked"]) == (5, [f"127.0.0.2:{primary.port}"])


def test_the_table_of_a_killed_load_is_named_and_kept(primary):
    with load(primary, dsn(primary)):
        await_rows(primary)
    ((left,),) = sql(primary, TABLES)
    with load(primary, dsn(primary), "--seconds", "1") as process:
        code, _, errors = finish(process, None)

    assert (code, sql(primary, TABLES)) == (0, [(left,)])
    assert f"DROP TABLE public.{left};" in errors


def test_commits_that_wait_for_a_standby_are_repeated_ever_more_rarely(primary):
    with load(primary, dsn(primary)) as process:
        await_rows(primary)
        sql(primary, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        sql(primary, "SELECT pg_reload_conf()")
        failures = (line.partition("write failed: ")[2] for line in process.stderr if "write failed" in line)
        assert [next(failures), next(failures)] == ["no answer for 3 s\n", "no answer for 6 s\n"]
        sql(primary, "ALTER SYSTEM RESET synchronous_standby_names")
        sql(primary, "SELECT pg_reload_conf()")
        await_rows(primary)
        sql(primary, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        sql(primary, "SELECT pg_reload_conf()")
        assert next(failures) == "no answer for 3 s\n"


def test_the_longer_waits_do_not_outlast_the_load(primary):
    with load(primary, dsn(primary), "--seconds", "13") as process:
        await_rows(primary)
        sql(primary, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        sql(primary, "SELECT pg_reload_conf()")
        _, result, _ = finish(process, None)

    assert "no answer for 3 s" in result["error_messages"]
    assert "no answer for 12 s" not in result["error_messages"]


def test_a_former_primary_alone_proves_nothing(pair):
    primary, standby = pair
    with load(primary, dsn(primary, standby)) as process:
        await_rows(standby)
        standby.promote(2)
        sql(standby, "ALTER SYSTEM SET default_transaction_read_only = on")
        sql(standby, "SELECT pg_reload_conf()")
        await_rows(primary)
        code, result, errors = finish(process)

    assert (code, result["lost"], result["table_removed"]) == (5, None, False)
    assert "is a former primary on timeline 1" in errors


def test_a_standby_alone_proves_nothing(pair):
    primary, standby = pair
    with load(primary, dsn(primary, standby)) as process:
        await_rows(standby)
        primary.stop()
        while float(next(line for line in process.stderr if "write failed" in line).split()[0]) < 4:
            pass
        code, result, errors = finish(process)

    assert (code, result["lost"], result["writes_resumed"], result["table_removed"]) == (3, None, False, False)
    assert result["longest_gap_s"] >= 1
    assert f"{standby.port}: cannot execute CREATE TABLE in a read-only transaction" in errors
    primary.start()
    sql(primary, errors.partition("run on the primary: ")[2].splitlines()[0])
    assert sql(primary, TABLES) == []


@pytest.mark.parametrize(
    ("statement", "code", "message"),
    [
        ("CREATE PUBLICATION everything FOR ALL TABLES", 4, "publication everything includes new tables"),
        ("ALTER SCHEMA public OWNER TO postgres; REVOKE CREATE ON SCHEMA public FROM public", 6, "permission denied"),
        ("ALTER ROLE app SET default_transaction_read_only = on", 4, "is read-only"),
        ("ALTER ROLE app PASSWORD 'another'", 3, "password authentication failed"),
    ],
)
def test_a_load_that_cannot_start_leaves_nothing(primary, statement, code, message):
    sql(primary, statement)
    with load(primary, dsn(primary)) as process:
        found, result, errors = finish(process, None)

    assert (found, result, sql(primary, TABLES)) == (code, None, [])
    assert message in errors
    assert primary.credentials.application not in errors


def test_a_pooler_in_transaction_mode_serves_the_load(primary):
    (port,) = free_ports(1)
    (users := primary.root / "users").write_text(f'"app" "{primary.credentials.application}"\n')
    (ini := primary.root / "pgbouncer.ini").write_text(
        f"[databases]\napp = host=127.0.0.1 port={primary.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
        f"listen_port = {port}\nunix_socket_dir =\nauth_file = {users}\npool_mode = transaction\n"
        "server_reset_query_always = 1\n"
    )
    with subprocess.Popen(["/usr/sbin/pgbouncer", ini], stderr=subprocess.PIPE, text=True) as pooler:
        try:
            assert any("process up" in line for line in pooler.stderr)
            with load(primary, f"postgresql://app@127.0.0.1:{port}/app", "--seconds", "2") as process:
                code, result, _ = finish(process, None)
        finally:
            pooler.kill()

    assert (code, result["lost"], result["errors"], sql(primary, TABLES)) == (0, 0, 0, [])
