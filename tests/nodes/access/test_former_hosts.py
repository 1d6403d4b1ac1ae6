"""`doctor` names each password that a removed host knows, for as long as it is in force."""

import signal

import pytest

from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.sites import small_sites

pytestmark = pytest.mark.timeout(400)


def known(node):
    """Return the remedy for each role."""
    found = {}
    for check in node.get("checks")["checks"]:
        if check["code"] == "access.passwords":
            found["replication"] = check["remedy"]
        elif check["code"] == "access.role_password":
            found[check["detail"].split()[-1]] = check["remedy"]
    return found


def remove(cluster, through, node):
    node.end(signal.SIGINT)
    cluster.wait_until(lambda: through.command("members", "remove", node.name, "--yes").returncode == 0, 60, "removal")


def test_each_password_is_named_until_it_has_changed():
    with Cluster(4) as cluster:
        primary = cluster.up().primary()
        do(primary, "config", "set", "roles.shop.password=generated", "roles.own.password=generated")
        do(primary, "config", "set", "roles.own.password=null")
        assert known(primary) == {}
        remove(cluster, primary, cluster.standbys()[0])
        do(primary, "config", "set", "roles.later.password=generated")
        remedies = known(primary)
        assert remedies.keys() == {"replication", "app", "shop", "own"}
        assert "ALTER ROLE" in remedies["own"]
        primary.order("ALTER ROLE own PASSWORD 'another'")
        for role in ("replication", "app", "shop"):
            assert role in known(primary)
            do(primary, *remedies[role].split("`")[1].split()[1:])
        assert known(primary) == {}


def test_a_standby_site_names_the_passwords_that_the_primary_site_must_rotate():
    with small_sites(west_size=3) as sites:
        sites.start()
        sites.link()
        leader = next(node for node in sites.west if node.order("SELECT FROM pg_stat_replication"))
        remove(sites.west, leader, next(node for node in sites.west if node is not leader))
        assert known(leader)["replication"] == "in the primary site, run `appliance passwords rotate`"
        do(sites["n1"], "passwords", "rotate", "--application")
        sites.west.wait_until(lambda: known(leader) == {}, 60, "the new passwords have arrived")
