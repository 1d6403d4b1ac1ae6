"""Random faults on two sites and an arbiter: `./dev chaos --sites`.

Each site has a writer that no cut separates from it. Writes must never overlap. Only a round that ends with a takeover
may lose rows, and only those of the site that was replaced.
"""

import signal
import time
from collections import Counter
from dataclasses import dataclass, field
from random import Random

from tests.harness.sites import AFTER_S, HOSTS, first, linked

_DURATIONS_S = (1.0, 4.0, AFTER_S / 2, AFTER_S - 1, AFTER_S + 1, AFTER_S + 8, AFTER_S + 8)
"""Around the ends of a site lease and of the silence."""


def cut_link(sites, rng):
    sites.cut(*(ends := rng.sample(sorted(HOSTS), 2)))
    print(f"  cut: {ends}; {sites.roles()[0].name} is the primary site")


def cut_one_way(sites, rng):
    deaf, other = rng.sample(sorted(HOSTS), 2)
    for host in HOSTS[deaf]:
        for sender in HOSTS[other]:
            sites.network.deafen(host, sender)


def isolate_primary_site(sites, _):
    owner, other = sites.roles()
    for place in (other.name, "third"):
        sites.cut(owner.name, place)


def isolate_host(sites, rng):
    name = rng.choice([node.name for node in sites])
    sites.network.part(name, [host for hosts in HOSTS.values() for host in hosts if host != name])


def power_off_site(sites, rng):
    owner, other = sites.roles()
    sites.power_off(site := rng.choice([owner, owner, other]))
    print(f"  powered off: the {'primary' if site is owner else 'standby'} site")


def lose_host(sites, rng):
    rng.choice(list(sites)).lose_host()


def lose_primary(sites, _):
    sites[first(sites.roles()[0]).view()["primary"]].lose_host()


def kill_node_process(sites, rng):
    rng.choice([node for node in sites if node.running]).end(signal.SIGKILL)


def kill_arbiter(sites, rng):
    sites.arbiter.kill()
    if rng.random() < 0.5:
        sites.arbiter.start()


def empty_arbiter(sites, _):
    sites.arbiter.kill()
    (sites.arbiter.state_dir / "state.json").unlink(missing_ok=True)
    sites.arbiter.start()


def switch_over(sites, rng):
    first(rng.choice([sites.east, sites.west])).post("site/switchover", {"to": sites.roles()[1].name})


FIRST = (switch_over, switch_over, lose_primary, isolate_primary_site, isolate_primary_site, cut_link, empty_arbiter)
SECOND = (
    cut_link,
    cut_one_way,
    isolate_host,
    lose_host,
    kill_node_process,
    kill_arbiter,
    power_off_site,
    power_off_site,
)


@dataclass
class Tally:
    rounds: int = 0
    faults: Counter = field(default_factory=Counter)
    terms: Counter = field(default_factory=Counter)
    acknowledged: int = 0
    lost_in_takeovers: int = 0


def run(seed, seconds, tally, first_round=0):
    """Raises AssertionError when a promise is broken."""
    with linked(automatic=True) as sites:
        until_s = time.monotonic() + seconds
        while time.monotonic() < until_s:
            _round(sites, Random(f"{seed}/{first_round + tally.rounds}"), tally)


def _round(sites, rng, tally):
    known = {site.name: first(site).get("events")["events"][-1]["number"] for site in (sites.east, sites.west)}
    faults = rng.choice([[rng.choice(FIRST + SECOND)], [rng.choice(FIRST), rng.choice(SECOND)]])
    with sites.ledger() as ledger:
        sites.wait_until(
            lambda: all(node.sql("SELECT 1 FROM ledger LIMIT 1") for node in sites), 30, "all have the table"
        )
        for fault in faults:
            fault(sites, rng)
            time.sleep(rng.uniform(0, 1.5))
        time.sleep(duration_s := rng.choice(_DURATIONS_S))
        sites.network.heal()
        sites.power_on(sites)
        if not sites.arbiter.running:
            sites.arbiter.start()
        primary = sites.drop_lost()
        ledger.wait_for_writes(30, [primary])
        audit = ledger.audit(primary)
    events = [e for e in primary.get("events")["events"] if e["number"] > known[primary.config["cluster"]]]
    causes = [event["text"].rpartition("(")[2].rstrip(")") for event in events if event["kind"] == "site.changed"]
    names = [fault.__name__ for fault in faults]
    print(
        f"round {tally.rounds}: {names} for {duration_s:g} s, terms {causes}, {len(audit.lost)} rows lost", flush=True
    )
    audit.expect_one_at_a_time()
    excused = [row for row in audit.lost if "failover" in causes and row.node not in sites.roles()[0].nodes]
    assert len(excused) == len(audit.lost), f"acknowledged rows are lost without a takeover: {audit.lost[:3]}"
    tally.rounds += 1
    tally.faults.update(names)
    tally.terms.update(causes)
    tally.acknowledged += len(audit.acknowledged)
    tally.lost_in_takeovers += len(excused)
