"""`failover --allow-data-loss`: what is shown, whose name is asked for, and what is sent; and `explain`."""

import json
import os
import pty
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from appliance.cluster.records import AcceptedLoss, Change, HistoryEntry, Lost, Standstill
from appliance.cluster.values import LeaseStatus, Position
from appliance.ha.election.candidates import prospect
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.checks import Check
from appliance.ha.model.requests import Failover
from tests.unit.cluster.building import AT, LSN, contested, sync, vacant
from tests.unit.ha.building import POLICY, WAITING, heard, report

ROOT = Path(__file__).parents[4]
SHOWN = prospect(contested(), heard(report("pg3", lsn=LSN - 500)), WAITING, "pg3", 41.0)
FINE = Check("candidate.reachable", "pg3", True, "reported 0.2 s ago, PostgreSQL running")
LOSSY = ("failover", "--to", "pg3", "--allow-data-loss")
LINES = (
    "Last known WAL position of the old primary pg1: 0/3000000 on timeline 2, reported 41.0 s ago. Commits ",
    "pg3        2   0/2FFFE0C  500             yes        0.2 s  -",
    (
        "Promoting pg3 loses 500 bytes of WAL up to the last known position, and any later commits."
        " A normal failover is blocked by quorum.votes_missing: "
    ),
)


@pytest.fixture
def shown(node):
    """The raft leader shows what is known, and accepts."""
    node.answer = OperatorAnswer("accepted", message="all checks pass", checks=(FINE,), prospect=SHOWN)
    return node


@pytest.fixture(autouse=True)
def _no_terminal(monkeypatch):
    with open(os.devnull) as nobody:
        monkeypatch.setattr("sys.stdin", nobody)
        yield


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ((), "there is no terminal; pass --yes and --cluster NAME"),
        (("--cluster", "shop"), "there is no terminal; pass --yes and --cluster NAME"),
        (("--yes",), "--yes is not enough with --allow-data-loss; also pass --cluster NAME"),
    ],
)
def test_without_the_name_of_the_cluster_it_is_4_at_once(appliance, shown, config, options, words):
    found = appliance(*LOSSY, *options, "--config", config)

    assert (found.code, words in found.err) == (4, True)
    assert shown.requests == []


def test_what_is_known_is_shown_and_exactly_that_is_accepted(appliance, shown, config):
    found = appliance(*LOSSY, "--yes", "--cluster", "shop", "--no-wait", "--reason", "burnt", "--config", config)

    assert found.code == 5, found.err
    for line in LINES:
        assert line in found.err
    dry, sent = shown.requests
    assert (dry.dry_run, dry.wish) == (True, Failover("pg3", allow_data_loss=True))
    accepts = AcceptedLoss(Position(2, LSN - 500), Position(2, LSN))
    assert (sent.dry_run, sent.reason) == (False, "burnt")
    assert sent.wish == Failover("pg3", allow_data_loss=True, cluster="shop", accepts=accepts)


def test_a_dry_run_shows_the_same_and_asks_nothing(appliance, shown, config):
    found = appliance(*LOSSY, "--dry-run", "--config", config)

    assert found.code == 0
    for line in LINES:
        assert line in found.out
    assert [request.dry_run for request in shown.requests] == [True]
    document = json.loads(appliance(*LOSSY, "--dry-run", "--config", config, "-o", "json").out)
    assert document["prospect"]["lost_bytes"] == 500


@pytest.mark.parametrize(
    ("lsn", "words"),
    [
        (LSN, "pg3 passes all checks and can be promoted without data loss."),
        (
            LSN - 500,
            (
                "Promoting pg3 loses 500 bytes of WAL up to the last known position, and any later commits."
                " No check blocks this: the loss is within maximum_lag_on_failover."
            ),
        ),
    ],
)
def test_a_loss_that_the_configuration_allows_for_is_told_as_one(appliance, node, config, lsn, words):
    within = prospect(vacant(), heard(report("pg3", lsn=lsn)), POLICY, "pg3", 41.0)
    node.answer = OperatorAnswer("accepted", message="all checks pass", checks=(FINE,), prospect=within)

    assert words in appliance(*LOSSY, "--dry-run", "--config", config).out


def test_nothing_is_asked_where_a_check_stands_in_the_way(appliance, node, config):
    lives = Check("loss.needless", "", False, "pg1 is open")
    node.answer = OperatorAnswer("refused", code=lives.code, message=lives.detail, checks=(lives,), prospect=SHOWN)

    for options in (("--yes", "--cluster", "shop"), ("--dry-run",)):
        found = appliance(*LOSSY, *options, "--config", config)
        assert found.code == 4
        assert "failover refused: pg1 is open (loss.needless)" in found.err
    assert all(request.dry_run for request in node.requests)


MAY_WRITE = prospect(
    contested(sync(1, "pg2", failsafe=True), lease=LeaseStatus.EXPIRED), heard(report("pg3", lsn=LSN - 500)), WAITING,
    "pg3", 41.0,
)  # fmt: skip


@pytest.fixture
def vouched(shown):
    """The last primary may go on without the others."""
    shown.answer = replace(shown.answer, prospect=MAY_WRITE)
    return shown


def test_r16_where_the_last_primary_may_be_writable_a_yes_does_not_say_that_it_is_stopped(appliance, vouched, config):
    sure = ("--yes", "--cluster", "shop", "--no-wait", "--config", config)
    found = appliance(*LOSSY, *sure)

    assert (found.code, [request.dry_run for request in vouched.requests]) == (4, [True])
    assert (
        "With --stopped pg1 you confirm that it is stopped and that its host is powered off or destroyed" in found.err
    )
    assert "If it is still running, pg1 and pg3 will both be primaries (split brain)." in found.err
    assert "the cluster cannot verify that pg1 is stopped; power off its host and add --stopped pg1" in found.err
    stated = appliance(*LOSSY, *sure, "--stopped", "pg1")
    assert stated.code == 5, stated.err
    assert vouched.requests[-1].wish.accepts == replace(MAY_WRITE.accepts, stopped="pg1")


def test_r16_a_dry_run_tells_so_too(appliance, vouched, config):
    found = appliance(*LOSSY, "--dry-run", "--config", config)
    assert (found.code, "pg1 may still accept writes in failsafe mode, confirmed by pg2" in found.out) == (0, True)


def test_nothing_is_said_of_the_last_primary_where_the_votes_or_its_lease_say_it(appliance, shown, config):
    found = appliance(*LOSSY, "--yes", "--cluster", "shop", "--no-wait", "--config", config)
    assert ("--stopped" in found.err, shown.requests[-1].wish.accepts.stopped) == (False, "")


@pytest.mark.parametrize("option", ["--cluster", "--stopped"])
def test_what_is_for_a_loss_only_is_not_taken_without_one(appliance, shown, config, option):
    found = appliance("failover", "--to", "pg3", "--yes", option, "shop", "--config", config)
    assert (found.code, f"{option} requires --allow-data-loss" in found.err) == (2, True)
    assert shown.requests == []


@pytest.mark.parametrize(("typed", "sent"), [(b"shop\npg1\n", "pg1"), (b"shop\ny\n", None), (b"shop\n\n", None)])
def test_r16_on_a_terminal_the_last_primary_is_typed_too(vouched, config, typed, sent):
    code, errors = at_a_terminal(config, typed)

    assert "Type the name of the old primary (pg1) to confirm that its host is powered off: " in errors
    assert [request.wish.accepts.stopped for request in vouched.requests[1:]] == ([sent] if sent else [])
    assert code == (5 if sent else 4), errors
    assert ("you did not confirm that pg1 is stopped; nothing was changed" in errors) is (sent is None)


def at_a_terminal(config, typed):
    """Exit code and what was said."""
    controller, terminal = pty.openpty()
    command = [sys.executable, "-m", "appliance.cli.main", *LOSSY, "--no-wait", "--config", str(config)]
    process = subprocess.Popen(
        command, cwd=ROOT, stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    os.write(controller, typed)
    _, errors = process.communicate(timeout=60)
    os.close(controller)
    os.close(terminal)
    return process.returncode, errors


@pytest.mark.parametrize(("typed", "sent"), [(b"shop\n", "shop"), (b"y\n", "y"), (b"\n", None), (b"\x04", None)])
def test_on_a_terminal_the_name_is_typed_and_a_yes_is_none(shown, config, typed, sent):
    """Whether it is the right one the raft leader says."""
    code, errors = at_a_terminal(config, typed)

    assert "Type the cluster name to accept this permanent data loss: " in errors
    assert [request.wish.cluster for request in shown.requests[1:]] == ([sent] if sent else [])
    assert code == (5 if sent else 4), errors


def test_the_history_shows_what_was_given_up(appliance, node, config):
    lost = Lost(Position(2, LSN), AT, 500, "quorum.votes_missing", "uid 0", "op1", "burnt")
    entry = HistoryEntry(AT, Change.FAILOVER, 5, 3, 0, "pg1", "pg3", "why", start=Position(2, LSN - 500), lost=lost)
    node.value = replace(node.value, state=replace(node.value.state, history=(entry,)))
    found = appliance("history", "--config", config)

    assert ">= 500 B, accepted by uid 0" in found.out
    assert json.loads(appliance("history", "--config", config, "-o", "json").out)[0]["lost"]["bytes"] == 500
    explained = appliance("explain", "--config", config)
    assert "loss accepted by uid 0 (burnt): 500 bytes of WAL" in explained.out


def test_the_history_says_that_a_recovery_may_have_lost_commits(appliance, node, config):
    first = HistoryEntry(AT, Change.FAILOVER, 5, 3, 0, "pg1", "pg3", "why")
    entries = first, replace(first, epoch=6, recovery=7), replace(first, epoch=7, recovery=7)
    node.value = replace(node.value, state=replace(node.value.state, history=entries))
    lines = appliance("history", "--config", config).out.splitlines()[1:]
    assert ["unknown (`raft recover`)" in line for line in lines] == [False, True, False]

    given_up = Lost(Position(2, LSN), AT, 500, "quorum.votes_missing", "uid 0", "op1", "burnt")
    node.value = replace(
        node.value, state=replace(node.value.state, history=(first, replace(entries[1], lost=given_up)))
    )
    assert ">= 500 B, accepted by uid 0" in appliance("history", "--config", config).out, (
        "what a person gave up is not hidden"
    )


def test_explain_tells_of_times_without_a_failover(appliance, node, config):
    seen = Standstill(AT, 61.0, "quorum.none", "no majority")
    node.value = replace(node.value, state=replace(node.value.state, standstills=(seen,)))
    said = appliance("explain", "--config", config).out.splitlines()
    assert said[-2:] == ["Outages without a failover", f"    {AT}  ended after 61.0 s: no majority (quorum.none)"]


def test_explain_names_the_primary_everybody_and_the_numbers(appliance, node, config):
    node.value = replace(node.value, leader_says="nothing to do")
    found = appliance("explain", "--config", config)

    assert found.code == 0, found.err
    lines = found.out.splitlines()
    assert lines[0] == "shop as seen by pg1"
    assert any(
        line.startswith("Primary     pg1, since 2026-11-23T05:00:00+00:00: primary of epoch 4") for line in lines
    )
    assert any(line.endswith("and accepts writes: no failover is needed (primary.open)") for line in lines)
    assert "Raft leader pg1: nothing to do" in lines
    assert "    ✓ at 0/3000060 on timeline 2; no voting member has more WAL" in lines
    assert any("failover from pg3 to pg1: pg3 was silent" in line for line in lines)


def test_explain_one_member(appliance, config):
    found = appliance("explain", "pg3", "--config", config, "-o", "json")
    assert [m["member"] for m in json.loads(found.out)["explanation"]["members"]] == ["pg3"]
    assert appliance("explain", "pg3", "--config", config, "-o", "name").out == "pg3\n"

    unknown = appliance("explain", "pg9", "--config", config)
    assert (unknown.code, "unknown member 'pg9'; the members are: pg1, pg2, pg3 (member.unknown)" in unknown.err) == (
        1,
        True,
    )


def test_explain_without_a_quorum_says_what_was_known_and_how_old_it_is_and_is_3(appliance, node, config):
    node.clock_s += 9.0
    found = appliance("explain", "--config", config)

    assert found.code == 3
    assert found.out.splitlines()[0] == "shop as seen by pg1, 9.2 s old: it cannot reach a quorum"
    assert "no contact with a quorum for 9.2 s, so it cannot fail over (quorum.none)" in found.out
