"""`pip install` replaces the files under a running node process, which then starts its children by the old names."""

import inspect
import shutil
import signal
from importlib import import_module

import psutil
import pytest

from tests.compatibility.releases import PREVIOUS, NoHistoryError, install
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.installation import THIS, Installation
from tests.harness.operating import do
from tests.harness.processes import send

pytestmark = pytest.mark.timeout(300)
PACKAGES = ("appliance", "raft")


@pytest.fixture
def installed():
    try:
        return install(PREVIOUS)
    except NoHistoryError as error:
        pytest.skip(str(error))


@pytest.mark.slow
def test_an_old_node_process_starts_its_guard_probe_and_jobs_from_the_new_files(installed):
    with Cluster() as cluster:
        sources = cluster["n1"].data_dir.parents[1] / "sources"
        site_packages = next(installed.python.parents[1].glob("lib/python*/site-packages"))
        put_packages(site_packages, sources)
        for node in cluster:
            node.installation = Installation(installed.python, sources)
        old = cluster.up().wait_whole()
        first, second = cluster.standbys()
        put_packages(THIS.sources, sources)

        guard, (probe,) = first.guard(), probes(first)
        send(guard, signal.SIGKILL)
        send(probe, signal.SIGKILL)
        cluster.wait_until(lambda: probes(first) - {probe}, HEAL_LIMIT_S, "a new probe runs")
        do(old, "reinit", second.name, "--timeout", "50s")
        cluster.wait_whole()
        assert first.guard() != guard

        for (walsender,) in old.order("SELECT pid FROM pg_stat_replication"):
            send(walsender, signal.SIGSTOP)
        old.order("SET synchronous_commit = local; CREATE TABLE diverged AS SELECT 1")
        # Stopped, it cannot vote. With the most WAL it would be elected again, and would need no rewind.
        old.tell(signal.SIGSTOP)
        send(old.postmaster, signal.SIGKILL)
        cluster.wait_until(lambda: first.writable() or second.writable(), HEAL_LIMIT_S, "a standby is promoted")
        old.tell(signal.SIGCONT)
        cluster.wait_until(lambda: ("rewind", "done") in old.jobs(), HEAL_LIMIT_S, "the old primary is rewound")
        assert cluster.wait_whole() is not old
        assert ("clone", "done") in second.jobs()


def test_the_programs_that_an_old_node_process_starts_still_exist():
    jobs = (f"{package}.task" for package in ("postgres", "features.backup", "features.standby", "features.upgrade"))
    for module in ("node.probe", "node.routing.vip_helper", *jobs):
        assert '__name__ == "__main__"' in inspect.getsource(import_module(f"appliance.{module}")), module
    assert callable(import_module("appliance.guard.server").main)


def put_packages(origin, destination):
    for name in PACKAGES:
        shutil.rmtree(destination / name, ignore_errors=True)
        shutil.copytree(origin / name, destination / name)


def probes(node):
    found = psutil.process_iter(["ppid", "cmdline"])
    return {p.pid for p in found if p.info["ppid"] == node.pid and "probe.py" in " ".join(p.info["cmdline"] or ())}
