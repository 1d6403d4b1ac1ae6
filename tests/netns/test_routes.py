"""PgBouncer and HAProxy end the sessions with a lost primary because there is a new one, not after a timeout."""

import signal
import socket
import time

import psycopg
from psycopg.conninfo import conninfo_to_dict

from tests.harness.ledger import Ledger
from tests.harness.network import CLIENT, Network
from tests.harness.processes import send
from tests.harness.routes import connection_strings, routed_cluster


def test_sessions_survive_a_restart_of_the_node_and_end_with_a_failover():
    network = Network(name="routes")
    with routed_cluster(network) as cluster:
        old, dsns = cluster.primary(), connection_strings(cluster, network)
        others = [node for node in cluster if node is not old]
        sessions = [network.at(CLIENT, lambda r=route: psycopg.connect(dsns[r])) for route in ("PgBouncer", "HAProxy")]
        for session in sessions:
            session.execute("SELECT txid_current()")
        old.end(signal.SIGTERM)
        old.start()
        cluster.wait_whole()
        connection_strings(cluster, network)
        for session in sessions:
            session.execute("SELECT txid_current()")

        with Ledger(cluster, enter=network.enter(), dsns=[dsns["PgBouncer"], dsns["HAProxy"]]) as ledger:
            # The host's kernel still answers, so no TCP timeout can end a session.
            for pid in old.everything():
                send(pid, signal.SIGSTOP)
            ledger.wait_for_writes(30, others)
            for session in sessions:
                cluster.wait_until(lambda session=session: _is_closed(session), 15, "the old session ends")
            old.lose_host()
            ledger.audit(cluster.primary()).expect_no_loss()


def test_haproxy_holds_a_new_connection_while_there_is_no_primary():
    network = Network(name="routes")
    with routed_cluster(network) as cluster:
        dsn = connection_strings(cluster, network)["HAProxy"]
        for node in cluster:
            node.lose_host()
        cluster.wait_until(lambda: network.at(CLIENT, lambda: _is_held(dsn)), 30, "a connection stays open unanswered")


def _is_held(dsn):
    """A connection that a backend still retries is held too, so first let the health checks fail."""
    time.sleep(2)
    place = conninfo_to_dict(dsn)
    with socket.create_connection((place["host"], int(place["port"])), timeout=0.5) as connection:
        try:
            connection.recv(1)
        except TimeoutError:
            return True
    return False


def _is_closed(session):
    try:
        session.pgconn.consume_input()
    except psycopg.OperationalError:
        return True
    return False
