"""Tenants never get each other's rows when a member loses the session module."""

import shutil
import signal
from contextlib import ExitStack, closing

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.node.routing.sessions import has_protected
from appliance.postgres.config.modules import VARIABLE
from tests.harness import commit_wait
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.router import Router, address
from tests.postgres.instance.bouncer import Bouncer
from tests.suite.debian import stable_pgbouncer

pytestmark = pytest.mark.timeout(500)
CLOSED = "PostgreSQL lacks the session module; use the session port"
SCHEMA = "CREATE TABLE owned AS SELECT tenant::text FROM generate_series(1, 3) tenant"
OWN_ROWS = "SELECT tenant FROM owned WHERE tenant = current_setting('app.tenant', true)"


def outcome(dsn):
    """Return "own rows", or the error of a tenant. Another tenant's row fails the test."""
    with ExitStack() as stack:
        try:
            options = {"autocommit": True, "connect_timeout": 10, "prepare_threshold": None}
            clients = {tenant: stack.enter_context(closing(psycopg.connect(dsn, **options))) for tenant in "123"}
            for tenant, client in clients.items():
                client.execute(f"SET app.tenant = '{tenant}'")
            rows = {tenant: client.execute(OWN_ROWS).fetchall() for tenant, client in clients.items()}
        except psycopg.Error as error:
            return str(error)
    if rows != {tenant: [(tenant,)] for tenant in "123"}:
        pytest.fail(f"tenants have got other rows: {rows}")
    return "own rows"


def test_a_typo_keeps_the_module_and_a_member_without_it_gets_no_pooled_clients(monkeypatch):
    program = stable_pgbouncer()
    with Cluster() as cluster, ExitStack() as stack:
        for node in cluster:
            directory = shutil.copytree(commit_wait.environment()[VARIABLE], node.directory / "modules")
            node.environment[VARIABLE] = str(directory)
        (port,) = free_ports(1)
        first = cluster["n1"]
        first.config["pgbouncer"] = {"port": port}
        cluster.start()
        cluster.bootstrap()
        monkeypatch.setenv("PATH", str(program.parent), prepend=":")
        configuration = first.command("config", "pgbouncer").stdout
        stack.callback(Bouncer(first.directory / "pgbouncer", port, configuration, program=program).stop)
        primary = cluster.wait_whole()
        primary.sql(SCHEMA)
        router = stack.enter_context(Router(cluster, pgbouncer=str(program)))
        member = make_conninfo(cluster.dsn([first]), port=port, target_session_attrs="any")

        def expect(text, *dsns):
            for dsn in dsns:
                cluster.wait_until(lambda dsn=dsn: text in outcome(dsn), 60, f"tenants get: {text}", 0.3)

        def has_finding(severity, node):
            found = [each for each in node.view()["problems"] if each["code"] == "sessions.module_missing"]
            return [(each["severity"], each["member"]) for each in found] == [(severity, node.name)]

        cluster.wait_until(
            lambda: "appliance.pooler" in (first.directory / "pgbouncer/databases.ini").read_text(), 30, ""
        )
        expect("own rows", router.dsn(), router.dsn("reads"), member)

        primary.order("ALTER SYSTEM SET shared_preload_libraries = 'auto_explian'")
        primary.command("restart", primary.name, "--yes")
        primary = cluster.wait_whole() if not primary.view()["primary"] else cluster.primary()
        expect("own rows", router.dsn(), member)
        for node in cluster:
            loaded = "SELECT current_setting('appliance.session_module', true) IS NOT NULL"
            cluster.wait_until(lambda node=node, loaded=loaded: node.order(loaded)[0][0], 60, "it has the module")
            node.order("ALTER SYSTEM RESET shared_preload_libraries")
            node.order("SELECT pg_reload_conf()")

        primary = cluster.wait_whole()
        lacking, other = cluster.standbys()
        saved = {file: file.read_bytes() for file in (lacking.directory / "modules").glob("appliance_sessions-*.so")}
        for file in saved:
            file.unlink()
        do(primary, "restart", lacking.name)
        cluster.wait_until(lambda: has_finding("degraded", lacking), 30, "the standby is unfit")
        cluster.wait_until(lambda: router.server("reads") == address(other), 30, "reads avoid it")
        refused = primary.command("switchover", "--to", lacking.name, "--yes")
        assert refused.returncode != 0
        assert "session module is not loaded" in refused.stdout + refused.stderr

        do(primary, "switchover", "--to", lacking.name, "--allow-unfit")
        expect(CLOSED, router.dsn(), member)
        expect("own rows", router.dsn("sessions"), router.dsn("reads"))
        cluster.wait_until(lambda: has_finding("critical", lacking), 30, "the primary is reported")
        router.end()
        router.start()
        expect(CLOSED, router.dsn())

        do(lacking, "config", "set", "pooled_sessions=off")
        cluster.wait_until(lambda: router.server() == address(lacking), 60, "the operator has opened the port")
        cluster.wait_until(lambda: "sessions.module_missing" not in str(lacking.view()), 30, "the member is fit")


def test_the_remedies_for_a_members_own_pgbouncer_ini_work(monkeypatch):
    program = stable_pgbouncer()
    with Cluster() as cluster, ExitStack() as stack:
        for node in cluster:
            node.environment[VARIABLE] = commit_wait.environment()[VARIABLE]
        (port,) = free_ports(1)
        first = cluster["n1"]
        first.config["pgbouncer"] = {"port": port}
        cluster.start()
        cluster.bootstrap()
        monkeypatch.setenv("PATH", str(program.parent), prepend=":")
        printed = first.command("config", "pgbouncer").stdout
        bouncer = Bouncer(first.directory / "pgbouncer", port, printed, program=program)
        stack.callback(bouncer.stop)
        cluster.wait_whole().sql(SCHEMA)
        member = make_conninfo(cluster.dsn([first]), port=port, target_session_attrs="any")
        written = first.directory / "pgbouncer/databases.ini"
        cluster.wait_until(lambda: has_protected(written.read_text()), 30, "the pooler uses the module")
        cluster.wait_until(lambda: outcome(member) == "own rows", 60, "it serves tenants", 0.3)

        def configure(more, number=signal.SIGHUP):
            bouncer.file.write_text(f"{printed}\n{more}\n")
            bouncer.send(number)

        def warning():
            return first.command("dsn", "--via", "pgbouncer").stderr

        target, keyword, query = written.read_text().partition("* = ")[2].partition(" connect_query=")
        configure(f"[databases]\nalias = {target} dbname=app")
        cluster.wait_until(lambda: "its own entry for alias" in warning(), 30, "dsn warns")
        assert "its own entry for alias" in str(first.view())
        assert outcome(member) == "own rows"
        configure(f"[databases]\nalias = {target} dbname=app{keyword}{query}")
        cluster.wait_until(lambda: "alias" not in warning(), 30, "the entry counts as protected")
        assert outcome(make_conninfo(member, dbname="alias")) == "own rows"

        configure("[users]\nreporting = pool_mode=session")
        cluster.wait_until(lambda: "mixed pool modes (user reporting)" in str(first.view()), 30, "the user is named")
        cluster.wait_until(lambda: "mixed pool modes; see appliance status" in outcome(member), 30, "it is closed")
        configure("", signal.SIGQUIT)
        cluster.wait_until(lambda: outcome(member) == "own rows", 60, "a restart opens the port", 0.3)
