"""Add, rebalance and remove worker groups under writes, with failovers in between, and with bad requests."""

import signal
from contextlib import contextmanager
from functools import partial

import pytest

from tests.harness import backups
from tests.harness.bank import ACCOUNTS, Bank, connect, create_tables
from tests.harness.citus import citus_groups, refusal
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(1500)
LIMIT_S = 400


@contextmanager
def moves_stalled(groups, source):
    """A move creates a replication slot on its source, which waits for the transactions that are open there."""
    connection = connect(groups, [groups.primary(source)])
    try:
        connection.execute("BEGIN; SELECT pg_current_xact_id()")
        yield
    finally:
        connection.close()


def wait_for_move(groups, source):
    slots = "SELECT 1 FROM pg_replication_slots WHERE starts_with(slot_name, 'citus_shard_') AND active"
    groups.wait_until(lambda: groups.primary(source).order(slots), "a shard is moving", LIMIT_S)


def fail_over_during_moves(groups, bank, command, source, target):
    with moves_stalled(groups, source):
        refusal(groups.primary(0), "citus", *command, "--yes", "--no-wait", code=5)
        for group in (target, 0, source):
            wait_for_move(groups, source)
            if group == target:
                assert "a rebalance is running" in refusal(groups.primary(source), "switchover", "--yes", code=1)
            old = groups.fail(group)
            groups.primary(group, but=old)
            groups.repair(old)
    bank.wait_for_all()


def follow(node, *words):
    done = node.command("citus", *words, "--yes", limit_s=LIMIT_S)
    assert done.returncode == 0, done
    return done.stdout


def shards(groups):
    return {group["group"]: group["shards"] for group in groups.primary(0).view()["citus"]["groups"]}


def test_no_row_is_lost_by_failovers_of_source_target_and_coordinator():
    make = partial(Cluster, settings={"activity": {"lock_wait": "off"}})  # a stalled move is a lock queue
    with citus_groups(citus_bin_dir(), hosts=True, make=make) as groups:
        with Bank(create_tables(groups.start().link(1))) as bank:
            groups.link(2)
            assert (shards(groups), bank.errors) == ({0: 0, 1: 12, 2: 0}, [])
            fail_over_during_moves(groups, bank, ["rebalance"], 1, 2)
            follow(groups.standbys(0)[0], "rebalance")
            assert shards(groups) == {0: 0, 1: 6, 2: 6}
            fail_over_during_moves(groups, bank, ["remove", "shard1"], 1, 2)
            groups.wait_until(lambda: shards(groups) == {0: 0, 2: 12}, "shard1 is removed", LIMIT_S)
            bank.wait_for_all()
        bank.audit()
        assert {group for group, _ in groups.rows(2)} == {0, 2}
        groups.settled()


def test_bad_requests_change_nothing_and_a_removal_survives_a_kill_at_each_step():
    with citus_groups(citus_bin_dir(), (1, 1, 1)) as groups:
        coordinator, one, _ = create_tables(groups.start().link(1)).nodes
        coordinator.sql("CREATE TABLE notes (id int)")
        coordinator.sql("SELECT create_distributed_table('notes', 'id', colocate_with => 'accounts')")
        assert "only copy of 18 shards, and no other" in refusal(coordinator, "citus", "remove", "shard1", "--yes")
        assert "no rebalance is running" in refusal(coordinator, "citus", "rebalance", "--stop", "--yes")
        assert "no shard has to move" in follow(coordinator, "rebalance")
        groups.link(2)
        for command in (["rebalance"], ["remove", "1"]):
            assert "identity index on public.notes;" in refusal(coordinator, "citus", *command, "--yes")
        assert "9 shards move from shard1 to shard2" in follow(coordinator, "rebalance", "--block-writes", "--dry-run")
        one.lose_host()
        groups.wait_until(lambda: groups.view(1)["link"] == "down", "the link is down")
        assert "is unavailable" in refusal(coordinator, "citus", "remove", "shard1", "--block-writes", "--yes")
        groups.repair(one)
        assert (shards(groups), groups.view(1)["rows"][0]["takes_shards"]) == ({0: 0, 1: 18, 2: 0}, True)

        follow(coordinator, "rebalance", "--block-writes")
        coordinator.sql("DROP TABLE notes")
        with moves_stalled(groups, 1):
            refusal(coordinator, "citus", "remove", "shard1", "--yes", "--no-wait", code=5)
            wait_for_move(groups, 1)
            assert "is being removed" in refusal(coordinator, "citus", "remove", "shard2", "--yes")
            assert "is cancelled" in follow(coordinator, "remove", "shard1", "--cancel")
        assert coordinator.sql("SELECT shouldhaveshards FROM pg_dist_node WHERE groupid = 1") == [(True,)]

        with Bank(groups) as bank:
            assert coordinator.post("citus/removals", {"name": "shard1"}).status == 200
            drained = "placement JOIN pg_dist_shard USING (shardid) WHERE shardminvalue IS NOT NULL AND"
            for gone in ("node WHERE shouldhaveshards AND", drained, "node WHERE"):
                query = f"SELECT 1 FROM pg_dist_{gone} groupid = 1"
                groups.wait_until(lambda query=query: not coordinator.sql(query), query)
                coordinator.end(signal.SIGKILL)
                coordinator.start()
            groups.wait_until(lambda: shards(groups) == {0: 0, 2: 12}, "shard1 is removed")
        bank.audit()
        assert "citus.removed" in {notice["code"] for notice in one.view()["notices"]}
        do(one, "link", "remove", "coordinator")

        groups.link(1)
        with moves_stalled(groups, 2):
            refusal(coordinator, "citus", "rebalance", "--yes", "--no-wait", code=5)
            assert "is stopped" in follow(coordinator, "rebalance", "--stop")
        one.lose_host()
        assert "shard1 is removed" in follow(coordinator, "remove", "shard1")
        coordinator.sql("UPDATE rates SET changes = 0")


def test_citus_is_enabled_on_a_running_cluster_and_restored_data_drops_no_shard():
    with citus_groups(citus_bin_dir(), (1, 1)) as groups:
        coordinator, worker = groups.nodes
        del coordinator.config["citus"]
        backups.with_backups(groups[0])
        groups[1].up()
        backups.up(groups[0])
        do(coordinator, "config", "set", "citus.group=0", "citus.database=app")
        groups.wait_until(
            lambda: "has not loaded Citus" in str(coordinator.view()["problems"]), "it asks for a restart"
        )
        do(coordinator, "restart", "--pending")
        groups.settled()
        create_tables(groups.link())
        assert "rotate it there" in refusal(worker, "passwords", "rotate", "--application", "--yes")
        do(coordinator, "passwords", "rotate", "--application")
        with connect(groups, [worker]) as connection:
            assert connection.execute("SELECT count(*) FROM accounts").fetchone() == (ACCOUNTS,)
        backups.run(coordinator, "backup", "now", "--yes")
        with coordinator.superuser("app") as session:  # the record that a move has for its target while it runs
            session.execute("ALTER SYSTEM SET citus.defer_shard_delete_interval = -1")
            session.execute("SELECT pg_reload_conf()")
            shard = "SELECT 'public.accounts_' || min(shardid) FROM pg_dist_shard"
            session.execute(f"INSERT INTO pg_dist_cleanup VALUES (99, 99, 1, ({shard}), 1, 1)")
            session.execute("SELECT pg_create_restore_point('moving')")
            session.execute("DELETE FROM pg_dist_cleanup")
        assert "group 1 does not archive its WAL" in backups.run(coordinator, "backup", "check", code=4)
        backups.run(coordinator, "backup", "drill", "--yes")
        copy = groups[0].directory / "copy"
        backups.pgbackrest(
            coordinator, "restore", f"--stanza={backups.backups(coordinator)['stanza']}", f"--pg1-path={copy}"
        )
        settings = "".join(file.read_text() for file in copy.glob("*.conf"))
        assert ("citus.recover_2pc_interval = '-1'" in settings, "sslcert" in settings) == (True, False)
        backups.run(coordinator, "restore", "--to-name", "moving", "--allow-data-loss", "--yes")
        do(coordinator, "citus", "acknowledge-restore")
        groups.settled()
        coordinator.order("CALL citus_cleanup_orphaned_resources()", "app")
        assert coordinator.sql("SELECT count(*) FROM accounts") == [(ACCOUNTS,)]
