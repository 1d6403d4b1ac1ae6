"""The coordinator's hold locks its tables without a deadlock with an application."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import psycopg

from appliance.features.citus.runtime import locks
from appliance.features.citus.runtime.session import Session
from tests.lab.host import wait_until

TABLES = ["public.accounts", "public.entries"]


def test_a_hold_that_waits_for_a_table_gives_way_to_its_user(primary, monkeypatch):
    """PostgreSQL's own detector stands in for that of Citus, and would abort the application first."""
    monkeypatch.setattr(locks, "_QUEUE_S", 2.0)
    for table in TABLES:
        primary.sql(f"CREATE TABLE {table} (id int)")
    config = SimpleNamespace(postgresql=SimpleNamespace(socket_dir=primary.root, port=primary.port))
    with (
        closing(Session(config, "postgres")) as session,
        ThreadPoolExecutor() as pool,
        psycopg.connect(host=primary.root, port=primary.port, user="postgres") as application,
    ):
        application.execute("INSERT INTO entries VALUES (1)")
        locks.begin(session, 60)
        hold = pool.submit(locks.lock_tables, config, session, TABLES, time.monotonic() + 60)
        wait_until(lambda: primary.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), 30, "the hold waits")
        application.execute("INSERT INTO accounts VALUES (1)")
        application.commit()
        assert hold.result()
        held = session.column("SELECT relation::regclass::text FROM pg_locks WHERE mode = 'AccessExclusiveLock'")
    assert sorted(held) == TABLES
