"""Every duration and time is tried with zero, a negative value and the year 30000. It is refused, or harmless."""

import json

import pytest
from typer.main import get_command

from appliance.cli.app import app
from appliance.cluster.config import KNOWN_KEYS, field_of
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.manual.cli import walk

pytestmark = pytest.mark.timeout(900)
DURATIONS = ("0", "-5s", "10220000d", "36500d")
"""The last one is the longest that any field takes."""
TIMES = ("0", "-5", "30000-01-01T00:00:00Z", "9999-12-31T23:59:59-12:00", "0001-01-01T00:00:00+12:00", "@884541340800")
EXTRACT = "backup extract --database postgres --into found --dry-run"
COMMANDS = {
    "switchover": "switchover --yes",
    "restart": "restart --yes --dry-run",
    "logs": "logs --postgres",
    "activity": "activity",
    "maintenance": "maintenance on n1 --yes",
    "pause": "pause --yes",
    "members add": "members add n9",
    "upgrade postgres": "upgrade postgres --to 16 --dry-run",
    "router invite": "router invite",
    "backup find": "backup find",
    "backup extract": EXTRACT,
    "backup open": "backup open --dry-run",
    "restore": "restore --dry-run",
    "bootstrap": "bootstrap --from-backup x --dry-run",
    "certs init": "certs init --dir {directory}/{number}",
    "certs issue": "certs issue n9 --host localhost --dir {directory}/{number}",
    "certs rotate-ca begin": "certs rotate-ca begin --dry-run",
    "tokens create": "tokens create t{number}",
    "audit": "audit",
    "link invite": "link invite",
    "citus add": "citus add 1 --dry-run",
    "backup now": "backup now --dry-run",
    "operations wait": "operations wait unknown",
}
"""All commands share the parser of --timeout, so two stand for them."""
NEVER_END = {"status", "top", "router run", "demo up", "demo load", "list", "topology", "query"}
"""These change nothing in a cluster, and would run until they are interrupted."""
FIELDS = {
    "pause": {"for": DURATIONS},
    "tokens": {"valid_for": DURATIONS},
    "members": {"valid_for": DURATIONS},
    "switchover": {"at": TIMES, "max_stop_s": (0, -5, 8.8e11)},
    "restart": {"at": (*TIMES, 884541340800, 8.8e14), "max_stop_s": (-5, 8.8e11)},
}


def options():
    for name, command in walk(get_command(app)):
        path = name.removeprefix("appliance ")
        for parameter in command.params:
            is_shared = parameter.opts[0] == "--timeout" and path not in {"backup now", "operations wait"}
            if parameter.metavar and {"DURATION", "TIME"} & set(parameter.metavar.split("|")) and not is_shared:
                yield path, parameter.opts[0]


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        backups.with_backups(cluster)
        yield backups.up(cluster)


def expect_working(node, after):
    for words in (("status",), ("schedule", "list"), ("tokens", "list"), ("events",)):
        done = node.command(*words)
        assert (done.returncode, "Traceback" in done.stderr) == (0, False), (after, done)
    assert [node._said("GET", path)[0] for path in ("/metrics", "/cluster", "/primary")] == [200] * 3, after
    assert not [each for each in node.view()["problems"] if each["code"].startswith("node.")], after
    node.order("SELECT pg_current_xact_id()")


def test_each_option(node):
    number = 0
    for path, option in options():
        for value in () if path in NEVER_END else (*DURATIONS, "+36500d", *TIMES[2:5]):
            number += 1
            words = COMMANDS[path].format(directory=node.directory, number=number).split()
            done = node.command(*words, f"{option}={value}")
            said = done.stdout + done.stderr
            assert "Traceback" not in said, done
            assert "No such option" not in said, done
            assert "see the node's log for details" not in said, done
        expect_working(node, (path, option))
        node.command("resume", "--yes")


def test_each_request_field(node):
    for path, fields in FIELDS.items():
        for number, (field, value) in enumerate((name, each) for name in fields for each in fields[name]):
            names = {"name": f"m{number}"} if path in {"tokens", "members"} else {}
            answer = node.post(path, {**names, field: value})
            assert answer.status < 500, (path, field, value, answer)
        expect_working(node, path)
        node.command("resume", "--yes")
    for value in TIMES:
        assert node._said("POST", "/restart", json.dumps({"schedule": value}))[0] in {400, 422}, value
    for value in ("0", "-5", "884541340800", "nan", "inf"):
        for path, field in (("activity", "at"), ("activity/queries", "since"), ("activity/queries", "until")):
            assert node._ask("GET", f"/api/v1/{path}", query={field: value}).status < 500, (path, field, value)
    expect_working(node, "queries")


@pytest.mark.parametrize("key", [key for key in KNOWN_KEYS if field_of(key).endswith(("_s", "_days"))])
def test_each_setting(node, key):
    for value in DURATIONS:
        done = node.command("config", "set", f"{key}={value}", "--yes")
        is_impossible = value in DURATIONS[1:3] or key == "ttl"  # the guard would refuse such a lease
        assert done.returncode in ({2, 4} if is_impossible else {0, 2, 4}), done
        if done.returncode == 0:
            expect_working(node, (key, value))
            assert node.command("config", "set", f"{key}=null", "--yes").returncode == 0
