"""What must hold after every kind of upgrade."""

import json
from pathlib import Path

from appliance import __version__
from appliance.cluster.state import FORMAT
from tests.harness.ledger import expect_same_everywhere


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
        "events": {event["number"]: event for event in node.get("events")["events"]},
    }


def expect_upgraded(old, before):
    cluster = old.cluster
    primary = cluster.wait_whole()
    cluster.wait_until(lambda: set(versions(primary).values()) == {__version__}, 30, "all run the new version")
    cluster.wait_until(lambda: primary.view()["format"] == FORMAT, 30, "the cluster uses the new format")
    after = stored_state(old)
    del after["history"][len(before["history"]) :]
    kept = {number: event for number, event in before["events"].items() if number >= min(after["events"])}
    assert kept, "only the oldest events make room for new ones"
    assert contained(after, before) == before | {"events": kept}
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
