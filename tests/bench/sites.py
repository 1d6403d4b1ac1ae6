"""How long writes stop with two linked sites and an arbiter, with 80 ms between them."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from tests.bench.load import load
from tests.bench.result import Result, alternate, ratio
from tests.harness.ledger import Ledger
from tests.harness.operating import do
from tests.harness.sites import AFTER_S, first, linked, two_sites


def sites(runs):
    with two_sites() as pair:
        pair.start()
        alone = [_local_failover(pair) for _ in range(runs)]
        pair.link()
        pair.automate()
        up, gone = alternate([partial(_local_failover, pair), partial(_peer_gone, pair)], runs)
        yield ratio(
            "site-local", "a local failover with the other site at 80 ms, to one without a link", up, alone, 1.1
        )
        yield ratio("site-local-gone", "a local failover with the other site unreachable, likewise", gone, alone, 1.1)
        pair.settled()
        stops = tuple(_switchover(pair) for _ in range(runs))
        yield Result("site-switchover", "site switchover: writes stop for", "s", stops, "", 2.0)
        stops = tuple(_site_lost(pair) - AFTER_S for _ in range(runs))
        yield Result("site-lost", "the primary site lost: writes stop for `after` plus", "s", stops, "", 5.0)


def _local_failover(pair):
    """The primary does not lead Raft, as in normal operation."""
    east = pair.east
    old = east.primary()
    east.lead(east.standbys()[0])
    with Ledger(east, enter=pair.network.enter()) as ledger:
        lost_s = time.monotonic()
        old.lose_host()
        stop_s = ledger.wait_for_writes(30, [node for node in east if node is not old]).acked_s - lost_s
    is_linked = east.primary().view()["site"] is not None
    old.start()
    pair.network.heal()
    if is_linked:
        pair.settled()
    east.wait_whole()
    return stop_s


def _peer_gone(pair):
    pair.cut("east", "west")
    return _local_failover(pair)


def _switchover(pair):
    """One client follows it with the hosts of both sites, as `dsn --all-sites` lists them."""
    old, new = pair.roles()
    with Ledger(pair, enter=pair.network.enter(), sides=[[*old, *new]]) as ledger:
        do(first(new), "site", "switchover", "--to", new.name)
        ledger.wait_for_writes(30, new.data())
        audit = ledger.audit(new.primary())
    audit.expect_no_loss()
    pair.settled()
    return audit.longest_gap_s()


def _site_lost(pair):
    old, new = pair.roles()
    with pair.ledger() as ledger:
        lost_s = time.monotonic()
        pair.power_off(old)
        stop_s = ledger.wait_for_writes(AFTER_S + 60, new.data()).acked_s - lost_s
    pair.power_on(old)
    pair.drop_lost()
    return stop_s


def sites_load(minutes):
    """Fail if full pgbench load moves the primary, the Raft leader or the primary site."""
    with linked(automatic=True) as pair, ThreadPoolExecutor(1, initializer=pair.network.enter()) as client:
        pair.east.lead(pair.east.standbys()[0])
        result = client.submit(load, pair.east, minutes).result()
        assert {node.view()["site"]["term"] for node in pair} == {1}
        return replace(result, name="sites-load")
