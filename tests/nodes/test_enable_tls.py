"""Enable and disable TLS on a running cluster with the manual's procedure, while clients write."""

import signal

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.ledger import Ledger

_ENCRYPTED_STANDBYS = "SELECT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)"


def restart(cluster, node, tls):
    """Restart the node process as systemd does, and wait until every member has a healthy view of the cluster."""
    node.config["tls"] = tls
    node.end(signal.SIGTERM)
    node.start()
    cluster.wait_whole()
    for each in cluster:
        assert each.command("status").returncode == 0


def test_tls_is_disabled_member_by_member_without_a_failover():
    with Cluster() as cluster:
        primary = cluster.up().wait_whole()
        first, last = cluster.standbys()
        with Ledger(cluster) as ledger:
            for optional in (True, False):
                for node in (first, primary, last):
                    restart(cluster, node, node.config["tls"] | {"required": False} if optional else None)
                    ledger.wait_for_writes(10, more=50)
            audit = ledger.audit(primary)

        audit.expect_uninterrupted()
        assert primary.order("SHOW ssl") == [("off",)]


def test_tls_is_enabled_member_by_member_without_a_failover():
    with Cluster() as cluster:
        sections = {node.name: node.config.pop("tls") for node in cluster}
        primary = cluster.up().wait_whole()
        postmasters = [node.postmaster for node in cluster]
        assert primary.order(_ENCRYPTED_STANDBYS) == [(False,), (False,)]
        first, last = cluster.standbys()

        with Ledger(cluster) as ledger:
            for more in ({"required": False}, {}):
                # With the primary in the middle, each round has a standby on either side of it.
                for node in (first, primary, last):
                    restart(cluster, node, sections[node.name] | more)
                    ledger.wait_for_writes(10, more=50)
                if more:
                    psycopg.connect(cluster.dsn([primary]), sslmode="disable").close()
            assert cluster.wait_whole() is primary
            audit = ledger.audit(primary)

        audit.expect_uninterrupted()
        assert [node.postmaster for node in cluster] == postmasters
        assert primary.order(_ENCRYPTED_STANDBYS) == [(True,), (True,)]
        with pytest.raises(psycopg.OperationalError, match="no encryption"):
            psycopg.connect(cluster.dsn([primary]), sslmode="disable")
