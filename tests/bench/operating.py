"""What an operator waits for, and what a large cluster costs its control loops and its log."""

import time
from collections.abc import Iterator

from tests.bench.result import Result
from tests.harness.cluster import Cluster
from tests.harness.newcomer import newcomer
from tests.harness.node import Node

MEMBERS, VOTERS, SLOTS = 25, 5, 200
WINDOW_S = 10.0


def commands(cluster: Cluster, runs: int) -> Iterator[Result]:
    node = cluster.primary()
    for word in ("--help", "status"):
        yield Result(f"cli-{word.strip('-')}", f"appliance {word}", "ms", tuple(_ms(node, word) for _ in range(runs)))


def _ms(node: Node, word: str) -> float:
    began_s = time.perf_counter()
    node.command(word).check_returncode()
    return 1000 * (time.perf_counter() - began_s)


def configuration(cluster: Cluster, runs: int) -> Iterator[Result]:
    """From the request, so with every member's trial of it."""
    first, *later = (_changed_s(cluster, f"{5 + run}MB") for run in range(runs + 1))
    yield Result("config-first", "the first change of a parameter, until every PostgreSQL shows it", "s", (first,))
    yield Result("config", "each later one", "s", tuple(later))


def _changed_s(cluster: Cluster, value: str) -> float:
    node = cluster.standbys()[0]
    time.sleep(1.0)
    began_s = time.perf_counter()
    answer = node.configure({"postgresql": {"parameters": {"work_mem": value}}})
    assert answer.status == 200, answer.body
    cluster.wait_until(lambda: all(n.order("SHOW work_mem") == [(value,)] for n in cluster), 10, "all show it")
    return time.perf_counter() - began_s


def scale(runs: int) -> Iterator[Result]:
    """All of them real, and on this one machine: a round's time is mostly that of waiting for a core.

    With timings as patient as Patroni's: at the defaults two cores carry about 15 members.
    """
    parameters = {"max_replication_slots": 2 * MEMBERS + SLOTS, "max_wal_senders": 64, "shared_buffers": "16MB"}
    settings = {
        "ttl": "30s",
        "failure_timeout": "10s",
        "slots": {f"feed_{number}": {"type": "physical"} for number in range(SLOTS)},
        "postgresql": {"parameters": parameters},
    }
    with Cluster(VOTERS, settings=settings) as cluster:
        for node in cluster:
            node.config["raft"]["election_timeout"] = ["2s", "4s"]
        cluster.up()
        cluster.entrust(cluster["n1"])
        for number in range(VOTERS + 1, MEMBERS + 1):
            _add_learner(cluster, f"n{number}")
        count = "SELECT count(*)::int FROM pg_replication_slots"
        cluster.wait_until(lambda: all(n.order(count) == [(SLOTS + MEMBERS - 1,)] for n in cluster), 120, "all slots")
        time.sleep(WINDOW_S)
        loops, entries = zip(*(_window(cluster) for _ in range(runs)), strict=True)
        notes = f"epoch {cluster.primary().view()['epoch']}"
    words = f"{MEMBERS} members, {SLOTS} slots"
    yield Result("scale-loop", f"{words}: mean round of the slowest control loop", "ms", loops, notes)
    yield Result("scale-log", f"{words}: the log grows in {WINDOW_S:g} s by", "entries", entries)


def _add_learner(cluster: Cluster, name: str) -> None:
    invited = cluster["n1"].command("members", "add", name, "--role", "learner")
    assert invited.returncode == 0, invited
    node = cluster.nodes[name] = newcomer(cluster, name, role="learner")
    joined = node.command("join", "--token", invited.stdout.split()[3])
    assert joined.returncode == 0, joined.stderr
    node.start()
    cluster.wait_until(lambda: node.health("/replica") == 200, 120, f"{name} has its copy")


def _window(cluster: Cluster) -> tuple[float, float]:
    before = [node.metrics() for node in cluster]
    time.sleep(WINDOW_S)
    after = [node.metrics() for node in cluster]
    grown = [{name: new[name] - old[name] for name in old.keys() & new} for old, new in zip(before, after, strict=True)]
    slowest_s = max(g["appliance_loop_seconds_sum"] / g["appliance_loop_seconds_count"] for g in grown)
    return 1000 * slowest_s, grown[0]["appliance_raft_last_index"]
