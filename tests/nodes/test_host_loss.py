"""Everything of a node dies at once: failover within failure_timeout and a little, and the way back in."""

import os
import signal
import subprocess
import threading
import time
from contextlib import suppress

import psycopg
import pytest

from appliance.ha.model.activity import STALL_LIMIT_S
from appliance.node.runtime.privileges import run_user
from tests.harness.cluster import FAILOVER_LIMIT_S, TTL_S
from tests.harness.findings import frozen, process
from tests.harness.ledger import Ledger, expect_early_election, expect_same_everywhere

LOADED_BYTES = 20 << 20


@pytest.mark.cluster(settings={"ttl": "60s"})
def test_r9_a_lost_primary_is_replaced_before_its_lease_ends_and_comes_back(cluster, speed):
    """The lease lasts far longer than the test waits for writes."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        old.lose_host()
        lost_s = time.monotonic()
        back = ledger.wait_for_writes(2 * TTL_S)
        speed("failover", back.acked_s - lost_s, FAILOVER_LIMIT_S)
        expect_early_election(cluster.primary(), old)
        old.start()
        new = cluster.wait_whole()
        audit = ledger.audit(new)
    assert new is not old
    audit.expect_no_loss()
    expect_same_everywhere(cluster)


@pytest.mark.smoke
@pytest.mark.gate("R6")
def test_r6_neither_a_pause_nor_a_query_that_replay_waits_for_keeps_others_from_being_elected(cluster, speed):
    """Both votes are needed. The query would have 30 s, and the pause would never end."""
    old, (paused, read) = cluster.primary(), cluster.standbys()
    old.order("CREATE TABLE held AS SELECT 1 AS id")
    cluster.wait_until(lambda: read.order("SELECT to_regclass('held')") != [(None,)], 5, "the table is there")
    where = {"host": str(read.directory / "run"), "port": read.place.postgres_port, "user": "postgres"}
    with Ledger(cluster) as ledger, psycopg.connect(dbname="postgres", **where) as reader:
        reader.execute("SELECT * FROM held")
        paused.order("SELECT pg_wal_replay_pause()")
        old.order("DROP TABLE held")
        ledger.wait_for_writes(10, more=100)
        old.lose_host()
        lost_s = time.monotonic()
        speed("failover", ledger.wait_for_writes(2 * TTL_S).acked_s - lost_s, FAILOVER_LIMIT_S + 1)
        expect_early_election(cluster.primary(), old)
        old.start()
        audit = ledger.audit(cluster.wait_whole())
        with suppress(psycopg.OperationalError):  # it was ended
            reader.rollback()
    audit.expect_no_loss()


def test_r6_a_large_transaction_whose_last_record_came_in_part_keeps_nobody_from_voting(cluster, speed):
    """A walsender cuts what it sends at the end of a page, which mostly lies within a record then."""
    old, standbys = cluster.primary(), cluster.standbys()
    load = threading.Thread(target=_load, args=(cluster.dsn([old]),))
    begun_lsn = _received(standbys[0])
    load.start()
    cluster.wait_until(lambda: _received(standbys[0]) > begun_lsn + LOADED_BYTES, 60, "the transaction is under way")
    old.lose_host()
    lost_s = time.monotonic()
    load.join()
    cluster.wait_until(lambda: any(node.writable() for node in standbys), 2 * TTL_S, "another one is primary")
    speed("failover", time.monotonic() - lost_s, FAILOVER_LIMIT_S)
    expect_early_election(cluster.primary(), old)
    old.start()
    cluster.wait_whole()
    assert not any(node.jobs() for node in standbys), "who had a part of a record follows as it is"


def _received(standby):
    ((lsn,),) = standby.order("SELECT pg_wal_lsn_diff(pg_last_wal_receive_lsn(), '0/0')::bigint")
    return lsn


def _load(dsn):
    with suppress(psycopg.Error), psycopg.connect(dsn) as connection:
        connection.execute("CREATE TABLE loaded AS SELECT n, repeat('x', 300) FROM generate_series(1, 100000000) AS n")


def test_a_second_primary_is_lost_right_after_the_first(cluster, speed):
    """Both standbys know the newest timeline from their WAL alone: no restartpoint was made on it (T2)."""
    first = cluster.primary()
    with Ledger(cluster) as ledger:
        first.end(signal.SIGINT)
        ledger.wait_for_writes(5)
        first.start()
        second = cluster.wait_whole()
        ledger.wait_for_writes(5)
        second.lose_host()
        lost_s = time.monotonic()
        speed("failover", ledger.wait_for_writes(2 * TTL_S).acked_s - lost_s, FAILOVER_LIMIT_S)
        expect_early_election(cluster.primary(), second)
        second.start()
        third = cluster.wait_whole()
        audit = ledger.audit(third)
    audit.expect_no_loss()
    assert not any(node.jobs() for node in cluster if node is not second)
    expect_same_everywhere(cluster)


@pytest.mark.gate("R7a")
def test_the_first_primary_returns_while_the_second_is_away(cluster):
    """The node that followed both has the most: the one that returns has to take from it, whatever it was before."""
    first = cluster.primary()
    with Ledger(cluster) as ledger:
        first.lose_host()
        second = cluster[ledger.wait_for_writes(2 * TTL_S).node]
        ledger.wait_for_writes(5, more=100)
        second.lose_host()
        first.start()
        third = cluster[ledger.wait_for_writes(3 * TTL_S).node]
        second.start()
        assert cluster.wait_whole() is third
        audit = ledger.audit(third)
    assert third not in {first, second}
    audit.expect_no_loss()
    assert first.jobs()[-1:] != [("clone", "done")], "a rewind, or following, was enough"
    expect_same_everywhere(cluster)


def test_a_lost_standby_is_not_noticed_by_clients(cluster, speed):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    with Ledger(cluster) as ledger:
        standby.lose_host()
        ledger.wait_for_writes(10)
        cluster.wait_until(lambda: primary.view()["verdict"] == "degraded", 5, "the loss is shown")
        standby.start()
        assert cluster.wait_whole() is primary
        audit = ledger.audit(primary)
    audit.expect_uninterrupted()
    speed("longest gap", audit.longest_gap_s(), 1)
    expect_same_everywhere(cluster)


def test_a_host_where_other_processes_have_the_ids_of_the_lost_ones_comes_back(cluster):
    """PostgreSQL would take each of its locks for that of a server that runs."""
    primary, standby = cluster.primary(), cluster.standbys()[0]
    standby.lose_host()
    user = run_user()
    other = subprocess.Popen(["sleep", "120"], cwd="/", user=user.pw_uid, group=user.pw_gid)
    try:
        socket_lock = standby.directory / "run" / f".s.PGSQL.{standby.place.postgres_port}.lock"
        for lock in (standby.data_dir / "postmaster.pid", socket_lock):
            lock.write_text(f"{other.pid}\n" + lock.read_text().split("\n", 1)[1])
        standby.start()
        assert cluster.wait_whole() is primary
    finally:
        other.kill()
        other.wait()


@pytest.mark.gate("R1")
def test_all_nodes_lost_at_once_come_back_with_everything_twice(cluster):
    for _ in range(2):
        with Ledger(cluster) as ledger:
            ledger.wait_for_writes(5, more=100)
            for node in cluster:
                node.lose_host()
            ledger.stop()
            cluster.start()
            primary = cluster.wait_whole()
            audit = ledger.audit(primary)
        audit.expect_no_loss()
        expect_same_everywhere(cluster)


@pytest.mark.timeout(240)
def test_a_hung_process_of_the_successor_does_not_keep_the_cluster_without_a_primary(cluster):
    """PostgreSQL 19 ends a promotion only when all its processes have taken a signal, and answers SQL meanwhile."""
    old, standbys = cluster.primary(), cluster.standbys()
    checkpointers = {standby.name: process(standby, "checkpointer") for standby in standbys}
    with Ledger(cluster) as ledger:
        with frozen(*checkpointers.values()):  # either can be elected
            old.lose_host()
            cluster.wait_until(lambda: standbys[0].view()["primary"] in checkpointers, 30, "a standby is elected")
            del checkpointers[standbys[0].view()["primary"]]
            os.kill(*checkpointers.values(), signal.SIGCONT)
            ledger.wait_for_writes(2 * STALL_LIMIT_S)
        old.start()
        audit = ledger.audit(cluster.wait_whole())
    audit.expect_no_loss()
