"""Run the manual's command sequences without pauses, each command through another node."""

import itertools
import json
import os
import signal
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from tests.harness import backups
from tests.harness.cluster import Cluster

PARAMETER = "postgresql.parameters."


@pytest.fixture(scope="module")
def nodes():
    with Cluster(3, settings={"ttl": "30s", "failure_timeout": "10s"}) as cluster:
        backups.with_repository(cluster, {"path": str(backups.new_repository(cluster))})
        yield cluster.up()


@pytest.fixture
def run(nodes):
    nodes.wait_whole()
    order = itertools.cycle(nodes)

    def run(line):
        node = nodes.primary() if line.startswith("passwords") else next(order)
        done = node.command(*line.split(), limit_s=180)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return json.loads(done.stdout) if line.endswith("-o json") else done.stdout

    return run


def values(nodes, name):
    return {node.order(f"SHOW {name}")[0][0] for node in nodes}


@pytest.mark.parametrize(
    ("name", "value", "options"),
    [
        ("max_prepared_transactions", "10", {"rolling": True}),
        ("max_prepared_transactions", "5", {"rolling": True}),
        ("max_files_per_process", "900", {}),
        ("max_files_per_process", "800", {"at": 2}),
    ],
)
def test_a_restart_that_follows_a_change_at_once_puts_it_in_force(nodes, run, name, value, options):
    assert nodes["n1"].configure({"postgresql": {"parameters": {name: value}}}).status == 200
    if "at" in options:
        options = {"at": (datetime.now(UTC) + timedelta(seconds=options["at"])).isoformat()}
    answer = nodes["n2"].post("restarts", {"pending": True, **options})
    assert answer.status == 202, answer
    run(f"operations wait {answer.body['id']}")
    assert values(nodes, name) == {value}
    assert not any(member["pending_restart"] for member in run("status -o json")["members"])


def test_a_changed_setting_is_in_force_when_the_command_returns(nodes, run):
    run(f"config set {PARAMETER}work_mem=7MB --yes")
    assert values(nodes, "work_mem") == {"7MB"}
    run("reload --yes")
    run("config set synchronous_mode=off --yes")
    assert nodes.primary().order("SHOW synchronous_standby_names") == [("",)]
    run("config set synchronous_mode=quorum --yes")
    assert nodes.primary().order("SHOW synchronous_standby_names") != [("",)]
    run("switchover --yes")


def test_each_command_sees_the_one_before_it(nodes, run):
    first, (one, other) = nodes.primary().name, (node.name for node in nodes.standbys())
    for line in (
        f"members tag {one} nofailover=true",
        f"members tag {one} nofailover=null",
        f"switchover --to {one}",
        f"switchover --to {first}",
        f"maintenance on {first}",
        f"maintenance off {first}",
        f"switchover --to {first}",
        "pause",
        "resume",
        "restart --all --rolling",
        f"switchover --to {first}",
        f"reinit {other}",
        f"switchover --to {other}",
        "passwords rotate",
        "switchover",
    ):
        run(f"{line} --yes")


def test_new_credentials_work_at_once(run):
    run("tokens create deploy --scope operate")
    assert "deploy" in run("tokens list")
    run("tokens revoke deploy --yes")
    assert "deploy" not in run("tokens list")
    for change in (
        "config set roles.shop.password=generated databases.shop.owner=shop",
        "passwords rotate --user shop",
    ):
        run(f"{change} --yes")
        psycopg.connect(run("dsn --user shop").strip()).close()


def test_a_new_slot_counts_at_once(nodes, run):
    run(f"config set {PARAMETER}wal_level=logical --yes")
    run("restart --pending --rolling --yes")
    old = nodes.primary()
    old.order("SELECT pg_create_logical_replication_slot('own', 'pgoutput')")
    answer = old.post("switchovers", {}, wait="60s")
    assert answer.body.get("phase") == "done" or "candidate.slots" in str(answer.body), answer
    assert nodes.wait_whole(180).order("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'own'")
    run("slots drop own --yes")
    run("config set slots.feed.database=app slots.feed.plugin=pgoutput --yes")
    assert "feed" in run("slots")
    run("config set slots.feed=null --yes")


def test_a_member_without_a_node_process_is_not_skipped(nodes, run):
    primary, standby = nodes.primary(), nodes.standbys()[0]
    run("pause --yes")
    assert primary.metrics()["appliance_guard_armed"] == 0
    primary.end(signal.SIGTERM)
    try:
        nodes.wait_until(lambda: all(m["lag_bytes"] is None for m in standby.view()["members"]), 30, "lag is unknown")
        changed = standby.command("config", "set", f"{PARAMETER}max_files_per_process=700", "--yes")
        assert f"{primary.name} has not confirmed it" in changed.stdout
        refused = standby.command("restart", "--pending", "--yes")
        assert (refused.returncode, "restart.unknown" in refused.stderr) == (4, True)
    finally:
        primary.start()
    assert standby.command("resume", "--yes").returncode == 0


def test_the_signal_that_killed_a_backend_is_named(nodes, run):
    primary = nodes.primary()
    with primary.superuser() as session:
        os.kill(session.info.backend_pid, signal.SIGKILL)
    nodes.wait_until(lambda: "terminated by signal 9" in str(primary.logged("postgres.crashed")), 30, "it is logged")
    nodes.wait_whole()
    assert "terminated by signal 9" in str(run("history -o json"))
    assert "did not start" not in str(primary.log())


def test_a_backup_is_listed_when_its_command_returns(nodes, run):
    run("config set backup.enabled=true --yes")
    run("restart --pending --rolling --yes")
    assert "off" not in values(nodes, "archive_mode")
    nodes.wait_until(lambda: nodes["n1"].view()["backup"]["last_backup"], 180, "the first backup has ended")
    run("backup now --full --yes")
    first, _ = (each["label"] for each in run("status -o json")["backup"]["backups"])
    for line in (f"pin {first}", f"unpin {first}", f"expire {first}"):
        run(f"backup {line} --yes")
    assert first not in run("backup list")
