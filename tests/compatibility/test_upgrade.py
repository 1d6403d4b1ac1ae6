"""A cluster of an earlier release upgrades without losing data or state, and old clients keep working."""

import json
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest

from appliance import __version__
from tests.compatibility.interface import observed
from tests.harness.installation import THIS
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.operating import shown, tagged
from tests.harness.processes import send
from tests.nodes.test_synchronous import waited_for

pytestmark = pytest.mark.timeout(600)


def test_a_rolling_upgrade_under_a_writer_with_failovers_between_the_versions(old):
    cluster = old.cluster
    interface, state = observed(old), stored_state(old)
    assert old.remote(cluster.primary(), "status").returncode == 0
    primary, (first, second) = cluster.primary(), cluster.standbys()
    with Ledger(cluster) as ledger:
        upgrade(cluster, first)
        checked = first.command("upgrade", "check")
        assert checked.returncode == 0, checked

        # A failover from the old version to the new one, decided by an old Raft leader.
        with only_candidate(cluster, first, raft_leader=second):
            primary.lose_host()
            ledger.wait_for_writes(30, [first])
        primary.start()
        assert cluster.wait_whole() is first

        # And back, decided by the new version.
        upgrade(cluster, second)
        with only_candidate(cluster, primary, raft_leader=second):
            send(first.postmaster, signal.SIGKILL)
            ledger.wait_for_writes(30, [primary])
        assert cluster.wait_whole() is primary
        assert versions(primary) == {
            primary.name: old.release.version,
            first.name: __version__,
            second.name: __version__,
        }

        upgrade(cluster, primary)
        ledger.wait_for_writes(30)
        audit = ledger.audit(cluster.wait_whole())
    audit.expect_no_loss()
    assert [node for node, _ in audit.epochs()][:3] == [primary.name, first.name, primary.name]
    expect_upgraded(old, state)
    assert interface - observed(old) == set()
    expect_old_command_line_works(old)


@pytest.mark.parametrize("stop", ["power loss", pytest.param("shutdown", marks=pytest.mark.slow)])
def test_a_cold_start_on_the_old_directories(old, stop):
    cluster, state = old.cluster, stored_state(old)
    with Ledger(cluster) as ledger:
        for node in cluster:
            node.lose_host() if stop == "power loss" else node.tell(signal.SIGINT)
        for node in cluster:
            node.wait(60)
            node.installation = THIS
        ledger.stop()
        cluster.mark_logs()
        cluster.start()
        ledger.audit(cluster.wait_whole()).expect_no_loss()
    assert [node.name for node in cluster if ("clone", "done") in node.jobs()] == []
    expect_upgraded(old, state)
    expect_old_command_line_works(old)


def upgrade(cluster, node):
    """Restart the node process alone, as the playbook does. A standby keeps running under the old guard."""
    standby, before = node is not cluster.primary(), (node.postmaster, node.guard())
    assert node.end(signal.SIGTERM) == 0
    node.installation = THIS
    node.start()
    cluster.wait_until(lambda: shown(node)["version"] == __version__, 30, f"{node.name} runs the new version")
    cluster.wait_whole()
    assert not standby or (node.postmaster, node.guard()) == before


@contextmanager
def only_candidate(cluster, candidate, *, raft_leader):
    """Make `candidate` the only synchronous standby, and so the only member that the next election can promote."""
    (other,) = (node for node in cluster.standbys() if node is not candidate)
    with tagged(cluster, other, failover_priority=0):
        cluster.wait_until(
            lambda: waited_for(cluster) == (1, {candidate.name}), 30, "only the candidate is synchronous"
        )
        cluster.lead(raft_leader)
        yield


def versions(node):
    return {member["name"]: member["version"] for member in node.view()["members"]}


def stored_state(old):
    """Return what the cluster must still know after an upgrade."""
    node = old.cluster.primary()
    view = node.view()
    return {
        "configuration": node.get("config"),
        "configuration history": node.get("config/history"),
        "tags": {member["name"]: member["tags"] for member in view["members"]},
        "tokens": node.get("tokens"),
        "scheduled restart": node.get(f"operations/{old.restart}"),
        "system identifier": node.order("SELECT system_identifier FROM pg_control_system()"),
        "passwords": [(each.directory / "pgpass").read_text() for each in old.cluster],
        "certificates": [Path(each.config["tls"]["cert"]).read_text() for each in old.cluster],
        "history": node.get("history")["history"],
    }


def expect_upgraded(old, before):
    cluster = old.cluster
    primary = cluster.wait_whole()
    cluster.wait_until(lambda: set(versions(primary).values()) == {__version__}, 30, "all run the new version")
    after = stored_state(old)
    del after["history"][len(before["history"]) :]
    assert contained(after, before) == before
    assert (after["tags"]["n2"]["rack"], after["tags"]["n3"]["noloadbalance"]) == ("r2", True)
    assert after["scheduled restart"]["phase"] == "scheduled"
    assert [node.sql("SHOW work_mem") for node in cluster] == [[("7MB",)]] * 3
    assert primary.order("SELECT bool_and(ssl) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)") == [(True,)]
    rows = {id_ for (id_,) in primary.sql("SELECT id FROM ledger")}
    assert {row.id for row in old.written.acknowledged} <= rows
    expect_same_everywhere(cluster)


def contained(new, old):
    """Return `new` without the fields that `old` lacks: a later version may add fields."""
    if isinstance(new, dict) and isinstance(old, dict):
        return {key: contained(value, old[key]) for key, value in new.items() if key in old}
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return list(map(contained, new, old))
    return new


def expect_old_command_line_works(old):
    cluster = old.cluster
    primary, target = cluster.primary(), cluster.standbys()[0]
    for words in ("status", "members list", "history", "events", "explain", "config show", "raft status", "check"):
        done = old.remote(target, *words.split())
        assert (done.returncode, done.stderr) == (0, ""), done
    assert json.loads(old.remote(target, "status", "-o", "json").stdout)["primary"] == primary.name
    assert old.remote(target, "pause", "--yes", token="wrong").returncode == 6
    assert old.remote(target, "switchover", "--to", primary.name, "--yes").returncode == 4
    changes = (
        "config set postgresql.parameters.work_mem=9MB",
        f"schedule cancel {old.restart}",
        f"switchover --to {target.name}",
    )
    for words in changes:
        done = old.remote(primary, *words.split(), "--yes")
        assert done.returncode == 0, done
    assert cluster.wait_whole() is target
    assert target.get(f"operations/{old.restart}")["phase"] == "cancelled"
    cluster.wait_until(lambda: target.sql("SHOW work_mem") == [("9MB",)], 10, "the setting is in force")

    target.installation = old.installation  # and on the host itself, over the unix socket
    assert target.command("status").returncode == 0
