"""R20: what a member and the Raft leader do in each phase of an adoption."""

from dataclasses import replace

import pytest

from appliance.cluster.adoption.commands import AdvanceAdoption, AdvanceMember, AppointAdopted, UndoAdoption
from appliance.cluster.adoption.values import AdoptionPhase, Stage
from appliance.cluster.config import Policy
from appliance.cluster.values import SyncSet
from appliance.features.adopt.rules import admission
from appliance.features.adopt.rules.survey import Survey
from appliance.ha.agent.adoption import first_synchronous_set
from appliance.ha.agent.decide import decide
from appliance.ha.leader.plan import plan
from appliance.ha.model.actions import Checkpoint, Propose, StartPrimary
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.adoption_actions import ConvertFiles, StartAsBefore, StopServer
from appliance.ha.model.checks import Check
from appliance.ha.model.observation import LeaseSeen, Notes
from tests.unit.cluster.adoptions import (
    BOTH,
    END,
    SYSTEM,
    after,
    appointed,
    begun,
    prepared,
    released,
    stopping,
    watching,
)
from tests.unit.ha.building import heard, primary, report, situation, standby, stopped

POLICY = Policy()
READY = AdoptionSeen(saved=True, standbys_stream=True)


def foreign(make, adoption=READY, **changes):
    """A server that the node did not start."""
    seen = make(notes=Notes(), lease=None, adoption=adoption, **changes)
    return replace(seen, directory=replace(seen.directory, stray_pid=77))


def down(seen, **on_disk):
    return stopped(seen, stray_pid=0, **{"shut_down": True, "checkpoint_lsn": END.lsn} | on_disk)


def actions(state, seen):
    return decide(state, seen, POLICY).actions


@pytest.mark.parametrize("make", [primary, standby])
@pytest.mark.parametrize("state", [watching(), begun(), released(), prepared()], ids=range(4))
def test_no_server_is_touched_before_its_turn(state, make):
    assert actions(state, foreign(make)) == ()


@pytest.mark.parametrize("make", [primary, standby])
def test_a_stopped_server_is_started_only_after_its_release_and_with_a_quorum(make):
    seen = down(foreign(make))
    assert actions(begun(), seen) == ()
    assert actions(released(), seen) == (StartAsBefore(),)
    assert actions(released(), replace(seen, contact_s=None)) == ()


def test_a_stopped_primary_is_not_started_beside_another():
    assert actions(released(), down(foreign(primary, replace(READY, rival="pg2")))) == ()


def test_the_primary_stops_after_a_checkpoint_and_only_while_all_standbys_stream():
    assert actions(stopping(), foreign(primary)) == (Checkpoint("adoption", repeat=True),)
    checkpointed = foreign(primary, checkpointed_operation="adoption")
    assert actions(stopping(), checkpointed) == (StopServer(),)
    assert actions(stopping(), replace(checkpointed, adoption=AdoptionSeen(saved=True))) == ()


def test_only_a_clean_stop_is_appointed_and_it_is_never_started_with_the_old_settings():
    assert actions(stopping(), down(foreign(primary))) == (Propose(AppointAdopted("pg1", "inc-pg1", END, BOTH)),)
    assert actions(stopping(), down(foreign(primary), shut_down=False)) == (StartAsBefore(),)
    assert actions(after(stopping(), UndoAdoption("pg1")), down(foreign(primary))) == (StartAsBefore(),)


def test_the_appointed_primary_starts_in_place_with_its_lease():
    seen = down(foreign(primary))
    assert actions(appointed(), seen) == (ConvertFiles(),)
    converted = replace(seen, adoption=replace(READY, converted=True))
    assert actions(appointed(), converted) == ()
    assert actions(appointed(), replace(converted, lease=LeaseSeen(1, 5.0))) == (StartPrimary(1),)


def test_a_needed_standby_stops_only_after_the_primary_and_never_by_sigquit():
    seen = foreign(standby, checkpointed_operation="adoption")
    assert actions(stopping(), seen) == ()
    assert actions(stopping(), replace(seen, adoption=replace(READY, primary_stopped=True))) == (StopServer(),)
    assert actions(appointed(), seen) == (StopServer(),)


def test_a_standby_that_was_left_out_is_not_replaced():
    state = appointed(begun(left_out=frozenset({"pg2"})), SyncSet(1, frozenset({"pg3"})))
    assert actions(state, down(foreign(standby, AdoptionSeen()), incarnation="")) == ()


def test_a_member_whose_role_has_changed_is_left_alone():
    promoted = foreign(primary, me="pg2")
    assert actions(after(prepared(), AdvanceMember("pg2", Stage.RESTARTING)), promoted) == ()


def planned(state, senders, need, **own):
    first = report("pg1", adoption=AdoptionSeen(senders=senders, commits_need=need))
    seen = {name: AdoptionSeen(application_name=name, reconnects=True) for name in ("pg2", "pg3")} | own
    others = (report(name, adoption=adoption) for name, adoption in seen.items())
    return plan(situation(state, heard(first, *others), POLICY, epoch_s=1.0)).commands


@pytest.mark.parametrize(
    ("states", "need", "expected"),
    [
        (("async", "async"), 0, AdvanceMember("pg2", Stage.RESTARTING)),
        (("quorum", "quorum"), 1, AdvanceMember("pg2", Stage.RESTARTING)),
        (("sync", "async"), 1, AdvanceMember("pg3", Stage.RESTARTING)),
        (("sync", "potential"), 1, AdvanceMember("pg2", Stage.RESTARTING)),
        (("sync", "sync"), 2, AdvanceAdoption(AdoptionPhase.PRIMARY)),
    ],
)
def test_a_standby_restarts_early_only_if_commits_continue(states, need, expected):
    assert planned(prepared(), {"pg2": states[:1], "pg3": states[1:]}, need) == (expected,)


def test_a_standby_that_could_not_reconnect_restarts_with_the_primary():
    lost = {name: AdoptionSeen(application_name=name) for name in ("pg2", "pg3")}
    assert planned(prepared(), {}, 0, **lost) == (AdvanceAdoption(AdoptionPhase.PRIMARY),)


def test_the_synchronous_set_is_kept_while_the_standbys_restart():
    state = after(appointed(), AdvanceMember("pg1", Stage.GUARDED))
    reports = heard(report("pg1"), *(report(name, running=False, streaming=False) for name in ("pg2", "pg3")))
    assert plan(situation(state, reports, POLICY, epoch_s=1.0)).commands == ()
    assert plan(situation(state, reports, POLICY, epoch_s=61.0)).commands == (AdvanceAdoption(AdoptionPhase.ADOPTED),)


def test_mode_on_waits_for_the_standby_that_has_restarted_already():
    state = after(prepared(), AdvanceMember("pg3", Stage.RESTARTING), AdvanceMember("pg3", Stage.GUARDED))
    assert first_synchronous_set(state, Policy(synchronous_mode="on")).members == {"pg3"}
    assert first_synchronous_set(state, POLICY) == BOTH


def surveys(**changes):
    first = Survey(source="patroni", system_identifier=SYSTEM, major=15, timeline=2, highest_timeline=2, free_slots=8)
    other = replace(first, standby=True, streaming=True)
    found = {name: replace(other, application_name=name, slot=name) for name in ("pg2", "pg3")}
    found["pg1"] = replace(first, senders={"pg2": ("sync",), "pg3": ("async",)}, commits_need=1)
    return {name: replace(survey, **changes.get(name, {})) for name, survey in found.items()}


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"pg2": {"standby": False}}, "adopt.primary"),
        ({"pg1": {"standby": True}}, "adopt.primary"),
        ({"pg1": {"free_slots": 1}}, "adopt.slots"),
        ({"pg3": {"system_identifier": "1"}}, "adopt.identifier"),
        ({"pg3": {"timeline": 3}}, "adopt.standby"),
        ({"pg3": {"streaming": False}}, "adopt.standby"),
        ({"pg3": {"application_name": "of another primary"}}, "adopt.standby"),
    ],
)
def test_a_wrong_topology_fails_its_check(changes, code):
    _, checks = admission.topology(surveys(**changes), None)
    assert [check.code for check in checks if not check.ok] == [code]
    assert all(check.ok for check in admission.accepted(checks, frozenset({code}))) == (code == "adopt.standby")


def test_the_topology_gives_the_old_slots_and_the_highest_timeline():
    found, _ = admission.topology(surveys(pg3={"highest_timeline": 5}), None)
    assert (found.old_slots, found.highest_timeline) == ({name: name for name in ("pg1", "pg2", "pg3")}, 5)


@pytest.mark.parametrize(
    ("policy", "senders", "ok"),
    [(POLICY, {}, True), (Policy(synchronous_mode="off"), {}, False), (POLICY, {"barman": ("potential",)}, False)],
)
def test_weaker_durability_must_be_accepted(policy, senders, ok):
    all_surveys = surveys()
    all_surveys["pg1"] = replace(all_surveys["pg1"], senders={**all_surveys["pg1"].senders, **senders})
    found, _ = admission.topology(all_surveys, None)
    assert all(check.ok for check in admission.policy_checks(watching(), policy, found, all_surveys)) is ok


def tagged(**tags):
    state = watching()
    return replace(state, members={name: replace(member, tags=tags) for name, member in state.members.items()})


def test_standbys_that_never_fail_over_do_not_count_as_synchronous():
    found, _ = admission.topology(surveys(), None)
    checks = admission.policy_checks(tagged(nofailover=True), POLICY, found, surveys())
    assert [check.code for check in checks if not check.ok] == ["adopt.synchronous"]


def test_a_new_host_needs_the_version_and_the_host_settings_of_the_primary():
    keys = ("postgresql.client_ca", "postgresql.environment.BUCKET")
    answers = surveys(pg1={"host_settings": keys}) | {"pg3": Survey(major=17, host_settings=keys[:1])}
    found, _ = admission.topology(answers, None)
    version, lacking = admission.host_checks(watching(), found, answers)
    assert (version.candidate, version.ok, "PostgreSQL 17" in version.detail) == ("pg3", False, True)
    assert (lacking.ok, [key in lacking.detail for key in keys]) == (False, [False, True])


def test_a_cascading_standby_needs_its_tag():
    answers = surveys(pg1={"senders": {"pg2": ("sync",)}}, pg2={"senders": {"pg3": ("async",)}})
    found, _ = admission.topology(answers, None)
    assert [check.candidate for check in admission.host_checks(watching(), found, answers)] == ["pg3"]
    assert not list(admission.host_checks(tagged(replicatefrom="pg2"), found, answers))


@pytest.mark.parametrize(
    ("code", "member", "passes"),
    [
        *((f"adopt.{code}", "pg1", True) for code in ("pending", "place", "logical_slots", "pg_hba", "not_kept")),
        *((f"adopt.{code}", "pg1", False) for code in ("primary", "identifier", "standby", "synchronous")),
        ("config.parameters", "pg1", False),
        ("config.parameters", "empty", True),
        ("member.unreachable", "empty", True),
    ],
)
def test_after_the_release_only_data_and_running_servers_are_protected(code, member, passes):
    failed = (Check(code, member, False, "why"),)
    assert not admission.accepted(failed, frozenset())[0].ok
    (late,) = admission.accepted(failed, frozenset(), released().adoption)
    assert (late.ok, late.detail == "warning: why") == (passes, passes)
