"""R24: a promotion goes on only at the end of the source's WAL, or with an accepted loss."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.records import Order, Right
from appliance.features.standby.rules.admission import FORCE, ForcePromotion
from appliance.ha.admission.config import check_configure
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import first_failed
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.requests import Configure
from appliance.node.source.drain import Drain
from appliance.node.source.hosts import Server
from appliance.node.source.survey import Survey
from tests.unit.cluster.building import LSN
from tests.unit.cluster.standbys import draining, following
from tests.unit.ha.building import heard, instance, report

WAITING = instance(streaming=False)
STOPPED, REFUSED = Survey(problem="Connection refused"), Survey(refusal="password authentication failed")
AHEAD = Survey(Server("far1:5432", 2, (), LSN + 100, writable=True))
MORE = Survey(delivers=True, replayed_lsn=LSN, unreplayed="000000020000000000000005")


def step(drain, survey, now_s, seen=WAITING, *, promotes=True, linked=False):
    drain.observe(survey, seen, now_s, draining=promotes)
    return drain.amend(SourceReport(), seen, now_s, linked=linked)


@pytest.mark.parametrize("survey", [STOPPED, Survey(delivers=True), Survey(replace(AHEAD.server, lsn=LSN))])
def test_a_complete_copy_is_promoted_at_once(survey):
    drain = Drain()
    step(drain, Survey(refusal="the database system is shutting down"), 0, promotes=False)
    assert step(drain, survey, 1).drained


@pytest.mark.parametrize(
    ("survey", "reason"),
    [
        (REFUSED, "password"),
        (AHEAD, "100 bytes"),
        (MORE, "may be damaged"),
        (Survey(delivers=False, archive_problem="unavailable"), "unavailable"),
        (None, "not reached"),
    ],
)
def test_time_alone_never_ends_the_wait(survey, reason):
    drain = Drain()
    first, last = step(drain, survey, 0), step(drain, survey, 3600)
    assert (first.drained, first.stalled, last.drained, last.stalled) == (False, False, False, True)
    assert reason in last.missing


@pytest.mark.parametrize("survey", [REFUSED, AHEAD])
def test_missing_wal_is_remembered_when_the_source_stops_and_the_leader_changes(survey):
    drain = Drain(step(Drain(), survey, 0, promotes=False))
    assert not step(drain, STOPPED, 1).drained
    assert step(drain, STOPPED, 10).stalled
    assert step(drain, AHEAD, 11, instance(lsn=LSN + 100)).drained


def test_a_source_that_keeps_writing_does_not_delay_the_promotion():
    drain = Drain()
    assert not step(drain, AHEAD, 0, instance()).drained
    assert step(drain, Survey(replace(AHEAD.server, lsn=LSN + 900)), 1, instance(lsn=LSN + 100)).drained


@pytest.mark.parametrize("changes", [{"replay_waits": False}, {"replayed_lsn": LSN + 8}], ids=["delayed", "advanced"])
def test_unreplayed_wal_alone_is_no_damage(changes):
    drain, seen = Drain(), replace(WAITING, **changes)
    assert [step(drain, MORE, now_s, seen, promotes=False).missing for now_s in (0, 3600)] == ["", ""]


def test_a_linked_site_has_accepted_its_loss():
    drain = Drain()
    assert [step(drain, AHEAD, now_s, linked=True).drained for now_s in (0, 6)] == [False, True]


def context(state, **source):
    reports = heard(report("pg1", in_recovery=True, source=SourceReport(**source)))
    return RequestContext("x1", Order("anna"), Right.ADMIN, False, state, reports, None, 0.0, 1.0, lambda _: "")


def test_a_known_loss_refuses_every_change_that_promotes():
    removal = Configure({"standby_cluster": None})
    assert first_failed(check_configure(removal, context(following()))) is None
    assert first_failed(check_configure(Configure({"ttl": "7s"}), context(following(), missing="a gap"))) is None
    assert "--allow-data-loss" in first_failed(check_configure(removal, context(following(), missing="a gap"))).detail


def test_an_accepted_loss_still_fetches_what_can_be_read():
    def forced(known):
        failed = first_failed(FORCE.checks(ForcePromotion(), known))
        return (
            failed.code if failed else apply(known.state, FORCE.to_command(ForcePromotion(), known)).state.standby.stage
        )

    assert forced(context(following(), missing="a gap")) == "draining"
    assert forced(context(draining(), missing="a gap")) == "standby.stage"
    assert forced(context(draining(), missing="a gap", stalled=True)) == "electing"
