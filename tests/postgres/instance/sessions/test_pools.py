"""A PgBouncer follows its grant, also while its pools are saturated."""

import pytest

from appliance.features.router.process import child
from appliance.features.router.process.config import INI
from appliance.node.routing.sessions import Sessions
from tests.harness.router import Clients
from tests.lab.host import wait_until


def load(rig, database="postgres"):
    dsn = rig.dsn().replace("dbname=postgres", f"dbname={database}")
    return Clients(dsn, "SELECT 1 FROM pg_sleep(0.05)", busy=12, idle=0, pause_s=0)


def servers(rig, database="postgres"):
    return int(
        rig.server.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND datname = $1", database)
    )


@pytest.mark.parametrize("pgbouncer", ["1.24", pytest.param("installed", marks=pytest.mark.slow)], indirect=True)
def test_a_busy_database_makes_room_for_its_roles_other_one_and_for_another_router(rig):
    rig.administer("CREATE DATABASE mail")
    if rig.options.pgbouncer == "pgbouncer":  # before 1.24, it pools only without protection
        rig.follow(sessions=Sessions("off"))
    rig.follow(connections=8)
    with load(rig) as first:
        wait_until(lambda: servers(rig) == 8, 20, "it has the whole grant")
        with load(rig, "mail") as second:
            wait_until(lambda: (servers(rig), servers(rig, "mail")) == (4, 4), 20, "each has half")
        rig.follow(connections=2, returns_idle=True)
        wait_until(lambda: rig.endpoint().usage.open <= 2, 20, "it has shrunk")
    first.expect_no_error()
    second.expect_no_error()


@pytest.mark.parametrize("pgbouncer", ["1.24", "installed"], indirect=True)
def test_another_grant_keeps_the_server_connections(rig):
    client = rig.client(prepare_threshold=None)
    backend = client.execute("SELECT pg_backend_pid()").fetchone()
    rig.follow(connections=19)
    assert rig.console().setting("default_pool_size") == "19"
    assert client.execute("SELECT pg_backend_pid()").fetchone() == backend


@pytest.mark.slow
def test_a_pgbouncer_that_an_older_router_has_started_unprotected_is_replaced(rig):
    directory = rig.server.root / "r/writes"
    directory.mkdir()
    (directory / "users.txt").write_text(f'"app" "{rig.verifiers()["app"]}"\n')
    (directory / INI).write_text(
        f"[databases]\n* = host=127.0.0.1 port={rig.server.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
        f"listen_port = {rig.options.port}\nunix_socket_dir = {directory}\nauth_type = scram-sha-256\n"
        f"auth_file = {directory}/users.txt\npool_mode = transaction\nignore_startup_parameters = extra_float_digits\n"
    )
    child.start(rig.options.pgbouncer, rig.console())
    pid = child.pid_at(rig.console().file)
    assert rig.client(options="-c extra_float_digits=3").execute("SELECT 1").fetchone() == (1,)
    assert (child.pid_at(rig.console().file) == pid, rig.endpoint().not_pooled) == (False, "")
