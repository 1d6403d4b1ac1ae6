"""Lag in seconds on real nodes: blocked replay, slow replay, and standbys that keep up with a heavy writer."""

import time

import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.operating import do
from tests.harness.slow_postgres import Delay, SlowPostgres

pytestmark = pytest.mark.timeout(300)


def member(node, name):
    return next(each for each in node.view()["members"] if each["name"] == name)


def test_a_reader_that_blocks_replay_is_named_and_a_delayed_standby_is_no_fault():
    with Cluster(settings={"postgresql": {"parameters": {"max_standby_streaming_delay": "-1"}}}) as cluster:
        primary, standby = cluster.up().primary(), cluster["n2"]
        do(primary, "members", "tag", "n3", "nofailover=true", "apply_delay=1h")
        cluster.wait_until(lambda: cluster["n3"].sql("SHOW recovery_min_apply_delay") == [("1h",)], 20, "n3 is delayed")
        primary.order("CREATE TABLE orders (n int)")
        cluster.wait_until(lambda: standby.order("TABLE orders") == [], 20, "the table is replayed")
        with standby.superuser() as reader:
            reader.execute("BEGIN; TABLE orders")
            primary.order("ALTER TABLE orders ADD note text")
            assert (
                f"a lock of pid {reader.info.backend_pid} "
                in await_finding(cluster, primary, "member.replay_lag")["message"]
            )
            for name in ("n2", "n3"):
                found = member(primary, name)
                assert found["lag_s"] < 10 <= found["replay_lag_s"] + 1
            assert ", replay " in primary.command("status").stdout
        cluster.wait_until(lambda: primary.view()["verdict"] == "healthy", 20, "replay continues")


def test_a_target_whose_replay_would_take_minutes_is_refused():
    with Cluster() as cluster:
        slow = SlowPostgres.of(cluster["n2"])
        primary = cluster.up().primary()
        slow.set(Delay.PAGE_READ, 0.02)
        with primary.superuser() as session:
            session.execute("CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 30000)")
        cluster.wait_until(lambda: (member(primary, "n2")["replay_left_s"] or 0) > 30, 20, "the rate is known")
        refused = primary.command("switchover", "--to", "n2", "--yes")
        assert (refused.returncode, "which takes about" in refused.stdout + refused.stderr) == (4, True), refused
        slow.reset()


def test_switchovers_are_admitted_at_full_write_speed():
    load = b"DO $$ BEGIN LOOP PERFORM pg_logical_emit_message(true, '', repeat('x', 8 << 20)); COMMIT; END LOOP; END $$"
    with Cluster(settings={"postgresql": {"parameters": {"max_wal_size": "128MB"}}}) as cluster:
        primary = cluster.up().primary()
        with primary.superuser() as writer:
            writer.execute("SET statement_timeout = 0")
            writer.pgconn.send_query(load)
            time.sleep(2)
            answers = []
            for _ in range(20):
                time.sleep(0.3)
                answers.append(primary.post("switchovers", {"to": "n2"}, dry_run="true"))
            primary.order(f"SELECT pg_terminate_backend({writer.info.backend_pid})")
            writer.close()
        assert [answer.body for answer in answers if answer.status != 200] == []
