"""Failures that only a log would show are reported by `status` and `doctor`, with their cause."""

import socket

import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.operating import do


@pytest.mark.parametrize("destination", ["stderr", "csvlog"])
def test_the_cause_of_a_failed_start_is_read_from_the_logging_collector(cluster, destination):
    primary, (member, _) = cluster.primary(), cluster.standbys()
    member.order("ALTER SYSTEM SET logging_collector = on")
    member.order(f"ALTER SYSTEM SET log_destination = {destination}")
    do(primary, "restart", member.name)
    member.lose_host()
    with socket.create_server((member.place.host, member.place.postgres_port)):
        member.start()
        shown = cluster.wait_until(
            lambda: "Address already in use" in (out := primary.command("status").stdout) and out,
            40,
            "the cause is shown",
        )
        assert "redirecting" not in shown
    cluster.wait_whole()
    member.order("ALTER SYSTEM RESET ALL")
    do(primary, "restart", member.name)
    cluster.wait_whole()


def test_a_failing_webhook_and_optional_tls_are_reported():
    with socket.socket() as closed, Cluster(1) as cluster:
        closed.bind(("127.0.0.1", 0))
        node = cluster["n1"]
        node.config["webhooks"] = {"urls": [f"http://127.0.0.1:{closed.getsockname()[1]}/FAKE"]}
        node.config["tls"]["required"] = False
        cluster.up()
        assert "refused" in await_finding(cluster, node, "webhook.failed")["message"]
        assert "FAKE" not in node.log_file.read_text() + node.command("status").stdout
        assert "tls.required is false" in node.command("doctor").stdout
