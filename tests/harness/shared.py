"""Share clusters between tests, because starting one costs more than most tests do."""

from collections.abc import Callable
from contextlib import suppress

import pytest

from tests.harness.cluster import Cluster

SETTLE_LIMIT_S = 10.0


class Shared:
    """One running cluster. It is replaced when a test needs other arguments, or after a test has left it unhealthy."""

    def __init__(self, make: Callable[..., Cluster]) -> None:
        self._make = make
        self._cluster: Cluster | None = None
        self._arguments: dict[str, object] = {}
        self._last_test = ""

    def whole(self, request: pytest.FixtureRequest) -> Cluster:
        """Return a healthy cluster with the arguments of the test's marker `cluster`, and mark its logs."""
        marker = request.node.get_closest_marker("cluster")
        arguments = marker.kwargs if marker else {}
        if arguments != self._arguments:
            self.end()
        if self._cluster is not None and not _recovers(self._cluster):
            note = f"the shared cluster is rebuilt: {self._last_test} left it unhealthy"
            request.node.user_properties.append(("figure", note))
            self.end()
        self._arguments, self._last_test = arguments, request.node.nodeid
        if self._cluster is None:
            self._cluster = self._make(**arguments)
            self._cluster.up()
        self._cluster.mark_logs()
        return self._cluster

    def end(self) -> None:
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            cluster.__exit__()


def _recovers(cluster: Cluster) -> bool:
    if all(node.running for node in cluster):
        with suppress(AssertionError):
            return bool(cluster.wait_whole(SETTLE_LIMIT_S))
    return False
