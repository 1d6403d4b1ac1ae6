"""Failing requests on real PostgreSQL. Each workload has its own database, and all run at once."""

import re
import threading
import time
from contextlib import suppress
from typing import NamedTuple

import psycopg
import pytest

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.sampler import Sampler
from appliance.postgres.log.follower import ServerLog

SCHEMA = """
CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0)); INSERT INTO t VALUES (1, 1); GRANT ALL ON t TO PUBLIC;
CREATE FUNCTION refuse() RETURNS void LANGUAGE plpgsql AS $$BEGIN RAISE 'no credit'; END$$;
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.at = now(); RETURN NEW; END$$;
"""
READ = "SELECT n FROM t"
WRITE = "UPDATE t SET n = n + 1"


class Workload(NamedTuple):
    cause: str
    """what the finding names; empty for a healthy workload"""
    request: tuple[str, ...]
    setup: str = "SELECT"
    held: str = ""
    """runs in a transaction that stays open"""
    reconnects: bool = False


WORKLOADS = {
    "dropped column": Workload("undefined_column", (READ,), "ALTER TABLE t DROP n"),
    "ping@first": Workload(
        "insufficient_privilege", ("SELECT 1", "SET work_mem = 999", READ), "REVOKE ALL ON t FROM PUBLIC"
    ),
    "read_only": Workload("read_only_sql", (WRITE,), "ALTER DATABASE read_only SET default_transaction_read_only = on"),
    "trigger": Workload(
        "undefined_column",
        ("SELECT 1", "BEGIN", READ, WRITE, "COMMIT"),
        "CREATE TRIGGER s BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION stamp()",
    ),
    "timeouts": Workload("statement_timeout", ("SET statement_timeout = 50", "SELECT pg_sleep(9)")),
    "locked": Workload("lock_timeout", ("SET lock_timeout = 20", READ), held="LOCK t"),
    "reconnects": Workload("undefined_function", ("SELECT gone()",), reconnects=True),
    "limited": Workload("too_many_connections", (READ,), "ALTER DATABASE limited CONNECTION LIMIT 0", reconnects=True),
    "closed": Workload("no CONNECT", (READ,), "REVOKE CONNECT ON DATABASE closed FROM PUBLIC", reconnects=True),
    "not_null": Workload("not_null_violation", ("SELECT 1", "INSERT INTO t VALUES (NULL)")),
    "duplicates": Workload("", ("INSERT INTO t VALUES (1, 1)",)),
    "checks": Workload("", ("INSERT INTO t VALUES (2, 0)",)),
    "nowait": Workload("", (f"{READ} FOR UPDATE NOWAIT",), held=WRITE),
    "raises": Workload("", ("SELECT refuse()",)),
    "savepoints": Workload("", ("BEGIN", READ, "SAVEPOINT s", "TABLE gone", "ROLLBACK TO s", "COMMIT")),
    "agent": Workload("", ("SELECT gone FROM pg_stat_bgwriter",)),
    "rollbacks": Workload("", ("BEGIN", READ, "ROLLBACK")),
}


def run(connect, workload, over):
    while not over.wait(0.1):
        with suppress(psycopg.OperationalError), connect() as connection:
            while not over.wait(0.1):
                for statement in workload.request:
                    with suppress(psycopg.DatabaseError):
                        connection.execute(statement)
                if workload.reconnects:
                    break


@pytest.mark.parametrize(
    "logging",
    [
        {},
        pytest.param({"log_line_prefix": "%m [%p] "}, marks=pytest.mark.slow),
        pytest.param(
            {"logging_collector": "on", "log_destination": "stderr,csvlog", "log_line_prefix": ""},
            marks=pytest.mark.slow,
        ),
    ],
    ids=["our prefix", "PostgreSQL's prefix", "csvlog"],
)
def test_each_outage_is_named_with_its_database_and_no_healthy_workload_is(copies, logging):
    pg = copies("one", parameters={"max_connections": "60", "log_line_prefix": "%m [%p] %q%u@%d ", **logging})
    pg.start()
    pg.sql("CREATE ROLE app LOGIN PASSWORD 'secret'")

    def connector(database, user):
        options = {"password": "secret", "autocommit": True, "prepare_threshold": None}
        return lambda: psycopg.connect(host=str(pg.root), port=pg.port, user=user, dbname=database, **options)

    over = threading.Event()
    holders = []
    threads = []
    for name, workload in WORKLOADS.items():
        pg.sql(f'CREATE DATABASE "{name}"')
        holders.append(holder := connector(name, "postgres")())
        holder.execute(SCHEMA + workload.setup)
        if workload.held:
            holder.execute(f"BEGIN; {workload.held}")
        else:
            holder.close()
        threads.append(threading.Thread(target=run, args=(connector(name, "app"), workload, over)))
    expected = {name: workload.cause for name, workload in WORKLOADS.items() if workload.cause}
    sampler = Sampler("pg1", pg.monitor, ServerLog(pg.data_dir, pg.root / "log"), lambda _: None)
    policy = ActivityPolicy(lock_wait_s=None)
    found = {}
    for thread in threads:
        thread.start()
    try:
        until_s = time.monotonic() + 60
        while found.keys() < expected.keys() and time.monotonic() < until_s:
            time.sleep(sampler.step(pg.binaries.major, policy, 0))
            found = {re.search("in (?:database )?(.*) fail:", each.message)[1]: each for each in sampler.load.alerts}
    finally:
        over.set()
        for each in threads:
            each.join()
        for each in holders:
            each.close()
    assert found.keys() == expected.keys(), [each.message for each in found.values()]
    assert all(cause in found[name].message for name, cause in expected.items()), found
    assert sampler.load.blind_spots == ()
