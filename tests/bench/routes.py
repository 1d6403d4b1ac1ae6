"""How long after the promotion the clients of each route write again, when the primary's host has vanished."""

import os
import sys
import time
from collections import defaultdict
from contextlib import ExitStack

from tests.bench.against.phases import phases
from tests.bench.events import BACK_LIMIT_S
from tests.bench.result import Result
from tests.harness.ledger import Ledger
from tests.harness.network import Network
from tests.harness.routes import connection_strings, routed_cluster

_PROMOTED = (("promoted", "decision.changed", {"rule": "record_promotion"}),)


def routes(runs):
    if os.geteuid() != 0:
        sys.stderr.write("routes: skipped, because network namespaces need root\n")
        return
    network, times = Network(name="routes"), defaultdict(list)
    with routed_cluster(network) as cluster:
        for _ in range(runs):
            for route, seconds in _vanish(cluster, network).items():
                times[route].append(seconds)
    yield Result("routes-promotion", "the primary's host vanishes: promotion after", "s", tuple(times.pop("")))
    for route, each in times.items():
        name = f"routes-{route.lower().replace(' ', '-')}"
        yield Result(name, f"  from the promotion to the first commit by {route}", "s", tuple(each), limit=1.0)


def _vanish(cluster, network):
    old = cluster.wait_whole()
    cluster.wait_until(lambda: cluster.raft_leader() not in {None, old}, 120, "the Raft leader is a standby")
    others = [node for node in cluster if node is not old]
    with ExitStack() as stack:
        ledgers = {
            route: stack.enter_context(Ledger(cluster, enter=network.enter(), dsns=[dsn]))
            for route, dsn in connection_strings(cluster, network).items()
        }
        network.unplug(old.name)
        began_s = time.monotonic()
        for ledger in ledgers.values():
            ledger.wait_for_writes(BACK_LIMIT_S, others)
        promoted_s = phases(others, _PROMOTED, began_s, time.monotonic())["promoted"]
        network.plug(old.name)
        primary = cluster.wait_whole()
        audits = {route: ledger.audit(primary) for route, ledger in ledgers.items()}
    times = {"": promoted_s}
    for route, audit in audits.items():
        audit.expect_no_loss()
        times[route] = next(row for row in audit.acknowledged if row.node != old.name).acked_s - began_s - promoted_s
    return times
