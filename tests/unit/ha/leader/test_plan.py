"""Every rule of `plan` has its case; when it deposes, whom it appoints and waits for, and how a switchover goes."""

from dataclasses import replace
from functools import partial
from random import Random

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.commands import (
    AdvanceOperation,
    AppointWithFacts,
    Depose,
    NoteProgress,
    OpenElection,
    RaiseFormat,
    Release,
    RemoveMember,
    SetConfig,
    StartOperation,
)
from appliance.cluster.config import policy_in_force
from appliance.cluster.progress import is_record_end
from appliance.cluster.records import ElectionFacts, OperationKind, Phase, Standstill
from appliance.cluster.sites.values import Cause, Term
from appliance.cluster.upgrade.values import Stage
from appliance.cluster.values import (
    ASYNCHRONOUS,
    Appointment,
    Bootstrap,
    Election,
    Grounds,
    LeaseStatus,
    NodeRole,
    Position,
    Reached,
    SyncSet,
    Timeline,
)
from appliance.cluster.zones.values import ZoneLoss, Zones
from appliance.ha.election.ranking import TARGET_WAIT_S
from appliance.ha.leader.failover import VOTES_WAIT_S
from appliance.ha.leader.plan import NOTE_EVERY_S, RULES, plan
from appliance.ha.leader.switchover import CHECKPOINT_WAIT_S
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.linked.links import Linked, LinkSeen
from appliance.ha.model.logical_slots import Readiness
from appliance.ha.model.observation import Notes, WatchdogSeen
from appliance.ha.model.read_lease import granted_s
from appliance.ha.model.reports import FRESH_S, LeaderSeen
from appliance.ha.model.situation import Plan
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen, UpgradeStep
from tests.unit.cluster import adoptions, backups, joints, sites, standbys, upgrades
from tests.unit.cluster.building import (
    LSN,
    NAMES,
    REST,
    Tape,
    appoint,
    contested,
    member,
    new_state,
    state,
    sync,
    synchronous,
    vacant,
    vote,
    with_members,
)
from tests.unit.features.sites import building as two_sites
from tests.unit.features.slots.building import copy, having, keeping
from tests.unit.features.zones.test_failover import lost_for
from tests.unit.ha.building import (
    ALL,
    APPOINTED,
    AT,
    FIT,
    GOES_ON_ALONE,
    HEARD_AT,
    POLICY,
    UNFIT,
    WAITING,
    heard,
    operation,
    report,
    situation,
    some_state,
    streaming,
    turn,
)

EXPIRED = state(lease=LeaseStatus.EXPIRED)
STANDSTILL = Standstill(AT, 9.0, "quorum.none", "no majority")
SCHEDULED = apply(
    state(), StartOperation("s1", OperationKind.SWITCHOVER, "anna", "", "pg2", 4, AT, due_unix_s=1e9)
).state
DEPOSE_S = POLICY.depose_after_s


def voted(*votes, **ages):
    """Fresh reports of these voters."""
    reports = heard(*(report(v.node, vote=v, in_recovery=True, streaming=False) for v in votes))
    return {n: replace(r, age_s=ages.get(n, r.age_s)) for n, r in reports.items()}


def targeted(target="pg2", **changes):
    return vacant(
        election=Election(5, "switchover op1", target), operations=(operation(Phase.ELECTING, target),), **changes
    )


def noted(lsn):
    reached = {"pg1": Reached("inc-pg1", lsn)} if is_record_end(lsn) else {}
    return NoteProgress(4, Position(2, lsn), reached, HEARD_AT)


def knowing(*formats, **ages):
    """Fresh reports of members that know formats up to these."""
    reports = heard(*(report(name, format=number) for name, number in zip(NAMES, formats, strict=False)))
    return {n: replace(r, age_s=ages.get(n, r.age_s)) for n, r in reports.items()}


def commands(now):
    return list(plan(now).commands)


BACKING_UP = policy_in_force(backups.enabled())
CASES = {
    "reach_oldest_format": situation(state(format=1), knowing(7, 7)),
    "number_recovery": situation(log_incarnation=7),
    "take_term": two_sites.now(sites.linked(), higher=Term(2, "west", Cause.FAILOVER)),
    "lead_site": two_sites.CONFIRMED,
    "note_links": replace(situation(sites.linked()), linked=Linked({sites.SITE: LinkSeen(sites.card(3, round=1))})),
    "advance_joint": replace(
        situation(joints.site_upgrade()[0][0]), linked=Linked({sites.SITE: LinkSeen(sites.card(2), silent_s=99.0)})
    ),
    "abandon_bootstrap": situation(new_state(members=state().members, bootstrap=Bootstrap("pg9")), leading_s=11.0),
    "depose_silent_primary": situation(confirmed_s=DEPOSE_S + 0.01),
    "advance_upgrade": situation(replace(upgrades.in_stage(Stage.STOP), lease=LeaseStatus.EXPIRED)),
    "lead_standby_cluster": situation(standbys.stopped()),
    "open_election": situation(EXPIRED),
    "advance_replay": situation(
        replace(vacant(), archive_replay=ArchiveReplay(4, 5, "pg2", Position(2, LSN), found=ArchiveEnd()))
    ),
    "advance_operation": situation(replace(vacant(), operations=(operation(Phase.STOPPING),))),
    "advance_restore": situation(backups.stopping(vacant())),
    "drop_target": situation(targeted(), {}, election_s=TARGET_WAIT_S + 0.1),
    "fail_over_zone": lost_for(),
    "appoint": situation(vacant(), voted(vote("pg2"), vote("pg3"))),
    "advance_adoption": situation(adoptions.appointed()),
    "change_sync": situation(synchronous(sync(0)), streaming("pg2", "pg3"), policy=WAITING),
    "end_rest": replace(situation(state(pause=replace(REST, until_unix_s=1e9))), wall_s=1e9),
    "relieve": situation(with_members(state(), replace(state().members["pg1"], maintenance=REST))),
    "leave_unfit_primary": situation(
        reports=ALL | heard(report("pg1", health=replace(UNFIT, holds_gate=True)), report("pg2", health=FIT))
    ),
    "begin_scheduled": replace(situation(SCHEDULED), wall_s=1e9),
    "take_turns": situation(turn(OperationKind.RESTART), heard(report("pg1"), report("pg3", postmaster_start="new"))),
    "finish_removal": situation(with_members(state(), member("pg2", leaving=True))),
    "raise_format": situation(state(format=6), knowing(7, 8, 7)),
    "note_position": situation(reports=heard(report("pg1", lsn=LSN + 1)), noted_s=NOTE_EVERY_S),
    "note_standstill": situation(standstill=STANDSTILL),
    "name_stanza": situation(backups.enabled(stanza=""), policy=BACKING_UP),
    "start_due": replace(
        situation(backups.enabled(), heard(report("pg1", archived=Archived(2, LSN))), BACKING_UP),
        wall_s=backups.NOW_S + 86400,
    ),
    "restart_for_slots": situation(keeping(), ALL | heard(having("pg2", copy(Readiness.RESTART)))),
    "drop_empty_loss": two_sites.now(replace(sites.following(), zones=Zones(loss=ZoneLoss("x", "", sites.END, 2)))),
}


def test_a_primary_that_is_to_leave_holds_nobody_else_up():
    both = with_members(state(), member("pg1", leaving=True), member("pg2", leaving=True))
    assert commands(situation(both)) == [RemoveMember("pg2")]


def test_every_rule_has_its_case():
    assert list(CASES) == [r.__name__ for r in RULES]


@pytest.mark.parametrize("name", CASES)
def test_each_rule_answers_its_own_case_with_a_command_that_apply_takes(name):
    now = CASES[name]
    answer = plan(now)

    assert answer.rule == name
    (command,) = answer.commands
    assert apply(now.state, command).refused is None


def test_a_healthy_cluster_needs_nothing():
    assert plan(situation()) == Plan("nothing to do")


# Deposing (R3, R10)


@pytest.mark.parametrize(
    ("leader", "deposed"),
    [
        ({"confirmed_s": DEPOSE_S}, False),
        ({"confirmed_s": DEPOSE_S + 0.01}, True),
        # A new raft leader forgets older notes and waits a full ttl from its own election.
        ({"confirmed_s": None, "leading_s": DEPOSE_S - 0.1, "epoch_s": 99.0}, False),
        ({"confirmed_s": None, "leading_s": DEPOSE_S + 0.1, "epoch_s": 99.0}, True),
        # Right after an appointment the new primary has had no time to renew.
        ({"confirmed_s": None, "leading_s": 99.0, "epoch_s": DEPOSE_S - 0.1}, False),
        ({"confirmed_s": None, "leading_s": 99.0, "epoch_s": DEPOSE_S + 0.1}, True),
        ({"confirmed_s": DEPOSE_S + 0.1, "leading_s": 0.0, "epoch_s": 0.0}, True),
    ],
    ids=str,
)
def test_r3_only_a_full_ttl_without_a_confirmation_deposes(leader, deposed):
    expected = [Depose] if deposed else []

    assert [type(c) for c in commands(situation(**leader))] == expected


def test_r3_what_the_reports_say_does_not_matter():
    assert commands(situation(reports={})) == []
    assert type(commands(situation(confirmed_s=DEPOSE_S + 1))[0]) is Depose


@pytest.mark.parametrize("document", [{"synchronous_mode": "off"}, {"failover": {"fencing": "lease"}}], ids=str)
def test_r3_a_contested_lease_runs_out_if_the_configuration_has_come_to_ask_for_it_meanwhile(document):
    """Nobody could be appointed any more, and nothing else would ever end it."""
    present = apply(contested(), SetConfig(1, document)).state
    now = partial(situation, reports=voted(vote("pg2"), vote("pg3")), policy=policy_in_force(present), election_s=9.0)

    assert commands(now(present, confirmed_s=DEPOSE_S)) == []
    (command,) = commands(now(present, confirmed_s=DEPOSE_S + 0.01))
    assert isinstance(command, Depose)
    (chosen,) = commands(now(apply(present, command).state))
    assert chosen.node == "pg2"
    assert apply(apply(present, command).state, chosen).refused is None


def test_a_lease_that_is_gone_is_not_deposed_again():
    assert commands(situation(vacant(), {}, confirmed_s=None)) == []


# Elections (R10)


def test_an_election_takes_the_next_number_and_the_last_report_of_the_primary():
    last = heard(report("pg1", lsn=LSN + 9), age_s=30.0)
    (command,) = commands(situation(replace(EXPIRED, epoch=7), last))

    position = Position(2, LSN + 9)
    assert command == OpenElection(8, 4, "the lease of epoch 4 is expired", "", position, HEARD_AT, AT)


@pytest.mark.parametrize("change", [{"in_recovery": True}, {"in_recovery": None}, {"timeline": 1}])
def test_only_what_it_reported_as_the_primary_counts_as_its_position(change):
    (command,) = commands(situation(EXPIRED, heard(report("pg1", lsn=LSN + 9, **change))))

    assert command.last_known is None


def test_an_election_has_the_target_of_the_operation_of_its_epoch_only():
    moving = replace(EXPIRED, operations=(operation(Phase.ELECTING),))
    stale = replace(EXPIRED, operations=(operation(Phase.PROMOTING, epoch=3),))

    assert commands(situation(moving))[0].target == "pg2"
    assert plan(situation(moving)).because.startswith("switchover op1")
    assert apply(state(), commands(situation(stale))[0]).refused is not None
    assert [c.target for c in commands(situation(stale)) if isinstance(c, OpenElection)] in ([], [""])


# Appointing


def winner(*votes, present=None, **leader):
    answer = plan(situation(present or vacant(), voted(*votes), **leader))
    return answer.commands[0].node if answer.commands else None


def test_the_highest_vote_wins():
    assert winner(vote("pg2"), vote("pg3", LSN + 1)) == "pg3"
    assert winner(vote("pg2", 5), vote("pg3", LSN, timeline=1), election_s=9.0) is None, "both lag too far"
    assert winner(vote("pg1", LSN + 5), vote("pg2"), vote("pg3")) == "pg1", "the old primary may have the most"


def test_of_equal_votes_priority_then_the_first_name_wins():
    preferred = with_members(vacant(), member("pg3", tags={"failover_priority": 2}))

    assert winner(vote("pg2"), vote("pg3"), present=preferred) == "pg3"
    assert (
        winner(vote("pg2"), vote("pg3"), present=with_members(vacant(), member("pg3", tags={"failover_priority": "9"})))
        == "pg2"
    )
    assert winner(vote("pg2"), vote("pg3")) == "pg2"
    assert winner(vote("pg2", LSN + 1), vote("pg3"), present=preferred) == "pg2", "a position is worth more"


def test_of_equal_votes_a_node_that_was_appointed_and_did_not_open_comes_last():
    """Its disk may be full: it would win again and again, with healthy nodes standing by."""
    once = (*state().timelines, Timeline(3, 5, "pg2", 2))
    twice = (*once, Timeline(4, 6, "pg3", 2), Timeline(5, 7, "pg2", 2))
    opened = (*once, Timeline(4, 6, "pg3", 2, LSN))
    ballot = (vote("pg2"), vote("pg3"))

    assert winner(*ballot) == "pg2"
    assert winner(*ballot, present=vacant(timelines=once)) == "pg3"
    assert winner(*ballot, present=vacant(timelines=twice)) == "pg3", "who failed least often"
    assert winner(*ballot, present=vacant(timelines=opened)) == "pg2", "an opening since then ends the count"
    behind = (vote("pg2", LSN + 1), vote("pg3"))
    assert winner(*behind, present=vacant(timelines=once)) == "pg2", "what only it has is not lost for that"


def test_the_appointment_carries_all_votes_the_next_timeline_and_the_reason():
    planned = plan(situation(vacant(), voted(vote("pg3", LSN - 1), vote("pg2"))))
    (command,) = planned.commands

    assert "pg2 has the highest WAL position of 2 votes" in planned.because
    reason = (
        "Failover from pg1 to pg2: the lease is expired;"
        " replication was asynchronous: commits after 0/3000000 on timeline 2 may be lost"
    )
    votes = (vote("pg2"), vote("pg3", LSN - 1))
    assert command == AppointWithFacts(5, "pg2", votes, 3, ASYNCHRONOUS, reason, AT, facts=ElectionFacts())


LINKED = {"incarnation": "", "upgrade": UpgradeSeen(UpgradeRecord(1, begun=frozenset({UpgradeStep.CONVERT})))}


@pytest.mark.parametrize("directory", [{}, LINKED], ids=["intact", "without its control file"])
def test_after_a_failed_upgrade_the_old_primarys_vote_is_awaited(directory):
    stopped = synchronous(lease=LeaseStatus.RELEASED, lease_over="upgrade: pg1 stopped cleanly")
    reports = voted(vote("pg2"), vote("pg3")) | heard(report("pg1", **directory))
    (opening,) = commands(situation(stopped, ALL))
    electing = replace(stopped, epoch=5, election=Election(5, opening.reason))

    assert "waiting for the votes of pg1" in plan(situation(electing, reports, election_s=TARGET_WAIT_S)).because
    assert commands(situation(electing, reports, election_s=TARGET_WAIT_S + 0.01))[0].node == "pg2"
    assert commands(situation(electing, reports | voted(vote("pg1", LSN + 8))))[0].node == "pg1"


def test_a_known_live_voter_is_waited_for_but_not_for_long():
    reports = voted(vote("pg2")) | heard(report("pg3"))

    assert commands(situation(vacant(), reports, election_s=VOTES_WAIT_S)) == []
    assert "waiting for the votes of pg3" in plan(situation(vacant(), reports, election_s=0.1)).because
    assert commands(situation(vacant(), reports, election_s=VOTES_WAIT_S + 0.01))[0].node == "pg2"


@pytest.mark.parametrize(
    "absent",
    [
        {},
        heard(report("pg3"), age_s=2.1),
        heard(report("pg4")),
    ],
    ids=["never heard", "long silent", "no member"],
)
def test_nobody_waits_for_a_voter_that_is_not_known_to_live(absent):
    assert commands(situation(vacant(), voted(vote("pg2")) | absent, election_s=0.0))[0].node == "pg2"


@pytest.mark.parametrize("other", [member("pg3", NodeRole.WITNESS), member("pg3", rebuilding=True)])
def test_nobody_waits_for_a_node_without_data(other):
    present = with_members(vacant(), other)

    assert commands(situation(present, voted(vote("pg2")) | heard(report("pg3"))))[0].node == "pg2"


def test_nobody_waits_for_a_node_tagged_nofailover():
    present = with_members(vacant(), member("pg3", tags={"nofailover": True}))

    assert commands(situation(present, voted(vote("pg2"), vote("pg3")), election_s=0.0))[0].node == "pg2"


def test_a_vote_of_another_election_or_directory_does_not_count():
    assert winner(vote("pg2", election=4), vote("pg3"), election_s=2.0) == "pg3"
    assert winner(vote("pg2", LSN + 1, incarnation="older"), vote("pg3"), election_s=2.0) == "pg3"
    assert winner(vote("pg2", election=4), election_s=2.0) is None


def test_a_node_tagged_nofailover_neither_wins_nor_sets_the_mark():
    kept_out = with_members(vacant(), member("pg3", tags={"nofailover": True}))

    assert winner(vote("pg2"), vote("pg3", LSN + 1), present=kept_out, election_s=2.0) == "pg2"
    assert winner(vote("pg3", LSN + 1), present=kept_out, election_s=2.0) is None


def without_watchdog(name, *votes, required=True):
    heard_of = voted(*votes)
    watchdog = WatchdogSeen("/dev/watchdog", required, problem="/dev/watchdog: absent")
    return heard_of | {name: replace(heard_of[name], report=replace(heard_of[name].report, watchdog=watchdog))}


def test_r4_a_node_without_its_required_watchdog_neither_wins_nor_sets_the_mark():
    both = without_watchdog("pg3", vote("pg2"), vote("pg3", LSN + 1))
    assert commands(situation(vacant(), both, election_s=2.0))[0].node == "pg2"
    alone = plan(situation(vacant(), without_watchdog("pg3", vote("pg3")), election_s=9.0))
    assert alone.commands == ()
    assert "pg3: candidate.watchdog: /dev/watchdog: absent" in alone.because
    automatic = without_watchdog("pg3", vote("pg2"), vote("pg3", LSN + 1), required=False)
    assert commands(situation(vacant(), automatic, election_s=2.0))[0].node == "pg3"


def test_who_has_just_refused_its_promotion_is_not_asked_again_at_once():
    """Where everybody refuses there were ten elections a second."""
    refused = voted(vote("pg2"), vote("pg3", LSN + 1))
    refused["pg3"] = replace(refused["pg3"], report=replace(refused["pg3"].report, refuses="/fence: exit 1"))
    assert commands(situation(vacant(), refused, election_s=2.0))[0].node == "pg2"
    refused["pg2"] = replace(refused["pg2"], report=replace(refused["pg2"].report, refuses="/fence: exit 1"))
    nobody = plan(situation(vacant(), refused, election_s=9.0))
    assert nobody.commands == ()
    assert "pg2: candidate.refuses: /fence: exit 1" in nobody.because


def test_r4_a_synchronous_standby_without_its_required_watchdog_votes_and_is_not_chosen():
    """R7: its vote shows what was acknowledged. If it alone has everything, everybody waits for its watchdog."""
    present = synchronous(election=Election(5, "pg1 is silent"), lease=LeaseStatus.EXPIRED, epoch=5)
    ahead = without_watchdog("pg2", vote("pg2", LSN + 1), vote("pg3"))
    waits = plan(situation(present, ahead, election_s=9.0))
    assert waits.commands == ()
    assert "pg2: candidate.watchdog" in waits.because
    assert "pg3: candidate.behind" in waits.because
    level = without_watchdog("pg2", vote("pg2"), vote("pg3"))
    (command,) = commands(situation(present, level, election_s=9.0))
    assert command.node == "pg3"
    assert {v.node for v in command.votes} == {"pg2", "pg3"}


def test_r7_of_those_that_may_not_win_only_the_one_ahead_is_left_out():
    """Any two of three show every commit: pg4's vote and pg3's do, though pg2, ahead of both, may not win either."""
    listed = sync(2, "pg2", "pg3", "pg4")
    present = synchronous(listed, election=Election(5, "pg1 is silent"), lease=LeaseStatus.EXPIRED, epoch=5)
    tags = {"nofailover": True}
    present = with_members(present, member("pg2", tags=tags), member("pg3", tags=tags), member("pg4"))
    reports = voted(vote("pg2", LSN + 1), vote("pg3"), vote("pg4"))
    (command,) = commands(situation(present, reports, election_s=9.0))
    assert (command.node, [v.node for v in command.votes]) == ("pg4", ["pg3", "pg4"])


@pytest.mark.parametrize("kept_out", ["nofailover", "watchdog"])
def test_r7_the_vote_of_the_last_primary_counts_though_it_may_not_win(kept_out):
    """Seen: pg2 was refused for want of it, and a loss to be accepted that there was not."""
    present = synchronous(election=Election(5, "pg1 crashed"), lease=LeaseStatus.RELEASED, epoch=5)
    if kept_out == "nofailover":
        present = with_members(present, member("pg1", tags={"nofailover": True}))

    def chosen(*votes):
        reports = without_watchdog("pg1", *votes) if kept_out == "watchdog" else voted(*votes)
        found = commands(situation(present, reports, WAITING, election_s=TARGET_WAIT_S + 0.1))
        return [(command.node, [v.node for v in command.votes]) for command in found]

    assert chosen(vote("pg1"), vote("pg2")) == [("pg2", ["pg1", "pg2"])]
    ahead = vote("pg1", LSN + 1)
    assert chosen(ahead, vote("pg2"), vote("pg3")) == [("pg2", ["pg2", "pg3"])], "nor does it set the mark"
    alone = [("pg1", ["pg1", "pg2"])] if kept_out == "nofailover" else []
    assert chosen(ahead, vote("pg2")) == alone, "what only it has may have been acknowledged"


def test_r7a_who_has_all_that_the_last_primary_began_with_needs_no_other_vote_for_that():
    """pg2 was appointed with the votes of pg3, which is tagged, and never finalised whom its commits wait for."""
    held = Appointment(5, "pg2", "inc-pg2", 3, Position(2, LSN), opened=True, holders=frozenset({"pg2", "pg3"}),
                       before=(Grounds("pg4", "inc-pg4", (sync(1, "pg4"),)),))  # fmt: skip
    timelines = (*state().timelines, Timeline(3, 5, "pg2", 2, LSN))
    present = contested(
        sync(1, "pg1"), epoch=6, appointment=held, election=Election(6, "pg2 is silent"), timelines=timelines
    )
    present = with_members(present, member("pg3", tags={"nofailover": True}))
    (command,) = commands(situation(present, voted(vote("pg1", election=6), vote("pg3", election=6)), WAITING))

    assert (command.node, len(command.votes)) == ("pg1", 1)
    (refused,) = commands(situation(present, voted(vote("pg1", LSN - 1, election=6)), WAITING)) or (None,)
    assert refused is None, "without pg3 nobody shows what pg4 had"


def test_of_equals_whose_votes_are_both_needed_one_tagged_nofailover_comes_last():
    present = with_members(contested(), member("pg2", tags={"nofailover": True}))

    assert winner(vote("pg2"), vote("pg3"), present=present) == "pg3"
    assert winner(vote("pg2", LSN + 1), vote("pg3"), present=present) == "pg2", "what only it has is not lost for that"


def test_an_election_that_nobody_can_win_says_why():
    assert plan(situation(vacant(), {})).because == "election 5: no member has voted yet"
    stuck = plan(situation(vacant(), voted(vote("pg2", 0)), election_s=9.0))
    assert stuck.commands == ()
    assert "pg2: candidate.lagging: 50331648 bytes behind the last known position" in stuck.because


def test_failover_with_a_dead_primary_step_by_step():
    """Silence, a full ttl, an election, two votes, an appointment: pg1 is never asked."""
    others = heard(report("pg2", vote=None), report("pg3"))
    present = state()
    for leader, reports, kind in (
        ({"confirmed_s": DEPOSE_S + 0.1}, others, Depose),
        ({}, others, OpenElection),
        ({"election_s": 0.2}, voted(vote("pg2"), vote("pg3", LSN - 9)), AppointWithFacts),
    ):
        (command,) = commands(situation(present, reports, **leader))
        assert type(command) is kind
        applied = apply(present, command)
        assert applied.refused is None
        present = applied.state
    assert present.primary == "pg2"
    assert commands(situation(present, others, confirmed_s=None, epoch_s=0.1)) == []


# Switchovers


def steps(present, reports, **leader):
    return [(type(c), getattr(c, "phase", None)) for c in commands(situation(present, reports, **leader))]


def requested(**changes):
    return state(operations=(operation(**changes),))


def test_a_switchover_waits_for_the_checkpoint_then_stops_elects_and_promotes():
    checkpointed = ALL | heard(report("pg1", checkpointed_operation="op1"))
    stopping = apply(requested(), AdvanceOperation("op1", Phase.STOPPING, AT)).state
    down = apply(stopping, Release(4, "pg1", "stopped cleanly", Position(2, LSN))).state
    ballot = voted(vote("pg2", LSN + 1), vote("pg3", LSN + 1))
    open_election = apply(down, commands(situation(down))[0]).state
    electing = apply(open_election, AdvanceOperation("op1", Phase.ELECTING, AT)).state
    appointed = apply(electing, commands(situation(electing, ballot))[0]).state
    promoting = apply(appointed, commands(situation(appointed, ballot))[0]).state
    opened = replace(promoting, appointment=replace(promoting.appointment, opened=True))

    assert steps(requested(), ALL, phase_s=1.0) == []
    assert steps(requested(), checkpointed) == [(AdvanceOperation, Phase.STOPPING)]
    assert steps(requested(), ALL, phase_s=CHECKPOINT_WAIT_S + 0.1) == [(AdvanceOperation, Phase.STOPPING)]
    assert steps(stopping, ALL) == []
    assert steps(open_election, ALL) == [(AdvanceOperation, Phase.ELECTING)], "nobody waits for the telling"
    assert open_election.election.target == "pg2"
    assert appointed.primary == "pg2"
    assert promoting.running_operation().phase is Phase.PROMOTING
    assert steps(promoting, ALL, epoch_s=1.0, confirmed_s=None) == []
    assert steps(opened, ALL) == [(AdvanceOperation, Phase.DONE)]


def test_a_switchover_to_nobody_in_particular_goes_to_the_best_other_node():
    anybody = targeted("")
    ballot = voted(vote("pg1", LSN), vote("pg2"), vote("pg3"))

    assert commands(situation(anybody, ballot))[0].node == "pg2"
    assert commands(situation(anybody, voted(vote("pg1")), election_s=2.0)) == []
    assert commands(situation(anybody, voted(vote("pg1")), election_s=TARGET_WAIT_S + 0.1))[0].node == "pg1"


@pytest.mark.parametrize(
    ("reports", "code"),
    [
        (ALL | heard(report("pg2", streaming=False)), "candidate.streaming"),
        (ALL | heard(report("pg2"), age_s=2.5), "candidate.reachable"),
        (ALL | heard(report("pg2", running=False)), "candidate.reachable"),
        ({n: r for n, r in ALL.items() if n != "pg2"}, "candidate.reachable"),
    ],
)
def test_a_target_that_is_not_fit_fails_the_switchover_before_anything_was_changed(reports, code):
    (command,) = commands(situation(requested(), reports))

    assert command.phase is Phase.FAILED
    assert command.detail.startswith(code)


def test_a_target_has_a_moment_to_catch_up_in():
    """A large transaction is ahead of every standby while it is written."""
    behind = ALL | heard(report("pg1", checkpointed_operation="op1"), report("pg2", lsn=0))
    assert commands(situation(requested(), behind, phase_s=CHECKPOINT_WAIT_S)) == []
    (command,) = commands(situation(requested(), behind, phase_s=CHECKPOINT_WAIT_S + 0.1))
    assert command.phase is Phase.FAILED
    assert command.detail.startswith("candidate.lagging")


def test_a_switchover_whose_primary_falls_silent_fails_but_a_failover_waits_for_its_lease():
    silent = {n: r for n, r in ALL.items() if n != "pg1"}

    assert steps(requested(), silent, phase_s=CHECKPOINT_WAIT_S) == []
    assert steps(requested(), silent, phase_s=CHECKPOINT_WAIT_S + 1) == [(AdvanceOperation, Phase.FAILED)]
    assert steps(requested(kind=OperationKind.FAILOVER), silent, phase_s=CHECKPOINT_WAIT_S + 1) == []


def test_the_target_waits_for_the_last_record_of_the_old_primary_for_a_second():
    level = voted(vote("pg2", LSN), vote("pg3", LSN))

    assert "waiting for pg2" in plan(situation(targeted(), level, election_s=0.5)).because
    assert commands(situation(targeted(), level, election_s=VOTES_WAIT_S + 0.1))[0].node == "pg2"
    assert commands(situation(targeted(), voted(vote("pg2", LSN + 1)), election_s=0.0))[0].node == "pg2"


def test_who_is_shut_down_neither_wins_nor_is_waited_for_by_the_next_commits():
    present = contested(sync(1, "pg2", "pg3"))
    ballot = [report(v.node, vote=v) for v in (vote("pg1"), vote("pg2"), vote("pg3"))]
    ends = heard(*(replace(said, ending=said.node in {"pg1", "pg2"}) for said in ballot))

    (chosen,) = commands(situation(present, ends, GOES_ON_ALONE))
    assert (chosen.node, chosen.wanted) == ("pg3", SyncSet())
    assert len(chosen.votes) == 3, "its vote counts"
    everybody = heard(*(replace(said, ending=True) for said in ballot))
    assert commands(situation(present, everybody, WAITING)) == []
    (late,) = commands(situation(present, everybody, WAITING, election_s=TARGET_WAIT_S + 0.1))
    assert late.node == "pg1"


def test_a_switchovers_reason_is_in_the_history_of_what_came_of_it():
    released = replace(requested(), lease=LeaseStatus.RELEASED, operations=(operation(Phase.ELECTING),))
    (opened,) = commands(situation(released))

    assert opened.reason == "switchover op1 (patching): the lease of epoch 4 is released"


def test_others_wait_for_the_target_but_not_for_ever():
    others = voted(vote("pg1", LSN + 1), vote("pg3"))

    assert commands(situation(targeted(), others, election_s=TARGET_WAIT_S)) == []
    (again,) = commands(situation(targeted(), others, election_s=TARGET_WAIT_S + 0.1))
    assert again == OpenElection(6, 4, again.reason, at=AT)
    assert again.target == ""


@pytest.mark.parametrize(
    "ballot",
    [
        voted(vote("pg2", LSN), vote("pg3", LSN + 1)),
        voted(vote("pg2", LSN), vote("pg1", LSN + 1)),
        voted(vote("pg2", 0)),
    ],
    ids=["another standby is ahead", "the old primary is ahead", "it lags too far"],
)
def test_a_target_that_votes_but_cannot_win_does_not_keep_the_cluster_without_a_primary(ballot):
    assert commands(situation(targeted(), ballot, election_s=2.0)) == []
    (again,) = commands(situation(targeted(), ballot, election_s=TARGET_WAIT_S + 0.1))
    assert isinstance(again, OpenElection)
    assert again.target == ""


def test_a_switchover_that_ended_elsewhere_has_failed():
    elsewhere = replace(
        APPOINTED,
        appointment=replace(APPOINTED.appointment, opened=True),
        operations=(operation(Phase.PROMOTING, "pg3"),),
    )
    (command,) = commands(situation(elsewhere))

    assert (command.phase, command.detail) == (Phase.FAILED, "pg2 is primary on timeline 3, not pg3")


# Positions


@pytest.mark.parametrize(
    ("present", "reports", "noted_s", "expected"),
    [
        (state(), heard(report("pg1", lsn=LSN + 1)), NOTE_EVERY_S, [noted(LSN + 1)]),
        (state(), heard(report("pg1", lsn=LSN + 1)), NOTE_EVERY_S - 0.1, []),
        (state(), heard(report("pg1", lsn=LSN)), 99.0, []),
        (state(reached={"pg1": Reached("inc-pg1", LSN)}), heard(report("pg1", lsn=LSN - 1)), 99.0, []),
        (state(), heard(report("pg1", lsn=LSN + 1, timeline=1)), 99.0, []),
        (state(), heard(report("pg1", lsn=LSN + 1, in_recovery=True)), 99.0, []),
        (state(), heard(report("pg2", lsn=LSN + 1)), 99.0, []),
        (state(last_known=None), heard(report("pg1")), 99.0, [noted(LSN)]),
    ],
)
def test_the_position_of_the_primary_is_noted_while_it_moves(present, reports, noted_s, expected):
    assert commands(situation(present, reports, noted_s=noted_s)) == expected


# The step to a higher format


@pytest.mark.parametrize(
    ("present", "reports", "replicas", "expected"),
    [
        (state(format=6), knowing(7, 8, 7), NAMES, [RaiseFormat(7)]),
        (state(), knowing(9, 8, 10), NAMES, [RaiseFormat(8)]),
        (state(), knowing(7, 8, 7), NAMES, []),
        (state(format=6), knowing(7, 6, 7), NAMES, []),
        # Who is away may come back as it was: it is waited for, until it is removed.
        (state(format=6), knowing(7, 7), NAMES, []),
        (state(format=6), knowing(7, 7, 7, pg3=FRESH_S + 0.1), NAMES, []),
        (state(format=6, members={n: member(n) for n in NAMES[:2]}), knowing(7, 7), NAMES[:2], [RaiseFormat(7)]),
        # Who joins belongs to consensus before it has announced itself.
        (state(format=6), knowing(7, 7, 7), (*NAMES, "pg4"), []),
        (state(format=6, members={}), {}, (), []),
    ],
)
def test_the_format_is_raised_when_every_member_has_just_said_that_it_knows_it(present, reports, replicas, expected):
    now = situation(present, reports, replicas=frozenset(replicas), noted_s=0.0)

    assert [c for c in commands(now) if isinstance(c, RaiseFormat)] == expected


# Whatever the reports say


def test_plan_always_answers_and_the_same_twice():
    refusals = set()
    for seed in range(5000):
        tape = Tape(Random(seed).randbytes(120))
        present = some_state(tape)
        policy = policy_in_force(present)
        now = situation(present, some_reports(present, tape), policy, **some_ages(tape))
        answer = plan(now)
        assert answer == plan(now)
        assert answer.because
        for command in answer.commands:
            refused = apply(present, command).refused
            refusals |= {refused.partition(":")[0]} if refused else set()
    assert not refusals, "a plan from the newest state is never refused"


def some_reports(present, tape):
    number = present.election.number if present.election else present.epoch
    reports = {}
    for name in NAMES:
        known = present.members[name].incarnation if name in present.members else ""
        ballot = vote(name, tape.pick(LSN, LSN + 1, 0), tape.pick(2, 2, 3, 1), tape.pick(number, number - 1), known)
        given = report(
            name,
            in_recovery=tape.pick(True, False, None),
            lsn=tape.pick(LSN, LSN + 1, 0),
            timeline=tape.pick(2, 3, 1),
            streaming=tape.pick(True, False),
            running=tape.pick(True, True, False),
            notes=Notes(),
            vote=tape.pick(ballot, ballot, None),
            checkpointed_operation=tape.pick("", "op0", "op1"),
        )
        if tape.pick(True, True, False):
            reports |= heard(given, age_s=tape.pick(0.1, 0.1, 5.0))
    return reports


def some_ages(tape):
    ages = {"confirmed_s": tape.pick(0.2, 0.2, None, 9.0)}
    for name in ("leading_s", "epoch_s", "election_s", "phase_s", "noted_s"):
        ages[name] = tape.pick(0.1, 2.0, 6.5, 99.0)
    assert LeaderSeen(**ages)
    return ages


def test_the_appointments_here_are_those_that_apply_takes():
    assert apply(vacant(), appoint("pg2", vote("pg2"))).refused is None


def test_a_new_raft_leader_takes_nobody_for_gone_who_has_not_reported_to_it_yet():
    """Seen: commits waited for nobody for 0.3 s after the raft leadership had gone to a witness."""
    heard_first = {"pg1": streaming("pg2", "pg3")["pg1"]}
    led = {"reports": heard_first, "policy": GOES_ON_ALONE}

    assert commands(situation(synchronous(), **led, leading_s=WAITING.all_heard_after_s)) == []
    (change,) = commands(situation(synchronous(), **led, leading_s=WAITING.all_heard_after_s + 0.01))
    assert change.wanted.members == frozenset()


def test_r9_a_primary_that_said_it_is_restarted_has_its_whole_lease():
    def silent(**said):
        reports = heard(report("pg2"), report("pg3")) | heard(report("pg1", **said), age_s=3.0)
        return commands(situation(synchronous(), reports, confirmed_s=3.0))

    assert [type(command) for command in silent()] == [OpenElection]
    assert OpenElection not in map(type, silent(restarting=True))


@pytest.mark.parametrize(
    ("age_s", "said", "opens"),
    [
        (0.1, {"renew_epoch": 4}, False),
        (WAITING.failure_timeout_s + 0.01, {"renew_epoch": 4}, True),
        (0.1, {"renew_epoch": 3}, True),
        (0.1, {"renew_epoch": None}, True),
    ],
    ids=["it asks", "it asked before it fell silent", "for another epoch", "it reports and asks for nothing"],
)
def test_r9_a_primary_that_asks_for_a_renewal_which_is_on_its_way_is_not_suspected(age_s, said, opens):
    """Seen: the first report of a node process that was back in time opened the election that ended its PostgreSQL."""
    reports = heard(report("pg2"), report("pg3")) | heard(report("pg1", primary=True, **said), age_s=age_s)
    asked = commands(situation(synchronous(), reports, confirmed_s=3.0))
    assert (OpenElection in map(type, asked)) is opens


@pytest.mark.parametrize(("rebuilds", "opens"), [(False, True), (True, False)])
def test_r9_a_silent_primary_is_not_stopped_for_the_vote_of_a_standby_that_wants_to_be_rebuilt(rebuilds, opens):
    reports = heard(report("pg1"), report("pg2"), report("pg3", wants_rebuild=rebuilds))
    asked = commands(situation(synchronous(), reports, confirmed_s=3.0))
    assert (OpenElection in map(type, asked)) is opens


def test_r9a_a_manual_failover_stops_the_grants_and_waits_for_the_last_one():
    stopping = operation(Phase.STOPPING, kind=OperationKind.FAILOVER)
    present = replace(synchronous(), operations=(stopping,))
    slow = replace(WAITING, failure_timeout_s=5.0)
    reports = heard(report("pg1"), report("pg2"), report("pg3"))

    assert (granted_s(synchronous()), granted_s(present)) == (2.0, 0.0)
    assert OpenElection not in map(type, commands(situation(present, reports, slow, phase_s=4.9)))
    assert OpenElection in map(type, commands(situation(present, reports, slow, phase_s=5.1)))


def test_r9_a_failure_timeout_that_has_become_shorter_counts_from_then_on():
    """Seen: the primary went on renewing twice a second for a moment, which was silence by the new one."""
    short = replace(WAITING, failure_timeout_s=0.5)
    led = {"reports": heard(report("pg1"), report("pg2"), report("pg3")), "policy": short, "confirmed_s": 0.6}

    assert commands(situation(synchronous(), **led, config_s=0.5)) == []
    assert [type(command) for command in commands(situation(synchronous(), **led, config_s=0.51))] == [OpenElection]


@pytest.mark.parametrize("number", [1, 5])
@pytest.mark.parametrize(
    ("reports", "leading_s", "expected"),
    [
        (knowing(7, 7, 7), 0.0, [RaiseFormat(7)]),
        (knowing(7, 6, 7), 0.0, [RaiseFormat(6)]),
        (knowing(7, 7), 0.0, []),
        (knowing(7, 7), 9.0, [RaiseFormat(6)]),
        (knowing(7, 7, 5), 9.0, []),
        (knowing(7, 7, 5, pg3=FRESH_S + 0.1), 9.0, [RaiseFormat(6)]),
    ],
    ids=["all new", "one of 0.6.0", "not all heard yet", "one offline", "an older one runs", "it has stopped"],
)
def test_below_the_oldest_format_a_vacant_cluster_only_raises_it(number, reports, leading_s, expected):
    present = state(format=number, lease=LeaseStatus.EXPIRED)
    assert commands(situation(present, reports, leading_s=leading_s, replicas=frozenset(NAMES))) == expected


def test_the_oldest_format_waits_for_a_connected_peer_that_has_not_reported():
    def planned(*connected):
        peers = {"replicas": frozenset(NAMES), "connected": frozenset(connected)}
        return commands(situation(state(format=5), knowing(7, 7), leading_s=9.0, **peers))

    assert (planned("pg2", "pg3"), planned("pg2")) == ([], [RaiseFormat(6)])
