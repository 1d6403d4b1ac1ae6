"""Links and terms in the cluster state (R25, R26)."""

from dataclasses import replace
from random import Random
from typing import get_args

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import Depose, OpenElection, Release, SetConfig, SetGuarded, SetPause
from appliance.cluster.links.commands import BeginLink, EndLink, LinkCommand, NoteCard, UseInvitation
from appliance.cluster.links.values import Addresses, LinkKind
from appliance.cluster.sites.card import site_card
from appliance.cluster.sites.commands import BeginHandover, EndWait, ForceTerm, HandOverSite, SiteCommand, TakeTerm
from appliance.cluster.sites.roles import bound, follows
from appliance.cluster.sites.values import Cause, Term
from appliance.cluster.standby.commands import AdoptHistory, NameStandbyLeader
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.values import LeaseStatus, Position
from appliance.ha.model.predicates import free_timeline
from tests.unit.cluster import sites, standbys
from tests.unit.cluster.building import LSN, REST, Tape, contested
from tests.unit.cluster.sites import END, SITE, TERMS, automatic, card, following, invited, linked, stopped, yielding
from tests.unit.cluster.zones import after


def use(**changes):
    return UseInvitation(SITE, "digest", replace(card(), site=None, **changes), 50.0)


@pytest.mark.parametrize(
    ("present", "command", "code"),
    [
        (invited(), replace(use(), digest="guess"), "link.token"),
        (invited(), replace(use(), now_unix_s=101.0), "link.token"),
        (linked(), use(authorities=replace(sites.WEST, pem="another")), "link.token"),
        (invited(), use(system_identifier="42"), "link.system"),
        (invited(), use(standby=False), "link.roles"),
        (invited(), use(authorities=sites.EAST), "link.name"),
        (invited(), use(members={"a b": Addresses("h:1")}), "link.card"),
        (invited(), use(members={"pg4": Addresses("h:1", "h port=1")}), "link.card"),
        (invited(), use(members={"pg4": Addresses("h:1", "h:0")}), "link.card"),
        (invited(), use(authorities=replace(sites.WEST, pem="é")), "link.card"),
        (linked(), sites.INVITATION, "link.exists"),
        (linked(), NoteCard(SITE, card(2, failed=None, round=9)), "link.old"),
        (automatic(), EndLink(SITE), "site.bound"),
        (sites.waiting(), EndLink(SITE), "site.busy"),
        (linked(), standbys.configure(linked(), standbys.SECTION), "config.invalid"),
        (linked(), BeginHandover("op1", 2), "site.moved"),
        (following(), BeginHandover("op2", 2), "site.busy"),
        (replace(linked(), pause=REST), BeginHandover("op1", 1), "cluster.paused"),
        (sites.handing_over(), HandOverSite("op1", END), "site.running"),
        (stopped(), HandOverSite("op1", Position(2, LSN - 8)), "site.running"),
        (stopped(), NameStandbyLeader(4, "pg1"), "standby.stage"),
        (linked(), TakeTerm(Term(1, "west", Cause.FAILOVER)), "site.moved"),
        (linked(), TakeTerm(Term(2, "north", Cause.FAILOVER)), "site.unknown"),
        (linked(), ForceTerm(1, stopped=False), "site.owner"),
        (following(), EndWait(2), "site.moved"),
        (yielding(), NameStandbyLeader(4, "pg1"), "standby.stage"),
        (after(yielding(), Depose(4, "silent")), OpenElection(5, 4, "why"), "cluster.standby"),
        (sites.electing(), standbys.elect(sites.electing()), "candidate.behind"),
    ],
)
def test_a_command_out_of_turn_is_refused(present, command, code):
    assert apply(present, command).refused.startswith(f"{code}: ")


def test_a_card_from_before_a_quorum_recovery_changes_nothing():
    recovered = after(linked(), NoteCard(SITE, replace(card(1), recovery=7)))
    assert apply(recovered, NoteCard(SITE, card(999))).refused.startswith("link.old")


def test_a_switchover_passes_on_its_end_and_its_highest_timeline():
    assert following().site.term == Term(2, "west", Cause.SWITCHOVER, END, 2)
    assert following().standby.source.addresses == ("10.0.2.4:5432",)
    assert free_timeline(sites.electing(), {}) == 5
    assert free_timeline(after(following(), ForceTerm(2, stopped=True)), {}) == 19


def test_a_change_of_the_configuration_does_not_promote_a_linked_site():
    changed = after(following(), SetConfig(following().config.version, {"ttl": "7s"}))
    assert changed.standby.stage is StandbyStage.FOLLOWING


def test_a_site_reports_that_it_has_stopped_only_after_its_lease():
    assert not site_card(yielding()).stopped
    assert site_card(after(yielding(), Depose(4, "silent"), NameStandbyLeader(4, "pg2"))).fenced


def test_a_primary_without_a_deadline_is_not_reported_as_fenced():
    unguarded = after(linked(), SetPause(REST), SetGuarded(4, False, 1), TakeTerm(Term(2, "west", Cause.PROMOTION)))
    doubtful = site_card(after(unguarded, NameStandbyLeader(4, "pg2")))
    assert (doubtful.stopped, doubtful.fenced) == (True, False)
    assert site_card(after(unguarded, Release(4, "pg1", "fenced"), NameStandbyLeader(4, "pg1"))).fenced


def test_a_higher_term_closes_an_open_election():
    electing = replace(contested(), links=linked().links, site=linked().site, authorities=sites.EAST)
    assert after(electing, TakeTerm(Term(2, "west", Cause.FAILOVER))).election is None


def test_the_wal_beyond_the_new_sites_fork_is_kept():
    standby = after(yielding(), Release(4, "pg1", "fenced"), NameStandbyLeader(4, "pg1"))
    version = standby.config.version
    same = after(standby, AdoptHistory(5, version, 2, standbys.ANCESTORS[:1]))
    assert same.zones.unreviewed is None
    loss = after(same, AdoptHistory(5, version, 19, standbys.ANCESTORS)).zones.unreviewed
    assert (loss.fork, loss.timeline) == (END, 19)
    assert after(following(), AdoptHistory(5, version, 3, standbys.ANCESTORS)).zones.unreviewed is None


def test_a_copy_on_the_same_timeline_keeps_the_old_directories_under_a_name_of_its_own():
    standby = after(yielding(), Release(4, "pg1", "fenced"), NameStandbyLeader(4, "pg1"))
    again = after(standby, NameStandbyLeader(5, "pg2"))
    adopt = AdoptHistory(5, standby.config.version, 1, (), frozenset({"pg1"}))
    losses = [after(each, replace(adopt, epoch=each.epoch)).zones.unreviewed for each in (standby, again)]
    assert [loss.timeline for loss in losses] == [3, 3]
    assert losses[0].operation != losses[1].operation


def test_a_link_is_replaced_although_the_other_site_has_taken_over():
    replacing = BeginLink("2" * 16, LinkKind.SITE, card(9, Term(2, "west", Cause.STATEMENT)), sites.EAST)
    assert list(after(linked(), replacing).links) == [replacing.id]


def test_a_pause_keeps_the_deadline_until_the_other_site_has_consented():
    paused = after(automatic(), SetPause(REST))
    assert (site_card(paused).wanted, paused.site.agreed, bound(paused)) == (None, None, TERMS)
    assert apply(paused, SetGuarded(4, False, 1)).refused.startswith("site.bound")
    assert after(paused, NoteCard(SITE, card(6, wanted=TERMS, round=2)), SetGuarded(4, False, 1)).appointment.unguarded


def test_each_change_of_the_agreement_starts_a_round():
    assert automatic().site.round == 1
    assert after(automatic(), SetPause(REST), SetPause(None)).site.round == 3


def test_a_statement_releases_the_site_until_the_other_one_follows():
    resumed = after(automatic(), ForceTerm(1, stopped=True))
    assert (resumed.site.term.number, bound(resumed), site_card(resumed).bound_round) == (3, None, 0)
    assert bound(after(resumed, NoteCard(SITE, card(6, agreed=TERMS)))) is None
    assert bound(after(resumed, NoteCard(SITE, card(6, Term(3, "east", Cause.FAILOVER), agreed=TERMS)))) == TERMS
    assert bound(after(resumed, TakeTerm(Term(4, "west", Cause.STATEMENT)))) == TERMS


def test_a_standby_site_without_its_link_is_an_ordinary_standby_cluster():
    unlinked = after(following(), EndLink(SITE))
    assert unlinked.config.document["standby_cluster"] == {"host": "10.0.2.4", "port": [5432]}
    assert (unlinked.site, unlinked.standby) == (None, following().standby)


def test_random_walks_apply_every_command_and_elect_only_in_the_owning_site():
    kinds = set()
    for seed, start in enumerate(sites.phases() * 30):
        present, tape = replace(start, format=2 + seed % 2), Tape(Random(seed).randbytes(400))
        while tape.left > 0:
            command = sites.next_step(present, tape)
            applied = apply(present, command)
            kinds |= {type(command)} if applied.refused is None else set()
            before, present = present, applied.state
            if before.site is not None and present.site is not None:
                assert present.site.term.number >= before.site.term.number, (seed, command)
                gained = present.lease is LeaseStatus.HELD and present.appointment.epoch != before.appointment.epoch
                assert not (gained and (follows(present) or present.site.waits)), (seed, command)
            assert not follows(present) or present.standby is not None, (seed, command)
    assert kinds >= set(get_args(LinkCommand | SiteCommand))
