"""What `explain` says of times without a failover is remembered where it was seen, until the log has it."""

import pytest

from appliance.cluster.values import LeaseStatus
from appliance.node.leader.missed_failovers import MissedFailovers
from raft import View
from tests.unit.cluster.building import state
from tests.unit.ha.building import POLICY, heard, report, situation

SILENT = heard(report("pg1"), age_s=9.0)


@pytest.fixture
def standstills():
    return MissedFailovers(lambda *_: None)


def look(standstills, contact_s, *, term=3, leads=False):
    view = View(state(), 7, term, "pg1" if leads else "pg2", leads, 0.0 if leads else None, contact_s)
    standstills.track(view, POLICY)


def test_the_first_raft_leader_after_a_time_without_a_majority_tells_of_it(standstills):
    look(standstills, 100.0)
    look(standstills, 100.0, term=4, leads=True)  # elected; nobody has answered it yet
    assert standstills.last is None
    look(standstills, 160.0, term=4, leads=True)

    assert (standstills.last.code, standstills.last.seconds) == ("quorum.none", 60.0)
    assert "the cluster had no quorum for 60 s" in standstills.last.text
    look(standstills, 161.0, term=4)
    assert standstills.last is None, "who leads no more leaves it to the next"


@pytest.mark.parametrize(
    ("term", "leads", "contact_s"),
    [(3, True, 160.0), (4, False, 160.0), (5, True, 160.0), (4, True, 102.0)],
    ids=["it looked away", "another leads", "others had elected one", "an ordinary election"],
)
def test_who_was_alone_or_looked_away_tells_of_none(standstills, term, leads, contact_s):
    look(standstills, 100.0)
    look(standstills, contact_s, term=term, leads=leads)
    assert standstills.last is None


def test_a_silence_that_ended_in_an_election_is_in_the_history(standstills):
    over = state(lease=LeaseStatus.EXPIRED)
    for present, confirmed_s in ((state(), 3.0), (over, 6.0), (state(), 0.1)):
        standstills.watch(situation(present, SILENT, confirmed_s=confirmed_s), acts=False)
    assert standstills.last is None


def test_the_reason_is_that_of_its_begin_and_the_length_that_of_its_end(standstills):
    for confirmed_s in (2.1, 3.3, 0.1):
        standstills.watch(situation(state(), SILENT, confirmed_s=confirmed_s), acts=False)
    assert (standstills.last.code, standstills.last.seconds) == ("lease.held", 3.3)
