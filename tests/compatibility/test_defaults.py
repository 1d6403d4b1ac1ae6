"""An upgrade from the last release asks for each choice that could affect a client, and ends protected."""

import json
import signal
import subprocess
from contextlib import ExitStack, closing

import psycopg
import pytest
import yaml
from psycopg.conninfo import make_conninfo

from appliance import __version__
from appliance.cluster.state import FORMAT
from appliance.postgres.config.modules import VARIABLE
from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.installation import THIS
from tests.harness.ledger import Ledger
from tests.harness.operating import do, shown
from tests.harness.places import free_ports
from tests.harness.protections import expect_protected, keep_defaults
from tests.harness.router import Router
from tests.postgres.instance.bouncer import Bouncer, printed

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def last_release():
    try:
        return install(next(release for release in RELEASES if release.version == "0.6.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))


def objections(node):
    """Run this version's `upgrade check` beside the old node process."""
    old, node.installation = node.installation, THIS
    try:
        checks = json.loads(node.command("upgrade", "check", "-o", "json").stdout)["checks"]
    finally:
        node.installation = old
    return " ".join(check["detail"] for check in checks if not check["ok"])


@pytest.mark.parametrize("modules", ["missing", "old"])
def test_an_upgrade_from_0_6_0(modules):
    old = last_release()
    with keep_defaults(Cluster()) as cluster:
        (directory := cluster.directory / "modules").mkdir()
        if modules == "old":
            build = [*old.command, "commit-wait", "build", "--download-headers"]
            subprocess.run(build, cwd="/", env={**old.environment, VARIABLE: str(directory)}, check=True, timeout=300)
        for node in cluster:
            node.installation = old
            node.environment[VARIABLE] = str(directory)
        primary = cluster.up().primary()

        refused = objections(primary)
        assert "`appliance config set synchronous_mode_strict=true`" in refused
        assert f"set http.open to monitoring in the node.yml of {primary.name}" in refused
        assert ("`appliance commit-wait build" in refused) is (modules == "missing")
        do(primary, "config", "set", "synchronous_mode_strict=true")
        primary.installation = THIS
        assert primary.command("commit-wait", "build", "--download-headers", limit_s=300).returncode == 0
        for node in cluster:
            node.config["http"]["open"] = "monitoring"
            node.config_file.write_text(yaml.safe_dump(node.config))
        assert objections(primary) == ""

        with Ledger(cluster) as ledger:
            for node in (*cluster.standbys(), primary):
                node.end(signal.SIGTERM)
                node.installation = THIS
                node.start()
                cluster.wait_until(lambda node=node: shown(node)["version"] == __version__, 30, "it is upgraded")
            cluster.wait_until(lambda: primary.view()["format"] == FORMAT, 30, "the cluster uses the new format")
            if modules == "missing":
                assert "restart --pending --rolling" in await_finding(cluster, primary, "commit_wait.in_force")["hint"]
                do(primary, "restart", "--pending", "--rolling")
            ledger.wait_for_writes(30)
            audit = ledger.audit(cluster.wait_whole())
        audit.expect_no_loss()
        expect_protected(cluster)


def test_the_check_tries_pg_hba_on_the_clients_of_a_members_pgbouncer():
    with Cluster(1) as cluster:
        node, (port,) = cluster["n1"], free_ports(1)
        node.installation = last_release()
        node.config["pgbouncer"] = {"port": port}
        cluster.up()
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        try:
            dsn = make_conninfo(cluster.dsn([node]), port=port)
            with cluster.wait_until(lambda: psycopg.connect(dsn), 30, "PgBouncer serves"):
                for rule, objection in {
                    "host all +app all md5": "cannot apply a pg_hba rule",
                    "host all app 10.0.0.0/8 md5": "which rejects app from 127.0.0.1",
                }.items():
                    do(node, "config", "set", f'postgresql.pg_hba=["{rule}", "local all all md5"]')
                    assert objection in objections(node)
                do(node, "config", "set", 'postgresql.pg_hba=["hostssl all app 127.0.0.0/8 md5"]')
                assert objections(node) == ""
        finally:
            bouncer.stop()


def test_the_check_fails_for_ports_with_more_clients_than_could_be_pinned():
    old = last_release()
    with Cluster(1) as cluster, ExitStack() as stack:
        node, (port,) = cluster["n1"], free_ports(1)
        node.installation = old
        node.config["pgbouncer"] = {"port": port}
        cluster.up()
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        stack.callback(bouncer.stop)
        router = stack.enter_context(Router(cluster))
        members = make_conninfo(cluster.dsn([node]), port=port)
        cluster.wait_until(lambda: psycopg.connect(members).close() is None, 30, "PgBouncer serves")
        assert "could be pinned" not in objections(node)

        for dsn in [members] * 20 + [router.dsn()] * 71:
            stack.enter_context(closing(psycopg.connect(dsn)))
        cluster.wait_until(lambda: "71 clients, and only 70 could be pinned" in objections(node), 30, "it fails")
        assert "20 clients, and only 19 could be pinned" in objections(node)

        bouncer.file.write_text(f"{bouncer.file.read_text()}max_prepared_statements = 200\n")
        (router.directory / "local.ini").write_text("max_prepared_statements = 200\n")
        children = router.children()
        router.end(signal.SIGKILL)
        router.installation = THIS
        router.start()
        cluster.wait_until(lambda: "could be pinned" not in objections(node), 30, "it passes")
        assert router.children() == children, "the clients of a router that keeps sharing stay connected"
