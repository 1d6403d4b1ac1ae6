"""R28: faults decide between members that have every commit."""

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.records import Phase
from appliance.cluster.values import Rest
from appliance.frozen import replace
from appliance.ha.agent.decide import decide
from appliance.ha.election.candidates import successor
from appliance.ha.election.eligibility import switchover_checks
from appliance.ha.election.fitness import GATE_LIMIT_S, holds_gate
from appliance.ha.explain import explain
from appliance.ha.leader.sites.progress import progress_of
from appliance.ha.leader.unfit_primary import leave_unfit_primary
from appliance.ha.model.checks import refusal
from appliance.ha.model.disk.storage import lacks_room, least_room
from appliance.ha.model.health import Health
from appliance.ha.model.observation import FailedLogins, PlaceSeen, PostmasterSeen, StorageSeen
from tests.unit.cluster import sites
from tests.unit.cluster.building import LSN, state, synchronous
from tests.unit.ha.building import FIT, POLICY, UNFIT, heard, primary, report, situation, standby


def reports(pg1=FIT, pg2=FIT, pg3=FIT, lsn=LSN):
    return heard(report("pg1", health=pg1), report("pg2", health=pg2, lsn=lsn), report("pg3", health=pg3))


@pytest.mark.parametrize(("lsn", "winner"), [(LSN, "pg3"), (LSN + 8, "pg2")])
@pytest.mark.parametrize("present", [state(), synchronous()], ids=["asynchronous", "synchronous"])
def test_a_fit_member_wins_before_any_priority_but_never_with_fewer_commits(present, lsn, winner):
    preferred = replace(present.members["pg2"], tags={"failover_priority": 9})
    present = replace(present, members={**present.members, "pg2": preferred})
    assert successor(present, reports(pg2=UNFIT, lsn=lsn), POLICY) == winner


def test_a_switchover_to_an_unfit_member_needs_the_option_unless_the_primary_has_the_same_fault():
    assert refusal(switchover_checks(state(), reports(pg2=UNFIT), POLICY, "pg2")).code == "candidate.unfit"
    assert refusal(switchover_checks(state(), reports(pg2=UNFIT), POLICY, "pg2", allow_unfit=True)) is None
    assert refusal(switchover_checks(state(), reports(UNFIT, UNFIT), POLICY, "pg2")) is None


def test_an_unfit_winner_rejects_clients_only_while_a_fitter_member_may_take_over():
    present, subjects = state(), frozenset({"library x"})
    assert holds_gate(present, reports(UNFIT, UNFIT), POLICY, subjects, 1.0)
    assert not holds_gate(present, reports(UNFIT, UNFIT), POLICY, subjects, GATE_LIMIT_S + 1)
    assert not holds_gate(present, reports(UNFIT, UNFIT, UNFIT), POLICY, subjects, 1.0)


def test_the_role_moves_only_for_a_lasting_fault_to_a_checked_member_and_is_tried_three_times():
    lasting, present = replace(UNFIT, wants_switchover=True), state()
    for unmoved in (reports(UNFIT), reports(lasting, UNFIT, Health()), reports(lasting, UNFIT, None)):
        assert leave_unfit_primary(situation(present, unmoved)) is None
    assert leave_unfit_primary(situation(state(pause=Rest("", "", "")), reports(lasting))) is None
    for _ in range(3):
        (command,) = leave_unfit_primary(situation(present, reports(lasting, UNFIT))).commands
        present = apply(present, command).state
        assert present.operations[-1].target == "pg3"
        present = replace(present, operations=tuple(replace(o, phase=Phase.FAILED) for o in present.operations))
    assert leave_unfit_primary(situation(present, reports(lasting))) is None


def test_the_role_moves_on_no_report_that_is_stale_or_absent():
    current = reports(replace(UNFIT, wants_switchover=True))
    stale = {name: replace(seen, age_s=POLICY.ttl_s + 1) for name, seen in current.items()}
    assert leave_unfit_primary(situation(state(), current)) is not None
    for doubtful in (
        {**current, "pg1": stale["pg1"]},
        {**stale, "pg1": current["pg1"]},
        {"pg1": current["pg1"]},
        {"pg2": current["pg2"], "pg3": current["pg3"]},
        reports(pg1=None),
    ):
        assert leave_unfit_primary(situation(state(), doubtful)) is None


@pytest.mark.parametrize("seen", [primary(), standby()], ids=["primary", "standby"])
@pytest.mark.parametrize(("seconds", "helps", "restarts"), [(99, True, True), (4, True, False), (99, False, False)])
def test_a_server_is_restarted_for_lasting_login_failures_that_a_restart_ends(seen, seconds, helps, restarts):
    storage = StorageSeen(PlaceSeen(), logins=FailedLogins(seconds, "error", helps))
    decision = decide(state(), replace(seen, storage=storage, postmaster=PostmasterSeen(500.0)), POLICY)
    assert (decision.rule == "restart_for_logins") is restarts


def test_a_disk_without_inodes_is_full():
    storage = StorageSeen(PlaceSeen(free_bytes=1 << 40, total_bytes=1 << 41, free_inodes=7))
    assert (lacks_room(storage, before=False), "7 free inodes" in least_room(storage)) == (True, True)


def test_explain_names_the_fault_of_every_member():
    members = explain(state(), reports(UNFIT, UNFIT, UNFIT), POLICY, 0.1).members
    assert [member.why.text.count(UNFIT.faults[0].message) for member in members] == [1, 1, 1]


def test_the_other_site_learns_of_a_fault_only_if_no_candidate_is_fit():
    def fault(*healths):
        standbys = (report(f"pg{n}", health=each, in_recovery=True) for n, each in enumerate(healths, 1))
        return progress_of(sites.following(), heard(*standbys)).fault

    assert (fault(UNFIT, UNFIT, FIT), fault(UNFIT, UNFIT, UNFIT)) == ("", UNFIT.faults[0].message)
