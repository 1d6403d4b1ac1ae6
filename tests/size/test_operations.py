"""Planned stops kill no PostgreSQL, copy no member and lose no commit, however long checkpoints take."""

import signal
import time

import pytest
from psycopg.errors import QueryCanceled

from tests.chaos.field import alternating
from tests.harness import backups
from tests.harness.cluster import ASYNCHRONOUS, Cluster
from tests.harness.slow_postgres import Delay
from tests.harness.upgrades import UpgradeCluster, major_of, relation_file
from tests.nodes.backup.rows import now
from tests.nodes.integrity.damage import damage
from tests.size.large import BOTH_DELAYS, LIMIT_S, SLOW_S, TIMEOUT, longest_checkpoint_s

pytestmark = TIMEOUT


def expect_backlog_first(large, node):
    before_stop = large.log(node).partition("fast shutdown request")[0]
    assert longest_checkpoint_s(before_stop) >= SLOW_S - 1, f"{node.name} began to stop before its backlog was written"


def finish(large, delay):
    """Also check that clients could write while a backlog was cleared."""
    audit = large.finish()
    large.expect_slow_checkpoint(large.primary)
    if delay is Delay.BACKLOG:
        expect_backlog_first(large, large.primary)
    return audit


@pytest.mark.sampled(1)
@BOTH_DELAYS
@pytest.mark.parametrize("settings", [{}, ASYNCHRONOUS], ids=["quorum", "asynchronous"])
def test_switchover(start, delay, settings):
    large = start(**settings)
    large.slow_down(delay)
    large.run("switchover", "--to", "n2")
    assert [name for name, _ in finish(large, delay).epochs()] == ["n1", "n2"]


def test_an_asynchronous_primary_commits_during_a_restartpoint_that_began_before_its_promotion(start):
    large = start(**ASYNCHRONOUS)
    new = large.cluster["n2"]

    def names():
        return new.order("SHOW synchronous_standby_names")[0][0]

    large.slow[new].set(Delay.CHECKPOINT, LIMIT_S)
    large.checkpoint()
    with pytest.raises(QueryCanceled):
        new.order("SET statement_timeout = 500; CHECKPOINT")
    large.wait(lambda: "restartpoint starting" in large.log(new), "the restartpoint has started")
    large.run("switchover", "--to", "n2")
    large.wait(lambda: "no standby" in names(), "the node confirms commits")
    large.ledger.wait_for_writes(LIMIT_S)
    assert "restartpoint complete" not in large.log(new).rpartition("restartpoint starting")[2]
    large.slow[new].reset()
    large.wait(lambda: not names(), "commits wait for no standby")
    large.finish()


def test_switchover_when_checkpoints_never_get_shorter(start):
    large = start()
    large.slow_down(Delay.CHECKPOINT)
    large.slow_down(Delay.SHUTDOWN)
    large.run("switchover", "--to", "n2")
    assert [name for name, _ in finish(large, Delay.SHUTDOWN).epochs()] == ["n1", "n2"]


@pytest.mark.sampled(1)
@BOTH_DELAYS
def test_restart_of_the_primary(start, delay):
    large = start()
    large.slow_down(delay)
    large.run("restart", "n1")
    assert {name for name, _ in finish(large, delay).epochs()} == {"n1"}


def test_restart_of_a_standby_with_a_slow_shutdown(start):
    """A checkpoint record arrives during each restartpoint, so the shutdown has one to perform."""
    large = start()
    standby = large.standbys[0]
    large.slow_down(Delay.SHUTDOWN, standby)
    large.slow[standby].set(Delay.CHECKPOINT, 3)
    with alternating(lambda: large.primary.order("CHECKPOINT"), lambda: None, (1, 0)):
        large.run("restart", standby.name)
    large.finish().expect_uninterrupted()
    large.expect_slow_checkpoint(standby)


@pytest.mark.sampled(1)
@BOTH_DELAYS
def test_rolling_restart(start, delay):
    large = start()
    before = {node.postmaster for node in large.cluster}
    large.slow_down(delay)
    large.run("restart", "--all", "--rolling")
    finish(large, delay)
    assert before.isdisjoint(node.postmaster for node in large.cluster)


@pytest.mark.sampled(1)
@BOTH_DELAYS
@pytest.mark.parametrize("size", [3, 1], ids=["cluster", "alone"])
def test_shutdown_of_the_primary_node(start, delay, size):
    """tests/lab/test_slow_shutdown.py does the same under systemd."""
    large = start(Cluster(size))
    large.slow_down(delay)
    large.primary.tell(signal.SIGINT)
    assert large.primary.wait(LIMIT_S) == 0
    assert not large.primary.postgres_processes()
    if large.standbys:
        large.ledger.wait_for_writes(LIMIT_S, large.standbys)
    large.primary.start()
    finish(large, delay)


def test_shutdown_of_all_nodes_at_once(start):
    large = start()
    large.slow_down(Delay.BACKLOG, large.primary)
    for node in large.cluster:
        node.tell(signal.SIGINT)
    assert [node.wait(LIMIT_S) for node in large.cluster] == [0] * 3
    large.cluster.start()
    finish(large, Delay.BACKLOG)


def test_the_last_synchronous_standby_confirms_commits_until_its_restartpoints_end(start):
    large = start(Cluster(roles={"n3": "witness"}))
    (standby,) = large.standbys
    large.slow_down(Delay.BACKLOG, standby)
    standby.tell(signal.SIGINT)
    large.wait(lambda: large.primary.order("SHOW synchronous_standby_names") == [("",)], "it has left the set")
    large.expect_slow_checkpoint(standby)
    assert standby.wait(LIMIT_S) == 0


def test_shutdown_of_a_standby_node(start):
    large = start()
    standby = large.standbys[0]
    large.slow_down(Delay.BACKLOG, standby)
    standby.tell(signal.SIGINT)
    assert standby.wait(LIMIT_S) == 0
    standby.start()
    large.finish().expect_uninterrupted()
    large.expect_slow_checkpoint(standby)


@pytest.mark.sampled(1)
@BOTH_DELAYS
def test_restore(start, delay):
    """The other members are copied once, because a rewind would destroy the commits that were given up (R12)."""
    backups.with_backups(cluster := Cluster())
    large = start(cluster)
    target_s, target = time.monotonic(), now(large.primary)
    large.primary.sql("CREATE TABLE mistake ()")
    large.checkpoint()
    large.slow_down(delay)
    large.run("restore", "--to", target, "--member", "n2")
    audit = large.ledger.audit(large.expect_intact(replaced=list(cluster)))
    assert [node.jobs().count(("clone", "done")) for node in cluster] == [1, 0, 1]
    assert not any(outcome == "failed" for node in cluster for _, outcome in node.jobs())
    audit.expect_loss_only_after(target_s, LIMIT_S)
    assert [node.sql("SELECT to_regclass('mistake')") for node in cluster] == [[(None,)]] * 3
    large.expect_slow_checkpoint(large.primary)
    if delay is Delay.BACKLOG:
        expect_backlog_first(large, large.primary)
        expect_backlog_first(large, cluster["n2"])


@pytest.mark.sampled(1)
@BOTH_DELAYS
def test_repair(start, delay):
    large = start()
    large.standbys[0].order("CHECKPOINT")
    for block, node in enumerate((large.primary, large.standbys[0])):
        damage(relation_file(node, "ballast"), "flip", block)
    backups.run(large.primary, "verify", "--rate", "0", code=1)
    large.checkpoint()
    large.slow_down(delay)
    large.run("repair")
    finish(large, delay)
    assert [node.sql("SELECT count(*) FROM ballast") for node in large.cluster] == [[(9000,)]] * 3


@pytest.mark.sampled(1)
@BOTH_DELAYS
def test_major_upgrade(start, delay):
    large = start(UpgradeCluster(17, 18))
    large.slow_down(delay)
    large.run("upgrade", "postgres", "--to", "18", "--keep-back", "none")
    finish(large, delay)
    assert set(map(major_of, large.cluster)) == {18}
