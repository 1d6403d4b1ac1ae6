"""The commands and routes of backups against a real API server: what reaches the Raft leader, and what does not."""

import shlex
import time
from dataclasses import replace

import httpx2
import pytest

from appliance.cluster.backup.values import Target
from appliance.cluster.config import read_policy
from appliance.features.backup.rules.admission import BackupRequest, CheckRequest, DrillRequest, RestoreRequest
from appliance.ha.model.requests import Bootstrap, Reinit
from tests.unit.cli.conftest import TOKEN
from tests.unit.cluster.backups import NOW_S, enabled
from tests.unit.cluster.building import BACKUP, STANZA

LATEST = {"latest": True}
AT_NOW = RestoreRequest(Target("time", unix_s=NOW_S))


@pytest.fixture
def run(appliance, node, config):
    present = enabled(node.value.state)
    node.value = replace(node.value, state=present, policy=read_policy(present.config.document))
    return lambda line: appliance("--config", config, *shlex.split(line))


@pytest.fixture
def http(url):
    with httpx2.Client(base_url=f"{url}/api/v1", timeout=30, headers={"authorization": f"Bearer {TOKEN}"}) as client:
        yield client


def test_the_options_reach_the_raft_leader(run, node):
    for line, wish in {
        "backup now --full": BackupRequest(full=True),
        "backup drill": DrillRequest(),
        "restore --to '2026-09-21 16:13:20+02'": AT_NOW,
        "restore --to 2026-09-21T14:13:20Z": AT_NOW,
        "restore --to ' 2026-09-21 14:13:20 UTC'": AT_NOW,
        "restore --to-lsn 1/a --timeline 7": RestoreRequest(Target("lsn", lsn=(1 << 32) + 10, timeline=7)),
        'restore --to-name "it\'s v2"': RestoreRequest(Target("name", name="it's v2")),
        "restore --latest --backup F1 --member pg3 --delta": RestoreRequest(Target(backup="F1"), "pg3", delta=True),
        "reinit pg2 --from backup --delta": Reinit("pg2", from_backup=True, delta=True),
        "bootstrap --from-backup shop-1 --latest": Bootstrap(stanza="shop-1", with_config=True),
        "bootstrap --from-backup shop-1 --latest --without-config": Bootstrap(stanza="shop-1"),
    }.items():
        ran = run(f"{line} --dry-run")
        assert (ran.code, node.requests[-1].wish, node.requests[-1].dry_run) == (0, wish, True), (line, ran.err)
    assert (run("backup check").code, node.requests[-1].wish, node.requests[-1].dry_run) == (0, CheckRequest(), True)


def test_a_relative_time_counts_back_from_now(run, node):
    before_s = time.time()
    assert run("restore --to -10min --dry-run").code == 0
    assert before_s - 600.001 <= node.requests[-1].wish.target.unix_s <= time.time() - 599.999


def test_bad_options_give_exit_code_2_and_send_nothing(run, node):
    for line, message in {
        "restore": "exactly one target",
        "restore --to ''": "exactly one target",
        "restore --latest --to-lsn 0/1": "exactly one target",
        "restore --to '2026-09-21 14:13'": "has no time zone",
        "restore --to 2026-09-21": "has no time zone",
        "restore --to '2026-09-21 14:13 CET'": "an abbreviation that this host does not use at that time",
        "restore --to '2026-02-30 14:13+00'": "not a valid time",
        "restore --to 01/02/2026": "2026-01-02T00:00Z or 2026-02-01T00:00Z",
        "restore --to -soon": "--to",
        "restore --to -9999999d": "--to",
        "restore --to '0001-01-01 00:00+14'": "must be after 1970",
        "restore --to-lsn 3000000": "--to-lsn",
        f"restore --to-name {'x' * 64}": "name",
        "restore --latest --timeline 0": "--timeline",
        "restore --latest --member ''": "--member",
        "reinit pg2 --delta": "--delta needs --from backup",
        "bootstrap --latest": "needs --from-backup",
        "bootstrap --from-backup shop-1": "exactly one target",
        "bootstrap --from-backup ../other --latest": "stanza",
    }.items():
        ran = run(f"{line} --yes")
        assert (ran.code, message in ran.err, node.requests) == (2, True, []), (line, ran.err)


def test_a_restore_needs_a_confirmation(run, node):
    assert run("restore --latest").code != 0
    assert all(request.dry_run for request in node.requests)


def test_the_list_shows_backups_and_windows(run):
    ran = run("backup list")
    assert ran.code == 0
    for text in (STANZA, BACKUP.label, "can be restored: 2026-09-20 01:01:01", "no restore drill yet"):
        assert text in ran.out


@pytest.mark.usefixtures("run")
def test_a_bad_body_is_refused_before_the_raft_leader(http, node):
    targets = (
        *({}, None, "latest", {"latest": False}, {"latest": "yes"}, LATEST | {"lsn": "0/1"}, LATEST | {"xid": 7}),
        *({"time": text} for text in ("2026-09-21T14:13:20", "yesterday", "1970-01-01T00:00:00Z", 20260921)),
        *({"lsn": text} for text in ("", "0/1\n", "0/123456789", 7)),
        *({"name": text} for text in ("", "a\nb", "a\0")),
        *(LATEST | {"timeline": number} for number in (0, 1 << 32, "2", True)),
    )
    for path, body in (
        *(("restores", {"target": target}) for target in targets),
        ("restores", {}),
        ("restores", {"target": LATEST, "delta": "no"}),
        ("backups", {"full": "no"}),
        ("drills", {"member": "pg2"}),
        ("reinits", {"member": "pg2", "delta": True}),
        ("bootstrap", {"from_backup": {"stanza": "--config=/x", "target": LATEST}}),
    ):
        answer = http.post(path, json=body)
        assert (answer.status_code, answer.json().get("code"), node.requests) == (422, "request.invalid", []), body


REQUESTS = {
    "backups": {},
    "backups/check": {},
    "drills": {},
    "restores": {"target": LATEST},
    "reinits": {"member": "pg2", "from": "backup"},
    "bootstrap": {"from_backup": {"stanza": "shop-1", "target": LATEST}},
}


def test_there_is_no_list_without_backups(http):
    assert http.get("backups").json()["code"] == "backup.disabled"


@pytest.mark.usefixtures("run")
def test_every_request_needs_a_token(http, node):
    del http.headers["authorization"]
    assert ({http.post(path, json=body).status_code for path, body in REQUESTS.items()}, node.requests) == ({401}, [])
