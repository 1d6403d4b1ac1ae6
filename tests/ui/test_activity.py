"""A lock queue and a switchover, on the status page and in `top`."""

import psycopg
import pytest
from playwright.sync_api import expect

from tests.harness.incidents import ORDERS, Sessions, pid_of
from tests.harness.operating import do
from tests.ui.browser import DESK, PHONE, looked_at, says, token_of, unlock
from tests.ui.test_terminal import terminal  # noqa: F401  # pytest finds it here


@pytest.mark.timeout(240)
def test_the_blocker_and_the_new_primary_are_shown(cluster, visit, terminal):  # noqa: F811
    viewer = cluster.primary()
    page = visit(viewer)
    # The chart marks a change of primary between two samples, and a new cluster may have none yet.
    columns = int(page.locator("#load svg svg").get_attribute("viewBox").split()[2])
    gaps = page.locator("#load path.gap")
    cluster.wait_until(lambda: gaps.get_attribute("d").count("M") < columns, 30, "the first primary is sampled")
    do(viewer, "switchover")
    primary = cluster.wait_whole()
    primary.sql(ORDERS)
    dsn = f"postgresql://app:{primary.password()}@127.0.0.1:{primary.place.postgres_port}/app?application_name=secret"
    says(page, "#load .cores", "core")
    says(page, "#load .axis", "15 min")
    expect(page.get_by_role("button", name="Terminate the blocker")).to_have_count(0)
    with Sessions(lambda: psycopg.connect(dsn, autocommit=True)) as sessions:
        pid = pid_of(sessions.open("BEGIN", "SELECT * FROM orders"))
        sessions.send("ALTER TABLE orders ADD note text")
        cluster.wait_until(lambda: primary.order("SELECT FROM pg_locks WHERE NOT granted"), 20, "the migration waits")
        for _ in range(12):
            sessions.send("INSERT INTO orders (n) VALUES (1)")
        cluster.wait_until(lambda: viewer.view()["verdict"] == "critical", 40, "the queue is reported")
        says(page, "#problems", "locks.queue")
        says(page, "#verdict", "✗ application blocked; cluster healthy · can lose 1 node")
        assert "application blocked; cluster healthy" in page.title()
        expect(page.locator("#actions button").first).to_have_text("Terminate the blocker…")
        says(page, "#blockers", f"{primary.name}: process {pid} (role app, idle in transaction")
        says(page, "#blockers", "for AccessExclusiveLock on public.orders, and blocks 12")
        says(page, "#waits .wait-2", "Lock13")
        says(page, "#load", f"★ {primary.name}")
        assert page.locator("#load path.wait-2").get_attribute("d")
        assert "secret" not in page.content()
        looked_at(page, "lock-queue")
        page.set_viewport_size(PHONE)
        looked_at(page, "lock-queue-phone")
        offer = page.locator("#problems button")
        tops = [each.bounding_box()["y"] for each in (offer, page.locator("#blockers"), page.locator("#topology"))]
        assert tops == sorted(tops)
        assert tops[0] < PHONE["height"]
        page.set_viewport_size(DESK)
        terminal.run(viewer, "top")
        print(terminal.shows("application blocked; cluster healthy", f"process {pid} (role app", "New primary"))
        terminal.shows("Sessions Lock")

        offer.click()
        expect(page.get_by_label("Token")).to_be_focused()
        unlock(page, token_of(viewer, "onlooker", "read"))
        says(page, "#said", "This token can only view")
        offer.click()
        expect(page.get_by_role("dialog")).to_be_hidden()
        says(page, "#said", "enter a token with the scope operate")
        page.locator("#lock").click()

        unlock(page, token_of(viewer, "on-call", "operate"))
        says(page, "#said", "Unlocked")
        page.set_viewport_size(PHONE)
        offer.click()
        says(page, "#answer", f"process {pid} (role app, idle in transaction")
        is_connected = f"SELECT 1 FROM pg_stat_activity WHERE pid = {pid}"
        assert primary.order(is_connected)
        with page.expect_request("**/activity/terminate?*dry_run=false*") as sent:
            page.locator("#confirm").click()
        assert sent.value.post_data_json["began"] > 0
        says(page, "#answer", f"terminated process {pid}")
        expect(page.locator("#answer")).to_be_in_viewport()
        expect(page.locator("#confirm")).to_be_hidden()
        looked_at(page, "terminated-phone")
        page.get_by_role("button", name="Close").click()
        page.set_viewport_size(DESK)
        assert not primary.order(is_connected)
        expect(page.get_by_role("button", name="Terminate the blocker")).to_have_count(0)
    cluster.wait_until(lambda: viewer.view()["verdict"] == "healthy", 40, "the queue has ended")
    says(page, "#verdict", "✓ healthy")
    looked_at(page, None)
    page.set_viewport_size(PHONE)
    looked_at(page, None)
    primary.sql("DROP TABLE orders")
