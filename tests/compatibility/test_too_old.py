"""A rolling upgrade from before the last release is refused, and leaves the cluster as it was."""

import signal

import pytest

from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.cluster import Cluster
from tests.harness.installation import THIS

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]


@pytest.mark.parametrize("release", [RELEASES[0], RELEASES[4]], ids=lambda release: release.version)
def test_the_check_and_the_node_both_name_the_way(release):
    try:
        old = install(release)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster() as cluster:
        for node in cluster:
            node.installation = old
        primary = cluster.up().primary()
        standby = cluster.standbys()[0]
        standby.installation = THIS
        checked = standby.command("upgrade", "check")
        assert checked.returncode == 4, checked
        assert "0.6.0 first, or stop all nodes" in " ".join(checked.stdout.split())
        status = standby.command("status")
        assert (status.returncode, "runs a release before 0.6.0" in status.stderr) == (1, True), status

        standby.end(signal.SIGTERM)
        standby.start()
        assert standby.wait(60) == 1
        assert "cannot run beside a release before 0.6.0" in standby.log_file.read_text()

        standby.installation = old
        standby.start()
        assert cluster.wait_whole() is primary
        assert primary.view().get("format", 1) == release.state_format
