"""A cluster with encrypted backups on a shared path, for the tests of one file."""

import pytest

from tests.harness import backups
from tests.harness.cluster import Cluster


@pytest.fixture(scope="module")
def _backed_up():
    with Cluster() as cluster:
        backups.with_backups(cluster)
        backups.up(cluster).order("CREATE TABLE kept (n int PRIMARY KEY)")
        yield cluster


@pytest.fixture
def backed_up(_backed_up):
    """The table `kept` exists; the repository is `backed_up.directory / "repository"`."""
    for node in _backed_up:
        if not node.running:
            node.start()
    backups.settled(_backed_up)
    _backed_up.mark_logs()
    return _backed_up
