"""Clusters that an earlier release has created and used."""

import pytest

from tests.compatibility import old_cluster
from tests.compatibility.releases import PREVIOUS, NoHistoryError, install
from tests.harness.cluster import Cluster
from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here


@pytest.fixture
def release():
    """A test of a cold upgrade overrides this with every release."""
    return PREVIOUS


@pytest.fixture
def old(release):
    try:
        installation = install(release)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster() as cluster:
        yield old_cluster.create(cluster, release, installation)
