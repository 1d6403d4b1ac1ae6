"""A lock queue and a switchover, on the status page and in `top`."""

import psycopg
import pytest

from tests.harness.incidents import ORDERS, Sessions, pid_of
from tests.harness.operating import do
from tests.ui.browser import PHONE, looked_at, says
from tests.ui.test_terminal import terminal  # noqa: F401  # pytest finds it here


@pytest.mark.timeout(240)
def test_the_blocker_and_the_new_primary_are_shown(cluster, visit, terminal):  # noqa: F811
    do(cluster.primary(), "switchover")
    primary, viewer = cluster.wait_whole(), cluster.standbys()[0]
    primary.sql(ORDERS)
    dsn = f"postgresql://app:{primary.password()}@127.0.0.1:{primary.place.postgres_port}/app?application_name=secret"
    page = visit(viewer)
    with Sessions(lambda: psycopg.connect(dsn, autocommit=True)) as sessions:
        pid = pid_of(sessions.open("BEGIN", "SELECT * FROM orders"))
        sessions.send("ALTER TABLE orders ADD note text")
        cluster.wait_until(lambda: primary.order("SELECT FROM pg_locks WHERE NOT granted"), 20, "the migration waits")
        for _ in range(12):
            sessions.send("INSERT INTO orders (n) VALUES (1)")
        cluster.wait_until(lambda: viewer.view()["verdict"] == "critical", 40, "the queue is reported")
        says(page, "#problems", "locks.queue")
        says(page, "#blockers", f"{primary.name}: process {pid} (role app, idle in transaction")
        says(page, "#blockers", "for AccessExclusiveLock on public.orders, and blocks 12")
        says(page, "#waits .wait-2", "Lock13")
        says(page, "#load", f"★ {primary.name}")
        assert page.locator("#load path.wait-2").get_attribute("d")
        assert "secret" not in page.content()
        looked_at(page, "lock-queue")
        page.set_viewport_size(PHONE)
        looked_at(page, None)
        terminal.run(viewer, "top")
        print(terminal.shows(f"process {pid} (role app", "Sessions Lock", "New primary"))
    cluster.wait_until(lambda: viewer.view()["verdict"] == "healthy", 40, "the queue has ended")
    primary.sql("DROP TABLE orders")
