"""A member comes back by the cheapest way, and its directory goes first only under R12a."""

from dataclasses import replace

import pytest

from appliance.cluster.backup.values import Attempt, Backups, Catalog, Damage, Gap, Window
from appliance.cluster.causes import Failure
from appliance.cluster.integrity.values import Integrity
from appliance.cluster.records import OperationKind
from appliance.cluster.values import Position
from appliance.ha.agent.alerts import alerts
from appliance.ha.agent.damaged_copy import after_failure, with_way
from appliance.ha.agent.decide import decide
from appliance.ha.agent.replacement import replacement
from appliance.ha.agent.upstream import needs_archive
from appliance.ha.agent.votes import cast_vote
from appliance.ha.model.actions import (
    Clone,
    Follow,
    NoteFetching,
    NoteNeedsClone,
    RenewIncarnation,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.backup.restore_actions import RestoreStandby
from appliance.ha.model.disk.copies import sound_members
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import RebuildSeen, Way
from appliance.ha.model.disk.storage import PlaceSeen, StorageSeen
from appliance.ha.model.observation import Alert, Notes
from appliance.ha.model.requests import Reinit
from appliance.ha.slots.actions import AdvanceSlots
from tests.unit.cluster.building import BACKUP, LSN, STANZA, SWITCH, state, vacant
from tests.unit.features.backup.test_admission import refusals
from tests.unit.ha.building import (
    ALL,
    LEAVING,
    POLICY,
    heard,
    instance,
    job,
    report,
    slots_of,
    standby,
    stopped,
    turn,
    voter,
)

ENABLED = replace(POLICY, backup=replace(POLICY.backup, enabled=True))
CATALOG = Catalog(2, 0.0, LSN, (BACKUP,), (Window(0.0, 1.0, BACKUP.stop_lsn, LSN),))
WITH_GAP = replace(CATALOG, gaps=(Gap(LSN, LSN + 9),))
DRILL = Attempt(True, BACKUP.finished_s + 9, 1.0, "")
DELTA, BESIDE, IN_PLACE = (RestoreStandby(None, True, False),), (Clone("pg1"),), (Clone("pg1", in_place=True),)
FULL = "the base backup needs 30 MiB and /data has 9 MiB free"
MARKED = Notes(epoch=4, pledge=4, needs_clone=True)
TIGHT, ALONE, DIVERGED = replace(MARKED, lacks_space=FULL), {"pg1": LSN}, Position(1, SWITCH + 900)


def backed_up(before=LEAVING, **changes):
    return replace(before, backups=replace(Backups(STANZA, CATALOG), **changes))


def waiting(notes=MARKED, on_disk=None, **changes):
    rebuild = replace(RebuildSeen({"pg1": LSN, "pg2": LSN}, Position(2, LSN), seconds=9.0), **changes)
    seen = standby("pg3", notes=notes, rebuild=rebuild, archived=Archived(2, LSN))
    return stopped(seen, incarnation="", **(on_disk or {}))


def requested(before, source="", **request):
    (operation,) = turn(OperationKind.REINIT).operations
    return replace(before, operations=(replace(operation, source=source, request={"member": "pg3", **request}),))


RESTORED = backed_up(restored_timeline=2, replaced_end=DIVERGED)
CASES = {
    "backup": (backed_up(), waiting(), DELTA),
    "long replay": (backed_up(), replace(waiting(), archived=Archived(2, 1 << 42)), BESIDE),
    "long replay, no space": (backed_up(), replace(waiting(TIGHT), archived=Archived(2, 1 << 42)), DELTA),
    "no backup": (LEAVING, waiting(), BESIDE),
    "no backup, no space": (LEAVING, waiting(TIGHT), IN_PLACE),
    "gap": (backed_up(catalog=WITH_GAP), waiting(), BESIDE),
    "damaged backup": (backed_up(damage=(Damage(BACKUP.label, "files", ""),)), waiting(), BESIDE),
    "unverified backup": (backed_up(), waiting(TIGHT, copies=ALONE), BESIDE),
    "verified backup": (backed_up(passed_drill=DRILL), waiting(copies=ALONE), DELTA),
    "older drill": (backed_up(passed_drill=replace(DRILL, ended_s=1.0)), waiting(copies=ALONE), BESIDE),
    "failed restores": (
        backed_up(passed_drill=DRILL),
        waiting(replace(TIGHT, restores_failed=3), copies=ALONE),
        BESIDE,
    ),
    "primary unknown": (backed_up(passed_drill=DRILL), waiting(copies={"pg2": LSN}), BESIDE),
    "standby behind": (backed_up(), waiting(copies={**ALONE, "pg2": LSN - 1}), BESIDE),
    "reports due": (backed_up(), waiting(copies={}, seconds=1.0), ()),
    "WAL being read": (backed_up(), waiting(wal_end=None), ()),
    "WAL unreadable": (backed_up(), waiting(TIGHT, wal_end=None, wal_problem="torn"), BESIDE),
    "diverged": (backed_up(), waiting(TIGHT, wal_end=DIVERGED), BESIDE),
    "half rewound": (backed_up(), waiting(on_disk={"half_rewound": True}, wal_end=None), DELTA),
    "damage everywhere": (replace(backed_up(), integrity=Integrity(spread=("t",))), waiting(TIGHT), BESIDE),
    "restored": (RESTORED, waiting(wal_end=DIVERGED), DELTA),
    "beyond the archive": (RESTORED, waiting(wal_end=Position(1, DIVERGED.lsn + 900)), BESIDE),
    "old primary": (RESTORED, waiting(on_disk={"was_primary": True, "timeline": 1}, wal_end=DIVERGED), BESIDE),
    "reinit": (requested(backed_up()), waiting(), BESIDE),
    "reinit, no space": (requested(backed_up()), waiting(TIGHT), DELTA),
    "named source": (requested(backed_up(), "pg1"), waiting(TIGHT), IN_PLACE),
    "consent": (requested(LEAVING, in_place=True), waiting(copies={}, wal_end=DIVERGED), IN_PLACE),
    "new member": (backed_up(), waiting(on_disk={"kind": DirectoryKind.MISSING}), BESIDE),
    "interrupted": (backed_up(), waiting(replace(MARKED, way=Way.BACKUP), {"kind": DirectoryKind.MISSING}), DELTA),
}


@pytest.mark.gate("R12a")
@pytest.mark.parametrize(("present", "seen", "expected"), CASES.values(), ids=CASES)
def test_r12a_the_cheapest_safe_way_is_chosen(present, seen, expected):
    decision = decide(present, seen, ENABLED)
    assert (decision.rule, decision.actions) == ("rebuild", expected), decision


@pytest.mark.parametrize(
    ("present", "seen", "refusal"),
    [
        (LEAVING, waiting(TIGHT), ""),
        (LEAVING, waiting(TIGHT, copies=ALONE), "neither another standby"),
        (LEAVING, waiting(TIGHT, copies={"pg2": LSN}), "the primary is not known"),
        (replace(LEAVING, integrity=Integrity(spread=("t",))), waiting(TIGHT), "the last sound copy"),
        (requested(LEAVING), waiting(replace(TIGHT, clone_optional=True)), ""),
        (LEAVING, waiting(replace(TIGHT, clone_optional=True)), "the reinit has ended"),
    ],
)
def test_r12a_the_conditions_are_checked_again_after_the_trial(present, seen, refusal):
    (answer,) = decide(present, replace(seen, job=job(asks=True)), ENABLED).actions
    assert refusal in answer.refusal
    assert bool(answer.refusal) == bool(refusal)


@pytest.mark.parametrize("unknown", [{"copies": {}, "seconds": 1.0}, {"wal_end": None}])
def test_r12a_a_new_node_process_answers_only_when_it_knows(unknown):
    assert decide(LEAVING, replace(waiting(TIGHT, **unknown), job=job(asks=True)), ENABLED).actions == ()


def test_consent_does_not_cover_a_directory_that_is_kept_for_an_operator():
    assert replacement(requested(LEAVING, in_place=True), waiting(), ENABLED, "pg1", claimed=True).actions == BESIDE


@pytest.mark.parametrize(
    "doubt", [{"incarnation": "other"}, {"timeline": 1}, {"in_recovery": None}, {"wants_rebuild": True}, {"unfit": "x"}]
)
def test_a_doubtful_member_is_no_copy(doubt):
    assert sound_members(LEAVING, {**ALL, **heard(report("pg2", **doubt))}, "pg3") == ALONE


def test_an_old_report_proves_no_copy():
    assert sound_members(LEAVING, {**ALL, **heard(report("pg2"), age_s=60.0)}, "pg3") == ALONE


def attempts(count, **changes):
    """Let every attempt fail, and return the actions and the final local state."""
    notes, taken = MARKED, []
    for _ in range(count):
        decision = decide(backed_up(), waiting(notes, **changes), ENABLED)
        taken.append(decision.actions)
        notes = after_failure(with_way(notes, *decision.actions, decision.because), "pg1", FULL, cause=Failure.NO_SPACE)
    return taken, notes


def test_each_way_that_fails_leads_to_the_next():
    assert attempts(6)[0] == [DELTA, DELTA, DELTA, BESIDE, IN_PLACE, DELTA]


def test_a_member_without_a_way_names_the_cause_and_the_consent():
    (alert,) = alerts(LEAVING, waiting(attempts(2, wal_end=DIVERGED)[1]))
    assert FULL in alert.message
    assert "may have commits that no copy has" in alert.message
    assert "`appliance reinit pg3 --in-place`" in alert.hint


def test_missing_wal_comes_from_the_archive_for_as_long_as_that_delivers():
    present, seen = backed_up(state()), standby(instance=instance(streaming=False), source_oldest_lsn=LSN + 99)
    assert decide(backed_up(state(), catalog=WITH_GAP), seen, ENABLED).actions == (NoteNeedsClone(),)
    first = decide(present, seen, ENABLED)
    assert first.actions == (NoteFetching(), Follow("pg1"))
    seen = replace(seen, notes=with_way(seen.notes, first.actions[0], first.because))
    assert decide(present, seen, ENABLED) == replace(first, actions=(), rule="at_rest")
    assert decide(present, replace(seen, fetch_idle_s=121.0), ENABLED).actions == (NoteNeedsClone(),)
    assert decide(present, standby(notes=seen.notes), ENABLED).actions == (NoteFetching(needed=False),)


def fetching(oldest_lsn, **changes):
    seen = standby(instance=instance(streaming=False, replay_waits=False, **changes), source_oldest_lsn=oldest_lsn)
    return replace(seen, notes=replace(seen.notes, way=Way.ARCHIVE))


def test_the_archive_is_left_as_soon_as_the_primary_has_the_next_wal():
    assert [needs_archive(fetching(oldest_lsn)) for oldest_lsn in (0, LSN + 1, LSN)] == [True, True, False]


def test_the_slots_of_a_fetching_standby_do_not_retain_the_fetched_wal():
    (slot,) = slots_of("pg1")
    seen = fetching(LSN + 1, idle_slots=frozenset({slot}), slot_wal={slot: 1 << 25}, redo_lsn=LSN)
    assert decide(backed_up(state()), seen, ENABLED).actions == (AdvanceSlots(((slot, LSN),)),)


def test_r6_a_standby_does_not_vote_while_its_restore_command_may_run():
    seen = voter(electing_s=6.0, wal_end=Position(2, LSN))
    seen = replace(seen, notes=replace(seen.notes, way=Way.ARCHIVE))
    busy = replace(seen, instance=replace(seen.instance, replay_waits=False))
    assert cast_vote(vacant(), busy) is None
    assert decide(vacant(), busy, ENABLED).actions == (StopPostgres(StopMode.KILL),)
    assert cast_vote(vacant(), seen) == cast_vote(vacant(), replace(busy, started_detached=True)) is not None


def test_r12a_a_failed_trial_ends_a_reinit_with_the_old_data():
    notes = after_failure(replace(TIGHT, clone_optional=True, way=Way.IN_PLACE), "pg1", "Permission denied")
    assert decide(requested(LEAVING), waiting(notes), ENABLED).actions == ()
    assert decide(LEAVING, waiting(notes), ENABLED).actions == (RenewIncarnation(),)


def test_a_refused_copy_in_place_names_the_consent():
    (alert,) = alerts(
        LEAVING, waiting(after_failure(replace(TIGHT, way=Way.IN_PLACE), "pg1", FULL, cause=Failure.NO_SPACE))
    )
    assert "`appliance reinit pg3 --in-place`" in alert.hint


def test_the_space_beside_a_removed_directory_is_no_longer_reported():
    notes = after_failure(replace(TIGHT, way=Way.IN_PLACE), "pg1", "Permission denied", has_data=False)
    seen = waiting(with_way(notes, *BESIDE, "again"), {"kind": DirectoryKind.MISSING})
    assert alerts(LEAVING, seen) == ()


@pytest.mark.parametrize(
    ("blocked", "in_place", "refused"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_r12a_a_source_with_a_known_obstacle_needs_consent_on_a_tight_disk(blocked, in_place, refused):
    obstacles = (Alert("member.copy_blocked", "a file is not readable", ""),) if blocked else ()
    source = report("pg1", copy_bytes=1 << 30, alerts=obstacles)
    tight = report("pg3", storage=StorageSeen(PlaceSeen(free_bytes=1 << 20)))
    found = refusals(Reinit("pg3", in_place=in_place), state(), {**ALL, **heard(source, tight)})
    assert found == ["member.no_space"] * refused


@pytest.mark.parametrize(("compresses", "refused"), [(False, True), (True, False)])
def test_a_second_copy_is_admitted_if_it_may_fit_compressed(compresses, refused):
    source = report("pg1", copy_bytes=8 << 30)
    tight = report("pg3", storage=StorageSeen(PlaceSeen(free_bytes=1 << 30, compresses=compresses)))
    found = refusals(Reinit("pg3"), state(), heard(source, tight))
    assert ("member.no_space" in found) == refused
