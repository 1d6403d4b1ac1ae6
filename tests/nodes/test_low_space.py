"""On a small disk, a node ends only the session that fills it, and does nothing while the cluster is idle."""

import os
import threading
import time
from contextlib import contextmanager

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.disk import Disk

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems: needs root"), pytest.mark.timeout(240)]

SPILL = (
    "WITH r AS MATERIALIZED (SELECT repeat('x', 1000) AS t, generate_series(1, {mib} * 1024)) SELECT count(t) FROM r"
)
ENDLESS_MIB = 1_000_000
RUNAWAYS = {
    "fast": SPILL.format(mib=ENDLESS_MIB),
    "recursive": "WITH RECURSIVE r AS (SELECT repeat('x', 200) AS t UNION ALL TABLE r) SELECT count(*) FROM r",
    "sort": "SELECT repeat(md5(n::text), 8) FROM (SELECT generate_series(1, 1e9::int) AS n) AS r ORDER BY n DESC",
}


def small_disk(node):
    disk = Disk(node.directory / "disk", 700)
    node.data_dir = disk.place / "data"
    node.config["postgresql"]["data_dir"] = str(node.data_dir)
    return disk


@contextmanager
def small_inserts(node):
    """Insert single rows in the background, and yield the list of their errors."""
    errors = []
    done = threading.Event()

    def insert():
        with node.superuser() as session:
            while not done.wait(0.02):
                try:
                    session.execute("INSERT INTO small DEFAULT VALUES")
                except psycopg.Error as error:
                    errors.append(error)

    thread = threading.Thread(target=insert)
    thread.start()
    try:
        yield errors
    finally:
        done.set()
        thread.join()


def outcome(node, query):
    """Return the query's error class, and how many inserts of another session failed."""
    failure = None
    with small_inserts(node) as errors:
        try:
            node.order(f"SET statement_timeout = 0; {query}")
        except psycopg.Error as error:
            failure = type(error)
        time.sleep(2)  # a late reaction counts too
    return failure, len(errors)


def test_only_a_query_that_does_not_fit_is_ended_and_other_sessions_keep_writing():
    cluster = Cluster(1, on_disk=True)
    node = cluster["n1"]
    disk = small_disk(node)
    with cluster:
        cluster.up()
        node.order("CREATE TABLE small (n int)")
        slow = f"SELECT count(*) FROM generate_series(1, {(disk.free_mib - 170) * (1 << 20) // 14})"
        fitting = {"fits": SPILL.format(mib=disk.free_mib - 280), "fits narrowly": slow}
        found = {name: outcome(node, query) for name, query in (fitting | RUNAWAYS).items()}
        assert found == dict.fromkeys(fitting, (None, 0)) | dict.fromkeys(RUNAWAYS, (psycopg.errors.AdminShutdown, 0))
        assert not node.logged("postgres.crashed")


def test_an_idle_standby_keeps_slots_whose_wal_its_restartpoint_needs_anyway():
    cluster = Cluster(2, on_disk=True)
    standby = cluster["n2"]
    disk = small_disk(standby)
    with cluster:
        primary = cluster.up().primary()
        primary.order(
            "SELECT pg_logical_emit_message(true, 'tests', repeat('x', 1 << 20)) FROM generate_series(1, 100)"
        )
        primary.order("CREATE TABLE replayed ()")
        cluster.wait_until(lambda: standby.order("TABLE replayed") == [], 60, "the standby has the WAL")
        disk.fill(leave_mib=150)
        limit = "SHOW max_slot_wal_keep_size"
        cluster.wait_until(lambda: standby.order(limit) != primary.order(limit), 30, "the node has noticed")
        time.sleep(3)
        standby.mark_log()
        time.sleep(5)
        assert len(standby.logged("action.done")) == 0
