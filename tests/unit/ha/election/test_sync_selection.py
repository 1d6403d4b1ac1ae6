"""For whom commits wait: by mode, tags, what the primary sees, and how long a standby has been away."""

from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.values import ASYNCHRONOUS, BLOCKED, NodeRole, SyncSet, SyncVersion
from appliance.ha.election.sync_selection import standing, wanted_next, wanted_now
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.ha.model.reports import LeaderSeen
from tests.unit.cluster.building import LSN, member, sync, synchronous, with_members
from tests.unit.ha.building import heard, report, senders, streaming

QUORUM, ON = Policy(synchronous_mode_strict=False), Policy(synchronous_mode="on", synchronous_mode_strict=False)
BOTH = SyncSet(1, frozenset({"pg2", "pg3"}))


def one(name):
    return SyncSet(1, frozenset({name}))


def disk(free_mib):
    """Of 1000 MiB, where writes are refused below 64."""
    return StorageSeen(PlaceSeen(free_bytes=free_mib << 20, total_bytes=1000 << 20))


def first(*names):
    return SyncSet(len(names), frozenset(names), names)


def wanted(present=None, reports=None, policy=QUORUM, *, config_s=9.0, **away_s):
    leader = LeaderSeen(9.0, None, config_s=config_s, away_s=away_s)
    return wanted_now(present or synchronous(), policy, reports or streaming("pg2", "pg3"), leader)


def tagged(**tags):
    return with_members(synchronous(), *(member(name, tags=tags[name]) for name in tags))


def test_any_of_all_that_stream():
    assert wanted() == BOTH
    assert wanted(policy=Policy(synchronous_node_count=2)) == replace(BOTH, k=2)
    assert wanted(policy=Policy(synchronous_node_count=5)) == replace(BOTH, k=2)
    assert wanted(policy=Policy(synchronous_mode="off", fencing="lease")) == ASYNCHRONOUS


def test_one_that_is_to_follow_another_standby_is_left_out_if_enough_others_are_there():
    present = tagged(pg3={"replicatefrom": "pg2"})
    assert wanted(present) == one("pg2")
    assert wanted(present, policy=Policy(synchronous_node_count=2)) == replace(BOTH, k=2)


def test_one_that_comes_has_caught_up():
    nobody = synchronous(sync(0))
    assert wanted(nobody, streaming("pg2")) == one("pg2")
    catching_up = heard(report("pg1", senders=senders("pg2", streaming=False)), report("pg2"), report("pg3"))
    assert wanted(nobody, catching_up) == SyncSet()
    assert wanted(synchronous(sync(1, "pg2")), catching_up) == one("pg2"), "who is listed stays"


def test_one_that_comes_says_itself_that_it_streams():
    """Seen: the primary's report was of before its crash; it was listed again, and commits waited for its start."""
    outdated = streaming("pg2") | heard(report("pg2", streaming=False))
    assert wanted(synchronous(sync(0)), outdated) == SyncSet()
    assert wanted(synchronous(sync(1, "pg2")), outdated) == one("pg2"), "who is listed stays"


def test_one_that_is_listed_has_a_moment_to_connect_again():
    assert wanted(reports=streaming("pg2")) == BOTH
    assert wanted(reports=streaming("pg2"), pg3=2.0) == BOTH
    assert wanted(reports=streaming("pg2"), pg3=2.01) == one("pg2")


def test_a_failure_timeout_that_has_become_shorter_counts_from_then_on():
    """Seen: the standbys' last reports were by the longer one, and commits waited for nobody."""
    short = replace(QUORUM, failure_timeout_s=0.5)
    reports = streaming("pg2", "pg3") | heard(report("pg2"), report("pg3"), age_s=0.8)
    assert wanted(reports=reports, policy=short, config_s=0.1) == BOTH
    assert wanted(reports=reports, policy=short, config_s=0.6) == SyncSet()


@pytest.mark.parametrize(
    "gone",
    [
        heard(report("pg1", senders=senders("pg2", "pg3")), report("pg2")),
        streaming("pg2", "pg3") | heard(report("pg3"), age_s=2.01),
        streaming("pg2", "pg3") | heard(report("pg3", running=False)),
        streaming("pg2", "pg3") | heard(report("pg3", starting=True)),
        streaming("pg2", "pg3") | heard(report("pg3", wants_rebuild=True)),
        streaming("pg2", "pg3") | heard(report("pg3", ending=True)),
        streaming("pg2", "pg3") | heard(report("pg3", silent_s=2.1)),
        streaming("pg2", "pg3") | heard(report("pg3", storage=StorageSeen(PlaceSeen(), door_stalled_s=2.1))),
        streaming("pg2", "pg3") | heard(report("pg3", storage=disk(free_mib=63))),
        streaming("pg2", "pg3") | heard(report("pg3", storage=StorageSeen(PlaceSeen(), PlaceSeen(stalled_s=2.1)))),
    ],
    ids=[
        *("never reported", "silent", "its PostgreSQL ended", "is started again", "is to be rebuilt", "is shut down"),
        *("gives no answer", "its postmaster hangs", "its disk is full", "its disk hangs"),
    ],
)
def test_one_whose_node_could_not_vote_or_that_runs_no_more_holds_nobody_up(gone):
    assert wanted(reports=gone) == one("pg2")


def test_one_with_a_full_disk_is_waited_for_where_there_is_no_other():
    both = heard(report("pg2", storage=disk(free_mib=1)), report("pg3", storage=disk(free_mib=63)))
    assert wanted(reports=streaming("pg2", "pg3") | both) == BOTH


def test_one_that_would_refuse_writes_comes_back_when_it_has_half_as_much_again():
    """Else it could be the one that confirmed the last commit, and would have to win."""
    some = streaming("pg2", "pg3") | heard(report("pg3", storage=disk(free_mib=95)))
    assert wanted(reports=some) == BOTH
    without = synchronous(sync(1, "pg2"))
    assert wanted(without, reports=some) == one("pg2")
    assert wanted(without, reports=some | heard(report("pg3", storage=disk(free_mib=96)))) == BOTH


def test_one_with_a_full_disk_confirms_while_the_other_is_away():
    away = streaming("pg2") | heard(report("pg2", storage=disk(free_mib=63)), report("pg3"))
    assert wanted(reports=away) == BOTH


def test_the_last_one_stays_when_the_primary_is_shut_down_as_well():
    """All hosts at once: whoever is back first has to be able to show what was acknowledged."""
    ends = heard(report("pg2", ending=True), report("pg3", ending=True))
    assert wanted(reports=streaming("pg2", "pg3") | ends) == SyncSet()
    primary = heard(report("pg1", senders=senders("pg2", "pg3"), ending=True))
    assert wanted(reports=streaming("pg2", "pg3") | ends | primary) is None


def test_one_that_is_connected_and_confirms_nothing_holds_nobody_up_and_does_not_come_in():
    """Its WAL receiver is stopped, say: the walsender stays, as long as the kernel takes what it sends."""
    assert wanted(pg3=2.01) == one("pg2")
    assert wanted(synchronous(sync(0)), pg3=2.01) == one("pg2")


def test_who_has_all_there_is_stands_before_nothing():
    primary = report("pg1", senders=(*senders("pg2"), *senders("pg3", flushed_lsn=LSN - 1), *senders("elsewhere")))
    assert standing({"pg2", "pg3", "pg4"}, primary) == {"pg3": LSN - 1, "pg4": 0}


@pytest.mark.parametrize(
    "of_primary",
    [{}, heard(report("pg1", senders=()), age_s=1.01), heard(report("pg1", in_recovery=True))],
    ids=["none", "old", "it is a standby"],
)
def test_a_primary_that_is_silent_says_nothing_of_its_standbys(of_primary):
    """When it dies they lose it in the same instant; a set that is emptied then leaves nobody to be appointed."""
    others = heard(report("pg2", streaming=False), report("pg3", running=False))
    assert wanted(reports=others | of_primary) is None


@pytest.mark.parametrize(
    ("tags", "left"),
    [
        ({"pg2": {"nosync": True}}, one("pg3")),
        ({"pg2": {"nosync": False}}, BOTH),
        ({"pg2": {"nofailover": True}}, one("pg3")),
        ({"pg2": {"nosync": True}, "pg3": {"nosync": True}}, SyncSet()),
    ],
)
def test_tags_keep_a_member_out(tags, left):
    assert wanted(tagged(**tags)) == left


def test_members_without_complete_data_are_never_waited_for():
    for odd in (
        member("pg3", leaving=True),
        member("pg3", rebuilding=True),
        member("pg3", incarnation=""),
        member("pg3", NodeRole.WITNESS),
    ):
        assert wanted(with_members(synchronous(), odd)) == one("pg2")


def test_lag_beyond_the_limit_is_not_waited_for():
    limited = Policy(maximum_lag_on_syncnode_bytes=1000)
    behind = streaming() | heard(
        report("pg1", senders=(*senders("pg2"), *senders("pg3", flushed_lsn=LSN - 1001))), report("pg2"), report("pg3")
    )
    assert wanted(reports=behind, policy=limited) == one("pg2")
    assert wanted(reports=behind) == BOTH


def test_lag_alone_leaves_no_primary_without_a_standby():
    """It is measured from the furthest of those that may be waited for."""
    limited = Policy(maximum_lag_on_syncnode_bytes=1000)
    far = senders("pg2", "pg3", flushed_lsn=LSN - 2000)
    apart = (*senders("pg2", flushed_lsn=LSN - 2000), *senders("pg3", flushed_lsn=LSN - 3001))
    for found, left in ((far, BOTH), (apart, one("pg2")), (apart[1:], BOTH)):
        behind = heard(report("pg1", senders=found), report("pg2"), report("pg3"))
        assert wanted(reports=behind, policy=limited) == left
    near = with_members(synchronous(), member("pg2", tags={"nosync": True}))
    behind = heard(report("pg1", senders=(*senders("pg2"), *far[1:])), report("pg2"), report("pg3"))
    assert wanted(near, behind, limited) == one("pg3")


# Mode on


def test_mode_on_waits_for_as_many_as_it_needs_by_priority():
    nobody = with_members(synchronous(sync(0)), member("pg3", tags={"sync_priority": 2}))
    assert wanted(nobody, policy=ON) == first("pg3")
    assert wanted(nobody, policy=replace(ON, synchronous_node_count=2)) == first("pg3", "pg2")
    junk = with_members(synchronous(sync(0)), member("pg3", tags={"sync_priority": "high"}))
    assert wanted(junk, policy=ON) == first("pg2")


def test_mode_on_of_equals_who_is_listed_stays():
    present = synchronous(SyncVersion(1, 4, first("pg3")))
    assert wanted(present, policy=ON) == first("pg3")
    assert wanted(present, streaming("pg2"), policy=ON, pg3=3.0) == first("pg2")


def test_mode_on_equals_do_not_change_places_with_their_positions():
    two = replace(ON, synchronous_node_count=2)
    present = synchronous(SyncVersion(1, 4, first("pg2", "pg3")))
    for ahead, behind in (("pg2", "pg3"), ("pg3", "pg2")):
        primary = report("pg1", senders=(*senders(ahead), *senders(behind, flushed_lsn=LSN - 1001)))
        assert wanted(present, heard(primary, report("pg2"), report("pg3")), policy=two) == first("pg2", "pg3")


def test_mode_on_one_of_another_zone_is_among_them_if_there_is_one():
    zones = {"pg1": {"zone": "a"}, "pg2": {"zone": "a", "sync_priority": 9}, "pg3": {"zone": "b"}}
    present = with_members(synchronous(sync(0)), *(member(name, tags=zones[name]) for name in zones))
    assert wanted(present, policy=ON) == first("pg3")
    same = with_members(present, member("pg3", tags={"zone": "a"}))
    assert wanted(same, policy=ON) == first("pg2")


def test_mode_on_a_new_primary_waits_for_another_zone_than_its_own_from_the_first_commit_on():
    zones = {"pg1": {"zone": "b"}, "pg2": {"zone": "a"}, "pg3": {"zone": "a", "sync_priority": 9}}
    present = with_members(synchronous(), *(member(name, tags=zones[name]) for name in zones))
    assert wanted_next(present, ON, "pg2", ["pg1", "pg2", "pg3"]) == first("pg1")
    assert wanted_next(present, ON, "pg1", ["pg1", "pg2", "pg3"]) == first("pg3")


# Strict mode


def test_strict_mode_always_waits_for_somebody():
    strict = Policy(synchronous_mode_strict=True)
    alone = heard(report("pg1", senders=()))
    rebuilding = alone | heard(report("pg2", wants_rebuild=True, running=False))

    assert wanted(synchronous(sync(1, "pg2")), alone, strict) == one("pg2")
    assert wanted(synchronous(sync(1, "pg2")), alone) == SyncSet()
    assert wanted(synchronous(sync(2, "pg2", "pg3")), rebuilding, strict) == one("pg3")
    assert wanted(synchronous(sync(1, "pg2")), rebuilding, strict) == BLOCKED
    assert wanted(synchronous(SyncVersion(1, 4, BLOCKED)), alone, strict) == BLOCKED
    assert wanted(synchronous(SyncVersion(1, 4, BLOCKED)), streaming("pg2"), strict) == one("pg2")


# After an appointment


def test_r7a_a_new_primary_waits_for_the_others_that_voted():
    present = synchronous()
    assert wanted_next(present, QUORUM, "pg2", ["pg2", "pg3"]) == one("pg3")
    assert wanted_next(present, QUORUM, "pg2", ["pg1", "pg2", "pg3"]) == SyncSet(1, frozenset({"pg1", "pg3"}))
    assert wanted_next(present, QUORUM, "pg2", ["pg2"]) == SyncSet()
    assert wanted_next(present, ON, "pg2", ["pg1", "pg2", "pg3"]) == first("pg1")
    strict = Policy(synchronous_mode_strict=True)
    assert wanted_next(present, strict, "pg2", ["pg2"]) == one("pg3")
    assert wanted_next(synchronous(sync(1, "pg2")), strict, "pg2", ["pg2"]) == BLOCKED
    assert wanted_next(present, Policy(synchronous_mode="off", fencing="lease"), "pg2", ["pg2"]) == ASYNCHRONOUS
    assert wanted_next(tagged(pg3={"nosync": True}), QUORUM, "pg2", ["pg2", "pg3"]) == SyncSet()


def test_a_standby_that_shuts_down_stays_during_its_restartpoints_if_it_is_needed():
    prepares = heard(report("pg2", ending=True, prepares_end=True))
    alone = streaming("pg2") | prepares
    assert wanted(synchronous(sync(1, "pg2")), alone) == one("pg2")
    assert wanted(synchronous(sync(0)), alone) == SyncSet()
    assert wanted(reports=streaming("pg2", "pg3") | prepares) == one("pg3")
