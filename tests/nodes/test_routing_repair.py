"""A real node corrects the PgBouncer of its host. tests/postgres/instance/test_pooler.py has more cases."""

import signal

import psycopg
import pytest

from tests.harness.cluster import APPLICATION, Cluster
from tests.harness.places import free_ports
from tests.postgres.instance.bouncer import Bouncer, printed

LIMIT_S = 30


def refusal(node):
    """Why a client that asks for a writable session is not served; empty if it is."""
    login = {"user": APPLICATION, "dbname": APPLICATION, "password": node.password(), "connect_timeout": 2}
    place = {"host": node.place.host, "port": node.config["pgbouncer"]["port"]}
    try:
        with psycopg.connect(**place, **login, target_session_attrs="read-write") as connection:
            connection.execute("SELECT txid_current()")
    except psycopg.Error as error:
        return str(error)
    return ""


@pytest.fixture
def pooled():
    (port,) = free_ports(1)
    with Cluster(1, config={"pgbouncer": {"port": port}}) as cluster:
        node = cluster.up().primary()
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        try:
            cluster.wait_until(lambda: not refusal(node), LIMIT_S, "PgBouncer serves clients")
            yield cluster, node, bouncer
        finally:
            bouncer.stop()


def test_a_cached_read_only_state_ends_when_the_primary_accepts_writes_again(pooled):
    cluster, node, bouncer = pooled
    node.order(f"ALTER DATABASE {APPLICATION} SET default_transaction_read_only = on")
    bouncer.send(signal.SIGKILL)
    cluster.wait_until(lambda: "session is read-only" in refusal(node), LIMIT_S, "PgBouncer has cached it")
    node.order(f"ALTER DATABASE {APPLICATION} RESET ALL")
    cluster.wait_until(lambda: not refusal(node), LIMIT_S, "PgBouncer serves clients again")


def test_a_pgbouncer_that_restarted_with_another_target_is_corrected(pooled):
    cluster, node, bouncer = pooled
    node.tell(signal.SIGSTOP)  # or it could restore the file before PgBouncer reads it
    try:
        (bouncer.directory / "databases.ini").write_text(f"[databases]\n* = host=127.0.0.1 port={free_ports(1)[0]}\n")
        starts = bouncer.log().count("process up")
        bouncer.send(signal.SIGKILL)
        cluster.wait_until(lambda: bouncer.log().count("process up") > starts, LIMIT_S, "PgBouncer has restarted")
    finally:
        node.tell(signal.SIGCONT)
    cluster.wait_until(lambda: not refusal(node), LIMIT_S, "PgBouncer serves clients again")


def test_a_client_that_connects_before_the_promotion_does_not_leave_pgbouncer_read_only():
    """PgBouncer still points at the lost primary when that returns as a standby, and caches `in_hot_standby`."""
    (port,) = free_ports(1)
    with Cluster(config={"tls": "off"}) as cluster:  # with TLS, every reload closes the server connections
        primary, host = cluster["n1"], cluster["n3"]
        primary.config["postgresql"]["pre_promote"] = "/bin/sleep 3"
        cluster["n2"].config["tags"] = host.config["tags"] = {"nofailover": True}
        host.config["pgbouncer"] = {"port": port}
        cluster.start()
        cluster.bootstrap()
        cluster.wait_until(lambda: [node.writable() for node in cluster] == [True, False, False], LIMIT_S, "all are up")
        bouncer = Bouncer(host.directory / "pgbouncer", port, printed(host))
        try:
            cluster.wait_until(lambda: not refusal(host), LIMIT_S, "PgBouncer serves clients")
            primary.lose_host()
            bouncer.send(signal.SIGKILL)  # its restart empties the cache
            cluster.wait_until(lambda: host.view()["primary"] is None, LIMIT_S, "an election is open")
            primary.start()
            cluster.wait_until(lambda: "read-only" in refusal(host), LIMIT_S, "a client reaches the standby")
            cluster.wait_until(primary.writable, LIMIT_S, "it is promoted")
            cluster.wait_until(lambda: not refusal(host), LIMIT_S, "PgBouncer serves clients again")
        finally:
            bouncer.stop()
