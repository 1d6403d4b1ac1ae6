"""What the consistent points of Citus groups cost transfers between shards at full speed."""

import subprocess

from appliance.features.citus.runtime.points import EVERY_S
from tests.bench.linked_upgrade import socket_dsn
from tests.bench.result import Result
from tests.harness import backups
from tests.harness.bank import create_tables
from tests.harness.citus import citus_groups
from tests.suite.servers import citus_bin_dir

_TRANSFER = """\\set a random(1, 100)
\\set b random(101, 200)
BEGIN;
UPDATE accounts SET balance = balance + 1 WHERE id = :a;
UPDATE accounts SET balance = balance - 1 WHERE id = :b;
COMMIT;
"""
_BEFORE_S, _AFTER_S = 1.0, 5.0
"""Around a point: its logins, and the archiving of its segments."""


def citus_points(runs):
    """The noise exceeds 3%, so the seconds around each point are compared with those just before them."""
    with citus_groups(citus_bin_dir(), (1, 1, 1)) as groups:
        for cluster in groups.clusters:
            backups.with_backups(cluster)
        groups[0]["n1"].config.setdefault("log", {})["level"] = "debug"
        node, directory = create_tables(groups.start().link()).primary(0), groups[0].directory
        argv = [citus_bin_dir() / "pgbench", "-nlc4", "-f-", f"-T{runs * (EVERY_S + 5) + 15:.0f}", socket_dsn(node)]
        subprocess.run(argv, input=_TRANSFER, cwd=directory, text=True, check=True, capture_output=True)
        lines = [line.split() for line in next(directory.glob("pgbench_log.*")).read_text().splitlines()]
        names = [event["name"] for event in node.logged("citus.point")]
    done = [(int(each[4]) + int(each[5]) / 1e6, int(each[2]) / 1e6) for each in lines]
    span_s, delays, costs = _BEFORE_S + _AFTER_S, [], []
    for start_s in (int(name.partition("-")[2]) / 1000 - _BEFORE_S for name in names):
        if done[0][0] < start_s - span_s and start_s + span_s < done[-1][0]:
            before, during = (
                [took_s for at_s, took_s in done if 0 <= at_s - s < span_s] for s in (start_s - span_s, start_s)
            )
            delays.append(max(during))
            costs.append(100 * (1 - len(during) / len(before)) * span_s / EVERY_S)
    yield Result("citus-point-delay", "the slowest transfer around a point", "s", tuple(delays), limit=0.5)
    yield Result("citus-point-cost", "transfers lost to a point each minute", "%", tuple(costs), limit=3)
