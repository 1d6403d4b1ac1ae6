"""R27, R30: all groups return to one point. APPLIANCE_TEST_ROUNDS sets the number of restores."""

import os
import random
import re
import signal
import time
from datetime import UTC, datetime

import pytest

from tests.harness import backups
from tests.harness.backups import run
from tests.harness.bank import Bank, account_in, connect, create_tables, prepared
from tests.harness.citus import citus_groups
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def backed_up():
    with citus_groups(citus_bin_dir(), (1, 2, 1), databases=["Second one"]) as groups:
        repository = backups.new_repository(groups[0])
        for cluster in groups.clusters:
            backups.with_backups(cluster, repository)
        create_tables(groups.start().link())
        groups.wait_until(lambda: all(backups.backups(node)["windows"] for node in groups.nodes), "all have a backup")
        yield groups


def new_point(groups):
    """Return a time after it."""
    groups.wait_until(lambda: "archived a new point" in run(groups.primary(0), "backup", "check"), "there is a point")
    return time.time()


def shown(unix_s):
    return datetime.fromtimestamp(unix_s, UTC).isoformat()


def whole_transfers(groups):
    """Check the data at once, as the first client finds them."""
    assert prepared(groups) == []
    with connect(groups) as connection:
        assert connection.execute("SELECT sum(balance) FROM accounts").fetchone() == (0,)
        halves = dict(connection.execute("SELECT transfer, count(*) FROM entries GROUP BY 1").fetchall())
    assert set(halves.values()) <= {2}
    return halves.keys()


def test_restores_to_random_times_keep_the_balance(backed_up):
    groups, draw = backed_up, random.Random(59)
    rounds = int(os.environ.get("APPLIANCE_TEST_ROUNDS", "20"))
    with Bank(groups) as bank:
        points = [(set(bank.acknowledged), new_point(groups)) for _ in range(max(2, rounds // 2))]
    assert bank.errors == []
    for number in range(rounds):
        at = draw.randrange(len(points) - 1)
        target = shown(draw.uniform(points[at][1], points[at + 1][1]))
        with Bank(groups) as later:
            groups.wait_until(lambda: not any(n.view()["operation"] for n in groups.nodes), "no operation runs")
            operation = run(groups.primary(0), "restore", "--to", target, "--yes", "--no-wait", "-o", "json", code=5)
        run(groups[0]["n1"], "operations", "wait", re.search(r'"id": "(.*?)"', operation)[1], "--timeout", "3min")
        assert points[at][0] <= whole_transfers(groups) <= set(bank.acknowledged), number
        assert later.acknowledged
        groups.settled()


def test_no_client_finds_a_part_that_was_prepared_just_before_the_restore(backed_up):
    groups = backed_up
    groups.settled()
    with groups.primary(0).superuser("app") as recovery, groups.primary(2).superuser("app") as worker:
        shard = recovery.execute("SELECT get_shard_id_for_distribution_column('accounts', %s)", [account_in(groups, 2)])
        worker.execute("BEGIN; SET LOCAL citus.enable_manual_changes_to_shards = on")
        worker.execute(f"UPDATE accounts_{shard.fetchone()[0]} SET balance = balance + 1")
        worker.execute("PREPARE TRANSACTION 'citus_0_1_999999_0'")
    run(groups.primary(0), "restore", "--latest", "--yes")
    whole_transfers(groups)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("group", "phase"), [(2, "running"), (0, "stopping"), (2, "stopping"), (0, "electing")])
def test_after_a_kill_all_groups_or_none_are_restored(backed_up, group, phase):
    groups, victim = backed_up, backed_up.primary(group)
    groups.settled()
    before, target = whole_transfers(groups), shown(new_point(groups))
    with Bank(groups) as bank:
        bank.wait_for_all()
    printed = run(groups.primary(0), "restore", "--to", target, "--yes", "--no-wait", "-o", "json", code=5)
    path = "operations/" + re.search(r'"id": "(.*?)"', printed)[1]
    groups.wait_until(lambda: phase in [mark["phase"] for mark in victim.get(path)["marks"]], f"it is {phase}")
    victim.lose_host() if phase == "stopping" else victim.end(signal.SIGKILL)
    victim.start()
    groups.wait_until(lambda: all(n.get(path)["phase"] in {"done", "failed"} for n in groups.nodes), "it has ended")
    groups.settled()
    (result,) = {node.get(path)["phase"] for node in groups.nodes}
    assert whole_transfers(groups) == (before if result == "done" else before | set(bank.acknowledged))


def test_a_restore_that_could_not_be_undone_is_refused_with_the_sessions_name(backed_up):
    groups = backed_up
    groups.settled()
    target = shown(new_point(groups))
    with connect(groups) as migration:
        migration.execute("SET application_name = 'migration'")
        with migration.transaction(force_rollback=True):
            migration.execute("CREATE INDEX ON entries (transfer)")
            refusal = run(groups.primary(0), "restore", "--to", target, "--yes", code=4)
        assert f"session {migration.info.backend_pid} (user app, application 'migration')" in refusal
    with Bank(groups) as bank:
        bank.wait_for_all()
    before = set(whole_transfers(groups))
    undo = re.search(r"`appliance (restore --latest.*?)`", run(groups.primary(0), "restore", "--to", target, "--yes"))
    assert set(whole_transfers(groups)) < before
    groups.settled()
    assert "its later commits are not restored" in run(groups.primary(0), *undo[1].split(), "--dry-run")
    run(groups.primary(0), *undo[1].split(), "--yes")
    assert set(whole_transfers(groups)) == before


def test_refusals_name_the_way_out(backed_up):
    coordinator, worker = backed_up.primary(0), backed_up.primary(2)
    assert "run this in coordinator" in run(worker, "restore", "--latest", "--yes", code=4)
    assert "use --to TIME" in run(coordinator, "restore", "--to-name", "x", "--yes", code=4)
    assert "the archive has none" in run(coordinator, "restore", "--to", "2020-01-01 00:00+00", "--yes", code=4)


def test_the_repository_alone_rebuilds_all_groups(backed_up):
    with Bank(backed_up) as bank:
        expected = set(bank.acknowledged)
        new_point(backed_up)
        stanzas = [backups.backups(backed_up.primary(group))["stanza"] for group in range(3)]
        for node in backed_up.nodes:
            node.lose_host()
    with citus_groups(citus_bin_dir(), (1, 1, 1), databases=["Second one"]) as new:
        for cluster in new.clusters:
            backups.with_backups(cluster, backed_up[0].directory / "repository")
            cluster.start()
        new.wait_until(lambda: all(node.view()["format"] >= 3 for node in new.nodes), "the nodes have started")
        plan = run(new.nodes[0], "bootstrap", "--from-backup", stanzas[0], "--latest", "--dry-run")
        targets = re.findall(r"--to-lsn\s+\S+\s+--timeline\s+\d+", plan)
        for node, stanza, target in zip(new.nodes, stanzas, targets, strict=True):
            run(node, "bootstrap", "--from-backup", stanza, *target.split())
        for group in (1, 2):
            new.wait_until(lambda g=group: run(new.primary(g), "link", "accept", new.token(g)), "the group is linked")
        new.settled()
        assert expected <= whole_transfers(new)
