"""A member whose disk keeps writes waiting is neither needed for a failover nor kept from voting."""

from dataclasses import replace

import pytest

from appliance.cluster.values import NodeRole
from appliance.ha.agent.decide import decide
from appliance.ha.election.eligibility import failover_checks, switchover_checks, voters
from appliance.ha.election.sync_selection import wanted_now
from appliance.ha.leader.plan import plan
from appliance.ha.leader.raft_membership import ChangeRole, next_change
from appliance.ha.model.actions import ApplySettings, Follow, MarkWal
from appliance.ha.model.checks import refusal
from appliance.ha.model.disk.slow_disk import has_slow_journal
from appliance.ha.model.observation import PlaceSeen, StorageSeen, SyncProgress
from appliance.ha.model.replicas import Replicas
from tests.unit.cluster.building import contested, member, state, synchronous, vacant, vote, with_members
from tests.unit.ha.building import ALL, JOINT, WAITING, heard, instance, primary, report, situation, streaming, voter

BUSY, FINE = PlaceSeen(queued_s=20.0), PlaceSeen()
BUSY_DATA = StorageSeen(BUSY, FINE, state=FINE)
SLOW = {
    "data": BUSY_DATA,
    "data with the state": StorageSeen(BUSY, FINE),
    "state": StorageSeen(FINE, state=BUSY),
    "journal": StorageSeen(FINE, journal=BUSY),
    "tablespace": StorageSeen(FINE, other=replace(BUSY, path="/srv/big")),
    "between two slow writes": StorageSeen(PlaceSeen(recent_s=5.0)),
    "too slow for Raft": StorageSeen(FINE, state=PlaceSeen(recent_s=0.8)),
}


@pytest.mark.parametrize("storage", SLOW.values(), ids=SLOW)
def test_a_slow_standby_is_synchronous_only_if_no_other_streams(storage):
    def wanted(*names):
        reports = streaming(*names) | heard(report("pg2", storage=storage))
        return wanted_now(synchronous(), WAITING, reports, situation().leader).members

    assert wanted("pg2", "pg3") == {"pg3"}
    assert "pg2" in wanted("pg2")


@pytest.mark.parametrize("storage", SLOW.values(), ids=SLOW)
def test_a_slow_standby_loses_to_an_equal_one_and_the_history_names_the_disk(storage):
    reports = heard(report("pg2", vote=vote("pg2"), storage=storage), report("pg3", vote=vote("pg3")))
    (command,) = plan(situation(contested(), reports, WAITING, election_s=2.0)).commands
    assert command.node == "pg3"
    assert "pg2 was passed over: a write to " in command.reason


def test_only_the_disk_of_the_state_directory_keeps_a_member_from_voting():
    unable = {name for name, storage in SLOW.items() if not voters(state(), heard(report("pg2", storage=storage)))}
    assert unable == {"data with the state", "state"}


def test_a_journal_is_judged_by_its_own_disk():
    assert has_slow_journal(SLOW["journal"])
    assert not has_slow_journal(StorageSeen(BUSY, journal=FINE))


def test_a_slow_voter_is_no_reason_to_suggest_data_loss():
    reports = heard(report("pg2"), report("pg3", storage=SLOW["state"]))
    failed = refusal(failover_checks(contested(), reports, WAITING, "pg2", allow_data_loss=False))
    assert failed.detail.endswith("the state directory has waited for 20.0 s; try again when that disk responds")


def test_a_switchover_to_a_saturated_disk_is_refused():
    reports = ALL | heard(report("pg2", storage=BUSY_DATA))
    assert refusal(switchover_checks(synchronous(), reports, WAITING, "pg2")).code == "candidate.storage"


@pytest.mark.parametrize(
    ("storage", "electing_s", "actions"),
    [
        (BUSY_DATA, 9.0, (Follow("", aside=True),)),
        (SLOW["data with the state"], 9.0, ()),
        (StorageSeen(FINE, state=FINE), 0.1, (Follow("", aside=True),)),
        (StorageSeen(FINE, state=FINE), 1.1, (Follow(""),)),
    ],
    ids=["busy", "the same disk", "not yet known to be busy", "the files may need a repair"],
)
def test_r6_a_voter_leaves_its_upstream_without_the_data_disk(storage, electing_s, actions):
    seen = replace(voter(storage=storage, electing_s=electing_s), instance=instance())
    assert decide(vacant(), seen, WAITING).actions == actions


def test_r8_a_primary_changes_its_set_without_the_data_disk():
    seen = primary(storage=BUSY_DATA, settings_changed=True, instance=instance(primary=True, sync_version=1))
    assert decide(JOINT, seen, WAITING).actions == (ApplySettings(aside=True),)
    loaded = replace(seen, sync=SyncProgress(2), instance=instance(primary=True, sync_version=2))
    assert decide(JOINT, loaded, WAITING).actions == (MarkWal(2, first=True),)
    assert decide(JOINT, replace(loaded, storage=replace(BUSY_DATA, wal=BUSY)), WAITING).actions == ()


@pytest.mark.parametrize(
    ("others", "new", "votes"),
    [
        (["pg1"], member("pg3", incarnation=""), False),
        (["pg1"], member("pg3"), True),
        (["pg1"], member("pg3", NodeRole.WITNESS, incarnation=""), True),
        (["pg1", "pg2"], member("pg3", incarnation=""), True),
    ],
    ids=["second, copying", "second, copied", "witness", "third, copying"],
)
def test_a_raft_vote_that_raises_the_quorum_waits_for_the_copy(others, new, votes):
    roles = dict.fromkeys(others, "voter") | {"pg3": "learner"}
    change = next_change(with_members(state(), new), Replicas("pg1", roles, frozenset(roles)), ALL, 0.0)
    assert (change and change.step) == (ChangeRole("pg3", "joining") if votes else None)
