"""Whole nodes on loopback. Tests share one cluster as long as they leave it whole."""

from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here
from tests.harness.shared import Shared


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Run the files that need other clusters first, so that the default cluster is built once and is never idle."""
    special = {item.path for item in items if "shared" not in item.fixturenames or item.get_closest_marker("cluster")}
    items.sort(key=lambda item: item.path.parent == Path(__file__).parent and item.path not in special)


@pytest.fixture(scope="session")
def shared():
    shared = Shared(Cluster)
    yield shared
    shared.end()


@pytest.fixture
def cluster(shared, request):
    """Three nodes, bootstrapped, whole; whatever a test does to them, it makes good again."""
    return shared.whole(request)
