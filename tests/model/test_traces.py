"""T1 to T13 of docs/safety.md, those that concern synchronous mode, step by step through the real rules.

n0 is the primary, S = {n1, n2}, k = 1 unless said otherwise. What is tried at the end of each trace is what broke an
earlier wording of the rules: it must not be possible now. The clause that keeps it so is left out in test_clauses.py.
"""

from dataclasses import replace

from appliance.cluster.apply import apply
from appliance.cluster.commands import (
    Appoint,
    ChangeSync,
    Depose,
    FinaliseSync,
    OpenElection,
    Rebuild,
    Rebuilt,
)
from appliance.cluster.config import read_policy
from appliance.cluster.values import Position, Vote
from appliance.ha.agent.decide import decide
from appliance.ha.model.actions import ApplySettings, MarkWal, ProbeCommit, Promote, Propose
from appliance.node.leader.coordinator import LeaseLedger
from tests.model.clauses import APPOINT_N1, BOTH, FAILOVER, LOADS, NONE, ONE, OPEN, TO_N1, settles
from tests.model.model import Model, with_node
from tests.model.play import LEAVES, OPENS, VOTES, acts, appoints, event, named, of, play, proposes
from tests.model.search import every_state
from tests.model.steps import Kind
from tests.model.world import Budget, agreed, running, sync_set

PLENTY = Budget(writes=9, elections=9, changes=9, crashes=9, deaths=9, losses=9, cuts=9, late=9)


TO_NOBODY = proposes(ChangeSync, epoch=1, version=2, wanted=sync_set(0))
AWAY = (OPEN, *of("n1", VOTES[:3]), *of("n2", VOTES[:3]), APPOINT_N1)
"""the primary is gone, and with it what the receivers were connected with"""


def begin(*listed, nodes=3, wanted_k=1, left=PLENTY, **changes):
    listed = listed or (BOTH,)
    return Model(agreed(nodes, *listed, wanted_k=wanted_k, **changes)), running(nodes, *listed, left=left)


def only(world, **left):
    """From here on no more than this happens, so that all of it can be tried."""
    return world._replace(left=Budget(**left))


def refused(model, world, command):
    return apply(model.state(world.log), command).refused


def vote(world, name, election):
    node = world.nodes[int(name[1:])]
    return Vote(election, name, node.incarnation, Position(node.wal[-1], len(node.wal)))


def nothing_breaks(model, world, limit=1000):
    """Whatever comes next, as far as this many states reach."""
    found = every_state(model, world, limit=limit)
    assert not found.fault, found
    return found


def test_t1_a_primary_that_runs_has_no_vote_and_acknowledges_nothing_once_it_has_one():
    model, world = begin()
    world = play(model, world, OPEN, *of("n1", VOTES), event("n0", Kind.READ_LOG))

    assert not named(model, world, proposes(Appoint)), "n0 runs, and one vote of S is not enough"

    world = play(model, world, *of("n0", LEAVES)[1:], appoints("n0", "n0", "n1"), event("n1", Kind.READ_LOG))
    nothing_breaks(model, only(world, writes=1))


def test_t1_who_has_voted_does_not_restart_for_the_epoch_before():
    model, world = begin()
    world = play(model, world, OPEN, *of("n0", LEAVES[:3]), event("n0", Kind.AGENT_RESTART, 0))

    assert model.state(world.nodes[0].view).primary == "n0", "it has read of no election"
    assert not named(model, world, acts("n0", "restart_in_place"))
    nothing_breaks(model, only(world, writes=1))


def test_t3_a_pledge_outlives_a_restart_and_lost_notes_take_the_data_with_them():
    model, world = begin()
    world = play(model, world, *FAILOVER)

    again = play(model, world, event("n2", Kind.AGENT_RESTART, 0))
    assert again.nodes[2].notes.pledge == 2
    assert not named(model, again, acts("n2", "follow")), (
        "n0 is the primary that it knows, of an epoch below its pledge"
    )

    lost = play(model, world, event("n2", Kind.HOST_CRASH), event("n2", Kind.LOSE_NOTES), event("n2", Kind.RETURN, 0))
    assert not named(model, lost, acts("n2", "start_standby"))
    nothing_breaks(model, only(lost, writes=1))


def test_t3_a_vote_of_an_abandoned_election_counts_in_no_later_one():
    model, world = begin()
    world = play(model, world, OPEN, *of("n1", VOTES), *of("n2", VOTES))
    votes = (vote(world, "n1", 2), vote(world, "n2", 2))
    later = apply(model.state(world.log), OpenElection(3, 1, "again")).state

    assert (
        apply(later, OpenElection(3, 1, "once more")).refused
        == "election.number: election number 3 is already used; the highest is 3"
    )
    answer = apply(later, Appoint(3, "n1", votes, 2, sync_set(1, "n2"), "", "")).refused
    assert answer == "election.other: n1 voted in primary election 2, which is not open"


def test_t4_a_change_to_nobody_before_the_appointment_makes_its_votes_too_few():
    model, world = begin(ONE)
    late = ChangeSync(1, 2, NONE)
    before = play(model, world, OPEN, *of("n1", VOTES))
    after = play(model, world, TO_NOBODY, proposes(Depose), OPEN, *of("n1", VOTES))
    appoint = Appoint(2, "n1", (vote(after, "n1", 2),), 2, NONE, "", "")

    assert refused(model, before, appoint) is None
    assert (refused(model, after, appoint) or "").startswith("quorum.votes_missing")
    assert (refused(model, before, late) or "").startswith("lease.not_held"), "nor does it slip in between"


def test_t5_the_walsender_of_one_that_leaves_counts_still():
    """k 2→1 with S {n1, n2}→{n1}: n2 alone confirms through a walsender that has read only half of it."""
    model, world = begin(sync_set(2, "n1", "n2"))
    world = play(model, world, TO_N1)
    able = model.state(world.log)

    nothing_breaks(model, only(world, writes=1))
    asked = replace(able, epoch=2, election=None)
    opened = apply(asked, OpenElection(3, 1, "")).state
    alone = Appoint(3, "n1", (vote(world, "n1", 3),), 2, NONE, "", "")
    assert (apply(opened, alone).refused or "").startswith("quorum.votes_missing"), (
        "V = {n1} satisfies both, not the union"
    )


def test_t6_what_an_old_walsender_confirms_is_seen_before_the_change_is_final():
    """n = 4, S = {n1, n2, n3}, k 1→2: a commit behind x is confirmed by n1 alone, through n2's old walsender."""
    model, world = begin(sync_set(1, "n1", "n2", "n3"), nodes=4, wanted_k=2)
    world = play(
        model,
        world,
        proposes(ChangeSync, wanted=sync_set(2, "n1", "n2", "n3")),
        *LOADS,
        acts("n0", "settle_sync", MarkWal, first=True),
        event("n0", Kind.SENDER_RELOAD, "n1"),
        event("n0", Kind.WRITE),
        event("n1", Kind.RECEIVE),
        event("n1", Kind.RECEIVE),
    )

    assert len(world.acked) == 3, "the walsenders of n2 and n3 count by k = 1"
    assert not named(model, world, acts("n0", "settle_sync", MarkWal, first=False)), "y is noted when they do no more"
    nothing_breaks(model, only(world))


def test_t7_a_connection_shows_the_set_and_commits_do_not_wait():
    model, world = begin(NONE)
    world = play(model, world, proposes(ChangeSync, wanted=sync_set(1, "n1", "n2")), *LOADS, event("n0", Kind.WRITE))

    assert world.acked == world.nodes[0].wal, "acknowledged, and nobody else has it"
    assert model.look(world, 0).decision.actions == (ProbeCommit(),), "so this comes before anything else"
    nothing_breaks(model, only(world))


def test_t7_a_standby_appointed_with_nobody_and_then_with_somebody_opens_with_commits_that_wait():
    """Found by walks through this model: the standby had loaded the empty set, so the flag was down when it opened."""
    model, world = begin(NONE, nodes=2)
    alone = appoints("n0", election=2, k=0)
    with_n1 = appoints("n0", election=3, k=1)
    steps = (event("n0", Kind.WRITE), proposes(Depose), OPEN)
    world = play(model, world, *steps, *of("n0", LEAVES), alone, *of("n0", OPENS[:4]))
    assert world.nodes[0].shown.version == 2
    assert world.nodes[0].waits
    world = play(model, world, proposes(Depose), OPEN, *of("n0", VOTES[:2]), *of("n1", VOTES[:3]), with_n1)
    world = play(model, world, *of("n0", OPENS[:5]))

    assert world.nodes[0].running == "primary"
    assert len(world.acked) == 2, "what it had acknowledged alone; nothing since"
    nothing_breaks(model, only(world, writes=1))


def test_t8_a_stale_finalisation_is_refused():
    model, world = begin()
    world = play(
        model,
        world,
        TO_N1,
        *settles("n1"),
        acts("n0", "settle_sync", Propose, Kind.ACT_LATE),
        event("n2", Kind.CONNECT, "n0"),
        proposes(ChangeSync, epoch=1, version=3, wanted=sync_set(1, "n2")),
    )

    assert named(model, world, proposes(FinaliseSync, Kind.APPLY_LATE, epoch=1, version=2))[0].log == world.log
    assert refused(model, world, FinaliseSync(1, 2)) == "sync.version: the current version is 3, not 2"
    assert model.state(world.log).sync[0].wanted == BOTH, "the union of all that was not final"


def test_t8_an_agent_that_restarts_with_an_older_log_loads_no_older_set():
    model, world = begin()
    world = play(
        model, world, TO_N1, *settles("n1"), acts("n0", "settle_sync", Propose), event("n0", Kind.AGENT_RESTART, 0)
    )

    assert model.look(world, 0).decision.rule == "wait_for_log"
    nothing_breaks(model, only(world, writes=1))


def test_t9_the_appointed_opens_with_its_own_set_and_with_the_data_that_voted():
    model, world = begin()
    steps = (OPEN, *of("n0", LEAVES), *of("n1", VOTES[:3]))
    world = play(model, world, *steps, appoints("n0", wanted=sync_set(1, "n1")))
    world = play(model, world, event("n0", Kind.READ_LOG), event("n0", Kind.RENEW))

    assert world.nodes[0].shown.version == 1
    assert "loading its synchronous set" in model.look(world, 0).decision.because

    world = play(model, world, acts("n0", "promote"), event("n0", Kind.POSTMASTER_RELOAD, 2))
    shorter = with_node(world, 0, world.nodes[0]._replace(wal=()))
    other = with_node(world, 0, world.nodes[0]._replace(incarnation="n0-9"))
    held = model.state(world.log).appointment
    assert named(model, world, acts("n0", "promote", Promote, epoch=held.epoch))
    assert not named(model, other, acts("n0", "promote", Promote | ApplySettings)), "not the directory that voted"
    assert not named(model, with_node(shorter, 0, shorter.nodes[0]._replace(running="")), acts("n0", "promote"))


def test_t9_the_appointed_waits_for_the_wal_of_its_own_vote():
    model, world = begin()
    world = play(model, world, event("n0", Kind.WRITE), event("n1", Kind.RECEIVE), *FAILOVER, *of("n1", OPENS[:4]))
    behind = with_node(world, 1, world.nodes[1]._replace(wal=(1,)))

    assert named(model, world, acts("n1", "promote", Promote, epoch=2))
    assert model.look(behind, 1).decision.because == "the data directory is not the one that voted in epoch 2"
    # Without a logged position (R13b), as in state format 1, it waits instead.
    state, seen = model.state(world.log), model.observe(behind, 1)
    seen = replace(seen, directory=replace(seen.directory, reverted=False))
    decision = decide(state, seen, read_policy(state.config.document))
    assert (
        decision.because == "elected primary of epoch 2: waiting for its WAL to reach the position that it voted with"
    )


def test_t10_the_only_one_that_was_appointed_dies_for_ever_and_another_that_has_everything_comes_back():
    model, world = begin()
    world = play(
        model,
        world,
        event("n0", Kind.WRITE),
        event("n1", Kind.RECEIVE),
        event("n0", Kind.HOST_CRASH),
        *AWAY,
        event("n1", Kind.DEATH),
    )

    assert not named(model, world, proposes(Appoint))
    world = play(
        model,
        world,
        event("n0", Kind.RETURN),
        event("n0", Kind.READ_LOG),
        OPEN,
        event("n0", Kind.READ_LOG),
        acts("n0", "pledge"),
        acts("n0", "start_standby"),
        event("n2", Kind.READ_LOG),
        acts("n2", "pledge"),
        appoints("n0", "n0", "n2"),
    )
    assert model.state(world.log).primary == "n0"
    nothing_breaks(model, only(world))


def test_t10_without_it_one_that_was_level_is_enough():
    """n0 is away; n1 and n2 were level, so n2 alone has everything when n1 is gone as well."""
    model, world = begin()
    world = play(
        model,
        world,
        event("n0", Kind.HOST_CRASH),
        *AWAY,
        event("n1", Kind.DEATH),
        OPEN,
        event("n2", Kind.READ_LOG),
        acts("n2", "pledge"),
    )

    assert named(model, world, appoints("n2"))


def test_t11_a_rebuild_is_refused_while_a_set_takes_the_node_back_and_voids_what_it_was():
    model, world = begin(ONE)
    late = Rebuild("n2")
    assert refused(model, world, late) is None

    back = play(model, world, proposes(ChangeSync, wanted=sync_set(1, "n1", "n2")))
    assert (refused(model, back, late) or "").startswith("rebuild.synchronous")

    voted = play(model, world, OPEN, *of("n1", VOTES), *of("n2", VOTES))
    votes = (vote(voted, "n1", 2), vote(voted, "n2", 2))
    begun = apply(model.state(voted.log), late).state
    appoint = Appoint(2, "n1", votes, 2, sync_set(1, "n2"), "", "")
    assert (apply(begun, appoint).refused or "").startswith("candidate.no_data: n2")
    made = apply(begun, Rebuilt("n2", "n2-1")).state
    assert (apply(made, appoint).refused or "").startswith("candidate.incarnation: n2")


def test_t13_an_epoch_that_is_being_deposed_is_confirmed_no_more():
    """The ledger of the raft leader keeps it so; with it no lease outlives its appointment."""
    ledger = LeaseLedger()
    assert ledger.confirm(1, 1, 10.0)
    assert ledger.begin_deposing(1, 1, 9.0) is None, "a renewal came after that"
    assert ledger.begin_deposing(1, 1, 11.0) is not None
    assert not ledger.confirm(1, 1, 12.0)

    model, world = begin(fencing="lease")
    assert not named(model, world, OPEN)
    world = play(model, world, event("", Kind.LEASE_EXPIRY))
    assert not named(model, world, event("n0", Kind.RENEW))
    world = play(model, world, proposes(Depose), proposes(OpenElection), *of("n1", VOTES[:3]), *of("n2", VOTES[:3]))
    play(model, world, APPOINT_N1, *of("n1", OPENS))
