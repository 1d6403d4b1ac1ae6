"""Hung logins, unused databases and abandoned queries, behind a router's PgBouncer and behind a member's."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import psycopg
import pytest

from appliance.cli.handlers.proxies import _pgbouncer
from appliance.config.model import NodeConfig
from appliance.node.routing.console import Console
from appliance.node.routing.pooler import Pooler
from appliance.node.routing.sessions import Sessions
from appliance.node.routing.targets import Destination
from tests.harness.places import free_ports
from tests.lab.host import wait_until
from tests.postgres.instance.bouncer import Bouncer

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")]
INTERVAL = "client_connection_check_interval"


class Stoppable(Pooler):
    ended = False

    def poll(self):
        if self.ended:
            raise SystemExit
        super().poll()


class Port:
    """A router's endpoint, or a member's PgBouncer with a pool_mode."""

    def __init__(self, rig, kind, stack):
        if kind in {"writes", "sessions"}:
            self.dsn, self.console = rig.dsn(kind), rig.console(kind)
            return
        server = rig.server
        (server.root / "run").symlink_to(server.root)
        config = NodeConfig.read(
            {
                "name": "pg1",
                "cluster": "shop",
                "members": {"pg1": "127.0.0.1:7400"},
                "state_dir": str(server.root),
                "postgresql": {"listen": f"127.0.0.1:{server.port}"},
                "pgbouncer": {"port": free_ports(1)[0]},
            }
        )
        pooler = Stoppable(config, Path(server.binaries.tool("psql")))
        pooler.system_identifier = str(server.sql("SELECT system_identifier FROM pg_control_system()")[0][0])
        pooler.follow(Destination(1, rig.route.server, sessions=rig.route.sessions))
        wait_until(lambda: pooler.problem, 20, "it has written the files")
        with patch("appliance.cli.handlers.proxies.version_of", return_value=(1, 24)):
            text = _pgbouncer(config) + ("pool_mode = session\n" if kind == "member session" else "")
        bouncer = Bouncer(config.pgbouncer_dir, config.pgbouncer.port, text, program=rig.options.pgbouncer)
        stack.callback(bouncer.stop)
        stack.callback(pooler.thread.join, 10)
        stack.callback(setattr, pooler, "ended", True)
        self.console = Console(config.pgbouncer_dir, bouncer.port)
        self.dsn = f"{rig.dsn('direct')} port={bouncer.port}"
        wait_until(lambda: pooler._cached_for and not pooler.problem, 30, "the node has configured it")

    def connect(self, **options):
        return closing(psycopg.connect(self.dsn, autocommit=True, prepare_threshold=None, **options))

    def ask(self, query="SELECT pg_backend_pid()", **options):
        with self.connect(**options) as client:
            return client.execute(query).fetchone()[0]


@pytest.fixture
def port(rig):
    return lambda kind: Port(rig, kind, rig._stack)


def configure(rig, name, value):
    rig.administer(f"ALTER SYSTEM SET {name} = '{value}'")
    rig.administer("SELECT pg_reload_conf()")
    wait_until(lambda: rig.server.sql(f"SHOW {name}")[0][0] == value, 20, "it is in force")


def count(rig, condition):
    return int(rig.server.sql(f"SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND {condition}")[0][0])


def keep_full_timeout(opened, limit_s=10):
    wait_until(lambda: float(opened.console.setting("server_connect_timeout")) >= 5, limit_s, "it is restored")


@pytest.mark.parametrize(
    ("kind", "has_server"), [("sessions", False), ("sessions", True), ("writes", True), ("member transaction", True)]
)
def test_a_hung_login_is_given_up_before_the_timeout(rig, port, kind, has_server):
    opened = port(kind)
    timeout_s = float(opened.console.setting("server_connect_timeout"))
    rig.administer("CREATE DATABASE shop")
    if has_server:
        rig._stack.enter_context(opened.connect(dbname="shop")).execute("BEGIN")
    limits = set()
    with closing(psycopg.connect(host=rig.server.root, port=rig.server.port, user="postgres", dbname="shop")) as holder:
        holder.execute("LOCK pg_class")  # every login to this database reads it
        with ThreadPoolExecutor(1) as threads:
            served = threads.submit(opened.ask, dbname="shop")

            def logins():
                limits.add(float(opened.console.setting("server_connect_timeout")))
                return {each["local_port"] for each in opened.console.servers() if each["state"] == "new"} - {"0"}

            wait_until(logins, 20, "the login hangs")
            first = logins()
            wait_until(lambda: logins() - first, 30, "another login has begun")
            holder.rollback()
            assert served.result(30)
    assert min(limits) < timeout_s
    keep_full_timeout(opened)


@pytest.mark.parametrize(("kind", "seconds"), [("sessions", 6), ("member transaction", 3)])
def test_slow_logins_succeed_and_only_the_first_is_given_up(rig, port, kind, seconds):
    opened = port(kind)
    rig._stack.enter_context(opened.connect()).execute("BEGIN")
    rig.administer(f"ALTER SYSTEM SET pre_auth_delay = {seconds}")
    rig.administer("SELECT pg_reload_conf()")
    attempts = set()

    def begin():
        rig._stack.enter_context(opened.connect()).execute("BEGIN")

    def is_served():
        attempts.update(each["local_port"] for each in opened.console.servers() if each["state"] == "new")
        return served.done()

    time.sleep(0.5)
    with ThreadPoolExecutor(1) as threads:
        for _ in range(2):
            served = threads.submit(begin)
            wait_until(is_served, 60, "the client is served")
            served.result()
    assert len(attempts - {"0"}) == 3


@pytest.mark.parametrize("kind", ["writes", "member transaction", "member session"])
def test_a_database_can_be_dropped_renamed_and_copied_after_its_clients_have_left(rig, port, kind):
    opened = port(kind)
    rig.administer('CREATE DATABASE "a ""b"')
    with opened.connect() as stays:
        kept = stays.execute("SELECT pg_backend_pid()").fetchone()
        for name, statement in (
            ('a "b', 'CREATE DATABASE copy TEMPLATE "a ""b"'),
            ("copy", "ALTER DATABASE copy RENAME TO renamed"),
            ("renamed", "DROP DATABASE renamed"),
        ):
            opened.ask(dbname=name)
            rig.administer(statement)
        assert stays.execute("SELECT pg_backend_pid()").fetchone() == kept


@pytest.mark.parametrize("kind", ["writes", "member transaction"])
def test_short_lived_clients_of_a_busy_database_share_one_connection(port, kind):
    opened, backends = port(kind), set()
    for _ in range(12):
        backends.add(opened.ask())
        time.sleep(0.5)
    assert len(backends) == 1


def abandon(rig, opened, query, condition):
    """Close the socket during a query, as a client does at its timeout."""
    with opened.connect() as client:
        client.execute("SELECT 1")
        client.pgconn.send_query(query.encode())
        wait_until(lambda: count(rig, condition) == 1, 20, "the query runs")
        with socket.socket(fileno=socket.dup(client.fileno())) as own:
            own.shutdown(socket.SHUT_RDWR)


def expect_abandoned_queries_to_end(rig, opened):
    for _ in range(2):
        opened.ask()  # the next client does not get a new server connection
        abandon(rig, opened, "SELECT pg_sleep(600)", "wait_event = 'PgSleep'")
        wait_until(lambda: count(rig, "wait_event = 'PgSleep'") == 0, 20, "the query ends")


def expect_the_operators_value_to_stay(rig, opened):
    for value in ("0", "7s"):
        rig.administer(f"ALTER ROLE app SET {INTERVAL} = '{value}'")
        opened.console.run("RECONNECT")
        wait_until(lambda value=value: opened.ask(f"SHOW {INTERVAL}") == value, 20, "it has a new connection")
        assert [opened.ask(f"SHOW {INTERVAL}") for _ in range(3)] == [value] * 3


@pytest.mark.parametrize("protection", ["module", "off", "no module"])
@pytest.mark.parametrize("kind", ["writes", "sessions", "member transaction", "member session"])
def test_abandoned_queries_end(rig, port, kind, protection):
    if protection == "no module":
        rig.restart(with_module=False)
    elif protection == "off":
        rig.follow(sessions=Sessions("off", has_module=True))
    else:
        rig.follow(sessions=Sessions("report", has_module=True))
    opened = port(kind)
    expect_abandoned_queries_to_end(rig, opened)
    assert rig.client("direct").execute(f"SHOW {INTERVAL}").fetchone() == ("0",)
    expect_the_operators_value_to_stay(rig, opened)


@pytest.mark.parametrize("pgbouncer", ["installed"], indirect=True)
def test_abandoned_queries_end_with_the_installed_pgbouncer(rig, port):
    expect_abandoned_queries_to_end(rig, port("writes"))


def test_a_members_pooler_in_session_mode_still_resets_everything(rig, port):
    opened = port("member session")
    rig.administer("CREATE ROLE other; GRANT other TO app; CREATE SEQUENCE s; GRANT ALL ON s TO app")
    with opened.connect() as client:
        (backend,) = client.execute("SELECT pg_backend_pid(), nextval('s'), pg_advisory_lock(1)").fetchone()[:1]
        client.execute("CREATE TEMP TABLE t (); PREPARE p AS SELECT; LISTEN c; DECLARE c CURSOR WITH HOLD FOR SELECT")
        client.execute("SET ROLE other; SET work_mem = '7MB'; SET default_transaction_read_only = on")
    state = """
        SELECT pg_backend_pid(), current_user, current_setting('work_mem') = '7MB', to_regclass('t'),
          (SELECT count(*) FROM pg_prepared_statements) + (SELECT count(*) FROM pg_cursors)
          + (SELECT count(*) FROM pg_listening_channels()) + (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')
    """
    with opened.connect() as client:
        assert client.execute(state).fetchone() == (backend, "app", False, None, 0)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            client.execute("SELECT currval('s')")


@pytest.mark.parametrize("protection", ["report", "off"])
def test_a_commit_keeps_waiting_for_its_standby_after_its_client_has_left(rig, port, protection):
    """If the backend ended, others would see a row that a failover could lose."""
    rig.follow(sessions=Sessions(protection, has_module=True))
    rig.administer("CREATE TABLE written (); GRANT ALL ON written TO app")
    opened = port("writes")
    assert opened.ask(f"SHOW {INTERVAL}") == "1s"
    configure(rig, "synchronous_standby_names", "missing")
    time.sleep(0.5)  # the checkpointer passes it on
    abandon(rig, opened, "INSERT INTO written DEFAULT VALUES", "wait_event = 'SyncRep'")
    time.sleep(3)
    assert (count(rig, "wait_event = 'SyncRep'"), opened.ask("SELECT count(*) FROM written")) == (1, 0)
    configure(rig, "synchronous_standby_names", "")
    wait_until(lambda: count(rig, "wait_event = 'SyncRep'") == 0, 20, "the commit is released")
    assert opened.ask("SELECT count(*) FROM written") == 1
