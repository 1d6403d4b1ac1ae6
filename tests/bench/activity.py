"""What the activity feature costs: while idle, and with 1,000 connections of which 500 wait for one row."""

import resource
import time
from functools import partial

import psutil

from tests.bench.result import Result
from tests.bench.usage import cpu_s, pss_mib
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.incidents import ORDERS, Sessions
from tests.harness.installation import THIS, Installation

WINDOW_S = 90.0
SETTLE_S = 30.0
CONNECTIONS = 1000
NEVER_ACTIVE = """
import runpy
from appliance.features.activity.feature import FEATURE
object.__setattr__(FEATURE, "active", lambda *_: False)
runpy.run_module("appliance.cli.main", run_name="__main__")
"""


class WithoutActivity(Installation):
    """`activity.enabled: false` would still record findings."""

    @property
    def command(self):
        return [str(self.python), "-c", NEVER_ACTIVE]


def activity(runs):
    """Two single nodes run side by side, one without the feature. The figures are their differences."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    settings = {"postgresql": {"parameters": {"max_connections": CONNECTIONS + 200, "autovacuum": "off"}}}
    with Cluster(1, settings=settings) as sampled, Cluster(1, settings=settings) as plain:
        plain["n1"].installation = WithoutActivity(sources=THIS.sources)
        nodes = node, control = sampled.up().primary(), plain.up().primary()
        time.sleep(SETTLE_S)
        yield Result("activity-idle-cpu", "idle: added CPU", "CPU s/min", (60 * _added_share(*nodes),), limit=0.1)
        yield Result(
            "activity-idle-memory", "idle: added memory", "MiB PSS", (pss_mib(node) - pss_mib(control),), limit=3
        )
        with Sessions(partial(_connect, node)) as sessions, Sessions(partial(_connect, control)) as others:
            for each in (sessions, others):
                _crowd(each)
            await_finding(sampled, node, "locks.queue")
            percent = 100 * _added_share(*nodes)
            yield Result("activity-busy-cpu", "500 waiters: added CPU", "% of a core", (percent,), limit=2)
            seconds = tuple(_command_s(node) for _ in range(runs))
            yield Result("activity-command", "500 waiters: `appliance activity`", "s", seconds, limit=1)
            line_bytes = max(
                len(line) for file in node.directory.glob("activity/*") for line in file.read_bytes().split(b"\n")
            )
            day_mib = 2 * 8640 * line_bytes / 2**20
            yield Result("activity-day", "500 waiters: a day, with a primary's copy", "MiB", (day_mib,), limit=50)


def _connect(node):
    return node.superuser("app")


def _crowd(sessions):
    sessions.open(ORDERS, "INSERT INTO orders (n) VALUES (1)", "BEGIN", "UPDATE orders SET n = 2")
    for number in range(CONNECTIONS // 2):
        sessions.send("UPDATE orders SET n = 3", f"SET application_name = 'waiter {number}'")
        sessions.open(f"SET application_name = 'idle {number}'")


def _added_share(node, control):
    before = [_used_s(each) for each in (node, control)]
    time.sleep(WINDOW_S)
    with_s, without_s = (_used_s(each) - used_s for each, used_s in zip((node, control), before, strict=True))
    return (with_s - without_s) / WINDOW_S


def _used_s(node):
    """Count the node, its kept sessions in the database `postgres`, and the sessions that have ended."""
    postmaster = psutil.Process(node.postmaster)
    kept = [each for each in postmaster.children() if " postgres postgres [local]" in " ".join(each.cmdline())]
    return cpu_s(node) + sum(postmaster.cpu_times()[:4]) + sum(sum(each.cpu_times()[:2]) for each in kept)


def _command_s(node):
    began_s = time.monotonic()
    assert "blocks 500 sessions" in node.command("activity").stdout
    return time.monotonic() - began_s
