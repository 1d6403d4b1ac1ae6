"""PgBouncer serves clients at every step of enabling TLS."""

import signal

import psycopg
import pytest

from tests.harness.cluster import APPLICATION, Cluster
from tests.harness.places import free_ports
from tests.nodes.test_enable_tls import restart
from tests.postgres.instance.bouncer import Bouncer, printed

LIMIT_S = 30


def test_pgbouncer_follows_both_rounds():
    (port,) = free_ports(1)
    with Cluster() as cluster:
        sections = {node.name: node.config["tls"] for node in cluster}
        for node in cluster:
            node.config["tls"] = "off"
        host = cluster["n2"]
        host.config["pgbouncer"] = {"port": port}
        cluster.start()
        cluster.bootstrap()
        cluster.wait_until(lambda: host.writable() is False, LIMIT_S, "n2 is a standby")
        bouncer = Bouncer(host.directory / "pgbouncer", port, printed(host))

        def serves(sslmode):
            login = {"user": APPLICATION, "dbname": APPLICATION, "password": host.password(), "connect_timeout": 5}
            with psycopg.connect(host=host.place.host, port=port, sslmode=sslmode, **login) as connection:
                return connection.execute("SELECT txid_current()").fetchone()

        def regenerate():
            bouncer.file.write_text(printed(host))
            bouncer.send(signal.SIGHUP)
            cluster.wait_until(lambda: serves("require"), LIMIT_S, "PgBouncer serves clients with TLS")

        try:
            cluster.wait_whole()
            for more in ({"required": False}, {}):
                for node in (host, cluster["n1"], cluster["n3"]):
                    restart(cluster, node, sections[node.name] | more)
                    if more and node is host:  # the primary has no TLS yet
                        regenerate()
                    assert serves("disable")
            regenerate()
            with pytest.raises(psycopg.OperationalError, match="SSL required"):
                serves("disable")
        finally:
            bouncer.stop()
