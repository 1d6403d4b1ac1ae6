"""What people and hosts do to PostgreSQL behind the nodes' backs, and what the next failover makes of it."""

import signal
import time
from contextlib import suppress

import psycopg
import pytest

from tests.harness.cluster import FAILOVER_LIMIT_S, FAILURE_TIMEOUT_S, Cluster
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.processes import send

MANY_SUBTRANSACTIONS = """
DO $$ BEGIN
  FOR i IN 1..100 LOOP
    BEGIN INSERT INTO batch VALUES (-i); EXCEPTION WHEN OTHERS THEN NULL; END;
  END LOOP;
END $$
"""
PROMOTE_AND_WRITE = """
DO $$ BEGIN
  PERFORM pg_promote(false);
  WHILE pg_is_in_recovery() LOOP PERFORM pg_sleep(0.001); END LOOP;
  FOR i IN 1..100 LOOP PERFORM pg_logical_emit_message(false, 'tests', repeat('x', 1 << 20)); END LOOP;
END $$
"""


def troubles(node):
    return [p["message"] for p in node.view()["problems"] if p["code"] == "postgresql.trouble"]


@pytest.mark.gate("R14")
def test_r14_a_standby_that_somebody_promoted_while_the_others_were_away_confirms_nothing_that_it_lacks():
    """PostgreSQL takes the next free timeline, and the log, which does not know, gives the same to the next primary.
    Where it had written more than that one, it would confirm all commits at once, and win the next election."""
    with Cluster() as cluster:
        old = cluster.up().primary()
        promoted, other = cluster.standbys()
        for node in cluster:
            node.lose_host()
        promoted.start()
        cluster.wait_until(lambda: promoted.order("SELECT 1"), 40, "it serves reads, alone")
        promoted.tell(signal.SIGSTOP)  # for a moment: it would end it after some milliseconds
        promoted.order(PROMOTE_AND_WRITE)
        promoted.tell(signal.SIGCONT)
        cluster.wait_until(lambda: not promoted.postgres_processes(), 10, "it is ended")
        written = segments(promoted, timeline=2)
        assert len(written) > 5, "more than the next primary has at first"
        for node in (old, other):
            node.start()
        new = cluster.wait_whole()
        assert promoted.jobs(), "it was rewound or cloned"
        with Ledger(cluster) as ledger:
            ledger.wait_for_writes(5)
            new.lose_host()
            ledger.wait_for_writes(10)
            audit = ledger.audit(cluster.primary())
        audit.expect_no_loss()
        new.start()
        cluster.wait_whole()
        expect_same_everywhere(cluster)


def segments(node, timeline):
    names = (path.name for path in (node.data_dir / "pg_wal").iterdir())
    return sorted(name for name in names if len(name) == 24 and int(name[:8], 16) == timeline)


def test_r6_after_a_power_cut_during_a_transaction_with_many_subtransactions_somebody_can_vote():
    """A standby that begins with such a checkpoint lets nobody in until its primary's WAL says how that ended; the
    primary itself is started as a standby, to vote."""
    with Cluster() as cluster:
        old = cluster.up().primary()
        old.sql("CREATE TABLE batch (n int)")
        old.sql("INSERT INTO batch VALUES (0)")
        with psycopg.connect(cluster.dsn([old])) as job:
            job.execute(MANY_SUBTRANSACTIONS)
            old.order("CHECKPOINT")
            old.sql("INSERT INTO batch VALUES (1)")
            lsn = old.order("SELECT pg_current_wal_flush_lsn()")[0][0]
            for node in cluster.standbys():
                replayed = f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"
                cluster.wait_until(lambda node=node, sql=replayed: node.order(sql)[0][0], 10, "it has replayed that")
                node.order("CHECKPOINT")
            for node in cluster:
                node.lose_host()
            with suppress(psycopg.Error):
                job.rollback()
        cluster.start()
        cluster.wait_whole(90)
        assert cluster.primary().sql("SELECT n FROM batch ORDER BY n") == [(0,), (1,)]
        assert ("recover", "done") in old.jobs()


def test_a_line_that_postgresql_refuses_is_named_and_a_failover_waits_no_longer_than_until_it_is_mended(cluster):
    old, standbys = cluster.primary(), cluster.standbys()
    files = [node.data_dir / "postgresql.conf" for node in standbys]
    before = [file.read_text() for file in files]
    for file, text in zip(files, before, strict=True):
        file.write_text(f"max_conections = 300\n{text}")
    for node in standbys:
        cluster.wait_until(lambda node=node: "max_conections" in "".join(troubles(node)), 15, "the status names it")
    old.lose_host()
    time.sleep(FAILOVER_LIMIT_S)
    for file, text in zip(files, before, strict=True):
        file.write_text(text)
    cluster.wait_until(lambda: any(node.writable() for node in standbys), 15, "one of them is primary")
    old.start()
    cluster.wait_whole()


def test_r6_a_standby_whose_postmaster_is_stuck_votes_all_the_same(cluster, speed):
    """It hears of no reload, so it would go on taking WAL from the one that is lost."""
    old, (stuck, _) = cluster.primary(), cluster.standbys()
    with Ledger(cluster) as ledger:
        ledger.wait_for_writes(5)
        assert stuck.postmaster is not None
        send(stuck.postmaster, signal.SIGSTOP)
        old.lose_host()
        lost_s = time.monotonic()
        back = ledger.wait_for_writes(30)
        speed("failover", back.acked_s - lost_s, FAILOVER_LIMIT_S + 2 * FAILURE_TIMEOUT_S + 2)
        old.start()
        audit = ledger.audit(cluster.wait_whole())
    audit.expect_no_loss()
    expect_same_everywhere(cluster)
