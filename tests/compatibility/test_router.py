"""A router of 0.4.0 serves an upgraded cluster, and its successor takes over its PgBouncers."""

import signal

import psycopg
import pytest

from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.cluster import Cluster
from tests.harness.node import UNDER_TEST
from tests.harness.operating import do
from tests.harness.router import Router, current_pgbouncer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]


def listed(cluster):
    (found,) = cluster.primary().get("routers")["routers"]
    return found


def test_an_old_router_keeps_working_and_is_protected_after_its_restart():
    try:
        old = install(next(release for release in RELEASES if release.version == "0.4.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster() as cluster, Router(cluster.up(), pgbouncer=current_pgbouncer(), installation=old) as router:
        with router.clients() as writers, router.clients("reads") as readers:
            do(cluster.wait_whole(), "switchover")
            assert (listed(cluster)["version"], listed(cluster)["state"]) == ("0.4.0", "routing")
            assert "older than 0.5.0" in listed(cluster)["unprotected"]
            children = router.children()
            router.end(signal.SIGKILL)
            router.installation = UNDER_TEST
            router.start()
            cluster.wait_until(lambda: "started without" in listed(cluster)["unprotected"], 30, "it says what is left")
            do(cluster.wait_whole(), "switchover")
        writers.expect_no_error()
        readers.expect_no_error()
        writers.expect_no_loss(cluster.primary())
        assert router.children() == children
        psycopg.connect(router.dsn(), options="-c extra_float_digits=3").close()
        router.end()
        router.start()
        cluster.wait_until(lambda: not listed(cluster)["unprotected"], 30, "its clients are protected")
