"""The status page of a busy cluster, as README and the monitoring guide show it."""

import os
import re
import time
from itertools import pairwise

import pytest
from playwright.sync_api import expect

from tests.harness.cluster import Cluster
from tests.harness.ledger import Ledger
from tests.harness.operating import do
from tests.ui.browser import keep_top, looked_at, says

WRITERS = 8
FILL_S = 300 if os.environ.get("APPLIANCE_TEST_PICTURES") else 0
"""Three such phases fill the page's charts."""


@pytest.mark.timeout(300 + 3 * FILL_S)
def test_the_page_lists_a_failover_and_a_switchover_under_load(shared, visit):
    shared.end()
    with Cluster(name="shop", on_disk=True) as cluster:
        first = cluster.up().primary()
        page = visit(cluster.standbys()[0])
        with Ledger(cluster, dsns=[cluster.dsn(cluster.data())] * WRITERS) as ledger:
            ledger.wait_for_writes(30)
            expect(page.locator("#trends")).to_contain_text(re.compile(r"Commits [1-9]"))
            time.sleep(FILL_S)

            first.lose_host()
            ledger.wait_for_writes(60, [node for node in cluster if node is not first])
            first.start()
            second = cluster.wait_whole()
            says(page, "#load", f"★ {second.name}")  # the chart marks only a primary that one of its samples has seen
            time.sleep(FILL_S)

            do(second, "switchover", "--to", first.name, "--reason", "kernel update")
            cluster.wait_whole()
            time.sleep(FILL_S)

            says(page, "#verdict", "✓ healthy · can lose 1 node")
            says(page, "#changes li >> nth=0", f"switchover {second.name} → {first.name}")
            says(page, "#changes li >> nth=1", f"failover {first.name} → {second.name}")
            expect(page.locator("#trends")).to_contain_text(re.compile(r"Commits [1-9]"))
            says(page, "#load text >> nth=-1", f"★ {first.name}")
            marks = page.locator("#load text", has_text="★")
            labels = marks.evaluate_all("all => all.map((each) => each.getBoundingClientRect())")
            assert all(left["right"] <= right["left"] for left, right in pairwise(labels))
            keep_top(page, "overview", "#topology")
            looked_at(page, "under-load")
            ledger.audit(first).expect_no_loss()
