"""R7c: by default, commits wait while no standby streams, except until the first one after a recovery."""

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import ChangeSync
from appliance.cluster.config import read_policy
from appliance.cluster.records import Config
from appliance.cluster.state import FORMAT
from appliance.cluster.synchronous import is_strict
from appliance.cluster.values import BLOCKED, Grounds, NodeRole, SyncSet
from appliance.frozen import replace
from appliance.ha.election.sync_selection import wanted_next, wanted_now
from tests.unit.cluster.building import member, sync, synchronous, with_members
from tests.unit.ha.building import heard, report, situation

DEFAULTS = read_policy({})
BOTH = SyncSet(1, frozenset({"pg2", "pg3"}))
THREE = synchronous(sync(1, "pg2", "pg3"), format=FORMAT)


def without_standbys(present, policy=DEFAULTS, **primary):
    return wanted_now(present, policy, heard(report("pg1", **primary)), situation().leader)


def test_the_set_keeps_its_members_when_none_streams():
    assert without_standbys(THREE) == BOTH
    assert without_standbys(THREE, read_policy({"synchronous_mode_strict": False})) == SyncSet()
    assert without_standbys(replace(THREE, format=6)) == SyncSet(), "a member of 0.6.0 would refuse a blocked set"


@pytest.mark.parametrize(
    ("third", "removed", "strict"),
    [
        (member("pg3"), (), True),
        (member("pg3", NodeRole.WITNESS), (), False),
        (member("pg3", tags={"nosync": True}), (), False),
        (member("pg3", NodeRole.WITNESS), ("pg4",), True),
    ],
)
def test_it_takes_a_second_standby_or_one_that_was_removed(third, removed, strict):
    assert is_strict(replace(with_members(THREE, third), removed=frozenset(removed)), DEFAULTS) == strict


def test_a_single_member_never_waits():
    alone = replace(THREE, members={"pg1": THREE.members["pg1"]}, removed=frozenset({"pg2", "pg3"}))
    assert not is_strict(alone, DEFAULTS)


def test_commits_block_if_every_standby_must_be_rebuilt():
    rebuilding = with_members(THREE, member("pg2", rebuilding=True), member("pg3", rebuilding=True))
    assert without_standbys(rebuilding) == BLOCKED
    assert not apply(rebuilding, ChangeSync(4, 2, BLOCKED)).refused
    never = replace(rebuilding, config=Config(1, {"synchronous_mode_strict": False}))
    assert apply(never, ChangeSync(4, 2, BLOCKED)).refused.startswith("sync.strict")


def test_a_primary_that_started_alone_continues_alone():
    assert without_standbys(synchronous(sync(0), format=FORMAT)) == SyncSet()


def test_only_a_recovery_elects_a_primary_that_waits_for_no_standby():
    assert wanted_next(THREE, DEFAULTS, "pg2", ["pg2"]) == SyncSet(1, frozenset({"pg3"}))
    assert wanted_next(THREE, DEFAULTS, "pg2", ["pg2"], recovers=True) == SyncSet()
    asked = read_policy({"synchronous_mode_strict": True})
    assert wanted_next(THREE, asked, "pg2", ["pg2"], recovers=True) == SyncSet(1, frozenset({"pg3"}))


def test_after_an_accepted_loss_the_first_set_counts_only_once_it_is_finalized():
    def elected(*earlier):
        return replace(THREE, appointment=replace(THREE.appointment, before=(Grounds("pg2", "inc-pg2", earlier),)))

    assert without_standbys(elected()) == SyncSet()
    assert without_standbys(elected(sync(1, "pg1", "pg3"))) == BOTH
