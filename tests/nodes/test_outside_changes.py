"""What people and hosts do to PostgreSQL behind the nodes' backs, and what the next failover makes of it."""

import signal
import time

import pytest

from tests.harness.cluster import FAILOVER_LIMIT_S, FAILURE_TIMEOUT_S, Cluster
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.processes import send

PROMOTE_AND_WRITE = """
DO $$ BEGIN
  PERFORM pg_promote(false);
  WHILE pg_is_in_recovery() LOOP PERFORM pg_sleep(0.001); END LOOP;
  FOR i IN 1..100 LOOP PERFORM pg_logical_emit_message(false, 'tests', repeat('x', 1 << 20)); END LOOP;
END $$
"""


@pytest.mark.gate("R14")
def test_r14_a_standby_that_somebody_promoted_while_the_others_were_away_confirms_nothing_that_it_lacks():
    """PostgreSQL takes the next free timeline, and the log, which does not know, gives the same to the next primary.
    Where it had written more than that one, it would confirm all commits at once, and win the next election."""
    with Cluster() as cluster:
        old = cluster.up().primary()
        promoted, other = cluster.standbys()
        for node in (other, old):
            node.lose_host()
        cluster.wait_until(lambda: not promoted.view()["quorum"], 40, "it is alone")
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
