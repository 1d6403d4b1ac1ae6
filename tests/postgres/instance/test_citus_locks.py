"""The coordinator's hold locks its tables without a deadlock with an application."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import psycopg
import pytest

from appliance.features.citus.runtime import catalog, locks
from appliance.features.citus.runtime.mover import Mover
from appliance.features.citus.runtime.session import APPLICATION, Session
from tests.lab.host import wait_until

TABLES = ["public.accounts", "public.entries"]


def config_of(server):
    return SimpleNamespace(postgresql=SimpleNamespace(socket_dir=server.root, port=server.port))


def hold_against(primary, watcher, last_statement):
    """Lock the tables while an application has the second. Return those that are locked in the end."""
    for table in TABLES:
        primary.sql(f"CREATE TABLE {table} (id int)")
    with (
        closing(watcher),
        closing(Session(config_of(primary), "postgres")) as session,
        ThreadPoolExecutor() as pool,
        psycopg.connect(host=primary.root, port=primary.port, user="postgres") as application,
    ):
        application.execute("INSERT INTO entries VALUES (1)")
        locks.begin(session, 60)
        hold = pool.submit(locks.lock_tables, session, watcher, TABLES, time.monotonic() + 60)
        wait_until(lambda: primary.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), 30, "the hold waits")
        application.execute(last_statement)
        application.commit()
        assert hold.result()
        return sorted(session.column("SELECT relation::regclass FROM pg_locks WHERE mode = 'AccessExclusiveLock'"))


def test_a_hold_that_waits_for_a_table_gives_way_to_its_user(primary, monkeypatch):
    """PostgreSQL's own detector stands in for that of Citus, and would abort the application first."""
    monkeypatch.setattr(locks, "_QUEUE_S", 2.0)
    watcher = locks.DeadlockWatcher(config_of(primary), "postgres")
    assert hold_against(primary, watcher, "INSERT INTO accounts VALUES (1)") == TABLES


def test_a_hold_gives_way_to_the_user_of_a_table_that_it_needs_later(primary, monkeypatch):
    """The reader that it waits for may wait for that user on a worker, where the coordinator does not see it."""
    monkeypatch.setattr(locks, "_QUEUE_S", 2.0)
    for table in TABLES:
        primary.sql(f"CREATE TABLE {table} (id int)")
    waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    with (
        closing(locks.DeadlockWatcher(config_of(primary), "postgres")) as watcher,
        closing(Session(config_of(primary), "postgres")) as session,
        ThreadPoolExecutor() as pool,
        psycopg.connect(host=primary.root, port=primary.port, user="postgres") as reader,
        psycopg.connect(host=primary.root, port=primary.port, user="postgres") as writer,
    ):
        writer.execute("SET lock_timeout = '1s'")
        reader.execute("TABLE accounts")
        writer.execute("INSERT INTO entries VALUES (1)")
        locks.begin(session, 60)
        hold = pool.submit(locks.lock_tables, session, watcher, TABLES, time.monotonic() + 60)
        wait_until(lambda: primary.value(waiting) == "1", 30, "the hold waits")
        writer.execute("TABLE accounts")
        writer.commit()
        reader.commit()
        assert hold.result()


def test_a_hold_locks_any_name_in_a_database_without_an_encoding(primary):
    primary.sql("CREATE DATABASE bytes TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    table = 'public."aufträge \\ $1"'
    with (
        closing(Session(config_of(primary), "bytes")) as session,
        closing(locks.DeadlockWatcher(config_of(primary), "bytes")) as watcher,
    ):
        session.ask(f"CREATE TABLE {table} (id int)")
        locks.begin(session, 60)
        assert locks.lock_tables(session, watcher, [table], time.monotonic() + 60)


def test_the_watcher_looks_for_waiters_once_however_many_locks_there_are(primary):
    plan = primary.sql(f"EXPLAIN {locks._LOCKED_BY_WAITERS}", "1", "postgres")
    assert any("InitPlan" in line for (line,) in plan)


def test_a_hold_does_not_wait_for_its_watchers_slow_login(primary):
    primary.sql("ALTER SYSTEM SET pre_auth_delay = 3")
    with closing(Session(config_of(primary), "postgres")) as session:
        session.ask("SELECT pg_reload_conf()")
        wait_until(lambda: session.column("SHOW pre_auth_delay") == ["3s"], 30, "logins are slow")
        assert not locks.DeadlockWatcher(config_of(primary), "postgres").is_connected


def test_a_hold_lasts_in_one_database_while_it_waits_for_another(primary, monkeypatch):
    """The function stands in for that of Citus, which waits for the group's writers."""
    primary.sql("CREATE DATABASE second")
    for database, seconds in (("postgres", 0), ("second", 1.5)):
        with closing(Session(config_of(primary), database)) as session:
            function = "pg_catalog.citus_pause_node_within_txn(int) RETURNS void"
            session.ask(f"CREATE FUNCTION {function} LANGUAGE sql AS 'SELECT pg_sleep({seconds})'")
    monkeypatch.setattr(catalog, "running_job", lambda session: None)
    monkeypatch.setattr(catalog, "node_rows", lambda session: [SimpleNamespace(id=1, group=1, role="primary")])
    mover = Mover(SimpleNamespace(config=config_of(primary)))
    request = SimpleNamespace(reads=False, cooldown_s=30.0, timeout_s=1.0)
    with closing(mover.sessions):
        mover._take(SimpleNamespace(databases=("postgres", "second")), 1, request)
        assert mover.sessions["postgres"].column("SHOW idle_in_transaction_session_timeout") == ["1s"]


@pytest.mark.parametrize("fault", ["refused", "terminated"])
def test_a_hold_succeeds_without_its_watcher(primary, fault):
    watcher = locks.DeadlockWatcher(config_of(primary), "missing" if fault == "refused" else "postgres")
    ended = primary.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = $1", APPLICATION
    )
    assert len(ended) == (fault == "terminated")
    assert hold_against(primary, watcher, "INSERT INTO entries VALUES (2)") == TABLES


def test_without_its_watcher_a_hold_keeps_each_wait_short(primary, monkeypatch):
    primary.sql("CREATE TABLE public.entries (id int)")
    watcher = locks.DeadlockWatcher(config_of(primary), "missing")
    waits = []
    with (
        closing(Session(config_of(primary), "postgres")) as session,
        psycopg.connect(host=primary.root, port=primary.port, user="postgres") as application,
    ):
        application.execute("INSERT INTO entries VALUES (1)")
        locks.begin(session, 60)
        set_local = session.set_local

        def record(name, seconds):
            waits.append(seconds)
            set_local(name, seconds)

        monkeypatch.setattr(session, "set_local", record)
        assert not locks.lock_tables(session, watcher, ["public.entries"], time.monotonic() + 2)
    assert max(waits) == 0.2


@pytest.mark.slow
def test_a_hold_gets_a_table_whose_transactions_overlap_and_outlast_its_first_wait(primary):
    primary.sql("CREATE TABLE public.entries (id int)")
    ended = threading.Event()

    def work(number):
        time.sleep(number / 12)
        with psycopg.connect(host=primary.root, port=primary.port, user="postgres", autocommit=True) as application:
            while not ended.is_set():
                application.execute("SELECT pg_sleep(0.6), (SELECT count(*) FROM entries)")

    users = "SELECT count(*) FROM pg_locks WHERE relation = 'public.entries'::regclass"
    with (
        ThreadPoolExecutor(8) as pool,
        closing(Session(config_of(primary), "postgres")) as session,
        closing(locks.DeadlockWatcher(config_of(primary), "postgres")) as watcher,
    ):
        clients = [pool.submit(work, number) for number in range(8)]
        try:
            wait_until(lambda: int(primary.value(users)) == 8, 30, "all clients use the table")
            locks.begin(session, 60)
            assert locks.lock_tables(session, watcher, ["public.entries"], time.monotonic() + 20)
        finally:
            ended.set()
    assert [client.result() for client in clients] == [None] * 8
