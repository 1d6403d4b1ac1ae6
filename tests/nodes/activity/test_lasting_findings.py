"""Findings about the data stay through a change of primary, until they are corrected or exempted."""

import re
import shlex
import time

import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding, findings
from tests.harness.incidents import ORDERS
from tests.harness.operating import do

pytestmark = pytest.mark.timeout(500)
CODES = {"sequence.near_limit", "transaction.prepared", "subscription.failing"}
SETTINGS = {
    "postgresql": {"parameters": {"max_prepared_transactions": 5}},
    "activity": {"prepared_transaction": "2s", "failing_subscription": "2s"},
}


def events_of(node):
    return sorted((each["kind"], each["subject"]) for each in node.get("events")["events"] if each["subject"] in CODES)


def test_findings_outlive_the_primary_and_end_with_the_command_in_their_hint():
    with Cluster(settings=SETTINGS) as cluster:
        first = cluster.up().primary()
        first.sql(f"{ORDERS}; SELECT setval('orders_id_seq', 2146000000)")
        first.order("BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'forgotten'")
        source = f"host={first.directory / 'missing'} dbname=app"
        options = "connect = false, disable_on_error = true"
        first.order(f"CREATE SUBSCRIPTION prices CONNECTION '{source}' PUBLICATION prices WITH ({options})", "app")
        first.order("ALTER SUBSCRIPTION prices ENABLE", "app")
        began = sorted(("finding.began", code) for code in CODES)
        cluster.wait_until(lambda: events_of(first) == began, 120, "the findings are recorded")

        watcher = cluster.standbys()[0]
        first.lose_host()
        until_s = time.monotonic() + 70  # longer than an end needs to be recorded
        while time.monotonic() < until_s:
            assert {code for code in CODES if findings(watcher, code)} == CODES
            time.sleep(0.2)
        primary = cluster.primary()
        assert events_of(primary) == began

        for code in CODES:
            finding = await_finding(cluster, primary, code)
            assert finding["member"] == primary.name
            do(primary, *shlex.split(re.search(r"`appliance (config set [^`]+)`", finding["hint"])[1]))
            cluster.wait_until(lambda code=code: not findings(watcher, code), 60, f"{code} has ended")
        assert primary.metrics()["appliance_sequence_used_ratio"] == 0
        do(primary, "config", "set", "activity.exempt_sequences=app.public.misspelt")
        expected = "not found on the primary: sequence app.public.misspelt"
        cluster.wait_until(lambda: expected in " ".join(watcher.command("doctor").stdout.split()), 60, "it is named")
