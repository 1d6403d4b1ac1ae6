"""The status page of a busy cluster, as README and the monitoring guide show it."""

import re

from playwright.sync_api import expect

from tests.harness.ledger import Ledger
from tests.harness.operating import do
from tests.ui.browser import keep_top, looked_at, says


def test_the_page_lists_a_failover_and_a_switchover_under_load(cluster, visit):
    first = cluster.primary()
    page = visit(cluster.standbys()[0])
    with Ledger(cluster) as ledger:
        ledger.wait_for_writes(30, more=500)
        first.lose_host()
        ledger.wait_for_writes(60, [node for node in cluster if node is not first], more=500)
        first.start()
        second = cluster.wait_whole()
        do(second, "switchover", "--to", first.name, "--reason", "kernel update")
        cluster.wait_whole()
        ledger.wait_for_writes(60, [first], more=1000)

        says(page, "#verdict", "✓ healthy · can lose 1 node")
        says(page, "#changes li >> nth=0", f"switchover {second.name} → {first.name}")
        says(page, "#changes li >> nth=1", f"failover {first.name} → {second.name}")
        expect(page.locator("#trends")).to_contain_text(re.compile(r"Commits [1-9]"))
        keep_top(page, "overview", "#trends")
        looked_at(page, "under-load")
        ledger.audit(first).expect_no_loss()
