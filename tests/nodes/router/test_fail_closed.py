"""Tenants never get each other's rows when a member loses the session module."""

import shutil
import signal
from contextlib import ExitStack

import pytest
from psycopg.conninfo import make_conninfo

from appliance.node.routing.sessions import has_protected
from appliance.postgres.config.modules import VARIABLE
from tests.harness import commit_wait
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.protections import TENANTS, tenants_outcome
from tests.harness.router import Router, address
from tests.postgres.instance.bouncer import Bouncer
from tests.suite.debian import stable_pgbouncer

pytestmark = pytest.mark.timeout(500)


def test_a_typo_keeps_the_module_and_a_member_without_it_gives_each_client_a_connection(monkeypatch):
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
        primary.sql(TENANTS)
        router = stack.enter_context(Router(cluster, pgbouncer=str(program)))
        member = make_conninfo(cluster.dsn([first]), port=port, target_session_attrs="any")

        def expect(text, *dsns):
            for dsn in dsns:
                cluster.wait_until(lambda dsn=dsn: text in tenants_outcome(dsn), 60, f"tenants get: {text}", 0.3)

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
        assert "session module is missing" in refused.stdout + refused.stderr

        do(primary, "switchover", "--to", lacking.name, "--allow-unfit")
        expect("own rows", router.dsn(), member, router.dsn("sessions"), router.dsn("reads"))
        cluster.wait_until(lambda: "sessions.not_pooled" in str(lacking.view()), 30, "the primary is reported")
        router.end()
        router.start()
        expect("own rows", router.dsn())
        assert router.setting("pool_mode") == "session"

        do(lacking, "config", "set", "pooled_sessions=off")
        cluster.wait_until(lambda: router.setting("pool_mode") == "transaction", 60, "the operator has chosen pooling")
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
        cluster.wait_whole().sql(TENANTS)
        member = make_conninfo(cluster.dsn([first]), port=port, target_session_attrs="any")
        written = first.directory / "pgbouncer/databases.ini"
        cluster.wait_until(lambda: has_protected(written.read_text()), 30, "the pooler uses the module")
        cluster.wait_until(lambda: tenants_outcome(member) == "own rows", 60, "it serves tenants", 0.3)

        def configure(more, number=signal.SIGHUP):
            bouncer.file.write_text(f"{printed}\n{more}\n")
            bouncer.send(number)

        def expect(text, dsn):
            cluster.wait_until(lambda: text in tenants_outcome(dsn), 60, f"tenants get: {text}", 0.3)

        target, keyword, query = written.read_text().partition("* = ")[2].partition(" connect_query=")
        server, alias = target.partition(" pool_mode=")[0], make_conninfo(member, dbname="alias")
        configure(f"[databases]\nalias = {server} dbname=app")
        expect("own rows", alias)
        configure(f"[databases]\nalias = {target} dbname=app{keyword}{query}")
        expect("own rows", alias)

        # The file of release 0.6.0 has a global pool_mode.
        configure(f"pool_mode = transaction\n[databases]\nalias = {server} dbname=app")
        assert "its own entry for alias" in await_finding(cluster, first, "sessions.pooler_closed")["message"]
        expect("refused", alias)
        configure("")
        expect("own rows", member)

        configure("[users]\nreporting = pool_mode=session")
        cluster.wait_until(lambda: "pool_mode for the user reporting" in str(first.view()), 30, "the user is named")
        expect("own rows", member)
