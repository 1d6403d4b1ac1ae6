"""A group of this version works beside one of 0.2.0, which is then upgraded."""

import os

import pytest

from tests.citus.test_restore import new_point, shown, whole_transfers
from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness import backups
from tests.harness.backups import run
from tests.harness.bank import Bank, create_tables
from tests.harness.citus import citus_groups
from tests.harness.installation import THIS
from tests.real import packages
from tests.suite.servers import citus_bin_dir


@pytest.mark.timeout(900)
@pytest.mark.parametrize("older", [0, 1], ids=["old coordinator", "old worker"])
def test_joint_operations_are_refused_until_both_groups_are_upgraded(older):
    try:
        old = install(next(release for release in RELEASES if release.version == "0.2.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with citus_groups(citus_bin_dir(), (1, 1)) as groups:
        for cluster in groups.clusters:
            backups.with_backups(cluster)
        for node in groups.nodes:  # 0.2.0 does not work with the newest pgBackRest
            node.environment["PATH"] = f"{packages.pgbackrest() / 'path'}:{os.environ['PATH']}"
        last, first = groups.nodes[older], groups.nodes[1 - older]
        last.installation = old
        create_tables(groups.start().link())
        with Bank(groups) as bank:
            assert "citus.unsupported" in run(first, "upgrade", "postgres", "--to", "18", "--dry-run", code=4)
            assert "--allow-data-loss" in run(first, "restore", "--latest", "--dry-run", code=4)
            run(first, "backup", "now", "--yes")
            run(first, "backup", "check")
            groups.settled()
        assert bank.errors == []

        last.lose_host()
        last.installation = THIS
        groups.repair(last)
        moment = shown(new_point(groups))
        with Bank(groups):
            new_point(groups)
        run(groups.primary(0), "restore", "--to", moment, "--yes")
        assert whole_transfers(groups) == set(bank.acknowledged)
