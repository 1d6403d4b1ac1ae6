"""R22, R30: a coordinator and two workers change their version together."""

from functools import partial

import pytest

from tests.harness.backups import run
from tests.harness.bank import ACCOUNTS, Bank, create_tables
from tests.harness.citus import citus_groups
from tests.harness.upgrades import PATIENT, SURVIVED, UpgradeCluster, major_of, restart
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(1800)


def two_versions(sizes):
    old, new = citus_bin_dir("APPLIANCE_TEST_CITUS_OLD"), citus_bin_dir()
    return citus_groups(old, sizes, make=partial(UpgradeCluster, old, new, holds=True, settings=PATIENT))


def expect_version(groups, binaries):
    assert {major_of(groups.primary(group)) for group in range(3)} == {binaries.major}
    assert groups.primary(0).sql("SELECT cardinality(array_agg(id)) FROM accounts") == [(ACCOUNTS,)]
    saved = "SELECT FROM pg_tables WHERE schemaname = 'public' AND tablename LIKE 'pg_dist%%'"
    groups.wait_until(
        lambda: not any(groups.primary(g).order(saved, "app") for g in range(3)), "no metadata are saved", 30
    )


def cloned(groups):
    return {node.name for node in groups.nodes for kind, _ in node.jobs() if kind == "clone"}


def test_a_kill_in_each_phase_ends_with_all_on_one_version():
    with two_versions((2, 1, 1)) as groups:
        coordinator, worker = create_tables(groups.start().link())[0], groups.primary(1)
        for points, result in ((("convert",), "failed"), (("linked",), "failed"), (SURVIVED, "done")):
            groups.settled()
            if groups.primary(0).name != "n1":
                run(coordinator["n1"], "switchover", "--to", "n1", "--yes")
                groups.settled()
            with Bank(groups) as bank:
                # A worker cannot repeat pg_upgrade either, and it runs at its own pace.
                def kill(node):
                    groups.wait_until(
                        lambda: (
                            worker.view()["upgrade"] is None
                            or worker.view()["upgrade"]["phase"] not in {"stop", "convert"}
                        ),
                        "it has converted",
                    )
                    restart(node, worker)

                operation = coordinator.disturbed(points, kill, "--max-stop", "5min")
                assert {cluster.ended(operation)["phase"] for cluster in groups.clusters} == {result}
                bank.wait_for_all()
            bank.audit()
            expect_version(groups, coordinator.new if result == "done" else coordinator.binaries)


def test_all_groups_are_upgraded_rolled_back_and_upgraded_again():
    with two_versions((3, 3, 3)) as groups:
        coordinator = create_tables(groups.start().link())[0]
        for ending in (("--rollback", "--allow-data-loss"), ("--finish",)):
            groups.settled()
            for node in groups.nodes:
                node.mark_log()
            with Bank(groups) as bank:
                before = set(bank.acknowledged)
                coordinator.upgrade()
                expect_version(groups, coordinator.new)
                bank.wait_for_all()
            bank.audit()
            assert "run this in coordinator" in groups[1].run("--rollback", "--allow-data-loss", code=4)
            coordinator.run(*ending)
            expect_version(groups, coordinator.new if "--finish" in ending else coordinator.binaries)
            assert before <= {number for (number,) in groups.primary(0).sql("SELECT transfer FROM entries")}
            assert groups.primary(0).sql("SELECT sum(balance) FROM accounts") == [(0,)]
            assert cloned(groups).isdisjoint(groups.primary(group).name for group in range(3))
        assert ({major_of(node) for node in groups.nodes}, cloned(groups)) == ({coordinator.new.major}, set())
        groups.settled()
        groups.primary(0).sql("CREATE TABLE later (id int); SELECT create_distributed_table('later', 'id')")
