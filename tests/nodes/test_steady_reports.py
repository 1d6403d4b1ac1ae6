"""Under steady writes, only the statistics in a report keep changing. Any other field would keep waking every loop."""

import shutil
from collections import Counter
from itertools import pairwise

from appliance.ha.model.report_changes import changes_of
from appliance.ha.model.reports import Report
from appliance.node.runtime.rpc import decode
from tests.harness.cluster import Cluster
from tests.harness.ledger import Ledger
from tests.harness.sweeper import REPOSITORY

LIMIT_S = 120.0
REPORTS = 30
"""From each member. At the default renewal interval they span 15 s."""
MOST_CHANGES = 3
"""A field may still settle after the start, for example when a periodic check first runs."""


def recorded(file, member, start):
    complete_lines = file.read_bytes()[start:].split(b"\n")[:-1]
    reports = (decode(line).report for line in complete_lines)
    return [report for report in reports if report.node == member][:REPORTS]


def waking_changes(reports):
    """Count the changes that wake a control loop, by field."""
    return Counter(
        name
        for name, change in changes_of(Report).items()
        if change.wakes is not None
        for before, after in pairwise(reports)
        if change.wakes(getattr(before, name)) != change.wakes(getattr(after, name))
    )


def test_no_field_that_wakes_the_loop_keeps_changing_under_writes():
    with Cluster() as cluster:
        site = cluster.directory / "site"
        site.mkdir()
        shutil.copyfile(REPOSITORY / "tests/harness/recorded_reports.py", site / "sitecustomize.py")
        file = site / "reports.jsonl"
        file.touch()
        file.chmod(0o666)  # the nodes run as another user
        for node in cluster:
            node.environment["PYTHONPATH"] = f"{site}:{node.installation.environment['PYTHONPATH']}"
        cluster.up()

        with Ledger(cluster, pause_s=0.05):
            start = file.stat().st_size

            def has_enough():
                return all(len(recorded(file, node.name, start)) == REPORTS for node in cluster)

            cluster.wait_until(has_enough, LIMIT_S, "every member has reported often enough", pause_s=2.0)

        for node in cluster:
            reports = recorded(file, node.name, start)
            assert len({report.lsn for report in reports}) > MOST_CHANGES + 1, "the reports must show the writes"
            restless = {name: count for name, count in waking_changes(reports).items() if count > MOST_CHANGES}
            assert not restless, f"{node.name}: declare these fields of Report as Statistic"
