"""Clients see a company's certificate on PostgreSQL, PgBouncer and HTTPS, while members and routers go on verifying."""

import signal
from contextlib import ExitStack
from datetime import timedelta

import psycopg
import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from appliance.node.tls.certificates import read
from tests.harness.cluster import Cluster
from tests.harness.company import Company
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.router import Router
from tests.nodes.access.clients import https, logs_in, presented, tls_of
from tests.postgres.instance.bouncer import Bouncer, printed

pytestmark = pytest.mark.timeout(400)


def on_postgres(node):
    return presented(node.place.host, node.place.postgres_port)


def findings(node, kind):
    return {(each["code"], each["member"]): each["message"] for each in node.view()[kind]}


def test_a_running_cluster_gets_a_company_certificate_and_outlives_it():
    with Cluster() as cluster, ExitStack() as stack:
        company, first, (port,) = Company(cluster.directory / "company"), cluster["n1"], free_ports(1)
        first.config["pgbouncer"] = {"port": port}
        for node in cluster:
            node.config["http"]["tls"] = True
        cluster.start()
        cluster.bootstrap()

        def start_pooler():
            return Bouncer(first.directory / "pgbouncer", port, printed(first))

        def ports():
            http = presented(first.place.host, first.place.http_port, postgres=False)
            return {on_postgres(first), presented(first.place.host, port), http}

        pooler = start_pooler()
        stack.callback(lambda: pooler.stop())  # noqa: PLW0108  it is replaced
        cluster.wait_whole()
        router = stack.enter_context(Router(cluster))
        issued = {node.name: company.issue(node.name).public_bytes(Encoding.DER) for node in cluster}
        own = read(tls_of(first).cert)[0].public_bytes(Encoding.DER)
        for node in cluster:
            assert on_postgres(first) == own
            node.config["tls"] |= company.section(node.name)
            node.end(signal.SIGTERM)
            node.start()
            cluster.wait_whole()
        pending = ("certificate.server_pending", "n1")
        cluster.wait_until(lambda: "config pgbouncer" in findings(first, "notices")[pending], 20, "it names PgBouncer")
        assert on_postgres(cluster["n2"]) != issued["n2"]

        pooler.stop()
        pooler = start_pooler()
        cluster.wait_until(lambda: all(on_postgres(node) == issued[node.name] for node in cluster), 30, "all serve it")
        cluster.wait_until(lambda: ports() == {issued["n1"]}, 20, "PgBouncer and HTTPS serve it")
        do(first, "switchover", "--to", "n2")
        primary = cluster.wait_whole()
        verified = {"sslmode": "verify-full", "sslrootcert": str(company.ca)}
        assert logs_in(primary, "app", primary.password(), **verified)
        assert logs_in(first, "app", primary.password(), port, **verified)
        assert https(primary, path="/primary", ca=company.ca) == 200
        assert router.server() == f"{primary.place.host}:{primary.place.postgres_port}"
        psycopg.connect(first.command("dsn").stdout.strip()).close()
        assert "could not be checked" not in first.command("doctor").stdout

        broken = ("certificate.server", "n1")
        company.issue("n1", hosts=("elsewhere.example.com",))
        cluster.wait_until(lambda: "does not list 127.0.0.1" in findings(first, "problems")[broken], 20, "it is named")
        assert ports() == {issued["n1"]}
        brief = company.issue("n1", valid_for=timedelta(seconds=25), age=timedelta(seconds=1))
        cluster.wait_until(lambda: ports() == {brief.public_bytes(Encoding.DER)}, 15, "the new one is loaded")
        cluster.wait_until(lambda: ports() == {own}, 40, "the node's certificate replaces the expired one")
        assert "expired on" in findings(first, "problems")[broken]

        refused = first.command("config", "set", "postgresql.parameters.ssl_cert_file=/etc/other.crt", "--yes")
        assert (refused.returncode, "tls.server_cert" in refused.stderr) == (4, True)
