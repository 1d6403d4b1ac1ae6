"""The last quarter of an hour."""

from appliance.ha.model.reports import Vitals
from appliance.node.agent.snapshots import Sampler
from appliance.status.snapshot import SAMPLES_KEPT, Sample
from tests.unit.api.building import LSN, published, raft, report


def at(second, term=7, **changes):
    """A primary that writes 1000 bytes and 3 commits a second, and standbys that stand still."""
    own = report("pg1", primary=True, lsn=LSN + 1000 * second, vitals=Vitals(0, 0, 3 * second, 4), **changes)
    return published(taken_s=second, report=own, raft=raft(term=term))


def test_rates_gaps_and_a_new_timeline():
    recorder = Sampler()
    *_, recent = map(recorder.see, (at(0), at(2), at(5), at(16), at(20, timeline=3)))
    assert recent.samples == (
        Sample(0, None, None, 4, "pg1"),
        Sample(5000, 1000, 3, 4, "pg1"),
        Sample(),
        Sample(16000, 1000, 3, 4, "pg1"),
        Sample(20000, None, None, 4, "pg1"),
    )
    assert len(recorder.see(at(10**9)).samples) == SAMPLES_KEPT


def test_the_first_raft_leader_that_it_knows_may_have_been_elected_long_ago():
    seen = map(Sampler().see, (at(1), at(2), at(3, term=8)))
    assert [(recent.term_since_s, recent.saw_election) for recent in seen] == [(1, False), (1, False), (3, True)]
