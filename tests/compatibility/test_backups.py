"""The backups of an earlier release are restored and continued by this version."""

import pytest

from appliance.cluster.state import FORMAT
from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.compatibility.test_rolling_upgrade import upgrade
from tests.harness import backups
from tests.harness.backups import run, settled
from tests.harness.cluster import Cluster
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows

pytestmark = [pytest.mark.timeout(600), pytest.mark.slow]


@pytest.mark.parametrize("release", RELEASES[1:], ids=lambda release: release.version)
def test_old_backups_are_restored_while_the_versions_are_mixed_and_afterwards(release):
    try:
        installation = install(release)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster() as cluster:
        backups.with_backups(cluster)
        for node in cluster:
            node.installation = installation
        primary, marks = backups.up(cluster), []
        primary.order("CREATE TABLE kept (n int PRIMARY KEY)")
        for _ in range(3):
            insert(primary)
            marks.append((now(primary), rows(primary)))
        first, second = cluster.standbys()

        upgrade(cluster, first)
        run(first, "backup", "check")
        run(first, "restore", "--to", marks[1][0], "--member", first.name, "--yes")
        assert settled(cluster) is first
        expect_everywhere(cluster, marks[1][1])
        run(first, "backup", "now")

        upgrade(cluster, second)
        upgrade(cluster, primary)
        cluster.wait_until(lambda: first.view()["format"] == FORMAT, 30, "the cluster uses the new format")
        run(first, "backup", "check")
        run(first, "restore", "--to", marks[0][0], "--yes")
        settled(cluster)
        expect_everywhere(cluster, marks[0][1])
