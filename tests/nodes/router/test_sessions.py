"""Clients with session state, through a real router and the members' PgBouncers of a real cluster."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.features.router.process.child import kill
from tests.harness import session_judge
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.operating import configured, do
from tests.harness.places import free_ports
from tests.harness.router import ENDPOINTS, READ, Clients, Router, address, current_pgbouncer, invite
from tests.harness.session_judge import judge, script
from tests.postgres.instance.bouncer import Bouncer
from tests.suite.debian import stable_pgbouncer

pytestmark = pytest.mark.timeout(300)
SESSIONS = int(os.environ.get("APPLIANCE_TEST_SESSIONS", "100"))


@pytest.fixture(scope="module")
def own():
    """The first member has PgBouncer 1.24."""
    program = stable_pgbouncer()
    with Cluster() as cluster, ExitStack() as stack:
        node = cluster["n1"]
        (cluster.pooler_port,) = free_ports(1)
        node.config["pgbouncer"] = {"port": cluster.pooler_port}
        cluster.start()
        cluster.bootstrap()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
            configuration = node.command("config", "pgbouncer").stdout
        stack.callback(Bouncer(node.directory / "pgbouncer", cluster.pooler_port, configuration, program=program).stop)
        with cluster.wait_whole().superuser("app") as connection:
            connection.execute(session_judge.SCHEMA)
        yield cluster


@pytest.fixture(scope="module")
def router(own):
    with Router(own, pgbouncer=current_pgbouncer()) as running:
        yield running


def pooler(cluster):
    dsn = make_conninfo(cluster.dsn([cluster["n1"]]), port=cluster.pooler_port, target_session_attrs="any")
    cluster.wait_until(lambda: psycopg.connect(dsn).close() is None, HEAL_LIMIT_S, "it accepts clients")
    return dsn


def notices(cluster):
    return {each["code"]: each["message"] for each in cluster.primary().view()["notices"]}


def test_an_invitation_turns_on_the_feedback_of_the_standbys(own, router):
    def values():
        return {node.order("SHOW hot_standby_feedback")[0][0] for node in own.standbys()}

    own.wait_until(lambda: values() == {"on"}, 30, "it is on")


@pytest.mark.parametrize("port", ["writes", "member"])
def test_random_sessions_through_switchovers(own, router, port):
    dsn = pooler(own) if port == "member" else router.dsn()
    steps = script(port, SESSIONS, switches=2)
    counts = judge(steps, dsn, lambda: own.dsn([own.wait_whole()]), lambda: do(own.wait_whole(), "switchover"))
    assert not counts["refused: lasting state"]
    assert counts["refused"] < counts["equal"] / 20, counts
    assert "sessions.not_pooled" not in notices(own)


def test_random_sessions_on_the_read_port_and_the_session_port(own, router):
    own.wait_whole()
    own.wait_until(lambda: router.server("reads") != router.server(), 30, "reads go to a standby")
    standby = next(node for node in own.standbys() if router.server("reads").endswith(f":{node.place.postgres_port}"))
    direct = make_conninfo(own.dsn([standby]), target_session_attrs="any")
    assert judge(script("reads", SESSIONS), router.dsn("reads"), lambda: direct)["equal"]
    assert not judge(script("sessions", 20), router.dsn("sessions"), lambda: own.dsn([own.primary()]))["refused"]


def test_settings_survive_a_failover(own, router):
    with router.connect() as client:
        client.execute("SET ROLE reader; SET app.tenant = 'A'")
        old = own.wait_whole()
        old.lose_host()
        own.wait_until(
            lambda: router.server() not in {None, f"{old.place.host}:{old.place.postgres_port}"}, 60, "it follows"
        )
        assert client.execute("SELECT current_user, tenant FROM secret").fetchall() == [("reader", "A")]
    old.start()


@pytest.mark.parametrize("port", ["writes", "reads", "member"])
def test_a_new_connection_can_prepare_after_a_change_of_a_parameters_type(own, router, port):
    own.wait_whole()
    dsn = pooler(own) if port == "member" else router.dsn(port)

    def rows():
        with psycopg.connect(dsn) as client:
            return client.execute(f"SELECT * FROM {port} WHERE id = %s", ["1"], prepare=True).fetchall()

    own.primary().sql(f"CREATE TABLE {port} AS SELECT 1 AS id")
    assert own.wait_until(rows, 20, "the table is there") == [(1,)]
    own.primary().sql(f"ALTER TABLE {port} ALTER id TYPE text, ADD note text")
    own.wait_until(lambda: rows() == [("1", None)], 20, "the change is there")


def test_updates_and_vacuum_neither_cancel_a_report_nor_hold_up_other_readers(own, router):
    primary = own.wait_whole()
    own.wait_until(lambda: router.server("reads") != router.server(), 30, "reads go to a standby")
    primary.sql("CREATE TABLE figures WITH (fillfactor = 40) AS SELECT generate_series(1, 1000) AS id, 0 AS round")
    with router.connect("reads") as report, router.connect("reads") as other:

        def has_round(number):
            return other.execute("SELECT min(round) FROM figures").fetchone() == (number,)

        own.wait_until(lambda: has_round(0), 30, "the table is there")
        report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM figures")
        ((xmin,),) = report.execute("SELECT pg_snapshot_xmin(pg_current_snapshot())::text")
        held = f"SELECT count(*) FROM pg_replication_slots WHERE xmin::text::int8 <= {xmin}"
        own.wait_until(lambda: primary.order(held)[0][0], 30, "the primary knows the report")
        for number in (1, 2, 3):
            primary.sql(f"UPDATE figures SET round = {number}")
            primary.sql("VACUUM figures")
            own.wait_until(lambda number=number: has_round(number), 20, "replay goes on")
        assert report.execute("SELECT max(round) FROM figures").fetchone() == (0,)
        assert report.execute("SHOW idle_in_transaction_session_timeout").fetchone() == ("10min",)
    assert primary.sql("SHOW idle_in_transaction_session_timeout") == [("0",)]


def test_a_pinned_reader_cannot_write_after_its_standby_was_promoted(own, router):
    own.wait_whole()
    own.wait_until(lambda: router.server("reads") != router.server(), 30, "reads go to a standby")
    with router.connect("reads") as reader:
        ((place,),) = reader.execute(READ, prepare=True)
        do(own.primary(), "switchover", "--to", next(node.name for node in own if address(node) == place))
        with pytest.raises((psycopg.errors.ReadOnlySqlTransaction, psycopg.OperationalError)):
            reader.execute("INSERT INTO written DEFAULT VALUES")


def test_a_switchover_ends_the_client_that_has_filled_an_unlogged_table(own, router):
    with router.connect() as loader, router.connect() as other:
        loader.execute("CREATE UNLOGGED TABLE staging AS SELECT generate_series(1, 1000)")
        other.execute("INSERT INTO written DEFAULT VALUES")
        do(own.wait_whole(), "switchover")
        with pytest.raises(psycopg.errors.CrashShutdown, match="unlogged table"):
            loader.execute("CREATE TABLE loaded AS TABLE staging")
        assert other.execute("SELECT to_regclass('loaded')").fetchone() == (None,)


def test_an_asynchronous_failover_ends_the_clients_and_a_switchover_does_not(own, router):
    with configured(own, {"synchronous_mode": "off"}), router.connect() as client:
        client.execute("INSERT INTO written DEFAULT VALUES")
        do(own.wait_whole(), "switchover")
        client.execute("INSERT INTO written DEFAULT VALUES")
        old = own.wait_whole()
        old.lose_host()
        own.wait_until(lambda: router.server() not in {None, address(old)}, 60, "it follows")
        with pytest.raises(psycopg.errors.CrashShutdown, match="may have undone commits"):
            client.execute("SELECT 1")
        old.start()
        own.wait_whole()


def test_a_cancel_on_the_read_port_reaches_its_query(own, router):
    own.wait_whole()
    for _ in range(4):
        with router.connect("reads") as client, ThreadPoolExecutor(1) as pool:
            query = pool.submit(client.execute, "SELECT pg_sleep(20)")
            time.sleep(0.5)
            client.cancel()
            assert isinstance(query.exception(), psycopg.errors.QueryCanceled)


def test_status_and_the_router_say_why_a_port_does_not_pool(own, router):
    primary = own.wait_whole()
    with Router(own, token=router.token, pgbouncer="pgbouncer") as old:
        own.wait_until(lambda: "on 1 router" in notices(own).get("sessions.not_pooled", ""), 30, "it is reported")
        assert "PgBouncer 1.18 is older than 1.24" in old.log()
        assert "older than 1.24" in primary.command("router", "list").stderr
        assert "needs its own server connection" in primary.command("doctor").stdout
        old.end()


def test_report_pins(own, router):
    do(own.wait_whole(), "config", "set", "pooled_sessions=report")
    with router.connect() as holder, router.connect() as other:
        holder.execute("SELECT pg_advisory_lock(1)")
        assert other.execute("SELECT pg_try_advisory_lock(1)").fetchone() == (False,)
        own.wait_until(lambda: own.primary().view()["pooled_sessions"]["pinned"], 30, "the pin is reported")
    do(own.primary(), "config", "set", "pooled_sessions=pin")


def test_a_busy_router_gets_the_connections_of_idle_and_dead_ones_and_gives_them_back(own, router):
    def active():
        return int(own.primary().order("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")[0][0])

    def load(through):
        return Clients(through.dsn(), "SELECT 1 FROM pg_sleep(0.2)", busy=70, idle=0, pause_s=0)

    def servers(of):
        return len(of.show("SERVERS"))

    own.wait_whole()
    with ExitStack() as stack:
        other, dead = (
            stack.enter_context(Router(own, token=router.token, pgbouncer=current_pgbouncer())) for _ in "ab"
        )
        dead.server()
        dead.end(signal.SIGKILL)
        for name in ENDPOINTS:
            kill(dead.console(name).file)
        with load(router) as first:
            own.wait_until(lambda: active() > 60, 30, "it has more than its equal share")
            with load(other) as second:
                own.wait_until(lambda: 30 < servers(other) < 45 > servers(router), 30, "the two share equally")
                assert (
                    int(own.primary().order("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'")[0][0]) <= 80
                )
        first.expect_no_error()
        second.expect_no_error()
        other.end()


def test_the_drain_timeout_of_the_cluster_holds_for_routers(own, router):
    primary = own.wait_whole()
    do(primary, "config", "set", "drain_timeout=20s")
    with closing(psycopg.connect(router.dsn())) as slow, ThreadPoolExecutor(1) as pool:
        slow.execute("INSERT INTO written DEFAULT VALUES")
        pauses = router.log().count("writes: holding")
        switchover = pool.submit(do, primary, "switchover")
        own.wait_until(lambda: router.log().count("writes: holding") > pauses, 60, "it drains")
        slow.execute("SELECT pg_sleep(5)")
        slow.commit()
        switchover.result()


def test_a_token_names_its_creator_and_stops_its_router_when_it_expires(own):
    primary = own.wait_whole()
    assert primary.command("router", "invite", "--user", "app", "--valid-for", "0s").returncode == 2
    with Router(own, token=invite(primary, "brief", "--valid-for", "15s")) as brief:
        (listed,) = (each for each in primary.get("routers")["tokens"] if each["name"] == "brief")
        assert listed["requester"]
        assert listed["at"] < listed["expires_at"]
        assert "brief expires" in notices(own)["router.token_expires"]
        assert brief.process.wait(60) == 6
        assert "has expired" in brief.log()
