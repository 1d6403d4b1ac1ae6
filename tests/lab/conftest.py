"""One lab for all tests here. Each finds a healthy cluster of n1 to n3 and leaves one, but for those that end it."""

import os
import shutil

import pytest

from tests.harness.arp import REPLICA_VIP, VIP
from tests.lab.lab import built

ORDER = (
    *(
        "test_files",
        "test_monitoring_files",
        "test_secrets",
        "test_installs",
        "test_site",
        "test_upkeep",
        "test_faults",
        "test_members",
        "test_backup",
        "test_packages",
    ),
    *("test_adopt", "test_major_upgrade", "test_sites", "test_instances", "test_release_upgrade"),
    *("test_features_upgrade", "test_second_repository", "test_slow_shutdown", "test_routers", "test_restore"),
    "test_staging",
    *("test_defaults", "test_last_release", "test_production"),
)


def pytest_collection_modifyitems(items):
    here = os.path.dirname(__file__)
    items.sort(key=lambda item: ORDER.index(item.path.stem) if item.path.is_relative_to(here) else -1)
    for item in items:
        if item.path.is_relative_to(here):
            item.add_marker(pytest.mark.timeout(3600))


def pytest_deselected(items):
    for item in items:
        if item.get_closest_marker("long"):
            print(f"left to `./dev test lab`: {item.name}")


@pytest.fixture(scope="session")
def can_run_hosts():
    if os.geteuid() != 0 or not all(map(shutil.which, ("mmdebstrap", "systemd-nspawn"))):
        pytest.skip("the lab needs root, and the packages of tests/packages.txt")


@pytest.fixture(scope="session")
def hosts(pytestconfig, can_run_hosts):
    """With the long tests, these are plain hosts, on which the playbook installs everything."""
    with built(prepared="not long" in pytestconfig.option.markexpr) as lab:
        lab.variables = {
            "appliance_vip": VIP,
            "appliance_replica_vip": REPLICA_VIP,
            "appliance_pgbouncer": True,
            "appliance_haproxy": True,
            "appliance_commit_wait_builder": "n1",
            "appliance_firewall": True,
            "appliance_postgres_memory_mb": 1024,
            # Debian 12's PgBouncer pools by transaction only without protection.
            "appliance_config": {"pooled_sessions": "off", "postgresql": {"parameters": {"max_connections": 120}}},
        }
        lab.groups = {"monitoring": {"n1": {}}}
        yield lab


@pytest.fixture(scope="module")
def own_lab():
    """Provide empty hosts to a module that would leave the shared lab unusable."""
    yield from empty_hosts()


def empty_hosts():
    if os.geteuid() != 0 or not all(map(shutil.which, ("mmdebstrap", "systemd-nspawn"))):
        pytest.skip("the lab needs root, and the packages of tests/packages.txt")
    with built(prepared=True, name="own") as lab:  # the shared lab may still exist
        yield lab


@pytest.fixture(scope="session")
def installed(hosts):
    return hosts.play("site", "--diff", "-v")


@pytest.fixture
def lab(hosts, installed):
    """What it prints is shown of a test that has failed."""
    yield hosts
    for host in hosts:
        if host.on:
            print(host.run("journalctl --no-pager -o cat -n 40 -u appliance -u pgbouncer | cut -c -300"))
