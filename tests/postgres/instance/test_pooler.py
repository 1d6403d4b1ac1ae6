"""The node corrects a real PgBouncer whose state differs from what it configured."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path
from threading import Event, Timer

import psycopg
import pytest

from appliance.cli.handlers.proxies import _pgbouncer
from appliance.config.model import NodeConfig
from appliance.node.routing import console
from appliance.node.routing.control import Control
from appliance.node.routing.pgbouncer_version import version_of
from appliance.node.routing.pooler import DATABASES, LISTEN, USERS, Pooler
from appliance.node.routing.sessions import Sessions
from appliance.node.routing.targets import NOWHERE, Destination
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.util.errors import PostgresError
from tests.harness.places import free_ports
from tests.lab.host import wait_until
from tests.postgres.instance.bouncer import Bouncer

pytestmark = pytest.mark.slow
PAUSE_TIMEOUT_S = 2


class Stepped(Pooler):
    """Checks only when the test calls `look`, so that no thread outlives the test."""

    def _work(self):
        pass

    def poll(self):
        self._read_users()
        super().poll()


class Site:
    def __init__(self, server):
        self.server = server
        self.identifier = str(server.sql("SELECT system_identifier FROM pg_control_system()")[0][0])
        (port,) = free_ports(1)
        (server.root / "run").symlink_to(server.root)
        self.config = NodeConfig.read(
            {
                "name": "pg1",
                "cluster": "shop",
                "members": {"pg1": "127.0.0.1:7400"},
                "state_dir": str(server.root),
                "postgresql": {"listen": f"127.0.0.1:{server.port}"},
                "pgbouncer": {"port": port, "drain_timeout": "1s", "pause_timeout": f"{PAUSE_TIMEOUT_S}s"},
            }
        )
        self.restart_node()
        self.bouncer = Bouncer(self.config.pgbouncer_dir, port, _pgbouncer(self.config), program="pgbouncer")

    def restart_node(self):
        self.pooler = Stepped(self.config, Path(self.server.binaries.tool("psql")))
        self.pooler.system_identifier = self.identifier
        self.follow(1)

    def follow(self, epoch, settings_version="", host="127.0.0.1"):
        refuses = self.server.settings.refuses_writes
        shared = Sessions("off")  # so that any PgBouncer pools by transaction
        self.pooler.follow(Destination(epoch, f"{host}:{self.server.port}", refuses, shared), settings_version)

    def command(self, command):
        wire = SqlConnection.connect(self.bouncer.console, time.monotonic() + 5, plain=True)
        try:
            return wire.ask(command, (), time.monotonic() + 5)
        finally:
            wire.close()

    def dsn(self, session="read-write"):
        login = "dbname=postgres user=app password=secret connect_timeout=2"
        return f"host=127.0.0.1 port={self.bouncer.port} {login} target_session_attrs={session}"

    def refusal(self, session="read-write"):
        """Why a client is not served within two seconds; empty if it is."""
        try:
            wire = SqlConnection.connect(self.dsn(session), time.monotonic() + 2)
            wire.ask("SELECT 1", (), time.monotonic() + 2)
            wire.close()
        except PostgresError as error:
            return str(error)
        return ""

    def until(self, predicate, what):
        wait_until(lambda: self.pooler.poll() or predicate(), 20, what)

    def recovers(self):
        self.until(lambda: not (self.pooler.problem or self.refusal() or self.pooler._cache_is_stale), "it serves")


@pytest.fixture
def site(primary):
    primary.sql("CREATE ROLE app LOGIN PASSWORD 'secret'")
    site = Site(primary)
    try:
        site.recovers()
        yield site
    finally:
        site.pooler._console.drop_timer()
        site.bouncer.stop()


@pytest.mark.parametrize("then", ["a new epoch", "a new node process"])
def test_parameters_cached_from_a_standby_are_discarded_after_its_promotion(site, then):
    site.server.stop()
    site.server.start(standby=True)
    site.command("RECONNECT")
    wait_until(lambda: not site.refusal("standby"), 10, "a client reaches the standby")
    site.server.promote(2)
    assert "read-only" in site.refusal()
    site.follow(2) if then == "a new epoch" else site.restart_node()
    site.recovers()


def test_a_cached_refusal_of_writes_ends_with_the_reload_that_allows_them(site):
    for refuses in (True, False):
        site.server.settings = replace(site.server.settings, refuses_writes=refuses)
        site.server.reload()
        seen = site.server.until(lambda seen, refuses=refuses: seen.refuses_writes == refuses)
        site.follow(1, seen.conf_load_time)
        site.until(lambda refuses=refuses: ("read-only" in site.refusal()) == refuses, "clients see the change")
    site.recovers()


def test_no_client_keeps_the_disk_protection_of_its_login(site):
    for refuses in (True, False):
        with closing(psycopg.connect(site.dsn("any"), autocommit=True)) as client:
            site.server.settings = replace(site.server.settings, refuses_writes=refuses)
            site.server.reload()
            seen = site.server.until(lambda seen, refuses=refuses: seen.refuses_writes == refuses)
            site.restart_node()
            site.follow(1, seen.conf_load_time)
            site.until(lambda: not site.pooler._cache_is_stale, "the cache is discarded")
            if version_of("pgbouncer") >= (1, 26):
                with pytest.raises(psycopg.OperationalError):
                    client.execute("SELECT 1")
            else:
                assert client.execute("SELECT current_setting('transaction_read_only')::bool").fetchone() == (refuses,)
            assert ("read-only" in site.refusal()) == refuses


def test_a_failover_ends_only_the_transactions_on_the_old_primary(site):
    with closing(psycopg.connect(site.dsn())) as busy, psycopg.connect(site.dsn()) as idle:
        busy.execute("SELECT 1")
        site.follow(2, host="127.0.0.2")
        site.pooler.poll()
        with pytest.raises(psycopg.OperationalError):
            busy.execute("SELECT 1")
        site.follow(3)
        site.recovers()
        assert idle.execute("SELECT 1").fetchone() == (1,)


def test_the_configuration_accepts_the_defaults_of_drivers(site):
    version, admin = version_of("pgbouncer"), site.pooler._console
    assert admin.setting("max_prepared_statements") == ("0" if version >= (1, 21) else "")
    assert bool(admin.setting("ignore_startup_parameters")) == (version < (1, 20))
    if version >= (1, 20):
        with psycopg.connect(site.dsn(), options="-c extra_float_digits=3") as client:
            assert client.execute("SELECT 0.1::float8::text").fetchone() == ("0.1",)


def test_a_role_that_may_no_longer_log_in_is_refused_although_its_pool_is_open(site):
    site.server.sql("ALTER ROLE app NOLOGIN")
    site.until(lambda: "authentication failed" in site.refusal(), "it is refused")
    site.server.sql("ALTER ROLE app LOGIN")
    site.recovers()


@pytest.mark.parametrize("local", ["of another cluster", "of an unknown cluster", "frozen", "absent"])
def test_the_list_of_users_stays_unless_this_clusters_server_has_answered(site, local):
    file, before = site.bouncer.directory / USERS, (site.bouncer.directory / USERS).read_text()
    site.server.sql("DROP ROLE app")
    site.pooler.system_identifier = {"of another cluster": "7", "of an unknown cluster": None}.get(
        local, site.identifier
    )
    if local == "absent":
        site.server.stop()
    with psycopg.connect(site.pooler._monitor.conninfo()) if local == "frozen" else nullcontext() as locker:
        if locker:
            locker.execute("LOCK pg_authid")
        site.pooler.poll()
        assert file.read_text() == before
    if local != "absent":
        site.pooler.system_identifier = site.identifier
        site.until(lambda: file.read_text() != before, "the role is locked out")


def test_a_damaged_list_of_users_is_written_again(site):
    (site.bouncer.directory / USERS).write_bytes(b'\0\xff"app"\n"other')
    site.pooler.poll()
    site.command("RELOAD")
    site.recovers()


def test_discarding_the_cache_fails_no_transaction(site):
    ended = Event()

    def work():
        with psycopg.connect(f"{site.dsn()} connect_timeout=20", prepare_threshold=None) as connection:
            while not ended.wait(0.005):
                connection.execute("SELECT pg_sleep(0.01)")
                connection.commit()

    with ThreadPoolExecutor(4) as pool:
        clients = [pool.submit(work) for _ in range(4)]
        try:
            for version in range(6):
                site.follow(1, str(version)) if version % 3 else site.restart_node()
                site.until(lambda: not (site.pooler._cache_is_stale or site.pooler.problem), "it is discarded")
        finally:
            ended.set()
        for client in clients:
            client.result(20)


def test_a_cached_setting_of_a_role_follows_the_role(site):
    site.server.sql("ALTER ROLE app SET default_transaction_read_only = on")
    site.until(lambda: "read-only" in site.refusal(), "clients see the change")
    site.server.sql("ALTER ROLE app RESET ALL")
    site.recovers()


@pytest.mark.parametrize("file_restored", [False, True])
def test_a_target_that_was_changed_and_reloaded_by_hand_is_corrected(site, file_restored):
    file = site.bouncer.directory / DATABASES
    right = file.read_text()
    file.write_text(f"[databases]\n* = host=127.0.0.1 port={free_ports(1)[0]}\n")
    site.command("RELOAD")
    if file_restored:
        file.write_text(right)
    assert site.refusal()
    site.recovers()


def test_a_restart_without_its_port_is_corrected(site):
    (site.bouncer.directory / LISTEN).write_text("")
    site.bouncer.send(signal.SIGKILL)
    wait_until(site.refusal, 10, "the port is closed")
    site.recovers()


def test_a_reload_without_effect_is_reported(site):
    other = f"[databases]\n* = host=127.0.0.1 port={free_ports(1)[0]}\n"
    site.bouncer.file.write_text(site.bouncer.file.read_text() + other)
    site.restart_node()
    site.until(lambda: "after a reload" in site.pooler.problem, "it is reported")


def test_nothing_is_sent_or_logged_while_nothing_changes_even_with_a_database_of_the_operator(site):
    own = f"[databases]\nreports = host=127.0.0.1 port={free_ports(1)[0]}\n"
    site.bouncer.file.write_text(site.bouncer.file.read_text() + own)
    site.command("RELOAD")
    site.recovers()
    before = site.bouncer.log()
    for _ in range(3):
        site.pooler.poll()
    assert not site.pooler.problem
    assert [site.bouncer.log().count(word) - before.count(word) for word in ("command issued", "access")] == [0, 0]


@pytest.mark.parametrize("primary_known", [True, False])
def test_an_abandoned_pause_ends_after_pause_timeout(site, primary_known):
    if not primary_known:
        site.pooler.follow(None)
    paused_s = time.monotonic()
    site.command("PAUSE")
    site.until(lambda: not site.refusal(), "it is resumed")
    assert time.monotonic() - paused_s > PAUSE_TIMEOUT_S


def test_a_pause_holds_until_the_next_epoch(site):
    assert site.pooler.pause(1) == ""
    site.pooler.poll()
    with pytest.raises(PostgresError, match="already"):
        site.command("PAUSE")
    site.follow(2)
    site.pooler.poll()
    assert not site.pooler.paused
    assert not site.refusal()


def test_it_is_managed_again_when_the_epoch_continues_after_a_pause(site):
    assert site.pooler.pause(1) == ""
    site.pooler.follow(NOWHERE)
    site.until(lambda: "refused" in site.refusal(), "the port is closed")
    site.follow(1)
    site.recovers()


def test_a_database_that_an_operator_paused_is_reported(site):
    with psycopg.connect(site.dsn()):
        site.command("PAUSE postgres")
        site.until(lambda: "run `RESUME postgres`" in site.pooler.problem, "it is reported")
        site.command("RESUME postgres")
    site.recovers()


def test_clients_outlast_query_wait_timeout_in_a_long_pause_with_reloads(site):
    def timeout():
        return next(value for name, value, *_ in site.command("SHOW CONFIG") if name == "query_wait_timeout")

    site.bouncer.file.write_text(f"{site.bouncer.file.read_text()}query_wait_timeout = 0.5\n")
    site.command("RELOAD")
    with psycopg.connect(site.dsn(), autocommit=True) as connection, ThreadPoolExecutor(1) as pool:
        assert site.pooler.pause(1, longer_s=60) == ""
        waiting, until_s = pool.submit(connection.execute, "SELECT 1"), time.monotonic() + 2 * PAUSE_TIMEOUT_S
        while time.monotonic() < until_s:
            site.pooler._reload(("127.0.0.1", site.server.port))
        assert not waiting.done()
        site.pooler.allow_resume()
        site.until(lambda: timeout() == "0.5", "the timeout is restored")
        assert waiting.result(10).fetchall() == [(1,)]


@pytest.mark.slow
def test_a_slow_reload_does_not_lose_the_command_that_follows_it(site):
    admin = console.Console(site.bouncer.directory, site.bouncer.port)
    admin.run("SHOW VERSION")
    site.bouncer.send(signal.SIGSTOP)
    Timer(1.5 * console.COMMAND_LIMIT_S, site.bouncer.send, [signal.SIGCONT]).start()
    admin.run("RELOAD", "SET query_wait_timeout = 77", limit_s=console.RELOAD_LIMIT_S)
    assert admin.setting("query_wait_timeout") == "77"
    admin.close()


@pytest.mark.slow
def test_a_slow_reload_is_awaited_and_not_started_over(site):
    with site.pooler._lock:
        site.bouncer.send(signal.SIGSTOP)
        Timer(1.5 * console.COMMAND_LIMIT_S, site.bouncer.send, [signal.SIGCONT]).start()
        site.pooler._reload(target := ("127.0.0.1", site.server.port))
        assert site.pooler._console.default_target() == target


@pytest.mark.slow
@pytest.mark.parametrize("is_set", [False, True])
def test_progress_extends_only_the_default_pause_timeout(site, monkeypatch, is_set):
    def wait_limit_s():
        return next(float(row[1]) for row in site.command("SHOW CONFIG") if row[0] == "query_wait_timeout")

    monkeypatch.setattr("appliance.node.routing.pooler.LOOK_S", 0.2)
    if not is_set:
        site.config.pgbouncer.model_fields_set.remove("pause_timeout")
    assert site.pooler.pause(1) == ""
    until_s = time.monotonic() + 2 * PAUSE_TIMEOUT_S
    site.until(lambda: site.pooler.note_progress() or time.monotonic() > until_s, "the timeout has passed")
    assert (site.pooler.paused, wait_limit_s()) == ((False, 120) if is_set else (True, 0))
    site.recovers()
    site.until(lambda: wait_limit_s() == 120, "PgBouncer's own limit is back")


def test_no_login_begins_between_the_wait_for_logins_and_the_reload(site):
    with closing(Control(site.bouncer.directory, site.bouncer.port)) as control, psycopg.connect(site.dsn()) as busy:
        control.stop_logins()
        busy.execute("SELECT 1")
        wait_until(lambda: [each["user"] for each in control.servers()].count("app") == 1, 20, "one connection is left")
        with ThreadPoolExecutor() as pool, psycopg.connect(site.dsn("any")) as second:
            query = pool.submit(second.execute, "SELECT 2")
            wait_until(lambda: any(int(each["maxwait"]) for each in control.pools()), 20, "the second client waits")
            assert "new" not in control.server_states()
            control.run("RELOAD")
            assert query.result(20).fetchone() == (2,)


def test_with_shared_sessions_no_client_weakens_the_commits_of_another(site):
    with psycopg.connect(site.dsn(), autocommit=True) as job, psycopg.connect(site.dsn(), autocommit=True) as other:
        backend, _ = job.execute("SELECT pg_backend_pid(), set_config('synchronous_commit', 'off', false)").fetchone()

        def on_that_backend():
            read = "SELECT current_setting('synchronous_commit') WHERE pg_backend_pid() = %s"
            return other.execute(read, [backend], prepare=False).fetchone()

        assert wait_until(on_that_backend, 20, "the server connection is reused") == ("on",)


def test_an_operators_reset_query_does_not_follow_each_transaction(site):
    with site.bouncer.file.open("a") as file:
        file.write("server_reset_query = DISCARD ALL\n")
    site.restart_node()
    site.recovers()
    assert site.pooler._console.setting("server_reset_query_always") == "0"
