"""The schedule of scenarios, the selection of faults by name, the `can_lose` check and the list of slow recoveries."""

import math
from itertools import islice
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from tests.chaos.campaign import Plan
from tests.chaos.catalog import FUNCTIONS, GROUPS, option_name
from tests.chaos.checks import Contents
from tests.chaos.faults import FAULTS, OPERATIONS
from tests.chaos.ledger import Kind, Operation, Outcome
from tests.chaos.recoveries import Recovery, describe, slow
from tests.chaos.repository import LEFT_OUT
from tests.chaos.schedule import rounds
from tests.chaos.tolerance import HOST_LOSS, Claims, HostLoss

KINDS = [kind for group, kinds in GROUPS.items() if group != "failovers" for kind in kinds]
"""The group `failovers` repeats some of the scenarios."""


def schedule(count, mode="quorum", **more):
    return list(islice(Plan(4, 3, mode, 0, **more).schedule(), count))


def test_every_kind_has_a_unique_name_and_a_function():
    assert len({option_name(kind) for kind in KINDS} | set(GROUPS)) == len(KINDS) + len(GROUPS)
    assert {kind.name for kind in KINDS} == {*FUNCTIONS, HOST_LOSS.name}


def test_the_machine_schedule_has_only_the_machine_faults():
    assert schedule(50, machine_only=True) == list(islice(rounds(4, list(FAULTS), list(OPERATIONS), "quorum"), 50))


@pytest.mark.parametrize("mode", ["quorum", "off"])
def test_the_full_schedule_has_every_kind_that_the_mode_allows(mode):
    planned = schedule(200, mode)
    assert [round_.number for round_ in planned] == list(range(200))
    allowed = {kind.name for kind in KINDS if kind.applies(mode)}
    assert {s.kind for round_ in planned for s in round_.strikes} == allowed - {k.name for k in GROUPS["backups"]}
    assert {s.kind for round_ in schedule(200, mode, backups=True) for s in round_.strikes} == allowed - {*LEFT_OUT}


@pytest.mark.parametrize(
    ("name", "backups"), [("backups", False), ("backup-requested", False), ("clock-stepped", True)]
)
def test_a_fault_that_does_not_fit_the_option_backups_is_refused(name, backups):
    with pytest.raises(ValueError, match="--backups"):
        schedule(1, only=(name,), backups=backups)


def test_a_scenario_is_combined_only_with_one_host_loss_and_only_if_it_is_latent():
    scenarios = {kind.name: kind for kind in GROUPS["scenarios"]}
    combined = set()
    for round_ in schedule(400):
        first, *rest = names = [strike.kind for strike in round_.strikes]
        assert round_.staged == bool(scenarios.keys() & set(names))
        if round_.staged and rest:
            assert rest == [HOST_LOSS.name]
            combined.add(first)
    assert combined == {name for name, kind in scenarios.items() if kind.latent}


def test_chosen_faults_run_once_each_and_a_latent_one_loses_the_primary():
    paused, reverted = schedule(9, only=("replay-paused", "host reverted"))
    assert [(s.kind, s.target) for s in paused.strikes] == [("replay paused", "standby"), (HOST_LOSS.name, "primary")]
    assert [strike.kind for strike in reverted.strikes] == ["host reverted"]


def test_chosen_faults_repeat_if_the_run_has_a_duration():
    planned = islice(Plan(4, 3, "quorum", limit_s=60, only=("failovers",)).schedule(), 6)
    strikes = [(strike.kind, strike.target) for round_ in planned for strike in round_.strikes]
    assert (
        strikes
        == [("primary partitioned", "primary"), ("primary frozen", "primary"), ("manual failover", "primary")] * 2
    )


@pytest.mark.parametrize(("name", "error"), [("typo", "unknown fault"), ("host-reverted", "needs synchronous")])
def test_a_fault_that_cannot_run_is_refused(name, error):
    with pytest.raises(ValueError, match=error):
        schedule(1, "off", only=(name,))


def lose_host(can_lose, kept, writes=(0, 100), until_s=math.inf):
    """Run the fault after the clients had commit 1 acknowledged at time 5, and return the counts."""

    def wait_until(predicate, limit_s, what):
        answer = predicate()
        assert answer, what
        return answer

    view = {"quorum": True, "can_lose": can_lose, "node": "n2", "primary": "n1", "summary": "healthy"}
    node = Mock(view=lambda: view)
    node.name = "n1"
    cluster = Mock(__iter__=lambda _: iter([node]))
    field = SimpleNamespace(cluster=cluster, down=set(), wait_until=wait_until, power_on=Mock())
    written = [Operation("c", Kind.INSERT, 1, 4.0, 5.0, Outcome.ACKNOWLEDGED)]
    clients = Mock(writes=Mock(side_effect=writes), acknowledged_writes=lambda: written)
    tables, claims = Mock(contents=lambda _: Contents(frozenset(kept), {}, {}, {})), Claims()
    with patch("tests.chaos.tolerance.expect_usable") as expect_usable:
        next(HostLoss(claims, clients, tables, until_s, "replay paused")(field, node, 0.0))
    assert expect_usable.call_count == claims.held
    node.lose_host.assert_called_once()
    field.power_on.assert_not_called()
    return claims


def test_a_claim_that_held_is_counted_with_its_latent_fault():
    assert lose_host(1, {1}) == Claims(held=1, of_primary=1, under={"replay paused": 1})


def test_a_claim_fails_if_the_next_primary_lacks_a_commit():
    with pytest.raises(AssertionError, match="lacks 1 acknowledged"):
        lose_host(1, set())


def test_a_claim_fails_if_writes_do_not_continue():
    with pytest.raises(AssertionError, match="writes continue"):
        lose_host(1, {1}, writes=(0, 0))


def test_a_commit_after_the_promised_time_may_be_lost():
    assert lose_host(1, set(), until_s=4.5).held == 1


def test_nothing_is_required_without_a_claim():
    assert lose_host(0, set(), writes=(0, 0)) == Claims(not_claimed=1)


def test_a_recovery_is_slow_by_its_write_gap_or_by_its_time_to_health():
    recoveries = [
        Recovery(7, number, ("host lost on n1",), took_s, ("failover: crash",), ("member.silent",))
        for number, took_s in enumerate((15.0, 1.0, 16.0, 20.0))
    ]
    found = slow(recoveries, [2.0, 17.0, 2.0])
    assert [(each.round, each.write_gap_s) for each in found] == [(1, 17.0), (2, 2.0), (3, None)]
    for part in ("seed 7, round 1", "host lost on n1", "17.0 s", "failover: crash", "member.silent"):
        assert part in describe(found[0])
