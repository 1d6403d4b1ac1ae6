"""The line that an election writes to `appliance history`, and the target that a switchover's dry run names."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import AdvanceOperation, Appoint, Depose, Release
from appliance.cluster.config import read_policy
from appliance.cluster.records import AcceptedLoss, OperationKind, Order, Phase, Right
from appliance.cluster.values import Position
from appliance.ha.admission.primary_change import check_switchover
from appliance.ha.admission.spec import RequestContext
from appliance.ha.explain import explain
from appliance.ha.leader.failover import appoint, drop_target, open_election
from appliance.ha.model import requests
from appliance.ha.model.checks import Check, refusal
from appliance.ha.model.replicas import Replicas
from tests.unit.cluster.building import AT, LSN, contested, member, state, sync, synchronous, vote, with_members
from tests.unit.ha.building import ALL, heard, operation, report, situation

CRASHED = "PostgreSQL ended on"
END = Position(2, LSN)
STOPPED = Release(4, "pg1", "switchover op1: pg1 stopped cleanly", END)
CRASH = Release(4, "pg1", f"{CRASHED} pg1")
EXPIRY = Depose(4, "pg1 did not renew its lease")
AT_RISK = "commits after 0/3000000 on timeline 2 may be lost"


def applied(present, command):
    result = apply(present, command)
    assert result.refused is None, result.refused
    return result.state


def seen(present, *votes):
    reports = heard(*(report(v.node, primary=False, streaming=False, vote=v) for v in votes))
    now = situation(present, reports, read_policy(present.config.document), election_s=6.0)
    return replace(now, commit_wait_epoch=4)


def electing(present, lease_end):
    """End the lease of pg1 and open the election as the coordinator would."""
    present = applied(present, lease_end)
    return applied(present, open_election(seen(present)).commands[0])


def elected(present, *votes):
    """Return the history entry of the election, and the plan that led to it."""
    plan = appoint(seen(present, *votes or (vote("pg2"), vote("pg3"))))
    (command,) = plan.commands
    assert isinstance(command, Appoint)
    return applied(present, command).history[-1], plan


def reason(present, *votes):
    return elected(present, *votes)[0].reason


def switching(base, target="pg2", why=""):
    return replace(base, operations=(operation(Phase.STOPPING, target, reason=why),))


@pytest.mark.parametrize("base", [synchronous(), state()], ids=["synchronous", "asynchronous"])
@pytest.mark.parametrize("target", ["pg2", ""])
def test_a_clean_switchover_loses_no_data(base, target):
    assert reason(electing(switching(base, target), STOPPED)) == "Planned switchover from pg1 to pg2; no data lost"


def test_the_first_commits_after_a_switchover_wait_for_a_standby_that_has_not_voted_yet():
    present = electing(switching(synchronous()), STOPPED)
    target = report("pg2", primary=False, streaming=False, vote=vote("pg2", LSN + 120))
    reports = heard(report("pg1", primary=False, running=False), target, report("pg3", primary=False))
    (command,) = appoint(situation(present, reports, read_policy(present.config.document), election_s=0.1)).commands
    assert [each.node for each in command.votes] == ["pg2"]
    assert applied(present, command).sync_now.wanted == sync(1, "pg3").wanted


def test_the_first_commits_after_a_manual_failover_wait_for_a_standby_that_has_not_voted_yet():
    asked = operation(Phase.ELECTING, "pg2", kind=OperationKind.FAILOVER)
    present = electing(replace(synchronous(sync(1, "pg2")), operations=(asked,)), CRASH)
    reports = heard(
        report("pg2", primary=False, streaming=False, vote=vote("pg2", LSN + 120)), report("pg3", primary=False)
    )
    (command,) = appoint(situation(present, reports, read_policy(present.config.document), election_s=0.1)).commands
    assert [each.node for each in command.votes] == ["pg2"]
    assert applied(present, command).sync_now.wanted.members == {"pg3"}


def test_a_switchover_keeps_the_reason_that_the_operator_gave():
    present = electing(switching(synchronous(), why="patching"), STOPPED)
    assert reason(present) == "Planned switchover from pg1 to pg2 (patching); no data lost"


def test_a_switchover_without_a_clean_shutdown_gives_the_cause():
    line = reason(electing(switching(synchronous()), CRASH))
    assert line.startswith("Planned switchover from pg1 to pg2: ")
    assert CRASH.reason in line
    assert line.endswith("; no acknowledged commit lost")


def test_a_switchover_that_misses_its_target_gives_both_causes():
    present = electing(switching(synchronous()), STOPPED)
    present = applied(present, drop_target(seen(present)).commands[0])
    assert reason(present, vote("pg3", election=6)) == (
        "Planned switchover from pg1 to pg3: switchover op1: pg1 stopped cleanly (lease of epoch 4 released);"
        " the target pg2 could not win election 5 in 6.0 s; no data lost"
    )


def test_a_clean_shutdown_is_not_enough_if_the_winner_lacks_its_end():
    present = electing(switching(state(), ""), replace(STOPPED, position=Position(2, LSN + 64)))
    assert reason(present) == (
        f"Planned switchover from pg1 to pg2; replication was asynchronous: {AT_RISK} (at least 64 bytes of WAL)"
    )


def test_a_synchronous_failover_loses_no_acknowledged_commit():
    assert reason(contested()) == "Failover from pg1 to pg2: pg1 is silent; no acknowledged commit lost"


@pytest.mark.parametrize("epoch", [0, 3])
def test_r5b_a_failover_has_a_reservation_unless_that_primary_reported_the_module(epoch):
    (command,) = appoint(replace(seen(contested(), vote("pg2"), vote("pg3")), commit_wait_epoch=epoch)).commands
    assert command.reason.endswith("lost, unless a cancel or a termination ended its wait for a standby")


def test_a_crash_is_quoted_verbatim():
    assert reason(electing(synchronous(), CRASH)) == (
        f"Failover from pg1 to pg2: {CRASHED} pg1 (lease of epoch 4 released); no acknowledged commit lost"
    )


def test_an_asynchronous_failover_may_lose_commits_even_without_known_lag():
    assert reason(electing(state(), EXPIRY)) == (
        f"Failover from pg1 to pg2: lease expired: {EXPIRY.reason}; replication was asynchronous: {AT_RISK}"
    )


def test_a_primary_that_wins_again_is_not_called_a_failover():
    line = reason(electing(synchronous(), CRASH), vote("pg1", LSN + 8), vote("pg2"))
    assert line.startswith(f"Re-election of pg1: {CRASHED} pg1")


def test_an_accepted_loss_is_stated():
    known = Position(2, LSN + 64)
    forced = operation(Phase.ELECTING, kind=OperationKind.FAILOVER, allow_data_loss=True)
    forced = replace(forced, accepted=AcceptedLoss(END, known))
    entry, plan = elected(electing(synchronous(operations=(forced,), last_known=known), EXPIRY), vote("pg2"))
    assert entry.reason.endswith(f"; data loss accepted: {AT_RISK} (at least 64 bytes of WAL)")
    assert entry.lost.bytes == 64
    assert "quorum.votes_missing" in plan.because


def test_the_first_election_after_a_quorum_recovery_promises_nothing():
    present = contested()
    present = replace(present, recovery=replace(present.recovery, number=7))
    assert reason(present).endswith(f"; first election after a quorum recovery: {AT_RISK}")


def test_the_votes_are_in_the_log_and_in_explain_but_not_in_the_history_line():
    present = contested()
    entry, plan = elected(present, vote("pg2"), vote("pg3", LSN - 8))
    votes = "pg2 at 0/3000000 on timeline 2, pg3 at 0/2FFFFF8 on timeline 2"
    assert "vote" not in entry.reason
    assert f"election 5: pg2 has the highest WAL position of 2 votes ({votes}), " in plan.because
    (change,) = explain(applied(present, plan.commands[0]), {}, read_policy({}), 0.1).changes
    assert change.text.startswith(f"{entry.reason} (votes in election 5: {votes})")


def test_explain_names_the_change_for_an_entry_of_an_older_release():
    entry, _ = elected(contested())
    (change,) = explain(
        state(history=(replace(entry, reason="old text", facts=None),)), {}, read_policy({}), 0.1
    ).changes
    assert change.text.startswith("failover from pg1 to pg2: old text")


def dry_run(present, reports=ALL, to=""):
    context = RequestContext(
        id="op1",
        order=Order("anna", "", AT),
        right=Right.ADMIN,
        dry_run=True,
        state=present,
        reports=reports,
        replicas=Replicas("pg3", {}, frozenset()),
        now_unix_s=1e9,
        election_max_s=1.0,
        tag_problem=lambda _: "",
    )
    return check_switchover(requests.Switchover(to=to), context)


def forecast(checks):
    return [check for check in checks if check.code == "switchover.target"]


@pytest.mark.parametrize(
    ("present", "reports", "winner"),
    [
        pytest.param(synchronous(), ALL, "pg2", id="first by name"),
        pytest.param(state(), ALL, "pg2", id="asynchronous"),
        pytest.param(synchronous(), ALL | heard(report("pg2", lsn=LSN - 8)), "pg3", id="more WAL"),
        pytest.param(with_members(synchronous(), member("pg3", tags={"failover_priority": 2})), ALL, "pg3", id="tag"),
        pytest.param(with_members(state(), member("pg2", tags={"nofailover": True})), ALL, "pg3", id="nofailover"),
        pytest.param(synchronous(), heard(report("pg1"), report("pg3")), "pg3", id="a synchronous standby is down"),
        pytest.param(synchronous(sync(0)), ALL, "pg2", id="no synchronous standby"),
    ],
)
def test_a_dry_run_names_the_member_that_the_election_then_chooses(present, reports, winner):
    checks = dry_run(present, reports)
    expected = Check("switchover.target", "", True, f"{winner} would be promoted if positions stay as they are")
    assert forecast(checks) == [expected]
    assert refusal(checks) is None
    stopped = applied(electing(switching(present, ""), STOPPED), AdvanceOperation("op1", Phase.ELECTING, AT))
    votes = (vote(name, last.report.lsn) for name, last in reports.items() if name != "pg1")
    assert elected(stopped, *votes)[0].primary == winner


def test_a_dry_run_with_a_target_makes_no_forecast():
    assert forecast(dry_run(synchronous(), to="pg3")) == []


def test_a_dry_run_without_a_passing_candidate_makes_no_forecast():
    checks = dry_run(synchronous(), heard(report("pg1"), *(report(name, streaming=False) for name in ("pg2", "pg3"))))
    assert forecast(checks) == []
    assert refusal(checks).code == "candidate.streaming"
