"""A cluster on separate hosts that clients reach by every route, with the configurations that the appliance prints."""

import subprocess
from contextlib import ExitStack, contextmanager

import psycopg
from psycopg.conninfo import make_conninfo

from tests.harness.arp import VIP
from tests.harness.cluster import Cluster
from tests.harness.network import CLIENT
from tests.postgres.instance.bouncer import Bouncer, printed

POOLER_PORT = 6432
PROXY_PORT = 5000


@contextmanager
def routed_cluster(network):
    config = {"vip": {"primary": VIP}, "pgbouncer": {"port": POOLER_PORT}}
    with Cluster(network=network, config=config) as cluster, ExitStack() as stack:
        for node in cluster:
            node.config["postgresql"] = {"advertise": node.config["postgresql"]["listen"]}
        cluster.start()
        cluster.bootstrap()
        for node in cluster:
            text = printed(node)
            enter = network.enter(node.name)
            stack.callback(Bouncer(node.directory / "pgbouncer", POOLER_PORT, text, enter).stop)
        cluster.wait_whole()
        file = cluster.directory / "haproxy.cfg"
        file.write_text(cluster["n1"].command("config", "haproxy").stdout)
        argv = ["haproxy", "-q", "-db", "-f", str(file)]
        stack.callback(stack.enter_context(network.at(CLIENT, lambda: subprocess.Popen(argv))).terminate)
        yield cluster


@contextmanager
def cluster_with_vip(network, **options):
    """Its certificates name only the member's own address and the virtual IP."""
    with Cluster(network=network, config={"vip": {"primary": VIP}}, **options) as cluster:
        for node in cluster:
            node.config["postgresql"] = {"advertise": node.config["postgresql"]["listen"]}
            tls = cluster.certificates.member(node.name, hosts=(node.place.host, VIP))
            node.config["tls"] = {"ca": str(tls.ca), "cert": str(tls.cert), "key": str(tls.key)}
        yield cluster.up()


def vanish(network, node):
    """Lose a host without closing its connections."""
    network.unplug(node.name)
    node.lose_host()


def connection_strings(cluster, network):
    """Return a string for each route, once all of them work. The PgBouncer is on a standby's host."""
    dsn = cluster.dsn(cluster.data())
    places = {
        "virtual IP": (VIP, 5432),
        "PgBouncer": (cluster.standbys()[-1].place.host, POOLER_PORT),
        "HAProxy": (network.address(CLIENT), PROXY_PORT),
    }
    found = {route: make_conninfo(dsn, host=host, port=port) for route, (host, port) in places.items()}
    for route, each in found.items():
        cluster.wait_until(lambda each=each: network.at(CLIENT, lambda: _connects(each)), 30, f"{route} works")
    return {"connection string": dsn, **found}


def _connects(dsn):
    try:
        psycopg.connect(dsn).close()
    except psycopg.OperationalError:
        return False
    return True
