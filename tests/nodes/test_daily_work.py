"""Everyday Patroni tasks, with its commands and routes. tests/patroni-scenarios.md lists them all."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import httpx2
import psycopg
import yaml

from tests.harness.crash import crash_and_fail_over
from tests.harness.operating import configured, do, shown, tagged
from tests.harness.processes import send


@contextmanager
def paused(cluster):
    primary = cluster.primary()
    do(primary, "pause")
    cluster.wait_until(lambda: primary.metrics()["appliance_guard_armed"] == 0, 5, "it has no deadline")
    try:
        yield
    finally:
        do(primary, "resume")


def patroni(node):
    token = (node.directory / "api.token").read_text().strip()
    return httpx2.Client(base_url=shown(node)["api_url"], auth=("patroni", token), timeout=30)


def crash(cluster, node):
    send(node.postmaster, signal.SIGQUIT)
    cluster.wait_until(lambda: shown(node)["state"] == "crashed", 10, f"{node.name} knows that it is down")


def test_a_reload_takes_tags_and_parameters_of_the_nodes_file_and_nothing_of_a_wrong_one(cluster):
    node = cluster.standbys()[0]
    file, pids = node.directory / "node.yml", (node.pid, node.postmaster)
    before = file.read_text()

    def write(rack, **parameters):
        document = yaml.safe_load(before) | {"tags": {"custom": {"rack": rack}}}
        document["postgresql"].setdefault("parameters", {}).update(parameters)
        file.write_text(yaml.safe_dump(document))

    def has():
        return shown(node)["tags"], node.sql("SHOW work_mem")[0][0]

    try:
        write(1, work_mem="9MB")
        do(cluster.primary(), "reload", node.name)
        cluster.wait_until(lambda: has() == ({"rack": 1}, "9MB"), 5, "both are taken")
        write(2, wrok_mem="1MB")
        failed = cluster.primary().command("reload", node.name, "--yes")
        assert (failed.returncode, "wrok_mem" in failed.stderr) == (1, True), failed
        assert has() == ({"rack": 1}, "9MB")
    finally:
        file.write_text(before)
        node.tell(signal.SIGHUP)
    cluster.wait_until(lambda: has() == ({}, "4MB"), 5, "a signal does the same")
    assert (node.pid, node.postmaster) == pids


def test_a_scheduled_restart_meets_its_conditions_when_it_is_due(cluster):
    node = cluster.standbys()[0]
    old, at = node.postmaster, (datetime.now(UTC) + timedelta(seconds=4)).isoformat()
    with patroni(node) as http:
        assert http.post("/restart", json={"schedule": at, "restart_pending": True}).status_code == 202
        told = cluster.wait_until(lambda: http.get("/patroni").json().get("scheduled_restart"), 2, "it is shown")
        assert told == {"schedule": at, "restart_pending": True}
    with configured(cluster, {"postgresql.parameters.max_files_per_process": 900}):
        cluster.wait_until(lambda: node.get("operations")["operations"][-1]["phase"] == "done", 20, "it is done")
        assert node.postmaster != old
        assert node.sql("SHOW max_files_per_process") == [("900",)]
    do(node, "restart", node.name)


def test_a_pause_as_a_setting_and_a_switchover_in_it(cluster):
    old, new = cluster.primary(), cluster.standbys()[0]
    with patroni(new) as http:
        assert http.patch("/config", json={"pause": True}).json()["pause"] is True
        done = old.command("switchover", old.view()["name"], "--leader", old.name, "--candidate", new.name, "--force")
        assert done.returncode == 0, done
        cluster.wait_until(lambda: shown(old)["upstream"] == new.name, 15, "the old primary follows")
        assert "pause" not in http.patch("/config", json={"pause": None}).json()
    assert cluster.wait_whole() is new
    assert old.command("switchover", "--from", old.name, "--yes").returncode == 7
    appointed = [event for event in old.get("events")["events"] if event["kind"] == "primary.appointed"][-1]
    assert (appointed["before"]["primary"], appointed["after"]["primary"]) == (old.name, new.name)
    assert 0 <= appointed["seconds"] < 10


def test_r17_in_a_pause_a_restart_starts_what_is_stopped(cluster):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    with paused(cluster):
        for node, route in ((standby, "/replica"), (primary, "/primary")):
            crash(cluster, node)
            do(node, "restart", node.name, "--timeout", "20s")
            assert node.health(route) == 200
    assert cluster.wait_whole() is primary


def test_a_damaged_directory_is_replaced_by_a_copy_of_the_standby_that_is_named(cluster):
    donor, damaged = cluster.standbys()
    with paused(cluster):
        crash(cluster, damaged)
        (damaged.data_dir / "global" / "pg_control").write_bytes(b"junk")
    damaged.mark_log()
    assert donor.command("reinit", damaged.name, "--from", damaged.name, "--yes").returncode == 4
    do(donor, "reinit", damaged.name, "--from", donor.name, "--timeout", "30s")
    copying = f"taking a base backup from {donor.name}"
    assert any(copying in line["because"] for line in damaged.logged("decision.changed"))
    cluster.wait_whole()


def test_the_higher_failover_priority_wins_and_zero_never_does(cluster):
    old, (plain, preferred) = cluster.primary(), cluster.standbys()
    with tagged(cluster, preferred, failover_priority=2):
        with tagged(cluster, preferred, nofailover=True):
            refused = old.command("switchover", "--to", preferred.name, "--yes")
            assert (refused.returncode, "candidate.nofailover" in refused.stdout + refused.stderr) == (4, True)
        cluster.wait_whole()
        do(old, "switchover")
        assert cluster.wait_whole() is preferred
    never, other = sorted((old, plain), key=lambda node: node.name)
    with tagged(cluster, never, failover_priority=0):
        waits_for(cluster, other)
        crash_and_fail_over(cluster, preferred)
        cluster.wait_until(lambda: other.health("/primary") == 200, 10, "the other one has taken over")
    assert cluster.wait_whole() is other


def test_the_higher_sync_priority_is_waited_for_and_zero_never(cluster):
    first, second = cluster.standbys()
    with tagged(cluster, first, sync_priority=0):
        waits_for(cluster, second)
    with tagged(cluster, first, sync_priority=2), configured(cluster, {"synchronous_mode": "on"}):
        waits_for(cluster, first)
        with tagged(cluster, first, nosync=True):
            waits_for(cluster, second)
    cluster.wait_whole()


def test_in_strict_mode_a_commit_waits_until_a_standby_is_back(cluster):
    primary, standbys = cluster.primary(), cluster.standbys()
    with (
        configured(cluster, {"synchronous_mode_strict": True}),
        psycopg.connect(cluster.dsn([primary]), autocommit=True) as session,
        ThreadPoolExecutor() as pool,
    ):
        with paused(cluster):  # or their nodes would start them at once
            for node in standbys:
                crash(cluster, node)
            commit = pool.submit(session.execute, "CREATE TABLE strictly AS SELECT 1")
            assert not wait([commit], timeout=4).done
        commit.result(20)
    do(cluster.primary(), "config", "set", "synchronous_mode_strict=false")  # as the shared cluster had it
    assert cluster.wait_whole() is primary


def waits_for(cluster, node):
    def alone():
        sync = node.view()["sync"]
        return sync["settled"] and sync["members"] == [node.name]

    cluster.wait_until(alone, 15, f"commits wait for {node.name}")


def test_doctor_looks_at_every_host_and_tells_of_drift(cluster):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    standby.order("ALTER SYSTEM SET random_page_cost = 1.5")
    try:
        line = f"{standby.name}: random_page_cost = '1.5' in postgresql.auto.conf"
        cluster.wait_until(lambda: any(m["drift"] for m in primary.view()["members"]), 15, "another node knows")
        assert line in primary.command("status").stdout
        found = {(f["member"], f["code"]): f for f in json.loads(primary.command("doctor", "-o", "json").stdout)}
    finally:
        standby.order("ALTER SYSTEM RESET random_page_cost")
    assert found[standby.name, "config.drift"]["severity"] == "advice"
    without_remedy = {(each["code"], each["severity"]) for each in found.values() if not each["remedy"]}
    assert without_remedy <= {("config.timeouts", "ok")}  # appears after a harmless stall of the machine
    for node in cluster:
        assert {found[node.name, f"host.{what}"]["severity"] for what in ("time", "ports", "certificate", "slots")} == {
            "ok"
        }
        assert {(node.name, "host.disk"), (node.name, "host.watchdog")} <= found.keys()


def test_a_node_yml_that_hangs_does_not_hold_the_primary_up(cluster):
    node = cluster.primary()
    file, rounds = node.config_file, lambda: node.metrics()["appliance_loop_seconds_count"]
    kept = file.rename(file.with_suffix(".kept"))
    os.mkfifo(file)
    try:
        node.tell(signal.SIGHUP)
        with file.open("w") as pipe:  # opens when the node has
            before = rounds()
            cluster.wait_until(lambda: rounds() >= before + 3, 5, "the control loop goes on")
            pipe.write(kept.read_text())
    finally:
        kept.replace(file)
