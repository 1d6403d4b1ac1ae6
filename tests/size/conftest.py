"""Each test has its own cluster, with the default timeouts. Many run at once, because they mostly sleep."""

import fcntl
from contextlib import ExitStack

import pytest

from tests.harness.cluster import Cluster
from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here
from tests.size.large import Large


@pytest.fixture
def start(monkeypatch):
    """Return a function that starts a cluster. Only one starts at a time, because that takes both cores."""
    for module in ("cluster", "backups"):
        monkeypatch.setattr(f"tests.harness.{module}.START_LIMIT_S", 180.0)
    with ExitStack() as stack:

        def started(cluster=None, **settings):
            large = Large(stack.enter_context(cluster or Cluster(settings=settings)))
            with open(__file__) as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                return stack.enter_context(large.running())

        yield started
