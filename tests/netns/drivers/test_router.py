"""Through a router, five drivers without statement caches do not notice planned work."""

import signal
from collections import Counter
from contextlib import contextmanager

import pytest

from tests.harness.cluster import Cluster
from tests.harness.network import CLIENT, Network
from tests.harness.newcomer import newcomer
from tests.harness.operating import do
from tests.harness.router import Router, address, current_pgbouncer
from tests.harness.routes import vanish
from tests.harness.sites import small_sites
from tests.harness.upgrades import UpgradeCluster
from tests.netns.drivers.applications import applications

pytestmark = pytest.mark.timeout(900)


@contextmanager
def unnoticed(cluster, owner=None):
    with Router(cluster, pgbouncer=current_pgbouncer()) as router:
        strings = ("dsn", "--via", "router", "--router", f"127.0.0.1:{router.port}", "--role")
        uris = [cluster.primary().command(*strings, role).stdout.strip() for role in ("rw", "ro")]
        with applications(cluster.directory, *uris) as running:

            def check():
                running.await_progress()
                assert running.errors == []

            yield router, check
            check()
            running.expect_no_loss((owner or cluster).primary())


def test_a_switchover_restarts_and_a_major_upgrade():
    with UpgradeCluster(15, 17) as cluster, unnoticed(cluster.up()) as (router, check):
        do(cluster.wait_whole(), "switchover")
        check()
        do(cluster.wait_whole(), "restart", "--all", "--rolling")
        check()
        do(cluster.wait_whole(), "restart", cluster.primary().name)
        check()
        cluster.wait_whole()
        cluster.upgrade()
        check()
        with router.connect() as connection:
            assert connection.info.server_version // 10000 == 17
        cluster.run("--finish")
        cluster.wait_clean(17)


def test_the_replacement_of_all_members():
    with Cluster() as cluster, unnoticed(cluster.up()) as (router, check):
        password = cluster.primary().password()
        for number, old in enumerate(list(cluster), 4):
            cluster.entrust(old)
            new = newcomer(cluster, f"n{number}")
            new.command("join", "--token", old.command("members", "add", new.name).stdout.split()[3]).check_returncode()
            cluster.nodes[new.name], new.password = new, lambda: password
            new.start()
            cluster.wait_whole(120)
            assert old.end(signal.SIGINT) == 0
            del cluster.nodes[old.name]
            do(cluster.primary(), "members", "remove", old.name, "--force")
            check()
        router.end(signal.SIGKILL)
        router.start(router.token)
        do(cluster.wait_whole(), "switchover")


def test_a_site_switchover_and_a_revocation_in_the_other_site():
    with small_sites(2) as sites:
        sites.start()
        sites.link()
        with unnoticed(sites.east, sites) as (router, check):
            sites.wait_until(lambda: sites.west["n4"].get("routers")["routers"], 30, "west admits the router")
            for target in ("west", "east"):
                do(sites.primary(), "site", "switchover", "--to", target)
                check()
                assert (router.server(), router.stored()["home"]) == (address(sites.primary()), target)
                sites.settled()
        do(sites.west["n4"], "router", "revoke", router.stored()["token"]["id"])
        sites.wait_until(lambda: not sites.primary().get("routers")["tokens"], 30, "east has revoked it too")


def test_a_power_cut_fails_at_most_the_running_write_of_each_driver():
    network = Network(name="defaults")
    enter = ["nsenter", f"--net=/run/netns/{network.namespace(CLIENT)}"]
    with (
        Cluster(network=network) as cluster,
        Router(cluster.up(), network=network, pgbouncer=current_pgbouncer()) as router,
        applications(cluster.directory, router.dsn(), router.dsn("reads"), enter=enter) as running,
    ):
        vanish(network, cluster.primary())
        running.await_progress()
        assert all(" write " in error for error in running.errors), running.errors
        assert set(Counter(error.split(":")[0] for error in running.errors).values()) <= {1}, running.errors
        running.expect_no_loss(cluster.primary())
