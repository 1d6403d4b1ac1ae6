"""Clusters that an earlier release has created and used."""

import pytest

from tests.compatibility import old_cluster
from tests.compatibility.releases import PARAMETERS, NoHistoryError, install
from tests.harness.cluster import Cluster
from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here


@pytest.fixture(params=PARAMETERS, ids=lambda release: release.version)
def old(request):
    try:
        installation = install(request.param)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster() as cluster:
        yield old_cluster.create(cluster, request.param, installation)
