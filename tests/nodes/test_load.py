"""API, control loop and replica share a process: what the API has to do holds up neither of the others."""

import threading
import time

import psutil
import pytest

from tests.bench.page import PAGES, serving
from tests.harness.cluster import TTL_S, Cluster
from tests.harness.load import Load

SECONDS = 8.0
RATE = 500
LATE_LIMIT_S = 0.1
LEASE_LEFT_S = TTL_S / 2
"""It is renewed each half second: a loop that misses that by seconds is in danger."""


class Watch:
    """Looks twenty times a second how long a thread that has nothing else to do waits for a CPU, as a context.

    What the machine keeps from an idle process, it keeps from a node as well, and the API is not to blame.
    """

    def __init__(self):
        self.longest_s = 0.0
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._look, daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._ended.set()
        self._thread.join()

    def _look(self):
        due_s = time.monotonic() + 0.05
        while not self._ended.wait(max(0.0, due_s - time.monotonic())):
            now_s = time.monotonic()
            self.longest_s = max(self.longest_s, now_s - due_s)
            due_s = now_s + 0.05


@pytest.fixture
def cluster():
    """Without the limit for one address, which would spare the node most of this load."""
    with Cluster() as cluster:
        for node in cluster:
            node.config["http"]["rate_limit"] = 0
        yield cluster.up()


def cpu_s(node):
    times = psutil.Process(node.pid).cpu_times()
    return times.user + times.system


def test_the_largest_load_on_the_api_holds_up_neither_raft_nor_the_lease(cluster, speed):
    primary = cluster.primary()
    cluster.lead(primary)
    before, least_s, used_s = primary.metrics(), TTL_S, cpu_s(primary)
    assert (before["appliance_raft_is_leader"], before["appliance_primary"]) == (1, 1)
    with Watch() as watch, Load(primary, seconds=SECONDS, rate=RATE) as load:
        until_s = time.monotonic() + SECONDS
        while time.monotonic() < until_s:
            least_s = min(least_s, primary.view()["lease"]["left_s"] or 0.0)
            time.sleep(0.1)
        served = load.served()
    after, used_s = primary.metrics(), cpu_s(primary) - used_s
    print(
        f"{served.reads_a_second:.0f} documents a second, the slowest answer after {1000 * served.slowest_s:.0f} ms;"
        f" latest tick {1000 * after['appliance_raft_tick_late_seconds']:.0f} ms, least of the lease {least_s:.1f} s;"
        f" {used_s / SECONDS:.2f} of a core; an idle thread waited {1000 * watch.longest_s:.0f} ms"
    )
    # nothing was lost on the way, and it was that much
    assert set(served.statuses) == {"GET 200", "POST 409", "POST 422"}, served
    speed("time for a thousand reads", 1000 / served.reads_a_second, 1000 / (0.8 * RATE))
    for name in ("appliance_raft_term", "appliance_raft_is_leader", "appliance_primary", "appliance_epoch"):
        assert after[name] == before[name], name
    assert least_s > LEASE_LEFT_S, (least_s, watch.longest_s)
    late = after["appliance_raft_ticks_late_total"] - before["appliance_raft_ticks_late_total"]
    longest_s = after["appliance_raft_tick_late_seconds"] if late else 0.0
    speed("latest Raft tick", longest_s, LATE_LIMIT_S + watch.longest_s)


def test_fifty_open_pages_cost_a_tenth_of_a_core_and_no_tick(cluster, speed):
    node = cluster.primary()
    serving(node, 1, 1)  # whatever is loaded at the first request
    idle, before = serving(node, 0, 3), node.metrics()
    more = serving(node, PAGES, 8) - idle
    after = node.metrics()
    for name in ("appliance_raft_term", "appliance_primary", "appliance_epoch"):
        assert after[name] == before[name], name
    speed(f"{PAGES} open pages", more, 10, "% of a core")
    late = "appliance_raft_ticks_late_total"
    speed("late Raft ticks", after[late] - before[late], 1, "ticks")
