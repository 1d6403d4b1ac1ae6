"""The rules of linked sites: a node's permission, the Raft leader's steps, a takeover, and the arbiter (R25, R26)."""

import math
from dataclasses import replace

import pytest

from appliance.cluster.commands import Release, SetPause
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import NoteCard
from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.sites.commands import CancelHandover, EndWait, ForceTerm, HandOverSite, TakeTerm
from appliance.cluster.sites.values import Cause, SiteCard, Term
from appliance.cluster.standby.commands import ElectAfterDrain, NameStandbyLeader
from appliance.cluster.values import Position
from appliance.cluster.zones.values import ZoneLoss, Zones
from appliance.features.link.token import Ticket
from appliance.features.sites.arbiter import service
from appliance.features.sites.arbiter.config import ArbiterConfig
from appliance.features.sites.arbiter.store import Store, Stored
from appliance.features.sites.rules.arbitration import Record, arbitrate
from appliance.ha.agent.sites import Evidence, permitted_s
from appliance.ha.agent.startup import rebuild
from appliance.ha.leader.plan import plan
from appliance.ha.leader.sites.takeover import takes_over
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import Linked, LinkSeen, Progress
from appliance.ha.model.observation import LostSeen
from appliance.node.agent.site_evidence import Memory
from tests.unit.cluster import sites
from tests.unit.cluster.building import LSN, REST, vote
from tests.unit.cluster.sites import END, SITE, TERMS, automatic, card, following
from tests.unit.cluster.zones import after
from tests.unit.features.sites.building import STANDBYS, linked, lost, now
from tests.unit.ha.building import FORKED, POLICY, heard, report, standby, stopped

RESUMED = after(sites.linked(), ForceTerm(1, stopped=True))
STANDING_BY = automatic(following())
GRANT = Term(3, "east", Cause.FAILOVER)


@pytest.mark.parametrize(
    ("present", "known", "left_s"),
    [
        (sites.linked(), Evidence(), -math.inf),
        (sites.linked(), Evidence(peer_s=2), 10),
        (sites.linked(), Evidence(primary_s=2), 28),
        (sites.linked(), Evidence(primary_s=2, superseded=True), -math.inf),
        (sites.linked(), Evidence(statement_s=2, arbiter_lease_left_s=9, peer_silent_s=99), -math.inf),
        (RESUMED, Evidence(statement_s=2), 298),
        (sites.waiting(), Evidence(peer_s=0), -math.inf),
        (following(), Evidence(peer_s=0), -math.inf),
        (automatic(), Evidence(peer_s=0, primary_s=0), -math.inf),
        (automatic(), Evidence(peer_lease_left_s=9), 9),
        (automatic(), Evidence(arbiter_lease_left_s=9), -math.inf),
        (automatic(), Evidence(arbiter_lease_left_s=9, peer_silent_s=13), 9),
        (automatic(), Evidence(arbiter_lease_left_s=9, primary_s=1), 9),
    ],
)
def test_how_long_a_primary_may_accept_writes(present, known, left_s):
    assert permitted_s(present, POLICY, known) == left_s


def test_a_confirmation_counts_from_its_question_for_its_term_and_its_settings():
    memory, confirmation = Memory(), Answer(card(), confirmed=1)
    memory.heard(LinkKind.SITE, Watch(card_of(sites.linked(), 1, SITE)), 100.0, confirmation)
    assert memory.evidence(automatic(), 102.0) == Evidence(2.0, peer_lease_left_s=-2.0)
    memory.heard(LinkKind.SITE, Watch(card_of(automatic(), 1, SITE)), 100.0, confirmation)
    assert memory.evidence(automatic(), 102.0).peer_lease_left_s == 13.0
    assert memory.evidence(RESUMED, 102.0) == Evidence()


def test_a_statement_counts_only_in_a_process_that_has_seen_it_arrive():
    running, restarted = Memory(), Memory()
    running.observe(sites.linked(), standby(contact_s=1.0), {}, 100.0)
    restarted.observe(sites.linked(), standby(contact_s=None), {}, 100.0)  # it replays its log
    for memory in (running, restarted):
        memory.observe(RESUMED, standby(contact_s=0.1), {}, 150.0)
    assert [memory.evidence(RESUMED, 150.0).statement_s for memory in (running, restarted)] == [51.0, math.inf]


def test_a_primary_that_answers_no_sql_still_lets_its_standbys_be_elected():
    for changes, age_s in (
        ({"renew_epoch": 4}, 0.25),
        ({"renew_epoch": None}, math.inf),
        ({"running": False}, math.inf),
    ):
        memory = Memory()
        memory.observe(sites.linked(), standby(), heard(report("pg1", in_recovery=None, **changes), age_s=0.25), 100.0)
        assert memory.evidence(sites.linked(), 100.0).primary_s == age_s


def test_a_second_directory_with_lost_wal_waits_for_the_operator():
    forked = replace(FORKED, zones=Zones(loss=ZoneLoss("second", "", END, 4)))
    old = stopped(standby("pg3"), timeline=3)
    assert rebuild(forked, replace(old, lost=LostSeen("second", "/data", END, None)), POLICY).actions
    waits = rebuild(forked, replace(old, lost=LostSeen("first", "/data.lost", END, None)), POLICY)
    assert (waits.actions, "lost drop" in waits.because) == ((), True)


def kinds(situation):
    return [type(command) for command in plan(situation).commands]


def test_a_switchover_waits_for_the_confirmation_and_gives_up():
    assert kinds(now(sites.stopped(), peer=Progress(confirms=END))) == [HandOverSite]
    assert kinds(now(sites.stopped(), peer=Progress(END, confirms=Position(2, LSN - 8)), stage_s=9)) == []
    assert kinds(now(sites.stopped(), stage_s=11)) == [CancelHandover]
    assert kinds(now(after(sites.handing_over(), Release(4, "pg1", "crash")))) == [CancelHandover]


def test_the_new_site_elects_only_with_the_last_wal_and_fetches_it_again():
    beyond = STANDBYS | heard(report("pg1", primary=False, replayed_lsn=LSN + 8))
    assert kinds(now(sites.receiving())) == []
    assert kinds(now(sites.receiving(), beyond)) == [ElectAfterDrain]
    assert kinds(now(following(), beyond, higher=sites.receiving().site.term)) == [TakeTerm, ElectAfterDrain]
    short = now(sites.electing(), heard(report("pg2", vote=replace(vote("pg2"), election=6))))
    assert kinds(replace(short, leader=replace(short.leader, election_s=3.0))) == [NameStandbyLeader]


def test_only_a_grant_may_go_on_by_silence():
    granted, promoted = after(STANDING_BY, TakeTerm(GRANT)), after(STANDING_BY, ForceTerm(2, stopped=False))
    assert kinds(now(granted, **lost())) == [EndWait]
    assert kinds(now(granted, **lost(answered=False))) == [EndWait]
    assert kinds(now(granted, **lost(silence_s=29.0))) == []
    assert kinds(now(promoted, **lost())) == []
    assert kinds(now(after(promoted, NoteCard(SITE, card(6, promoted.site.term, fenced=True))))) == [EndWait]


@pytest.mark.parametrize("answered", [True, False])
def test_a_late_grant_waits_for_a_site_that_runs_on_a_statement(answered):
    granted = after(automatic(following(), bound=None, bound_round=0), TakeTerm(GRANT))
    assert granted.site.waits
    assert granted.site.agreed is not None
    assert kinds(now(granted, **lost(answered=answered))) == []


def test_a_card_that_would_be_refused_does_not_hold_up_a_failover():
    bad = Linked({SITE: LinkSeen(replace(card(9), members={}))})
    silent = now(sites.linked())
    assert (
        plan(replace(silent, linked=bad, leader=replace(silent.leader, confirmed_s=7.0))).rule
        == "depose_silent_primary"
    )


@pytest.mark.parametrize(
    ("present", "changes"),
    [
        (STANDING_BY, {"silence_s": 29.0}),
        (STANDING_BY, {"armed_s": 29.0}),
        (STANDING_BY, {"answered": False}),
        (STANDING_BY, {"known": None}),
        (STANDING_BY, {"known": Position(2, LSN + (17 << 20))}),
        (STANDING_BY, {"known": Position(9, LSN)}),
        (STANDING_BY, {"arbiter": None}),
        (automatic(following(), bound_round=0), {}),
        (automatic(following(), wanted=replace(TERMS, arbiter="ca-other")), {}),
        (after(STANDING_BY, SetPause(REST)), {}),
        (after(STANDING_BY, SetPause(REST), SetPause(None)), {}),
        (replace(STANDING_BY, zones=Zones(loss=ZoneLoss("x", "", END, 3))), {}),
        (automatic(), {}),
    ],
)
def test_each_condition_alone_prevents_a_takeover(present, changes):
    assert takes_over(STANDING_BY, STANDBYS, linked(STANDING_BY, **lost()))
    assert not takes_over(present, STANDBYS, linked(present, **lost(**changes)))


def cards(east=sites.FIRST, west=sites.FIRST):
    terms = {"east": east, "west": west}
    return {n: SiteCard(term, stopped=term.owner != n, agreed=TERMS, bound=TERMS) for n, term in terms.items()}


HELD = Record(sites.FIRST, "east")
TAKEN, GIVEN = Term(2, "west", Cause.FAILOVER), Term(2, "west", Cause.SWITCHOVER)


@pytest.mark.parametrize(
    ("record", "told", "site", "silence_s", "expected"),
    [
        (HELD, cards(), "east", 0, (HELD, True)),
        (HELD, cards(), "west", 29, (HELD, False)),
        (HELD, cards(), "west", 30, (Record(TAKEN, "west"), True)),
        (Record(TAKEN, "west"), cards(), "east", 1, (Record(TAKEN, "west"), False)),
        (Record(TAKEN, "west"), cards(), "east", 99, (Record(TAKEN, "west"), False)),
        (HELD, cards(west=TAKEN), "west", 29, (Record(TAKEN, "east"), False)),
        (HELD, cards(west=TAKEN) | {"east": SiteCard(TAKEN, fenced=True)}, "west", 0, (Record(TAKEN, "west"), True)),
        (HELD, cards(east=GIVEN), "west", 0, (Record(GIVEN, "west"), True)),
        (Record(), {"west": cards()["west"]}, "west", 99, (Record(), False)),
        (Record(), cards(east=GIVEN), "west", 29, (Record(GIVEN), False)),
        (Record(), cards(), "east", 30, (HELD, True)),
    ],
)
def test_the_arbiter_confirms_one_site_at_a_time(record, told, site, silence_s, expected):
    assert arbitrate(record, told, site, silence_s, takes_over=True) == expected


@pytest.mark.parametrize(("owner_asked_s", "owner"), [(1.0, "east"), (6.0, "west")])
def test_an_emptied_arbiter_prefers_an_owner_that_is_asking(tmp_path, monkeypatch, owner_asked_s, owner):
    clock, told = [100.0], cards()
    monkeypatch.setattr(service, "boottime_s", lambda: clock[0])
    described = {"east": card_of(sites.linked(), 1, SITE), "west": card()}
    tickets = [
        Ticket(link, LinkKind.ARBITER, "", described[n]) for n, link in (("east", SITE), ("west", sites.ARBITER))
    ]
    links = {t.card.cluster: Link(t.link, t.kind, t.card.cluster, t.card) for t in tickets}
    store = Store(tmp_path, "third")
    store.write(Stored(links={link.id: link for link in links.values()}))
    config = ArbiterConfig.model_construct(name="third", address="h:1", tokens=[t.encode() for t in tickets])
    arbiter = service.Arbiter(config, store, print)

    def ask(name, at_s):
        clock[0] = at_s
        watch = Watch(replace(described[name], site=told[name]), current=True, takes_over=name == "west")
        return arbiter.handle(links[name], watch).arbitration

    ask("west", 101.0)
    assert ask("east", 130.0 - owner_asked_s).holder == ""
    assert ask("west", 130.0).term.owner == owner
