"""Planned work fails no client of any host's PgBouncer."""

import shutil
from contextlib import ExitStack

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.postgres.util.binaries import find
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.findings import await_finding
from tests.harness.ledger import Ledger
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.postgres.instance.bouncer import Bouncer, printed

pytestmark = pytest.mark.timeout(300)


def own_programs(directory):
    """Return an installation whose server a test may replace."""
    programs = find().directory
    own = directory / programs.relative_to("/")
    shutil.copytree(programs, own)
    for place in (programs.parent / "lib", programs.parents[3] / "share"):  # the server finds them relative to itself
        (directory / place.relative_to("/")).symlink_to(place)
    return own


@pytest.fixture(scope="module")
def pooled():
    with Cluster() as cluster, ExitStack() as stack:
        programs, ports = own_programs(cluster.directory), free_ports(3)
        for node, port in zip(cluster, ports, strict=True):
            node.config["pgbouncer"] = {"port": port, "drain_timeout": "10s", "pause_timeout": "60s"}
            node.config["postgresql"]["bin_dir"] = str(programs)
            cluster.entrust(node)
        cluster.start()
        cluster.bootstrap()
        for node, port in zip(cluster, ports, strict=True):
            stack.callback(Bouncer(node.directory / "pgbouncer", port, printed(node)).stop)
        dsns = [make_conninfo(cluster.dsn([cluster.wait_whole()]), port=port) for port in ports]
        cluster.wait_until(lambda: [psycopg.connect(dsn).close() for dsn in dsns], HEAL_LIMIT_S, "they accept clients")
        yield cluster, dsns


def restart_twice_and_switch_over(cluster, primary):
    for _ in range(2):
        before = primary.postmaster
        do(primary, "restart", primary.name)
        assert (cluster.primary(), primary.postmaster == before) == (primary, False)
    cluster.wait_whole()
    do(primary, "switchover")
    assert cluster[primary.view()["primary"]].writable()


def pending_restart(cluster, primary):
    for value in ("120", "90"):  # the primary restarts last, and then first
        do(primary, "config", "set", f"postgresql.parameters.max_connections={value}")
        cluster.wait_until(lambda: any(m["pending_restart"] for m in primary.view()["members"]), 30, "it is pending")
        do(primary, "restart", "--pending")
        assert {node.order("SHOW max_connections")[0][0] for node in cluster} == {value}


def maintenance(cluster, primary):
    do(primary, "maintenance", "on", primary.name)
    assert cluster.primary() is not primary
    do(primary, "maintenance", "off", primary.name)


def certificates(cluster, _primary):
    for node in cluster:
        loaded = lambda node=node: node.order("SELECT pg_conf_load_time()")  # noqa: E731
        before = loaded()
        node.command("certs", "renew").check_returncode()
        cluster.wait_until(lambda now=loaded, before=before: now() != before, HEAL_LIMIT_S, "it is loaded", 0.5)


def passwords(_cluster, primary):
    do(primary, "passwords", "rotate")


def minor_update(cluster, primary):
    server = f"{primary.config['postgresql']['bin_dir']}/postgres"
    shutil.move(shutil.copy(server, f"{server}.new"), server)
    await_finding(cluster, primary, "postgresql.outdated")
    do(primary, "restart", "--all", "--rolling")


@pytest.mark.parametrize(
    "work", [restart_twice_and_switch_over, pending_restart, maintenance, certificates, passwords, minor_update]
)
def test_no_statement_fails(pooled, work):
    cluster, dsns = pooled
    with Ledger(cluster, dsns=dsns) as ledger:
        work(cluster, cluster.wait_whole())
        primary = cluster.wait_whole()
        ledger.wait_for_writes(20)
        audit = ledger.audit(primary)
    audit.expect_no_loss()
    assert audit.errors == ()
