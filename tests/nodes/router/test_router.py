"""A real router with the installed PgBouncer, on loopback."""

import shutil
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from appliance.features.router import token
from appliance.frozen import replace
from appliance.node.routing.pgbouncer_version import version_of
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.processes import send
from tests.harness.router import READ, Router, address, current_pgbouncer, invite

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def own():
    with Cluster() as cluster:
        yield cluster.up()


def listed(cluster, router):
    found = cluster.primary().get("routers")["routers"]
    return next((each for each in found if each["name"].endswith(f":{router.port}")), {"state": "gone"})


@pytest.mark.gate
def test_a_switchover_fails_no_transaction(own):
    with Router(own) as router:
        with router.clients() as writers, router.clients("reads") as readers:
            do(own.wait_whole(), "switchover")
        writers.expect_no_error()
        readers.expect_no_error()
        writers.expect_no_loss(own.primary())
        assert router.server("sessions") == address(own.primary())
        assert router.end() == 0
        assert router.children() == [0, 0, 0]
        own.wait_until(lambda: listed(own, router)["state"] == "gone", 20, "it has signed off")


def test_a_shutdown_of_each_node_fails_no_transaction(own):
    with Router(own) as router:
        with router.clients() as writers, router.clients("reads") as readers:
            for node in (own.wait_whole(), *own.standbys()):
                assert node.end(signal.SIGINT) == 0
                node.start()
                own.wait_whole()
        writers.expect_no_error()
        readers.expect_no_error()


def test_clients_outlive_the_router_and_the_router_outlives_pgbouncer(own):
    with Router(own) as router:
        children = router.children()
        with router.clients() as writers:
            router.end(signal.SIGKILL)
            own.wait_until(lambda: listed(own, router)["state"] == "lost", 20, "it is reported")
            own.wait_until(lambda: " lost; " in own.primary().command("status").stdout, 20, "status has it")
            writers.await_progress()
            router.start()
        writers.expect_no_error()
        assert router.children() == children
        send(children[0], signal.SIGKILL)
        own.wait_until(router.server, 20, "PgBouncer is back")
        assert "routing" in own.primary().command("router", "list").stdout


def test_a_pause_ends_although_the_router_is_frozen(own):
    primary = own.wait_whole()
    with Router(own, "--pause-timeout", "5s") as router, router.connect() as busy, router.connect() as waiting:
        busy.execute("BEGIN")
        with ThreadPoolExecutor(1) as pool:
            restart = pool.submit(do, primary, "restart", primary.name)
            own.wait_until(lambda: "PAUSE command" in router.log(), 60, "it pauses")
            router.process.send_signal(signal.SIGSTOP)
            restart.result()
        own.wait_until(lambda: "SIGUSR2" in router.log(), 30, "the timer ends the pause")
        assert waiting.execute(READ).fetchone() == (address(primary),)


def test_it_gets_only_its_roles_and_follows_their_passwords(own):
    primary = own.wait_whole()
    primary.order("""CREATE ROLE "a ""b" LOGIN PASSWORD 'one'; CREATE ROLE other LOGIN PASSWORD 'one'""")

    def logs_in(user, password):
        try:
            psycopg.connect(router.dsn(), user=user, password=password, dbname="postgres").close()
        except psycopg.OperationalError:
            return False
        return True

    with Router(own, token=invite(primary, "--user", 'a "b')) as router:
        own.wait_until(lambda: logs_in('a "b', "one"), 20, "the role logs in")
        primary.order("""ALTER ROLE "a ""b" PASSWORD 'two'""")
        own.wait_until(lambda: logs_in('a "b', "two"), 20, "the new password works")
        assert (logs_in('a "b', "one"), logs_in("other", "one")) == (False, False)
        assert router.stored()["directory"]["verifiers"].keys() == {"app", 'a "b'}
        primary.order('ALTER ROLE "a ""b" SUPERUSER')
        own.wait_until(lambda: not logs_in('a "b', "two"), 20, "a superuser is refused")
    for role in ("postgres", "missing"):
        done = primary.command("router", "invite", "--user", role)
        assert (done.returncode, "cannot use a router" in done.stderr) == (4, True)


def test_the_pools_of_all_routers_leave_the_reserve(own):
    def pools(router):
        return sum(int(router.setting("default_pool_size", name)) for name in ("writes", "sessions"))

    limit = int(own.primary().order("SHOW max_connections")[0][0])
    with Router(own) as first, Router(own, token=first.token) as second:
        own.wait_until(lambda: 6 < pools(first) + pools(second) <= 0.8 * limit, 20, "they share the connections")


def test_a_mistake_in_local_settings_is_reported_and_changes_nothing(own):
    with Router(own) as router:
        file = router.directory / "local.ini"
        file.write_text("[pgbouncer]\nmax_client_conn = 77\n")
        own.wait_until(lambda: router.setting("max_client_conn") == "77", 20, "it is loaded")
        file.write_text("max_client_con = 78\n")
        own.wait_until(lambda: "local.ini" in listed(own, router)["problem"], 20, "it is reported")
        do(own.wait_whole(), "switchover")
        assert router.server() == address(own.primary())
        assert (router.setting("max_client_conn"), router.setting("pool_mode")) == ("77", "transaction")


def test_a_missing_key_for_clients_is_reported_and_loaded_once_it_exists(own):
    def is_encrypted():
        with router.connect() as connection:
            return connection.pgconn.ssl_in_use

    def printed(*words):
        return own.primary().command("dsn", "--via", "router", "--router", f"127.0.0.1:{router.port}", *words).stdout

    with Router(own) as router:
        own.wait_until(lambda: listed(own, router)["state"] == "routing", 20, "it has reported")
        assert printed() == f"{router.dsn()}?sslmode=disable\n"
        tls, key = own["n1"].config["tls"], router.directory / "key"
        settings = f"client_tls_sslmode = require\nclient_tls_cert_file = {tls['cert']}\nclient_tls_key_file = {key}\n"
        key.write_text("")
        (router.directory / "local.ini").write_text(settings)
        own.wait_until(lambda: "is unusable" in router.log(), 20, "it is reported")
        shutil.copyfile(tls["key"], key)
        own.wait_until(is_encrypted, 20, "clients get TLS")
        own.wait_until(lambda: printed().endswith("?sslmode=require\n"), 20, "the string follows")
        with psycopg.connect(printed("--ca", tls["ca"]).strip()) as connection:
            assert connection.info.get_parameters()["sslmode"] == "verify-full"


def test_only_the_routers_clients_are_checked_during_their_queries(own):
    def interval(name):
        with router.connect(name) as connection:
            return connection.execute("SHOW client_connection_check_interval").fetchone()[0]

    with Router(own, pgbouncer=current_pgbouncer()) as router:
        own.wait_until(lambda: {interval(name) for name in ("writes", "reads", "sessions")} == {"1s"}, 20, "it is set")
    assert own.primary().sql("SHOW client_connection_check_interval") == [("0",)]


def test_a_read_outlasts_a_frozen_node_process(own):
    own.wait_whole()
    with Router(own) as router, router.connect("reads") as reader, reader.transaction():
        standby = next(node for node in own.standbys() if reader.execute(READ).fetchone() == (address(node),))
        standby.tell(signal.SIGSTOP)
        try:
            assert reader.execute("SELECT 1 FROM pg_sleep(9)").fetchone() == (1,)
        finally:
            standby.tell(signal.SIGCONT)


def test_errors_name_the_problem(own):
    def fails(router, code, text, *words):
        assert (router.launch(*words).wait(60), text in router.log().splitlines()[-1]) == (code, True), router.log()

    with Router(own, token=invite(own.primary(), "web")) as running:
        new = Router(own, token=running.token)
        fails(running, 1, "another router uses")
        fails(new, 2, "pass a token")
        fails(new, 2, "it is damaged", new.token[:-9])
        fails(new, 1, "install PgBouncer", new.token, "--pgbouncer", "/missing")
        with socket.create_server(("127.0.0.1", new.port + 1)):
            fails(new, 1, "Address already in use", new.token)
        fails(new, 6, "the token is unknown", replace(token.decode(new.token), secret="wrong").encode())
        do(own.primary(), "router", "revoke", "web")
        assert (running.process.wait(30), running.children()) == (6, [0, 0, 0])
        assert not any("SCRAM-SHA-256$" in file.read_text() for file in running.directory.rglob("*") if file.is_file())
        fails(new, 6, "web is revoked", new.token)


@pytest.mark.parametrize("program", [lambda: "pgbouncer", current_pgbouncer], ids=["installed", "current"])
def test_the_session_port_applies_or_refuses_a_search_path_but_never_drops_it(own, program):
    own.wait_whole()
    with Router(own, pgbouncer=program()) as router:

        def session(path):
            with psycopg.connect(router.dsn("sessions"), options=path and f"-c search_path={path}") as client:
                return client.execute("SELECT current_setting('search_path'), pg_backend_pid()").fetchone()

        if version_of(program()) < (1, 21):
            with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter"):
                session("staging")
        else:
            for path in ("staging", "staging", "", "other", "staging", "staging", ""):
                assert session(path)[0] == (path or '"$user", public')
        assert len({session("")[1] for _ in range(5)}) == 5
