"""What an application sees on each route: eight busy and four idle psycopg connections, in the same events."""

import os
import signal
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise

import psycopg

from tests.bench.against.pooler import Pooler
from tests.bench.against.systems import Patroni
from tests.bench.result import Result
from tests.harness.network import Network
from tests.harness.operating import do
from tests.harness.processes import send
from tests.harness.router import TABLE, WRITE, Clients, Router, copy_behind_a_lock, current_pgbouncer
from tests.harness.routes import connection_strings, routed_cluster

_PAUSE_S = 0.1
_CHECKS = "inter 500ms fastinter 200ms fall 2 rise 1"
"""Patroni gets the health checks of `appliance config haproxy`."""


def routes(runs):
    if os.geteuid() != 0:
        sys.stderr.write("routes: skipped, because network namespaces need root\n")
        return
    for system in (_appliance, _patroni):
        system(figures := defaultdict(list), runs)
        for (what, unit, route), values in sorted(figures.items()):
            limit = 0.3 if (route, "beyond" in what) == ("router", True) else None
            name = "-".join(f"routes {what} {route}".lower().replace(":", "").split())
            yield Result(name, f"{what}, {route}", unit, tuple(values), limit=limit)


def _appliance(figures, runs):
    network = Network(name="routes")
    with routed_cluster(network) as cluster, Router(cluster, network=network, pgbouncer=current_pgbouncer()) as router:

        def dsns():
            """List the primary first, as `appliance dsn` does. It has no string for HAProxy."""
            found, hosts = connection_strings(cluster, network), cluster.dsn([cluster.primary(), *cluster.standbys()])
            found["HAProxy"] += " tcp_user_timeout=0"
            found |= {"connection string": hosts, "PgBouncer": f"{hosts} port=6432"}
            return {**found, "router": router.dsn(), "session port": router.dsn("sessions")}

        _statements(figures, dsns(), network.enter())
        for _ in range(runs):
            cluster.wait_whole()
            with _measured(figures, "switchover", cluster, dsns(), network.enter()):
                do(cluster.primary(), "switchover")
            old = cluster.wait_whole()
            cluster.lead(cluster.standbys()[0])
            with _measured(figures, "power cut", cluster, dsns(), network.enter()):
                network.unplug(old.name)
            network.plug(old.name)
        cluster.wait_whole()
        with _measured(figures, "reboots", cluster, dsns(), network.enter()):
            for node in cluster:
                node.end(signal.SIGINT)
                node.start()
                cluster.wait_whole()


def _patroni(figures, runs):
    """It runs on loopback, so frozen processes stand for the power cut. Each run has a new cluster."""
    for run in range(runs):
        with Patroni() as system:
            system.form()
            system.settle().sql(TABLE)
            system.start_proxy(_CHECKS)
            time.sleep(4)  # HAProxy counts every server as up until its first checks
            pooler = Pooler(system)
            dsns = {
                "Patroni with HAProxy": f"{system.dsn(())} tcp_user_timeout=0",
                "Patroni with PgBouncer": pooler.dsn(),
            }
            with _measured(figures, "switchover", system, dsns):
                _switch(system, pooler)
            system.settle()
            if run == 0:
                _statements(figures, dsns, lambda: None)
                with _measured(figures, "reboots", system, dsns):
                    _restart_each(system, pooler)
            with _measured(figures, "power cut", system, dsns):
                for pid in system.primary().everything():
                    send(pid, signal.SIGSTOP)


def _switch(system, pooler):
    old = system.primary()
    pooler.switch(old, next(node for node in system if node is not old))


def _restart_each(system, pooler):
    for node in system:
        if node is system.primary():
            _switch(system, pooler)
            system.settle()
        system.patroni[node.name].terminate()
        system.patroni[node.name].wait(60)
        system.start_patroni(node)
        system.settle()


def _statements(figures, dsns, enter):
    with ThreadPoolExecutor(len(dsns), initializer=enter) as pool:
        first = next(iter(dsns.values()))
        with pool.submit(psycopg.connect, first).result() as connection:
            connection.execute("CREATE TABLE loaded (id uuid UNIQUE, filler text)")
        for what, works in (("COPY behind a lock", copy_behind_a_lock), ("prepared statements", _prepares)):
            for route, result in zip(dsns, pool.map(works, dsns.values()), strict=True):
                figures[what, "errors", route].append(int(not result))


def _prepares(dsn):
    with suppress(psycopg.Error), psycopg.connect(dsn) as first, psycopg.connect(dsn) as second:
        for connection in (first, second) * 8:
            connection.execute("SELECT 1")
            connection.commit()
        return True
    return False


@contextmanager
def _measured(figures, event, system, dsns, enter=lambda: None):
    with ExitStack() as stack:
        commits = stack.enter_context(_local_commits(system))
        options = {"busy": 8, "idle": 4, "pause_s": _PAUSE_S}
        routed = {route: stack.enter_context(Clients(dsn, WRITE, enter, **options)) for route, dsn in dsns.items()}
        yield
        for clients in routed.values():
            clients.await_progress()
    for route, clients in routed.items():
        wait_s = max(map(longest_gap_s, clients.times)) - _PAUSE_S
        figures[f"{event}: failed transactions", "errors", route].append(len(clients.errors) - len(clients.refused))
        figures[f"{event}: failed connection attempts", "errors", route].append(len(clients.refused))
        if event != "reboots":
            figures[f"{event}: longest wait", "s", route].append(wait_s)
            figures[f"{event}: wait beyond the write stop", "s", route].append(wait_s - longest_gap_s(commits))
            figures[f"{event}: idle connections broken", "of 4", route].append(len(clients.broken))


def longest_gap_s(times):
    return max(later - earlier for earlier, later in pairwise(sorted(times)))


@contextmanager
def _local_commits(system):
    """Yield the times of commits through each member's Unix socket, which show the cluster's own write stop."""
    times, over = [], threading.Event()

    def write(node):
        while not over.wait(0.05):
            with suppress(psycopg.Error), closing(node.superuser("app")) as connection:
                while not over.wait(0.02):
                    if not connection.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
                        connection.execute(WRITE)
                        times.append(time.monotonic())

    for node in system:
        threading.Thread(target=write, args=(node,), daemon=True).start()
    try:
        yield times
    finally:
        over.set()
