"""R22, R30: a coordinator and two workers change their version together."""

import signal
from functools import partial

import pytest

from tests.harness.bank import ACCOUNTS, Bank, create_tables
from tests.harness.citus import citus_groups
from tests.harness.upgrades import HOLDS, UpgradeCluster, major_of
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(1800)
_SLOW = {"ttl": "20s", "failure_timeout": "8s"}
"""Nine members convert their data at once."""


@pytest.fixture(scope="module")
def versions():
    old, new = citus_bin_dir("APPLIANCE_TEST_CITUS_OLD"), citus_bin_dir()
    with citus_groups(old, make=partial(UpgradeCluster, old, new, holds=True, settings=_SLOW)) as groups:
        yield create_tables(groups.start().link())


def expect_version(groups, binaries):
    assert {major_of(groups.primary(group)) for group in range(3)} == {binaries.major}
    assert groups.primary(0).sql("SELECT cardinality(array_agg(id)) FROM accounts") == [(ACCOUNTS,)]
    saved = "SELECT FROM pg_tables WHERE schemaname = 'public' AND tablename LIKE 'pg_dist%%'"
    groups.wait_until(lambda: not any(groups.primary(g).sql(saved) for g in range(3)), "the saved metadata are gone")


def ready(groups):
    groups.settled()
    if groups.primary(0).name != "n1":
        assert groups[0]["n1"].command("switchover", "--to", "n1", "--yes", limit_s=90).returncode == 0
        groups.settled()
    for node in groups.nodes:
        node.mark_log()


@pytest.mark.parametrize("point", HOLDS)
def test_a_kill_in_each_phase_ends_with_all_on_one_version(versions, point):
    groups, coordinator = versions, versions[0]
    ready(groups)
    with Bank(groups) as bank:
        victims, before = (groups.primary(1), coordinator[HOLDS[point][0]]), set(bank.acknowledged)
        with coordinator.held(point) as operation:
            for node in victims:
                node.end(signal.SIGKILL)
                node.start()
        (result,) = {cluster.ended(operation)["phase"] for cluster in groups.clusters}
        bank.wait_for_all()
    bank.audit()
    assert result == "done" or point not in {"switched", "open"}
    assert "clone" not in {kind for node in groups.nodes for kind, _ in node.jobs()}
    if result == "done":
        expect_version(groups, coordinator.new)
        assert "run this in coordinator" in groups[1].run("--rollback", "--allow-data-loss", code=4)
        coordinator.run("--rollback", "--allow-data-loss")
        assert before <= {number for (number,) in groups.primary(0).sql("SELECT transfer FROM entries")}
        assert groups.primary(0).sql("SELECT sum(balance) FROM accounts") == [(0,)]
    expect_version(groups, coordinator.binaries)


def test_all_groups_are_upgraded_under_transfers_without_a_copy(versions):
    groups, coordinator = versions, versions[0]
    ready(groups)
    with Bank(groups) as bank:
        coordinator.upgrade()
        expect_version(groups, coordinator.new)
        bank.wait_for_all()
        coordinator.run("--finish")
    assert {major_of(node) for node in groups.nodes} == {coordinator.new.major}
    assert "clone" not in {kind for node in groups.nodes for kind, _ in node.jobs()}
    bank.audit()
    groups.settled()
    groups.primary(0).sql("CREATE TABLE later (id int); SELECT create_distributed_table('later', 'id')")
