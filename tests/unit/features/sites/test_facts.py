"""A site decides with what the other one knows: its WAL, its forks and its primary (R25)."""

from dataclasses import replace

import pytest

from appliance.cli.handlers.failover import prospect_lines
from appliance.cluster.commands import AppointWithFacts, NotePosition
from appliance.cluster.config import read_policy
from appliance.cluster.json_values import to_json
from appliance.cluster.links.card import card_of
from appliance.cluster.links.values import LinkKind
from appliance.cluster.records import Order, Right
from appliance.cluster.sites.commands import TakeTerm
from appliance.cluster.sites.values import Cause, Term
from appliance.cluster.standby.commands import AdoptHistory
from appliance.cluster.values import Position, Timeline
from appliance.cluster.zones.commands import BeginZoneFailover, DropLost
from appliance.features.link.rules.admission import RemoveRequest
from appliance.features.sites.rules.admission import ForceRequest
from appliance.features.sites.status import site_findings
from appliance.ha.admission.config import config_checks
from appliance.ha.admission.spec import RequestContext
from appliance.ha.agent.startup import automatic_loss, rebuild
from appliance.ha.election.candidates import prospect
from appliance.ha.leader.operations import spec_of
from appliance.ha.leader.plan import plan
from appliance.ha.leader.sites.progress import progress_of
from appliance.ha.leader.sites.takeover import takes_over
from appliance.ha.model.actions import Clone, Rewind
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import Progress, SiteReport
from appliance.ha.model.linked.source import SourceReport, SourceSeen
from appliance.ha.model.observation import LostSeen, Notes
from appliance.node.agent.site_evidence import Memory
from appliance.status.current import CurrentStatus
from tests.unit.api import sites as snapshots
from tests.unit.cluster import sites, standbys
from tests.unit.cluster.building import LSN, appoint, contested, member, sync, vacant, vote, with_members
from tests.unit.cluster.zones import ACCEPTED, BEGIN, BEHIND, ELECT, after, east_lost, stretched
from tests.unit.features.sites.building import STANDBYS, linked, lost, now
from tests.unit.features.zones.test_failover import lost_for
from tests.unit.ha.building import POLICY, heard, report, standby, stopped

AHEAD, FORK = Position(2, LSN + 400), LSN + 800
CITUS = {"citus": {"group": 0, "database": "shop"}}


def with_link(present):
    return replace(present, links=sites.linked().links, site=sites.linked().site, authorities=sites.EAST)


def checks(request, present, reports=STANDBYS, **known):
    context = RequestContext("x", Order("anna", "", ""), Right.ADMIN, True, present, reports, None, 0, 1, lambda _: "")
    return spec_of(request.kind).checks(request, replace(context, linked=linked(present, **known)))


def shown(present, **known):
    return prospect(
        present, lost_for().reports, read_policy(present.config.document), "pg3", 1, linked(present, **known)
    )


def test_wal_that_any_member_has_received_crosses_the_link():
    reports = heard(report("pg2", lsn=AHEAD.lsn, replayed_lsn=LSN), report("pg3", lsn=FORK, wants_rebuild=True))
    for present in (sites.following(), with_link(east_lost())):
        assert progress_of(present, reports).furthest == AHEAD


@pytest.mark.parametrize(("term", "known"), [(sites.FIRST, sites.END), (sites.following().site.term, AHEAD)])
def test_only_a_standby_sites_position_may_fall(term, known):
    memory, watch = Memory(), Watch(card_of(sites.linked(), 1, sites.SITE))
    for position in (AHEAD, sites.END):
        memory.heard(LinkKind.SITE, watch, 10.0, Answer(sites.card(1, term), progress=Progress(received=position)))
    assert (memory.seen(term.number, 13.0, 0).known, memory.seen(term.number, 13.0, 0).known_age_s) == (known, 3.0)


def test_an_accepted_loss_counts_and_names_the_other_site():
    found = shown(with_link(east_lost()), known=AHEAD, known_age_s=2.0)
    assert (found.lost_bytes, found.accepts.known) == (504, AHEAD)
    *_, line = prospect_lines(to_json(found))
    assert "2 s ago, site west has 504 bytes more WAL than pg3" in line
    assert "appliance site promote" in line


@pytest.mark.parametrize("known", [Position(2, BEHIND), Position(1, FORK), Position(19, FORK)])
def test_no_warning_for_wal_that_the_target_has_or_that_is_of_another_history(known):
    found = shown(with_link(east_lost()), known=known, known_age_s=1.0)
    assert (found.lost_bytes, found.warnings) == (104, ())


@pytest.mark.parametrize("known", [{}, {"known": Position(2, BEHIND), "known_age_s": 60.0}])
def test_an_unknown_or_old_position_is_no_proof(known):
    assert "may have more WAL" in shown(with_link(east_lost()), **known).warnings[0]


def test_a_zone_failover_waits_while_the_other_site_has_more():
    present = with_link(east_lost())
    waits, starts = (
        plan(replace(lost_for(present), linked=linked(present, known=Position(2, lsn)))) for lsn in (LSN, BEHIND)
    )
    assert (waits.commands, "site west has 104 bytes more WAL" in waits.because) == ((), True)
    assert isinstance(starts.commands[0], BeginZoneFailover)


@pytest.mark.parametrize(("more_bytes", "kinds"), [(400, [AppointWithFacts]), (2 << 20, [])])
def test_maximum_lag_on_failover_counts_the_other_sites_wal(more_bytes, kinds):
    present, known = with_link(vacant()), Position(2, LSN + more_bytes)
    votes = heard(*(report(name, streaming=False, vote=vote(name)) for name in ("pg2", "pg3")))
    (note,) = plan(now(present, votes, known=known)).commands
    assert note == NotePosition(4, known, "")
    assert [type(command) for command in plan(now(after(present, note), votes, known=known)).commands] == kinds


def test_a_citus_group_accepts_no_loss_by_itself():
    stored = east_lost(ACCEPTED | CITUS)
    document, waits = stored.config.document, plan(lost_for(stored))
    assert (waits.commands, "split distributed transactions" in waits.because) == ((), True)
    assert "may be split" in shown(stored).warnings[0]
    for settings in (ACCEPTED, CITUS):
        (failed,) = (c for c in config_checks(stretched(settings=settings), document, None, Right.ADMIN) if not c.ok)
        assert "--allow-data-loss" in failed.detail
    assert all(check.ok for check in config_checks(stored, document | {"ttl": "7s"}, None, Right.ADMIN))


def test_only_a_failover_by_the_synchronous_standbys_votes_is_lossless():
    elect = appoint("pg2", vote("pg2"), vote("pg3"), wanted=sync(1, "pg3").wanted)
    assert after(with_link(contested()), elect).site.lossless == (3,)
    assert after(replace(with_link(contested()), format=2), elect).site.lossless == ()
    assert after(with_link(contested()), replace(elect, votes=(vote("pg1"), *elect.votes))).site.lossless == ()
    assert after(with_link(vacant()), appoint("pg2", vote("pg2"), vote("pg3"))).site.lossless == ()
    assert after(with_link(east_lost()), BEGIN, ELECT).site.lossless == ()


def forked(ancestors=(*standbys.ANCESTORS, Position(3, FORK))):
    """West has written timeline 3, and then started timeline 4. The rebuild of pg2 has begun."""
    version = sites.following().config.version
    present = after(
        sites.following(), AdoptHistory(5, version, 3, standbys.ANCESTORS), AdoptHistory(5, version, 4, ancestors)
    )
    return with_members(present, member("pg2", rebuilding=True, incarnation=""))


def beyond(lsn=FORK + 8, **known):
    seen = standby(linked=linked(forked(), **known), source=SourceSeen(may_copy=True))
    return stopped(seen, timeline=3, shut_down=True, checkpoint_lsn=lsn, incarnation="")


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        (beyond(peer=Progress(lossless=(4,))), [Rewind]),
        (beyond(peer=Progress(lossless=(3,))), [Clone]),
        (beyond(FORK - 80, peer=Progress()), [Clone]),
        (beyond(silent_s=3.0, peer=Progress()), []),
        (beyond(answered=False), []),
        (beyond(silent_s=31.0), [Clone]),
    ],
)
def test_a_member_is_rewound_only_across_a_fork_that_is_known_to_be_lossless(seen, actions):
    assert [type(action) for action in rebuild(forked(), seen, POLICY).actions] == actions


def unopened(present):
    *earlier, last = present.timelines
    held = replace(present.appointment, opened=False, start=Position(last.parent, last.switch_lsn))
    return with_link(
        replace(present, appointment=held, last_known=held.start, timelines=(*earlier, replace(last, switch_lsn=None)))
    )


def test_a_timeline_that_no_synchronous_standby_has_reached_is_unconfirmed():
    present = unopened(contested())
    old, *votes = (vote(name, present.appointment.start.lsn, 1) for name in ("pg1", "pg2", "pg3"))
    elect = appoint("pg2", *votes, wanted=sync(1, "pg3").wanted)
    assert after(present, elect).site.unconfirmed == (Timeline(2, 4, "pg1", 1, old.position.lsn),)
    assert after(present, replace(elect, votes=(old, *votes))).site.unconfirmed == ()
    assert after(present, replace(elect, votes=(vote("pg2"), votes[1]))).site.unconfirmed == ()
    assert after(unopened(vacant()), appoint("pg2", *votes)).site.unconfirmed == ()


ABANDONED = Timeline(3, 7, "pg4", 2, LSN)


@pytest.mark.parametrize("logged", [True, False])
@pytest.mark.parametrize(
    ("listed", "fork_lsn", "kept"), [((ABANDONED,), LSN, False), ((), LSN, True), ((ABANDONED,), LSN - 80, True)]
)
def test_an_unconfirmed_timeline_is_given_up_unless_earlier_wal_is_lost_too(listed, fork_lsn, kept, logged):
    present = forked((standbys.ANCESTORS[0], Position(2, fork_lsn)))
    present = replace(present, timelines=tuple(each for each in present.timelines if logged or each.number != 3))
    assert (automatic_loss(present, beyond(peer=Progress(unconfirmed=listed))) is not None) is kept


def test_the_directory_is_kept_until_it_is_dropped():
    loss = automatic_loss(forked(), beyond())
    assert loss.fork == Position(3, FORK)
    claimed = replace(beyond(peer=Progress(lossless=(4,))), lost=LostSeen(loss.operation, "/data", loss.fork, None))
    assert automatic_loss(forked(), claimed) == loss
    dropped = after(forked(), DropLost((loss.operation,)))
    assert automatic_loss(dropped, claimed) is None
    assert automatic_loss(dropped, replace(beyond(), me=member("pg3"))) is not None


def test_a_restore_to_an_earlier_timeline_is_a_loss():
    restored = forked((standbys.ANCESTORS[0], Position(2, LSN - 80)))
    assert automatic_loss(restored, beyond(peer=Progress())).fork == Position(2, LSN - 80)


def test_a_member_that_missed_its_sites_promotion_keeps_what_only_it_had_received():
    *earlier, own = forked().timelines
    promoted = replace(with_link(forked()), standby=None, timelines=(*earlier, replace(own, node="pg1")))
    assert automatic_loss(promoted, beyond(peer=Progress(lossless=(4,)))).fork == Position(3, FORK)


def test_a_member_that_is_only_behind_keeps_nothing():
    assert automatic_loss(forked(), replace(beyond(FORK - 80), notes=Notes(needs_clone=True))) is None


PROBED = {"site": SiteReport(2, 0, peer_primary="10.0.2.4:5432")}
FOLLOWED = {"source": SourceReport("10.0.2.4:5432", writable=True)}


@pytest.mark.parametrize("evidence", [PROBED, FOLLOWED, {"site": SiteReport(2, 0, link_up=True)}])
@pytest.mark.parametrize(
    ("statement", "present"),
    [
        (ForceRequest(promote=True, stopped="west"), sites.following()),
        (ForceRequest(promote=False, stopped="west"), sites.linked()),
        (RemoveRequest("west", "west"), sites.automatic()),
    ],
)
def test_a_statement_is_refused_while_a_member_sees_that_it_is_false(statement, present, evidence):
    for age_s, codes in ((0.2, ["site.stopped"]), (60.0, [])):
        reports = STANDBYS | heard(report("pg3", **evidence), age_s=age_s)
        assert [check.code for check in checks(statement, present, reports, **lost()) if not check.ok] == codes


def test_a_promotion_names_the_members_that_it_cannot_count():
    found = checks(ForceRequest(promote=True), sites.following(), heard(report("pg2")))
    assert "pg1, pg3: cannot vote now, and may have more WAL" in [check.detail for check in found]


@pytest.mark.parametrize("evidence", [PROBED, FOLLOWED])
def test_no_takeover_while_a_member_reaches_the_primary(evidence):
    present, reports = sites.automatic(sites.following()), STANDBYS | heard(report("pg3", **evidence))
    assert not takes_over(present, reports, linked(present, **lost()))
    granted = after(present, TakeTerm(Term(3, "east", Cause.FAILOVER)))
    assert plan(now(granted, reports, **lost())).commands == ()


@pytest.mark.parametrize(("evidence", "codes"), [(PROBED, ["site.two_primaries"]), (FOLLOWED, [])])
def test_a_primary_in_each_site_is_reported(evidence, codes):
    snapshot = snapshots.linked(up=False)
    snapshot = replace(snapshot, reports={**snapshot.reports, **heard(report("pg3", **evidence))})
    assert [finding.code for finding in site_findings(CurrentStatus(snapshot, 0.0))] == codes
