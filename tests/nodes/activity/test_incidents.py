"""For each way in which an application hangs, one command names the cause and the way out."""

import json
import re
import shlex
import threading
import time
import urllib.request
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

import psycopg
import pytest

from appliance.features.activity.history import decode
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding, findings
from tests.harness.incidents import ORDERS, Sessions, error_of, pid_of
from tests.harness.operating import configured, do
from tests.harness.router import Router, current_pgbouncer

pytestmark = pytest.mark.timeout(400)
SECRET = "hunter2-planted"
PARAMETERS = {
    "max_connections": 60,
    "max_prepared_transactions": 5,
    "hot_standby_feedback": "on",
    "wal_level": "logical",
}


@pytest.fixture(scope="module")
def delivered():
    bodies = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            """Keep the test's output short."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield bodies, f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def cluster(delivered):
    with Cluster(
        settings={"postgresql": {"parameters": PARAMETERS}}, config={"webhooks": {"urls": [delivered[1]]}}
    ) as made:
        made.up().primary().sql(ORDERS)
        yield made


def dsn_of(node):
    return f"postgresql://app:{node.password()}@127.0.0.1:{node.place.postgres_port}/app"


def sessions_of(dsn):
    return Sessions(lambda: psycopg.connect(dsn, autocommit=True, prepare_threshold=None))


@pytest.fixture(params=["direct", "router"])
def route(cluster, request):
    """A function that returns the current connection string for "writes" or "reads"."""
    if request.param == "direct":
        yield lambda port: dsn_of(cluster.primary() if port == "writes" else cluster.standbys()[0])
        return
    with Router(cluster, pgbouncer=current_pgbouncer()) as router:
        yield router.dsn


@pytest.fixture
def dsn(route):
    return route("writes")


def activity(node, *words):
    ran = node.command("activity", *words)
    assert ran.returncode == 0, ran
    print(ran.stdout)
    return ran.stdout


def suggested(text, verb):
    return shlex.split(re.search(rf"`appliance (activity {verb} [^`]+)`", text)[1])


def await_no_finding(cluster, code):
    cluster.wait_until(lambda: not findings(cluster.primary(), code), 60, f"{code} has ended")


def open_routes(node):
    paths = (
        "metrics",
        "cluster",
        "patroni",
        *(f"api/v1/{each}" for each in ("cluster", "overview", "events", "checks")),
    )
    return [urllib.request.urlopen(f"http://127.0.0.1:{node.place.http_port}/{path}").read().decode() for path in paths]


def test_a_migration_behind_an_open_transaction(cluster, dsn, delivered, speed, tmp_path):
    primary, other = cluster.primary(), cluster.standbys()[0]
    primary.sql("ALTER TABLE orders DROP IF EXISTS note")

    def has_no_open_queue():
        kinds = [each["kind"] for each in other.get("events")["events"] if each["subject"] == "locks.queue"]
        return kinds[-1:] != ["finding.began"]

    cluster.wait_until(has_no_open_queue, 90, "the end of an earlier lock queue is recorded")
    delivered[0].clear()
    with sessions_of(dsn) as sessions:
        pid = pid_of(sessions.open("BEGIN", f"SELECT count(*), '{SECRET}' FROM orders"))
        began_s = time.monotonic()
        migration = sessions.send(f"ALTER TABLE orders ADD note text /* {SECRET} */")
        cluster.wait_until(lambda: primary.order("SELECT FROM pg_locks WHERE NOT granted"), 20, "the migration waits")
        waiters = [sessions.send(f"INSERT INTO orders (n) VALUES (length('{SECRET}'))") for _ in range(20)]
        with suppress(psycopg.OperationalError):
            while f":{primary.place.postgres_port}/" in dsn and sessions.open():  # take every connection
                pass
        finding = await_finding(cluster, other, "locks.queue")
        speed("a lock queue is named", time.monotonic() - began_s, 20)
        assert (finding["severity"], finding["application"]) == ("critical", True)
        assert all(part in finding["message"] for part in (f"process {pid} ", "AccessExclusiveLock on public.orders"))
        view = other.view()
        assert (view["verdict"], view["can_lose"], primary.health("/primary")) == ("critical", 1, 200)
        assert other.command("upgrade", "check").returncode == 0
        assert other.command("switchover", "--dry-run").returncode == 0
        assert other.command("check").returncode == 2
        text = activity(other)
        assert "last statement: SELECT pg_backend_pid()" in text
        assert SECRET in text
        if f":{primary.place.postgres_port}/" in dsn:
            assert "role app holds" in await_finding(cluster, other, "connections.full")["message"]
        cluster.wait_until(
            lambda: any("finding.began" in each and "locks.queue" in each for each in delivered[0]),
            30,
            "the webhook has got the finding",
        )
        at = f"{time.time():.1f}"
        assert SECRET not in str([open_routes(node) for node in cluster])

        assert "would terminate" in other.command(*suggested(text, "terminate"), "--dry-run").stdout
        do(other, *suggested(text, "terminate"), "--reason", "deploy")
        assert {error_of(each) for each in (migration, *waiters)} == {""}
    await_no_finding(cluster, "locks.queue")
    event = [each for each in other.get("events")["events"] if each["kind"] == "session.terminated"][-1]
    assert (event["subject"], event["reason"]) == (primary.name, "deploy")
    cluster.wait_until(lambda: not other.get("activity", at=at)["members"][0]["problem"], 20, "the period is stored")
    past = other.get("activity", at=at)
    assert past["members"][0]["summary"]["blockers"][0]["process"]["pid"] == pid
    assert "locks.queue" in [each["code"] for each in past["findings"]]
    assert SECRET not in str((past, delivered[0], [node.log() for node in cluster]))
    assert "AccessExclusiveLock on public.orders" in activity(other, "--at", f"-{time.time() - float(at):.0f}s")


@contextmanager
def retrying(dsn, statement, clients=4):
    over = threading.Event()

    def run():
        with psycopg.connect(dsn, autocommit=True, prepare_threshold=None) as connection:
            while not over.is_set():
                with suppress(psycopg.errors.QueryCanceled), connection.transaction():
                    connection.execute("SET LOCAL statement_timeout = 300")
                    connection.execute(statement)

    threads = [threading.Thread(target=run) for _ in range(clients)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join()


def test_a_statement_that_times_out_in_every_request(cluster, dsn):
    primary = cluster.primary()
    primary.sql("INSERT INTO orders (n) VALUES (1)")
    with retrying(dsn, "SELECT pg_sleep(5) FROM orders"):
        assert "in database app fail" in await_finding(cluster, primary, "transactions.failing")["message"]
        row = r"Timeout:PgSleep +app +app .* -?\d{8,} +(\w.*)"  # without a statement while all clients are between two
        shown = cluster.wait_until(lambda: re.search(row, activity(primary)), 30, "the load has a statement")
        assert shown[1] == "SELECT pg_sleep(5) FROM orders"
    await_no_finding(cluster, "transactions.failing")


def test_a_prepared_transaction_blocks_after_a_switchover(cluster, route):
    with sessions_of(route("writes")) as sessions:
        sessions.open("BEGIN", "INSERT INTO orders (n) VALUES (1)", "PREPARE TRANSACTION 'forgotten'")
    do(cluster.primary(), "switchover")
    primary = cluster.wait_whole()
    with retrying(route("writes"), "LOCK orders", clients=1):  # no single wait is long
        assert "prepared transaction" in await_finding(cluster, primary, "locks.queue")["message"]
        text = activity(primary)
        assert ("name: 'forgotten'" in text, "ROLLBACK PREPARED in database app" in text) == (True, True)
        primary.sql("ROLLBACK PREPARED 'forgotten'")
    await_no_finding(cluster, "locks.queue")


def test_a_key_near_its_end_and_a_reader_on_a_standby_and_a_failing_subscription(cluster, route):
    primary = cluster.primary()
    primary.sql(f"DROP TABLE orders; {ORDERS}")
    source = f"host={primary.directory / 'run'} port={primary.place.postgres_port} dbname=app user=postgres"
    primary.order("CREATE PUBLICATION orders FOR TABLE orders", "app")
    primary.order("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')", "app")

    def is_slot_copied():
        primary.order("SELECT pg_replication_slot_advance('orders', pg_current_wal_lsn())", "app")
        copied = "SELECT FROM pg_replication_slots WHERE slot_name = 'orders'"
        return all(node.order(copied) for node in cluster)

    # Before PostgreSQL 16, that restarts the standbys, which would end the reader's session.
    cluster.wait_until(is_slot_copied, 180, "the standbys have the slot")
    cluster.wait_whole()
    primary.order("CREATE TABLE orders (id int PRIMARY KEY)")  # it lacks columns
    options = "create_slot = false, copy_data = false"
    primary.order(f"CREATE SUBSCRIPTION orders CONNECTION '{source}' PUBLICATION orders WITH ({options})")
    thresholds = {"activity.old_transaction": "5s", "activity.failing_subscription": "5s"}
    with configured(cluster, thresholds), sessions_of(route("reads")) as sessions:
        reader = sessions.open("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM orders")
        pid = pid_of(reader)
        standby = cluster[reader.execute("SHOW cluster_name").fetchone()[0]]
        assert standby is not primary
        with sessions_of(route("writes")) as writers:
            writers.open("INSERT INTO orders (n) VALUES (1)", "SELECT setval('orders_id_seq', 2146000000)")
        assert await_finding(cluster, primary, "transaction.old")["member"] == standby.name
        assert standby.metrics()["appliance_oldest_snapshot_seconds"] >= 5
        await_finding(cluster, primary, "sequence.near_limit")
        assert "public.orders_id_seq" in primary.command("doctor").stdout
        assert "orders in database postgres" in await_finding(cluster, primary, "subscription.failing")["message"]
        words = suggested(activity(primary), "terminate")
        assert words[2:5] == [str(pid), "--member", standby.name]
        do(primary, *words)
        primary.sql("SELECT setval('orders_id_seq', 2147483647)")
        assert await_finding(cluster, primary, "sequence.exhausted")["severity"] == "critical"
        primary.sql("ALTER TABLE orders ALTER id TYPE bigint; ALTER SEQUENCE orders_id_seq AS bigint")
        primary.order("DROP SUBSCRIPTION orders")
        primary.order("DROP TABLE orders")
        primary.order("DROP PUBLICATION orders", "app")
        for code in ("transaction.old", "sequence.exhausted", "subscription.failing"):
            await_no_finding(cluster, code)


def test_the_sessions_of_a_role_are_terminated_from_another_member(cluster):
    primary, other = cluster.primary(), cluster.standbys()[0]
    words = ("activity", "terminate", "--user", "app", "--dbname", "app")
    with sessions_of(dsn_of(primary)) as sessions:
        running = [sessions.send("SELECT pg_sleep(300)") for _ in range(3)]
        shown = other.command(*words, "--dry-run").stdout
        assert all(str(each.info.backend_pid) in shown for each in running), shown
        assert "would terminate" in shown
        assert primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == [(3,)]
        do(other, *words, "--reason", "stuck")
        assert primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == [(0,)]
    events = [each for each in primary.get("events")["events"] if each["kind"] == "session.terminated"]
    assert len([each for each in events if "sessions of role app in database app" in each["reason"]]) == 1


def test_bad_input_gets_a_clear_error(cluster):
    node = cluster.primary()
    for words, code, text in (
        (["terminate", "2147483647", "--yes"], 4, "has no process 2147483647"),
        (["cancel", "0", "--yes"], 2, "PID"),
        (["terminate", "--yes"], 2, "give either a PID"),
        (["terminate", "1", "--user", "app", "--yes"], 2, "give either a PID"),
        (["terminate", "--user", "", "--dbname", "app", "--yes"], 2, "is not a name"),
        (["terminate", "--user", "app", "--began", "1", "--yes"], 2, "needs a PID"),
        (["terminate", "--query-id", "-7", "--yes"], 4, "no client session with query ID -7"),
        (["terminate", "--user", "postgres", "--yes"], 4, "no client session of role postgres"),
        (["terminate", "--user", "appliance_replication", "--yes"], 4, "no client session"),
        (["terminate", "1"], 4, "needs confirmation"),
        (["--member", "n9"], 1, "is not a member"),
        (["--member", "n2", "terminate", "1", "--yes"], 2, "put --member after"),
        (["--at", "-2h"], 1, "before the history"),
        (["--at", "2099-01-01T00:00Z"], 1, "in the future"),
        (["--at", "soon"], 2, "--at"),
    ):
        ran = node.command("activity", *words)
        assert (ran.returncode, text in ran.stderr) == (code, True), ran


def test_another_member_has_the_last_seconds_of_a_destroyed_primary_despite_damaged_files(cluster):
    primary, others = cluster.primary(), cluster.standbys()
    for file in (others[0].directory / "activity").iterdir():
        file.write_bytes(b"\0\xff\n1 2 3\n" * 100)
    with sessions_of(f"{dsn_of(primary)}?application_name=report") as sessions:
        sessions.send(f"SELECT pg_sleep(300), '{SECRET}'")
        time.sleep(20)
        lost_s = time.time()
        primary.lose_host()
    for other in others:
        past = other.get("activity", at=f"{lost_s - 15:.1f}", member=primary.name)["members"][0]
        assert (past["problem"], past["summary"]["groups"][0]["application"]) == ("", "report")
    assert "no copy covers that time; its last samples end at" in activity(others[0], "--at", "now")
    files = [file for node in cluster for file in (node.directory / "activity").iterdir()]
    stored = [each for file in files for each in decode(file.read_bytes().split(b"\n"), 0, float("inf"))]
    assert (len(stored) > 0, SECRET in str(stored)) == (True, False)
    assert "feature.failed" not in json.dumps(others[0].view())
