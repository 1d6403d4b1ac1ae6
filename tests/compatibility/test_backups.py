"""The backups of an earlier release are restored and continued by this version."""

import signal

import pytest

from appliance.cluster.state import FORMAT
from tests.compatibility.releases import PREVIOUS, RELEASES, NoHistoryError, install
from tests.compatibility.test_rolling_upgrade import upgrade
from tests.harness import backups
from tests.harness.backups import run, settled
from tests.harness.cluster import Cluster
from tests.harness.installation import THIS
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows

pytestmark = [pytest.mark.timeout(600), pytest.mark.slow]


def upgrade_cold(cluster):
    for node in cluster:
        node.tell(signal.SIGINT)
    for node in cluster:
        node.wait(60)
        node.installation = THIS
    cluster.start()
    settled(cluster)


@pytest.mark.parametrize("release", RELEASES[1:], ids=lambda release: release.version)
def test_old_backups_are_restored_and_continued(release):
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

        if release is PREVIOUS:
            upgrade(cluster, first)
        else:
            upgrade_cold(cluster)
        restorer = first if first in cluster.standbys() else primary
        run(restorer, "backup", "check")
        run(restorer, "restore", "--to", marks[1][0], "--member", restorer.name, "--yes")
        assert settled(cluster) is restorer
        expect_everywhere(cluster, marks[1][1])
        run(restorer, "backup", "now")

        if release is PREVIOUS:
            upgrade(cluster, second)
            upgrade(cluster, primary)
        cluster.wait_until(lambda: first.view()["format"] == FORMAT, 30, "the cluster uses the new format")
        run(first, "backup", "check")
        run(first, "restore", "--to", marks[0][0], "--yes")
        settled(cluster)
        expect_everywhere(cluster, marks[0][1])
