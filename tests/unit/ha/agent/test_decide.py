"""Every rule of `decide` has its case, and the cases in which a rule must keep still have theirs."""

from dataclasses import replace

import pytest

from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.apply import apply
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.causes import PrimaryStop, StopCause
from appliance.cluster.commands import (
    AbandonBootstrap,
    Announce,
    BeginStep,
    FinishBootstrap,
    Promoted,
    Rebuild,
    Rebuilt,
    Recovered,
    Release,
    ReleaseWithCause,
    RemoveMember,
    SetGuarded,
)
from appliance.cluster.records import Change, Config, HistoryEntry, Lost, OperationKind, Phase
from appliance.cluster.standby.commands import AdoptHistory
from appliance.cluster.upgrade.values import Stage
from appliance.cluster.values import Bootstrap, LeaseStatus, NodeRole, Position, Timeline
from appliance.cluster.zones.values import Zones
from appliance.ha.agent import startup
from appliance.ha.agent.decide import RULES, DiscardLost, decide, wants_lease
from appliance.ha.agent.failed_replay import DiscardFetchedWal
from appliance.ha.agent.operations import Reload
from appliance.ha.agent.page_repair import WritePages
from appliance.ha.agent.upgrade import RunUpgradeStep
from appliance.ha.model.actions import (
    ApplySettings,
    BeginNotes,
    Checkpoint,
    Clone,
    DiscardReplaced,
    EndStray,
    EndWalsenders,
    FinishJob,
    Follow,
    ForgetIncarnation,
    FreeReplay,
    Initialise,
    MarkDirectory,
    MendRoles,
    NoteFenced,
    NoteNeedsClone,
    Pledge,
    Promote,
    Propose,
    RenewIncarnation,
    Rewind,
    SettleHistory,
    ShowSync,
    StartPrimary,
    StartStandby,
    StopMode,
    StopPostgres,
    SynchronizeSubscriptions,
)
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.adoption_actions import RemoveOriginals, StreamWithoutSlot
from appliance.ha.model.backup.restore_actions import InstallRestored, RestoreFirst, RestoreStandby
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.linked.source import SourceSeen
from appliance.ha.model.logical_slots import Fetch, LogicalSeen
from appliance.ha.model.observation import (
    DirectorySeen,
    FailedCheckpoint,
    FailedLogins,
    FailedStart,
    ForeignSender,
    LeaseSeen,
    LostSeen,
    Notes,
    NotPromoted,
    PlaceSeen,
    PostmasterSeen,
    StorageSeen,
    SyncProgress,
    WatchdogSeen,
)
from appliance.ha.model.upgrade import UpgradeStep
from appliance.ha.slots.actions import AdvanceSlots, ClearSlotXmin, CreateSlots, DropSlots, FetchSlots, PrepareSlots
from appliance.node.agent.report import make_report
from tests.unit.cluster import adoptions, backups, sites, standbys, upgrades
from tests.unit.cluster.building import (
    AT,
    LSN,
    PLAN,
    REST,
    SWITCH,
    member,
    new_state,
    state,
    sync,
    synchronous,
    vacant,
    with_members,
)
from tests.unit.cluster.format_3 import VERIFY
from tests.unit.features.slots.building import keeping
from tests.unit.ha.building import (
    APPOINTED,
    FORKED,
    JOINT,
    POLICY,
    SLOTS,
    directory,
    instance,
    job,
    operation,
    primary,
    senders,
    slots_of,
    standby,
    stopped,
    turn,
    voter,
)

IMMEDIATE = StopPostgres(StopMode.IMMEDIATE)
OPENED = replace(
    APPOINTED,
    appointment=replace(APPOINTED.appointment, opened=True),
    timelines=(*state().timelines, Timeline(3, 5, "pg2", 2, LSN)),
)
ASTRAY = standby(
    instance=instance(streaming=False, receiver_running=False, silent_s=3.0, histories=frozenset({3, 4})),
)
OUTDATED = standby(
    instance=instance(streaming=False, receiver_running=False, silent_s=3.0),
    postmaster=PostmasterSeen(60.0, outdated=True),
)
WINNER = voter("pg2", lease=LeaseSeen(5, 5.0))
NEW_PRIMARY = primary(
    "pg2",
    sync=SyncProgress(OPENED.sync_now.version, waits=False),
    notes=Notes(epoch=5, pledge=5),
    lease=LeaseSeen(5, 5.0),
    instance=instance(primary=True, timeline=3, checkpoint_timeline=2),
    switch={3: Position(2, LSN + 8)},
)
MOVING = state(operations=(operation(Phase.STOPPING),))
BOOTSTRAPPING = new_state(members={"pg1": member("pg1", incarnation="")}, bootstrap=Bootstrap("pg1"))
FRESH = primary(
    directory=directory(kind=DirectoryKind.MISSING), notes=Notes(), lease=None, postmaster=None, instance=None
)
MOVED = member("pg2", raft="10.0.0.9:7400", incarnation="")
REBUILDING = with_members(OPENED, member("pg1", incarnation="", rebuilding=True))
LOST = stopped(primary(notes=Notes(4, 5), lease=None), incarnation="")

RECOVERED = apply(state(), Recovered(7, {"pg2": "inc-pg2"})).state
"""Only pg2 was left, and its data is kept."""
REMOVED = apply(state(), RemoveMember("pg2")).state
NOTES_LOST = stopped(standby(notes=Notes()), incarnation="", laid_aside="inc-pg2")
STUCK = StorageSeen(PlaceSeen(), door_stalled_s=2.1)
NO_DEVICE = WatchdogSeen("/dev/watchdog", required=True, problem="absent")
FROM_BACKUP = backups.after(
    backups.enabled(),
    replace(backups.restore(), kind=OperationKind.REINIT),
    BeginStep("r1", "pg2", "inc-pg2", ""),
    Rebuild("pg2"),
)
HANDED_OVER = replace(synchronous(), lease=LeaseStatus.RELEASED)
OLD_PRIMARY = stopped(primary(role_changed_s=0.1, successors=frozenset({"pg2", "pg3"})), shut_down=True)
CASES = {
    "watch_server": (adoptions.begun(), standby(notes=Notes(), adoption=AdoptionSeen()), []),
    "take_over": (adoptions.prepared(), standby(notes=Notes(), adoption=AdoptionSeen()), []),
    "end_stray": (state(), stopped(primary(), stray_pid=4711), [EndStray(4711)]),
    "wait_for_log": (state(), primary(notes=Notes(epoch=5)), []),
    "leave_foreign_server": (state(), stopped(standby(), stray_pid=4711, system_identifier="1"), []),
    "stop_strange": (RECOVERED, primary("pg3", notes=Notes(9, 9)), [IMMEDIATE]),
    "take_kept": (RECOVERED, NOTES_LOST, [MarkDirectory("inc-pg2", 7)]),
    "fence_newer_epoch": (OPENED, primary(), [IMMEDIATE]),
    "fence_superseded": (sites.yielding(), primary(), [IMMEDIATE, NoteFenced(4)]),
    "fence_without_lease": (state(), primary(lease=LeaseSeen(4, 2.0)), [IMMEDIATE, NoteFenced(4)]),
    "fence_reverted": (state(), primary(directory=directory(primary=True, reverted=True)), [IMMEDIATE, NoteFenced(4)]),
    "give_up_stalled": (
        state(),
        primary(storage=StorageSeen(PlaceSeen(stalled_s=12.1)), successors=frozenset({"pg2"})),
        [StopPostgres(StopMode.KILL), NoteFenced(4)],
    ),
    "begin_notes": (RECOVERED, standby(), [BeginNotes(7, keep=True)]),
    "give_back_after_fence": (
        state(),
        stopped(primary(notes=Notes(4, 4, fenced_epoch=4))),
        [NoteFenced(4), Propose(Release(4, "pg1", "pg1 stopped being primary in epoch 4"))],
    ),
    "stop_for_restore": (backups.stopping(), primary(checkpointed_operation="r1"), [StopPostgres(StopMode.FAST)]),
    "change_generation": (
        upgrades.in_stage(Stage.CONVERT),
        standby(instance=instance(replayed_lsn=LSN + 120)),
        [StopPostgres(StopMode.FAST)],
    ),
    "demote": (standbys.demoting(), primary(), [Checkpoint("demotion in epoch 4", repeat=True)]),
    "crashed": (
        synchronous(),
        stopped(primary()),
        [
            NoteFenced(4),
            Propose(ReleaseWithCause(4, "pg1", "PostgreSQL ended on pg1", stop=PrimaryStop(StopCause.CRASH))),
        ],
    ),
    "without_watchdog": (
        APPOINTED,
        replace(WINNER, watchdog=NO_DEVICE),
        [
            NoteFenced(5),
            Propose(Release(5, "pg2", "pg2 cannot be primary because its required watchdog does not work: absent")),
        ],
    ),
    "hand_over": (MOVING, primary(), [StopPostgres(StopMode.FAST)]),
    "settle_guard": (state(pause=REST), primary(), [Propose(SetGuarded(4, guarded=False))]),
    "hand_back": (
        state(adoption=replace(adoptions.begun().adoption, phase=AdoptionPhase.UNDONE)),
        standby(),
        [StreamWithoutSlot()],
    ),
    "await_disk": (state(), stopped(standby(storage=StorageSeen(PlaceSeen(stalled_s=2.1)))), []),
    "finish_job": (REBUILDING, replace(LOST, job=job(running=False, seconds=0.1)), [FinishJob()]),
    "retire": (REMOVED, standby(), [StopPostgres(StopMode.FAST)]),
    "mark_kept": (RECOVERED, standby(notes=Notes(4, 4, recovery=7)), [MarkDirectory("inc-pg2", 7)]),
    "announce": (state(), replace(standby(), me=MOVED), [Propose(Announce(MOVED))]),
    "await_oldest_format": (state(format=5), stopped(standby()), []),
    "install_restored": (backups.restored(), stopped(standby()), [InstallRestored("inc-restored")]),
    "stop_superseded": (backups.restored(), standby("pg3"), [StopPostgres(StopMode.FAST)]),
    "restore_first": (replace(BOOTSTRAPPING, bootstrap_plan=PLAN), FRESH, [RestoreFirst(PLAN)]),
    "initialise": (BOOTSTRAPPING, FRESH, [Initialise()]),
    "give_up_replay": (
        replace(
            vacant(),
            archive_replay=ArchiveReplay(
                4, 4, "pg2", Position(2, LSN), found=ArchiveEnd(Position(2, 2 * LSN), timeline=2)
            ),
        ),
        stopped(
            standby(notes=Notes(pledge=4), failed_start=FailedStart(0.0, 1, "", record_lsn=LSN + 8, in_recovery=True))
        ),
        [DiscardFetchedWal(LSN + 8, 2, 2), Pledge(5)],
    ),
    "pledge": (vacant(), standby(), [Pledge(5)]),
    "pass_on": (
        APPOINTED,
        replace(WINNER, storage=StorageSeen(PlaceSeen(stalled_s=2.1)), successors=frozenset({"pg1", "pg3"})),
        [
            NoteFenced(5),
            Propose(
                Release(
                    5,
                    "pg2",
                    "no write to the data directory has succeeded for 2.1 s; pg1, pg3 could take over",
                )
            ),
        ],
    ),
    "promote": (APPOINTED, WINNER, [Promote(5, 3)]),
    "record_promotion": (
        APPOINTED,
        replace(NEW_PRIMARY, instance=replace(NEW_PRIMARY.instance, slots=frozenset())),
        [SettleHistory(3), CreateSlots(slots_of("pg1", "pg3")), Propose(Promoted(5, "pg2", 3, 2, LSN + 8))],
    ),
    "give_up": (state(), primary(answer_age_s=61.0, instance=None), [IMMEDIATE, NoteFenced(4)]),
    "refuse_strange": (RECOVERED, stopped(standby("pg3", notes=Notes(recovery=7))), []),
    "restart_in_place": (state(), stopped(primary()), [StartPrimary(4)]),
    "await_lease": (state(), stopped(primary(lease=None)), []),
    "settle_incarnation": (
        REBUILDING,
        replace(LOST, directory=directory(incarnation="inc-new")),
        [Propose(Rebuilt("pg1", "inc-new"))],
    ),
    "adopt_history": (
        standbys.following(),
        standby("pg1", source=SourceSeen(adopt=AdoptHistory(5, 2, 3, standbys.ANCESTORS))),
        [Propose(AdoptHistory(5, 2, 3, standbys.ANCESTORS))],
    ),
    "leave_stray_timeline": (standbys.following(), standby(source=SourceSeen(astray=True)), [NoteNeedsClone()]),
    "rebuild_on_request": (
        turn(OperationKind.REINIT, replaces="inc-pg3"),
        standby("pg3"),
        [NoteNeedsClone()],
    ),
    "yield_directory": (backups.staging(delta=True), standby(), [NoteNeedsClone()]),
    "restore_standby": (
        FROM_BACKUP,
        stopped(standby(notes=Notes(4, 4, needs_clone=True)), incarnation=""),
        [RestoreStandby(PLAN, delta=False, keep_present=False)],
    ),
    "keep_stopped": (HANDED_OVER, replace(OLD_PRIMARY, contact_s=60.0), []),
    "rebuild": (REBUILDING, LOST, [Rewind("pg2", 3)]),
    "write_pages": (apply(state(), VERIFY).state, stopped(standby(pages_staged=True)), [WritePages()]),
    "place_slots": (keeping(), stopped(standby(logical=LogicalSeen(fetch=Fetch.DUE))), [FetchSlots()]),
    "start_last": (HANDED_OVER, OLD_PRIMARY, []),
    "start_standby": (state(), stopped(standby()), [StartStandby("pg1")]),
    "restart": (
        turn(OperationKind.RESTART),
        standby("pg3", postmaster=PostmasterSeen(100.0, "old"), checkpointed_operation="r1"),
        [StopPostgres(StopMode.FAST)],
    ),
    "finish_stop": (state(), standby(stopping_s=9.0), [StopPostgres(StopMode.KILL)]),
    "end_hung_recovery": (
        state(),
        standby(instance=None, activity=Activity(Work.RECOVERY, 99.0, 61.0)),
        [StopPostgres(StopMode.KILL)],
    ),
    "end_stuck": (vacant(), voter("pg2", storage=STUCK), [StopPostgres(StopMode.KILL)]),
    "restart_for_logins": (
        state(),
        standby(
            storage=StorageSeen(PlaceSeen(), logins=FailedLogins(99.0, "error", True)), postmaster=PostmasterSeen(500.0)
        ),
        [StopPostgres(StopMode.FAST)],
    ),
    "restart_detached": (
        vacant(),
        replace(voter(), instance=None, electing_s=5.0, unseen_s=5.0),
        [StopPostgres(StopMode.KILL)],
    ),
    "start_larger": (
        state(),
        standby(instance=instance(too_small=("max_connections",), replay_waits=False)),
        [StopPostgres(StopMode.FAST)],
    ),
    "replay_archive": (
        replace(
            vacant(),
            archive_replay=ArchiveReplay(
                4, 5, "pg2", Position(2, LSN), found=ArchiveEnd(Position(2, 2 * LSN), timeline=2)
            ),
        ),
        voter(),
        [Follow("")],
    ),
    "follow": (OPENED, voter("pg3"), [Follow("pg2")]),
    "left_behind": (
        state(),
        standby(instance=instance(streaming=False, receiver_running=False), source_oldest_lsn=LSN + 1),
        [NoteNeedsClone()],
    ),
    "leave_dead_timeline": (FORKED, ASTRAY, [StopPostgres(StopMode.FAST)]),
    "restart_outdated": (state(), OUTDATED, [StopPostgres(StopMode.FAST)]),
    "end_foreign_senders": (
        state(),
        primary(foreign_senders=(ForeignSender(77, "pg2", True, True),)),
        [EndWalsenders((77,))],
    ),
    "change_sync_aside": (
        state(),
        primary(storage=StorageSeen(PlaceSeen(queued_s=9.0), state=PlaceSeen()), sync_names_changed=True),
        [ApplySettings(aside=True)],
    ),
    "refuse_writes": (
        state(),
        primary(storage=StorageSeen(PlaceSeen(free_bytes=1 << 20, total_bytes=1 << 40))),
        [ApplySettings()],
    ),
    "release_wal": (
        state(),
        primary(
            storage=StorageSeen(PlaceSeen(free_bytes=2 << 30, total_bytes=1 << 40)),
            instance=instance(
                primary=True, idle_slots=frozenset(slots_of("pg3")), slot_wal=dict.fromkeys(slots_of("pg3"), 1 << 30)
            ),
        ),
        [DropSlots(slots_of("pg3")), Checkpoint()],
    ),
    "prepare_slots": (
        keeping(base=synchronous()),
        primary(
            instance=instance(primary=True, admits=False, senders=senders("pg3")),
            opened_lsn=LSN,
            logical=LogicalSeen(holds_back=True, present=frozenset({"cdc"}), unflagged=frozenset({"cdc"})),
        ),
        [PrepareSlots(("cdc",), skips_wal=False)],
    ),
    "admit": (
        synchronous(),
        primary(instance=instance(primary=True, admits=False, senders=senders("pg3")), opened_lsn=LSN),
        [ApplySettings()],
    ),
    "settings": (state(), primary(settings_changed=True), [ApplySettings()]),
    "reload": (
        turn(OperationKind.RELOAD),
        standby("pg3", instance=instance(conf_load_time="old")),
        [Reload("r1")],
    ),
    "keep_slots": (
        state(),
        primary(instance=instance(primary=True, slots=frozenset(slots_of("pg2")))),
        [CreateSlots(slots_of("pg3"))],
    ),
    "tend_upgrade": (
        replace(state(), upgrade=upgrades.in_stage(Stage.PREPARE).upgrade),
        primary(),
        [RunUpgradeStep(UpgradeStep.PREPARE)],
    ),
    "checkpoint_after_promotion": (OPENED, NEW_PRIMARY, [Checkpoint()]),
    "restartpoint": (
        with_members(standbys.following(), member("pg3", rebuilding=True)),
        standby(
            "pg1",
            postmaster=PostmasterSeen(10.0),
            instance=instance(checkpoint_timeline=1, upstream="", streaming=False, receiver_running=False),
        ),
        [Checkpoint("restartpoint 5")],
    ),
    "mend_roles": (state(), primary(wrong_roles=("appliance_rewind",)), [MendRoles()]),
    "synchronize_subscriptions": (
        synchronous(),
        primary(weak_subscriptions=(("app", "feed"),)),
        [SynchronizeSubscriptions((("app", "feed"),))],
    ),
    "clear_slot_xmin": (
        state(),
        standby(pinned_slots=frozenset({*slots_of("pg3"), "backup"})),
        [ClearSlotXmin(slots_of("pg3"))],
    ),
    "settle_sync": (JOINT, primary(), [ShowSync(2)]),
    "discard_replaced": (state(), standby(replaced_kept_s=4000.0), [DiscardReplaced()]),
    "discard_lost": (
        state(zones=Zones(dropped=("z1",))),
        standby(lost=LostSeen("z1", "/data.lost", Position(1, SWITCH), None)),
        [DiscardLost()],
    ),
    "tidy_up": (state(), standby(adoption=AdoptionSeen(converted=True, saved=True)), [RemoveOriginals()]),
    "await_confirmation": (
        synchronous(),
        primary(instance=instance(primary=True, admits=False, senders=senders("pg3")), opened_lsn=LSN + 1),
        [],
    ),
    "advance_slots": (
        state(),
        standby(
            instance=instance(
                idle_slots=SLOTS - set(slots_of("pg2")), slot_wal=dict.fromkeys(SLOTS, 1 << 25), redo_lsn=LSN
            )
        ),
        [AdvanceSlots(((*slots_of("pg1"), LSN),))],
    ),
    "remove_wal": (
        state(),
        primary(
            storage=StorageSeen(PlaceSeen(free_bytes=1 << 29, total_bytes=1 << 41)),
            instance=instance(primary=True, refuses_writes=True),
        ),
        [Checkpoint("removing WAL before 0")],
    ),
}


@pytest.mark.parametrize(
    "watchdog",
    [
        None,
        WatchdogSeen("/dev/watchdog", required=True),
        WatchdogSeen("/dev/watchdog", required=True, armed_s=2),
        WatchdogSeen("/dev/watchdog", required=False, problem="absent"),
    ],
)
def test_r4_a_watchdog_that_is_usable_or_not_required_keeps_nobody_from_opening(watchdog):
    assert actions(APPOINTED, replace(WINNER, watchdog=watchdog)) == [Promote(5, 3)]


def test_r4_without_a_required_watchdog_nothing_that_may_be_writable_loses_its_lease():
    promoting = replace(WINNER, watchdog=NO_DEVICE, promoting_s=0.1)
    assert rule(APPOINTED, promoting) == "promote"
    assert rule(APPOINTED, replace(promoting, instance=None)) != "without_watchdog"
    assert rule(state(), primary(watchdog=NO_DEVICE)) == "at_rest"
    assert rule(APPOINTED, replace(WINNER, watchdog=NO_DEVICE, contact_s=None)) != "without_watchdog"


def test_r4_without_a_required_watchdog_a_primary_does_not_come_back_in_place():
    down = stopped(primary(), shut_down=False)
    assert rule(state(), down) == "restart_in_place"
    assert rule(state(), replace(down, watchdog=NO_DEVICE)) == "without_watchdog"


def actions(present, seen):
    return list(decide(present, seen, POLICY).actions)


def rule(present, seen):
    return decide(present, seen, POLICY).rule


def test_every_rule_has_its_case():
    assert list(CASES) == [r.__name__ for r in RULES]


@pytest.mark.parametrize("name", CASES)
def test_each_rule_answers_its_own_case(name):
    present, seen, expected = CASES[name]
    decision = decide(present, seen, POLICY)

    assert decision.rule == name, decision
    assert list(decision.actions) == expected
    assert decision.because


@pytest.mark.parametrize(
    ("present", "seen", "words"),
    [
        (state(), primary(), "primary of epoch 4"),
        (state(), standby(), "standby of pg1"),
        (vacant(), voter(), "standby without an upstream"),
        (state(), standby(instance=None, told_upstream="10.0.0.1:5432"), "waiting for PostgreSQL to respond"),
        (new_state(), FRESH, "waiting for `appliance bootstrap`"),
    ],
)
def test_a_node_at_rest_does_nothing_and_says_what_it_is(present, seen, words):
    present = replace(present, members=present.members or {"pg1": member("pg1")})
    decision = decide(present, seen, POLICY)

    assert (decision.rule, decision.actions, decision.because) == ("at_rest", (), words)


# Fences


def test_r5_a_node_that_has_obeyed_a_later_epoch_waits_for_the_log():
    assert rule(state(), standby(notes=Notes(epoch=5))) == "wait_for_log"
    assert rule(new_state(), standby(notes=Notes(epoch=1))) == "wait_for_log"
    said = decide(new_state(), standby(notes=Notes(epoch=7)), POLICY).because
    assert "notes.json is from another cluster, which had reached epoch 7" in said
    assert (
        "waiting for the Raft log" in decide(new_state(), standby(notes=Notes(epoch=7), contact_s=None), POLICY).because
    )


def test_r4_a_postgresql_without_a_guard_ends_also_while_its_node_waits_for_the_log():
    assert actions(state(), stopped(primary(notes=Notes(epoch=5)), stray_pid=4711)) == [EndStray(4711)]


@pytest.mark.parametrize("gone", [LeaseStatus.EXPIRED, LeaseStatus.RELEASED])
def test_r5_a_primary_stops_when_it_reads_that_its_lease_is_over(gone):
    assert actions(state(lease=gone), primary()) == [IMMEDIATE]
    assert actions(vacant(), primary()) == [IMMEDIATE]


def test_r5_a_primary_that_does_not_answer_is_stopped_too():
    assert actions(OPENED, primary(instance=None)) == [IMMEDIATE]
    assert IMMEDIATE not in actions(OPENED, standby(instance=None))


@pytest.mark.parametrize("left_s", [POLICY.fence_below_s, 0.0, -1.0])
def test_r4_a_primary_begins_to_fence_at_60_percent_of_ttl(left_s):
    assert actions(state(), primary(lease=LeaseSeen(4, left_s))) == [IMMEDIATE, NoteFenced(4)]


def test_r4_a_node_process_that_has_just_begun_leaves_an_adopted_primary_to_the_guard_for_as_long_as_that_can_end_it():
    begun = primary(contact_s=None, lease=LeaseSeen(4, POLICY.guard_margin_s + 0.01))

    assert rule(state(), begun) == "at_rest"
    assert rule(state(), replace(begun, lease=LeaseSeen(4, POLICY.guard_margin_s))) == "fence_without_lease"
    assert rule(state(), replace(begun, lease=None)) == "fence_without_lease"


def test_r4_contact_with_a_quorum_does_not_fence_an_adopted_primary_before_its_first_renewal():
    begun = primary(contact_s=0.0, lease=LeaseSeen(4, POLICY.guard_margin_s + 0.01, adopted=True))

    assert rule(state(), begun) == "at_rest"
    assert rule(state(), replace(begun, lease=LeaseSeen(4, POLICY.guard_margin_s, True))) == "fence_without_lease"


def test_r4_the_lease_of_another_epoch_is_no_lease():
    assert rule(state(), primary(lease=LeaseSeen(3, 5.0))) == "fence_without_lease"
    assert rule(state(), primary(lease=None)) == "fence_without_lease"
    assert rule(state(), primary(lease=LeaseSeen(4, POLICY.fence_below_s + 0.01))) == "at_rest"


def test_r4_an_epoch_in_which_the_node_was_fenced_is_given_back_with_its_last_record():
    fenced = stopped(primary(notes=Notes(4, 4, fenced_epoch=4)), shut_down=True, checkpoint_lsn=LSN)
    noted, proposed = actions(state(), fenced)

    assert noted == NoteFenced(4), "it may have been noted in memory only, on a full disk"
    assert proposed.command.position == Position(2, LSN)
    assert rule(state(), replace(fenced, contact_s=None)) != "give_back_after_fence"


def test_r4_a_fenced_node_comes_back_as_a_standby_without_a_source():
    fenced = stopped(primary(notes=Notes(4, 4, fenced_epoch=4), lease=None, contact_s=20.0, answer_age_s=20.0))

    assert actions(state(), fenced) == [StartStandby("")]


def test_a_switchover_does_not_wait_for_a_standby_that_takes_the_last_record_of_nobody():
    waiting = primary(stopping_s=1.3, shut_down_s=1.1, end_holders=frozenset({"pg2"}))

    assert actions(MOVING, waiting) == [StopPostgres(StopMode.KILL)]
    assert actions(MOVING, replace(waiting, shut_down_s=0.9)) == []
    archiving = replace(POLICY, parameters={"archive_mode": "on"})
    assert decide(MOVING, waiting, archiving).actions == ()


def test_a_switchover_checkpoints_stops_fast_and_gives_the_lease_back_when_postgresql_is_down():
    requested = state(operations=(operation(),))
    checkpointed = primary(checkpointed_operation="op1")
    down = stopped(primary(), shut_down=True, checkpoint_lsn=LSN)
    crashed = stopped(primary(), shut_down=False)

    assert actions(requested, primary()) == [Checkpoint("op1", repeat=True)]
    assert Checkpoint("op1", repeat=True) not in actions(requested, primary(checkpointing=True))
    assert actions(requested, checkpointed) == []
    assert actions(MOVING, checkpointed) == [StopPostgres(StopMode.FAST)]
    assert actions(MOVING, primary(stopping_s=3.0)) == []
    assert actions(MOVING, primary(stopping_s=61.0)) == [StopPostgres(StopMode.KILL)]
    assert [type(a) for a in actions(MOVING, down)] == [NoteFenced, Propose]
    assert actions(MOVING, down)[1].command.position == Position(2, LSN)
    assert actions(MOVING, crashed)[1].command.position is None


@pytest.mark.parametrize(
    "hangs",
    [
        {"stopping_s": 63.1, "killed_s": 3.1},
        {"stopping_s": 1.0, "postmaster": PostmasterSeen(100.0, dead=True)},
        {"postmaster": PostmasterSeen(100.0, dead=True)},
    ],
    ids=["the postmaster too", "something that it has left", "since a crash before the stop"],
)
def test_r4_what_outlives_sigkill_does_not_hold_a_switchover_up_for_ever(hangs):
    """Seen: an archive command on a disk that hangs. The lease is not given back; it runs out, as it is not renewed."""
    left = primary(instance=None, **hangs)
    assert actions(MOVING, left) == [StopPostgres(StopMode.KILL), NoteFenced(4)]

    fenced = replace(left, notes=Notes(epoch=4, pledge=4, fenced_epoch=4))
    assert wants_lease(MOVING, fenced) is None
    assert not [a for a in actions(MOVING, fenced) if isinstance(a, Propose)]


def test_r11_a_crash_that_leaves_something_in_the_kernel_lets_others_be_elected():
    left = primary(instance=None, postmaster=PostmasterSeen(100.0, dead=True))

    assert actions(synchronous(), left) == [NoteFenced(4)]
    assert actions(synchronous(), replace(left, postmaster=PostmasterSeen(100.0))) == []
    assert actions(state(), left) == [], "without synchronous standbys it has until primary_start_timeout"
    late = replace(left, answer_age_s=POLICY.primary_start_timeout_s + 1)
    assert actions(state(), late) == [IMMEDIATE, NoteFenced(4)]


def test_r11_a_crash_while_an_operation_runs_restarts_in_place():
    """It would be another failover in the middle of one that was asked for."""
    down = stopped(primary(), shut_down=False)
    requested = synchronous(operations=(operation(),))

    assert [type(a) for a in actions(synchronous(), down)] == [NoteFenced, Propose]
    assert actions(requested, down) == [StartPrimary(4)]


def test_a_large_first_checkpoint_is_hurried_only_for_a_rewind():
    large = replace(NEW_PRIMARY, instance=replace(NEW_PRIMARY.instance, lsn=LSN + (1 << 30)))

    assert Checkpoint() not in actions(OPENED, large)
    assert actions(with_members(OPENED, member("pg1", rebuilding=True)), large) == [Checkpoint()]


def test_a_checkpoint_that_failed_is_made_again_after_a_pause_and_its_error_named():
    requested = state(operations=(operation(),))
    failed = primary(failed_checkpoint=FailedCheckpoint(0.9, "terminating connection"))
    later = replace(failed, failed_checkpoint=FailedCheckpoint(1.0, "terminating connection"))

    assert actions(requested, failed) == []
    assert actions(requested, later) == [Checkpoint("op1", repeat=True)]
    assert "the last one failed: terminating connection" in decide(requested, later, POLICY).because
    opened = replace(NEW_PRIMARY, failed_checkpoint=failed.failed_checkpoint)
    assert actions(OPENED, opened) == []
    assert actions(OPENED, replace(opened, failed_checkpoint=later.failed_checkpoint)) == [Checkpoint()]


@pytest.mark.parametrize("ended", [Phase.DONE, Phase.FAILED, Phase.PROMOTING, Phase.ELECTING])
def test_a_switchover_in_another_phase_leaves_the_primary_alone(ended):
    assert actions(state(operations=(operation(ended),)), primary()) == []


def test_a_switchover_of_another_epoch_or_source_leaves_the_primary_alone():
    assert actions(state(operations=(operation(Phase.STOPPING, epoch=3),)), primary()) == []
    assert actions(state(operations=(operation(Phase.STOPPING, source="pg3"),)), primary()) == []


def test_r11_a_primary_that_cannot_come_back_lets_others_be_elected():
    for on_disk in (
        {"kind": DirectoryKind.MISSING},
        {"kind": DirectoryKind.EMPTY},
        {"problem": "unreadable"},
        {"system_identifier": "8"},
        {"incarnation": "inc-other"},
        {"incarnation": ""},
        {"timeline": 1},
    ):
        decision = decide(state(), stopped(primary(), **on_disk), POLICY)
        assert decision.rule == "give_up", on_disk
        fenced, proposed = decision.actions
        assert fenced == NoteFenced(4)
        assert isinstance(proposed.command, Release)


def test_r11_a_hanging_primary_has_until_primary_start_timeout():
    assert actions(state(), primary(instance=None, answer_age_s=59.0)) == []
    assert rule(state(), primary(instance=None, answer_age_s=61.0, contact_s=None)) == "at_rest"


# Jobs


def test_long_work_goes_on_alone_and_a_failure_is_shown_before_it_is_tried_again():
    assert actions(REBUILDING, replace(LOST, job=job())) == []
    assert actions(REBUILDING, replace(LOST, job=job(running=False, failed=True, seconds=1.0, error="no space"))) == []
    assert actions(REBUILDING, replace(LOST, job=job(running=False, failed=True, seconds=6.0))) == [FinishJob()]
    away = job(running=False, failed=True, seconds=1.1, source_away=True)
    assert actions(REBUILDING, replace(LOST, job=away)) == [FinishJob()]
    assert (
        "40 % of 10 MiB"
        in decide(REBUILDING, replace(LOST, job=job(done_bytes=4 << 20, total_bytes=10 << 20)), POLICY).because
    )


@pytest.mark.parametrize("discard", [job("discard"), job("discard", running=False, failed=True, seconds=1.0)])
def test_r6_votes_and_promotions_do_not_wait_until_a_replaced_directory_is_removed(discard):
    assert actions(vacant(), standby(job=discard)) == [Pledge(5)]
    assert actions(OPENED, voter("pg3", job=discard)) == [Follow("pg2")]
    assert actions(APPOINTED, replace(WINNER, job=discard)) == [Promote(5, 3)]
    assert actions(state(), standby(job=discard, replaced_kept_s=4000.0)) == [], "it is being removed"
    assert actions(state(), standby(job=replace(discard, running=False, failed=True, seconds=9.0))) == [FinishJob()]


def test_r12_a_copy_that_became_the_primary_needs_what_it_replaced_no_longer():
    """Seen: the old directory stayed for as long as its node was primary, and the disk filled up beside it."""
    assert actions(state(), primary(replaced_kept_s=4000.0)) == [DiscardReplaced()]
    assert actions(state(), primary(replaced_kept_s=10.0)) == []
    assert actions(state(), standby(instance=instance(streaming=False), replaced_kept_s=4000.0)) == []


# Bootstrap


def test_the_chosen_node_initialises_and_then_says_what_it_made():
    made = replace(FRESH, directory=directory(timeline=1, incarnation="inc-1", primary=True), wall_time="now")

    assert actions(BOOTSTRAPPING, made) == [
        Propose(FinishBootstrap("pg1", made.directory.system_identifier, "inc-1", Position(1, LSN - 100), "now"))
    ]


@pytest.mark.parametrize(
    "on_disk", [directory(kind=DirectoryKind.FOREIGN), directory(incarnation=""), directory(problem="of PostgreSQL 14")]
)
def test_a_bootstrap_over_data_is_given_up(on_disk):
    (proposed,) = actions(BOOTSTRAPPING, replace(FRESH, directory=on_disk))
    assert isinstance(proposed.command, AbandonBootstrap)


def test_a_new_cluster_that_cannot_be_made_is_given_up_with_the_reason():
    ended = replace(FRESH, job=job("initialise", running=False, failed=True, seconds=0.1, error="no room"))
    elsewhere = new_state(members=BOOTSTRAPPING.members, bootstrap=Bootstrap("pg2"))

    assert actions(BOOTSTRAPPING, ended) == [Propose(AbandonBootstrap("pg1", "no room"))]
    assert "no room" in decide(BOOTSTRAPPING, ended, POLICY).because
    assert actions(replace(BOOTSTRAPPING, bootstrap=None), ended) == [FinishJob()], "it is over"
    assert actions(elsewhere, ended) == [FinishJob()]
    complete = replace(ended, directory=directory(timeline=1, incarnation="inc-1", primary=True))
    assert actions(BOOTSTRAPPING, complete) == [FinishJob()], "it had done everything but say so"


def test_only_the_chosen_node_initialises():
    present = with_members(BOOTSTRAPPING, member("pg2", incarnation=""))

    assert actions(present, replace(FRESH, me=member("pg2", incarnation=""))) == []
    assert actions(BOOTSTRAPPING, replace(FRESH, contact_s=None)) == []


# Votes and promotion


def test_r6_a_pledge_is_written_once_and_by_nodes_with_data_only():
    assert rule(vacant(), voter()) == "at_rest"
    assert Pledge(5) not in actions(vacant(), standby(directory=directory("pg2", incarnation="other")))
    witness = with_members(vacant(), member("pg2", NodeRole.WITNESS))
    assert actions(witness, replace(FRESH, me=replace(member("pg2", NodeRole.WITNESS)))) == []


def test_a_removed_member_ends_its_postgresql_and_begins_nothing_more():
    down = stopped(standby())
    for seen in (down, replace(down, directory=DirectorySeen(DirectoryKind.MISSING)), replace(down, contact_s=None)):
        decision = decide(REMOVED, seen, POLICY)
        assert (decision.actions, decision.because) == ((), "pg2 was removed from the cluster")
    assert actions(REMOVED, standby(stopping_s=POLICY.primary_stop_timeout_s + 1)) == [StopPostgres(StopMode.KILL)]
    assert actions(REMOVED, standby(stopping_s=1.0)) == []


def test_a_witness_that_was_known_with_data_says_so_and_waits():
    turned = decide(state(), replace(FRESH, me=member("pg2", NodeRole.WITNESS)), POLICY)

    assert (turned.rule, turned.actions) == ("announce", ())
    assert "pg2 has role data in the cluster" in turned.because


def test_r6_after_the_pledge_the_receiver_is_ended():
    attached = standby(notes=Notes(4, pledge=5))

    assert actions(vacant(), attached) == [Follow("")]
    assert actions(vacant(), replace(attached, instance=replace(attached.instance, upstream=""))) == [Follow("")]


def test_r6_nothing_holds_up_the_replay_that_a_vote_waits_for():
    """The receiver, too, is ended by the process that replays."""
    held = voter()
    held = replace(held, instance=replace(held.instance, replay_waits=False))
    receiving = replace(held, instance=replace(held.instance, receiver_running=True, streaming=True))
    for seen in (held, receiving):
        assert actions(vacant(), seen) == [Follow(""), FreeReplay()]
    paused = standby(instance=instance(replay_waits=False))
    assert actions(state(), paused) == [], "without an election it is the operator's to end"


def test_r5_a_promotion_waits_for_lease_and_wal():
    assert "waiting for the lease" in decide(APPOINTED, replace(WINNER, lease=None), POLICY).because
    assert actions(APPOINTED, replace(WINNER, lease=None)) == []
    assert actions(APPOINTED, replace(WINNER, lease=LeaseSeen(5, 1.0))) == []
    assert actions(APPOINTED, replace(WINNER, lease=LeaseSeen(4, 5.0))) == []
    behind = replace(WINNER, instance=replace(WINNER.instance, lsn=LSN - 1))
    assert "waiting for its WAL to reach the position that it voted with" in decide(APPOINTED, behind, POLICY).because
    assert actions(APPOINTED, behind) == []


def test_a_promotion_is_signalled_again_only_after_a_while():
    assert actions(APPOINTED, replace(WINNER, promoting_s=0.5)) == []
    assert actions(APPOINTED, replace(WINNER, promoting_s=2.5)) == [Promote(5, 3)]


def test_a_promotion_that_is_about_to_open_is_not_given_up():
    """PostgreSQL writes the new timeline into its control file just before it leaves recovery."""
    opening = replace(WINNER, instance=replace(WINNER.instance, timeline=3), promoting_s=0.3)

    assert actions(APPOINTED, opening) == []


def test_r14_a_promotion_that_died_after_its_history_was_written_is_given_up():
    """The timeline is used from then on, and this PostgreSQL could not open on it any more."""
    began = {"switch": {3: Position(2, LSN)}}
    again = actions(APPOINTED, replace(WINNER, **began))

    assert again[0] == NoteFenced(5)
    assert isinstance(again[1].command, Release)
    assert actions(APPOINTED, replace(WINNER, promoting_s=0.3, **began)) == [], "it is about to open"


def test_r14_a_new_primary_tells_where_all_timelines_before_its_own_ended():
    seen = replace(NEW_PRIMARY, switch={3: Position(2, LSN + 8), 2: Position(1, SWITCH)})
    assert actions(APPOINTED, seen)[-1].command.before == (Position(1, SWITCH),)


def test_r14_a_promotion_to_another_timeline_is_stopped():
    wrong = replace(NEW_PRIMARY, instance=replace(NEW_PRIMARY.instance, timeline=4))

    assert actions(APPOINTED, wrong) == [IMMEDIATE]
    assert actions(APPOINTED, replace(NEW_PRIMARY, switch={})) == []


def test_r14_nobody_follows_before_the_new_timeline_is_known():
    assert actions(APPOINTED, voter("pg3")) == []
    assert actions(OPENED, voter("pg3")) == [Follow("pg2")]


# Restart in place


@pytest.mark.parametrize(
    ("change", "on_disk"),
    [
        ({"lease": LeaseSeen(4, 2.0)}, {}),
        ({"lease": LeaseSeen(3, 5.0)}, {}),
        ({"notes": Notes(4, 4, fenced_epoch=4)}, {}),
        ({}, {"standby_signal": True}),
        ({}, {"was_primary": False}),
        ({}, {"incarnation": "inc-other"}),
        ({}, {"timeline": 1}),
    ],
    ids=str,
)
def test_r11_a_restart_in_place_needs_lease_epoch_and_the_same_directory(change, on_disk):
    assert StartPrimary(4) not in actions(state(), stopped(primary(**change), **on_disk))


def test_r11_a_promotion_that_crashed_before_it_was_recorded_is_resumed():
    crashed = stopped(NEW_PRIMARY, timeline=3)

    assert actions(APPOINTED, crashed) == [StartPrimary(5)]
    assert actions(APPOINTED, stopped(NEW_PRIMARY, timeline=2, was_primary=False)) == [StartStandby("")]


def test_a_restarted_primary_waits_two_ttl_for_its_lease_then_becomes_a_standby():
    silent = stopped(primary(lease=None))

    assert actions(state(), replace(silent, answer_age_s=11.9)) == []
    assert actions(state(), replace(silent, answer_age_s=12.1)) == [NoteFenced(4), StartStandby("")]


# Rebuild


def test_r13_a_rebuild_forgets_the_incarnation_says_so_stops_and_copies():
    there = primary(notes=Notes(5, 5), lease=None)
    diverged = stopped(there, shut_down=False)
    begun = with_members(OPENED, member("pg1", incarnation="", rebuilding=True))

    assert actions(OPENED, diverged) == [ForgetIncarnation(), Propose(Rebuild("pg1"))]
    forgotten = stopped(there, incarnation="")
    assert actions(OPENED, forgotten) == [ForgetIncarnation(), Propose(Rebuild("pg1"))]
    running = standby("pg1", notes=Notes(5, 5), directory=directory(incarnation=""))
    assert actions(begun, running) == [StopPostgres(StopMode.FAST)]
    assert actions(begun, replace(running, stopping_s=5.0)) == []
    assert actions(begun, replace(running, stopping_s=5.1)) == [StopPostgres(StopMode.KILL)], (
        "a stop that hangs would wait for ever"
    )
    assert actions(begun, forgotten) == [Rewind("pg2", 3)]
    assert actions(begun, replace(forgotten, notes=Notes(5, 5, needs_clone=True))) == [Clone("pg2")]
    assert actions(begun, replace(forgotten, directory=directory(kind=DirectoryKind.EMPTY, incarnation=""))) == [
        Clone("pg2")
    ]
    assert decide(begun, forgotten, replace(POLICY, use_pg_rewind=False)).actions == (Clone("pg2"),)


def test_r13_a_clone_that_ended_while_the_node_process_was_down_is_not_made_again():
    copied = stopped(standby("pg1", notes=Notes(5, 5, needs_clone=True)), timeline=3, incarnation="inc-new")
    begun = with_members(OPENED, member("pg1", incarnation="", rebuilding=True))
    whole = with_members(OPENED, member("pg1", incarnation="inc-new"))

    assert actions(begun, copied) == [NoteNeedsClone(needed=False), Propose(Rebuilt("pg1", "inc-new"))]
    assert actions(whole, replace(copied, notes=Notes(5, 5))) == [StartStandby("pg2")]


COPIED_FROM = vacant(appointment=state().appointment)
"""pg1 was open and is lost, and nobody else has data."""
AWAY = stopped(standby(notes=Notes(4, 4, needs_clone=True), electing_s=startup.FAILOVER_S), incarnation="")


def test_r13_with_nobody_left_to_copy_from_the_old_directory_becomes_a_members_again():
    begun = with_members(COPIED_FROM, member("pg2", incarnation="", rebuilding=True))
    renewed = replace(AWAY, directory=directory(incarnation="inc-new"))
    whole = apply(begun, Rebuilt("pg2", "inc-new")).state

    assert actions(begun, replace(AWAY, electing_s=9.9)) == [], "an ordinary failover is over sooner"
    assert actions(COPIED_FROM, AWAY) == [ForgetIncarnation(), Propose(Rebuild("pg2"))]
    assert actions(begun, AWAY) == [RenewIncarnation()]
    assert actions(begun, renewed) == [NoteNeedsClone(needed=False), Propose(Rebuilt("pg2", "inc-new"))]
    assert actions(whole, replace(renewed, notes=Notes(4, 4))) == [Pledge(5)]


def test_r13_a_clone_that_was_only_noted_is_taken_back_when_there_is_nobody_to_copy_from():
    noted = standby(notes=Notes(4, 4, needs_clone=True))

    assert actions(COPIED_FROM, noted) == [NoteNeedsClone(needed=False)]
    assert actions(COPIED_FROM, standby()) == [Pledge(5)]
    assert actions(state(), noted) == [ForgetIncarnation(), Propose(Rebuild("pg2"))]


@pytest.mark.parametrize(
    "on_disk",
    [
        {"half_rewound": True},
        {"kind": DirectoryKind.EMPTY},
        {"problem": "unreadable"},
    ],
)
def test_r13_only_a_whole_directory_becomes_a_members_again(on_disk):
    begun = with_members(COPIED_FROM, member("pg2", incarnation="", rebuilding=True))
    assert actions(begun, stopped(AWAY, **on_disk)) == []


def test_r12_what_history_left_is_there_for_a_person_to_go_on_with_when_nobody_else_is():
    """pg1 was primary of timeline 2 and is lost; pg2 had crashed as the one of timeline 1, and is past the switch."""
    lost = replace(COPIED_FROM, timelines=(Timeline(1, 1, "pg2", 0, 0), *COPIED_FROM.timelines[1:]))
    crashed = stopped(primary("pg2", notes=Notes(3, 3), lease=None, electing_s=startup.FAILOVER_S), timeline=1)
    begun = with_members(lost, member("pg2", incarnation="", rebuilding=True))
    renewed = replace(crashed, directory=replace(crashed.directory, incarnation="inc-new"))
    whole = apply(begun, Rebuilt("pg2", "inc-new")).state

    another_id = [ForgetIncarnation(), Propose(Rebuild("pg2"))]

    assert actions(lost, replace(crashed, electing_s=9.9)) == []
    assert actions(lost, crashed) == [Pledge(5)], "its vote stands for nothing that it may lack"
    named = replace(lost, appointment=replace(lost.appointment, holders=frozenset({"pg1", "pg2"})))
    assert actions(named, crashed) == another_id, "it does"
    assert actions(replace(named, sync=(sync(1, "pg2"),)), crashed) == [], "that would be refused"
    assert actions(begun, stopped(crashed, incarnation="")) == [RenewIncarnation()]
    assert actions(whole, renewed) == [Pledge(5)]
    anothers = replace(lost, timelines=COPIED_FROM.timelines)
    assert actions(with_members(anothers, *begun.members.values()), stopped(crashed, incarnation="")) == [], (
        "what it wrote on another's timeline would count as that one's"
    )
    assert actions(with_members(state(), whole.members["pg2"]), renewed) == another_id, "there is a primary again"


def test_r13_whose_incarnation_is_gone_for_another_reason_waits_for_a_copy():
    """Its notes may be lost, and a pledge with them."""
    assert actions(COPIED_FROM, replace(AWAY, notes=Notes())) == []
    listed = replace(COPIED_FROM, sync=(sync(1, "pg2"),))
    assert actions(listed, AWAY) == [], "it would be refused for ever"


def test_r12_commits_that_a_person_gave_up_are_kept_beside_a_copy_and_not_rewound():
    there = stopped(primary(notes=Notes(5, 5), lease=None), shut_down=False, incarnation="")
    begun = with_members(OPENED, member("pg1", incarnation="", rebuilding=True))
    lost = Lost(Position(2, LSN), AT, 8, "quorum.votes_missing", "anna", "op1", "")
    entry = HistoryEntry(AT, Change.FAILOVER, 5, 3, 0, "pg1", "pg2", "why", lost=lost)

    decision = decide(replace(begun, history=(entry,)), there, POLICY)
    assert decision.actions == (Clone("pg2"),)
    assert "the loss of that WAL was accepted, so the old directory is kept" in decision.because
    for other in (replace(entry, lost=None), replace(entry, timeline=2)):
        assert actions(replace(begun, history=(other,)), there) == [Rewind("pg2", 3)]


def test_r12_what_was_given_up_is_kept_where_history_went_on_from_before_it_began():
    """Timeline 2 was the only one for a while, then a node still on 1 was asked for: 3 begins there, and not on 2."""
    there = stopped(primary(notes=Notes(5, 5), lease=None), shut_down=False, incarnation="")
    begun = with_members(OPENED, member("pg1", incarnation="", rebuilding=True))
    lost = Lost(Position(2, LSN), AT, 8, "quorum.votes_missing", "anna", "op1", "")
    entry = HistoryEntry(AT, Change.FAILOVER, 5, 3, 0, "pg1", "pg2", "why", lost=lost)
    aside = (*state().timelines, Timeline(3, 5, "pg2", 1, SWITCH - 9))
    again = (*aside, Timeline(4, 6, "pg2", 1, SWITCH - 9))
    appointment = begun.appointment
    for timelines in (aside, again):
        held = replace(appointment, timeline=timelines[-1].number)
        present = replace(begun, history=(entry,), timelines=timelines, appointment=held)
        assert actions(present, there) == [Clone("pg2")]
    earlier = replace(entry, timeline=2)
    assert actions(replace(present, history=(earlier,)), there) == [Rewind("pg2", 4)], "it was given up before this one"


def test_r12_a_second_clone_costs_what_the_first_one_replaced_only_where_more_is_at_stake():
    there = stopped(primary(notes=Notes(5, 5), lease=None), shut_down=False, incarnation="")
    lost = Lost(Position(2, LSN), AT, 8, "quorum.votes_missing", "anna", "op1", "")
    given_up = replace(OPENED, history=(HistoryEntry(AT, Change.FAILOVER, 5, 3, 0, "pg1", "pg2", "why", lost=lost),))
    copy = stopped(there, timeline=3, standby_signal=True, checkpoint_lsn=LSN + 9)

    for kept_s in (0.0, 10.0, 9999.0):
        assert startup.keeps_present(given_up, there, kept_s)
        assert not startup.keeps_present(given_up, copy, kept_s), "a copy that never streamed"
        assert not startup.keeps_present(given_up, stopped(there, kind=DirectoryKind.MISSING), kept_s)
    assert not startup.keeps_present(OPENED, there, 10.0), "that one has its hour"
    assert startup.keeps_present(OPENED, there, 9999.0), "it may have been a primary for months"


@pytest.mark.parametrize(
    "closed",
    [
        APPOINTED,
        replace(OPENED, lease=LeaseStatus.EXPIRED),
        replace(OPENED, lease=LeaseStatus.RELEASED),
    ],
)
def test_r13_nothing_is_rebuilt_while_no_primary_is_open(closed):
    there = stopped(primary(notes=Notes(5, 5), lease=None), incarnation="")

    assert actions(closed, there) == []


def test_r12_a_directory_of_another_cluster_or_no_directory_of_postgresql_is_never_touched():
    strange = stopped(standby(), system_identifier="8")
    foreign = stopped(standby(), kind=DirectoryKind.FOREIGN, incarnation="")

    assert actions(state(), strange) == actions(state(), foreign) == []
    assert "has system identifier 8," in decide(state(), strange, POLICY).because
    assert "contains files that are not PostgreSQL's" in decide(state(), foreign, POLICY).because


def test_r14_a_cleanly_stopped_primary_whose_last_record_was_streamed_just_follows():
    handed_over = stopped(primary(notes=Notes(5, 5), lease=None), shut_down=True, checkpoint_lsn=LSN - 1)
    unstreamed = stopped(primary(notes=Notes(5, 5), lease=None), shut_down=True, checkpoint_lsn=LSN)

    assert actions(OPENED, handed_over) == [StartStandby("pg2")]
    assert actions(OPENED, unstreamed) == [ForgetIncarnation(), Propose(Rebuild("pg1"))]


@pytest.mark.parametrize("postmaster", [None, PostmasterSeen(3.0)], ids=["ended", "gives no answer"])
def test_r14_where_the_wal_of_one_in_recovery_as_a_standby_ends_is_not_known_before_it_says_so(postmaster):
    """A primary that crashed and began as a standby, or a copy of a primary that never ran."""
    there = primary(notes=Notes(5, 5), lease=None)
    crashed = replace(stopped(there, standby_signal=True, checkpoint_lsn=LSN), postmaster=postmaster)
    crashed = replace(crashed, told_upstream="10.0.0.2:5432")
    further = replace(crashed, directory=replace(crashed.directory, checkpoint_lsn=LSN + 1))

    assert actions(OPENED, crashed) == ([StartStandby("pg2")] if postmaster is None else [])
    for diverged in (further, stopped(there)):
        assert actions(OPENED, diverged) == [ForgetIncarnation(), Propose(Rebuild("pg1"))]


@pytest.mark.parametrize("runs", [True, False])
def test_r14_a_rewound_standby_whose_pages_need_wal_that_history_left_out_is_rebuilt(runs):
    """It answers nobody before it has that WAL, and no primary will ever have it."""
    silent = standby("pg3", instance=None, told_upstream="10.0.0.2:5432", notes=Notes(5, 5))
    there = silent if runs else stopped(silent)
    needs = lambda lsn: replace(there, directory=replace(there.directory, min_recovery_lsn=lsn))  # noqa: E731

    assert actions(OPENED, needs(LSN)) == ([] if runs else [StartStandby("pg2")])
    assert actions(OPENED, needs(LSN + 1)) == [ForgetIncarnation(), Propose(Rebuild("pg3"))]


def test_r14_a_standby_past_the_switch_point_is_rebuilt_and_one_before_it_follows():
    past = instance(lsn=LSN + 1, upstream="", receiver_running=False)

    assert actions(OPENED, voter("pg3")) == [Follow("pg2")]
    assert actions(OPENED, standby("pg3", instance=past)) == [ForgetIncarnation(), Propose(Rebuild("pg3"))]


# Standby


def test_r15_a_standby_whose_wal_is_gone_at_its_primary_is_cloned_and_no_other():
    behind = standby(instance=instance(streaming=False, receiver_running=False), source_oldest_lsn=LSN + 1)
    begun = with_members(state(), member("pg2", incarnation="", rebuilding=True))
    noted = stopped(replace(behind, notes=Notes(4, 4, needs_clone=True)), incarnation="", shut_down=True)

    assert decide(state(), behind, POLICY).because == (
        "required WAL was removed: the local WAL ends at 0/3000000, but the oldest WAL on pg1 starts at 0/3000001"
    )
    assert actions(begun, noted) == [Clone("pg1")], "a rewind would find nothing to do"
    for fine in (
        replace(behind, source_oldest_lsn=LSN),
        replace(behind, source_oldest_lsn=0),
        replace(behind, instance=replace(behind.instance, streaming=True)),
        replace(behind, instance=replace(behind.instance, replay_waits=False)),
    ):
        assert actions(state(), fine) == []


def test_r14_a_standby_that_waits_for_a_dead_timeline_is_started_anew_and_no_other():
    said = lambda **changes: replace(ASTRAY, instance=replace(ASTRAY.instance, **changes))  # noqa: E731

    assert decide(FORKED, ASTRAY, POLICY).because == (
        "recovery is waiting for abandoned timeline 3, but pg1 is on timeline 4: restarting PostgreSQL"
    )
    for fine in (
        said(streaming=True),
        said(replay_waits=False),
        said(silent_s=2.9),
        said(histories=frozenset({4})),
        said(histories=frozenset({3})),  # without the primary's history a start would take the same one again
        said(histories=frozenset({3, 4, 5})),
        said(histories=frozenset()),
        replace(ASTRAY, postmaster=PostmasterSeen(9.9)),
    ):
        assert actions(FORKED, fine) == []
    assert actions(replace(FORKED, lease=LeaseStatus.CONTESTED), ASTRAY) == []
    child = replace(FORKED, timelines=(*FORKED.timelines[:-1], Timeline(4, 6, "pg1", 3, LSN)))
    assert actions(child, ASTRAY) == [], "3 is on the way to 4"


def test_a_package_update_restarts_only_a_standby_that_cannot_stream():
    for fine in (
        replace(OUTDATED, instance=instance()),
        replace(OUTDATED, instance=replace(OUTDATED.instance, silent_s=2.9)),
        replace(OUTDATED, postmaster=PostmasterSeen(60.0)),
        primary(postmaster=OUTDATED.postmaster),
    ):
        assert actions(state(), fine) == []


def test_r14_the_wal_files_decide_for_a_stalled_standby_without_sql():
    def rule(lsn, *histories):
        last = Position(ASTRAY.instance.timeline, lsn)
        files = replace(ASTRAY.directory, last_record=last, histories=frozenset(histories))
        seen = replace(ASTRAY, instance=None, told_upstream="10.0.0.1:5432", directory=files)
        return decide(FORKED, seen, POLICY).rule

    assert [rule(LSN, 4), rule(LSN + 8, 4), rule(LSN, 3, 4)] == ["at_rest", "rebuild", "leave_dead_timeline"]


def test_a_stop_of_a_standby_that_was_begun_comes_to_its_end_whatever_it_was_for():
    stopping = standby(stopping_s=1.0)

    assert decide(state(), stopping, POLICY).rule == "finish_stop"
    assert actions(state(), stopping) == []
    assert actions(state(), replace(stopping, stopping_s=6.0, instance=None)) == [StopPostgres(StopMode.KILL)]


def test_a_standby_that_answers_nobody_is_told_of_another_primary():
    """It may need the WAL of one that is gone before it is consistent."""
    silent = standby(instance=None, told_upstream="10.0.0.3:5432")
    detached = replace(silent, notes=Notes(4, 5), told_upstream="")

    for other in (silent, replace(silent, told_upstream=None)):
        assert actions(state(), other) == [Follow("pg1")], "None: nobody knows what it was told"
        assert actions(vacant(), replace(other, notes=Notes(4, pledge=5))) == [Follow("")]
    for fine in (replace(silent, told_upstream="10.0.0.1:5432"), stopped(silent, problem="unreadable")):
        assert actions(state(), fine) == []
    assert actions(vacant(), detached) == []
    crashed = replace(primary(), instance=None, told_upstream=None)
    assert Follow("") not in actions(state(), crashed), "a primary follows nobody"


def test_r15_a_standby_that_will_never_be_consistent_is_cloned_and_no_other():
    """It answers nobody: what its pages come from is neither on its disk nor at its primary."""
    on_disk = directory("pg2", wal_end_lsn=LSN, min_recovery_lsn=LSN + 1)
    silent = standby(instance=None, told_upstream="10.0.0.1:5432", directory=on_disk, source_oldest_lsn=LSN + 1)

    assert actions(state(), silent) == [NoteNeedsClone()]
    for fine in (
        replace(silent, source_oldest_lsn=LSN),
        replace(silent, directory=replace(on_disk, min_recovery_lsn=LSN)),
        replace(silent, directory=replace(on_disk, wal_end_lsn=None)),
    ):
        assert actions(state(), fine) == []


@pytest.mark.parametrize("without", [vacant(), replace(state(), lease=LeaseStatus.EXPIRED), APPOINTED])
def test_r15_without_an_open_primary_the_best_data_may_be_here(without):
    behind = voter("pg3", source_oldest_lsn=LSN + 1)

    assert NoteNeedsClone() not in actions(without, behind)
    assert NoteNeedsClone() not in actions(without, replace(behind, instance=instance(streaming=False)))


def test_a_standby_that_has_never_had_a_quorum_starts_nothing_because_it_may_have_been_removed():
    assert actions(state(), stopped(standby(contact_s=None, answer_age_s=600.0))) == []


def test_a_program_of_the_operators_may_refuse_a_promotion():
    refused = voter("pg2", lease=LeaseSeen(5, 5.0), not_promoted=NotPromoted(5, 0.1, "/fence: exit 1"))
    why = "pre_promote refused the promotion: /fence: exit 1"
    assert actions(APPOINTED, refused) == [NoteFenced(5), Propose(Release(5, "pg2", why))]
    assert actions(APPOINTED, replace(refused, not_promoted=NotPromoted(4, 9.0, "/fence: exit 1"))) == [Promote(5, 3)]


def test_a_restarted_promotion_candidate_is_not_fenced_by_its_own_start():
    assert actions(APPOINTED, stopped(WINNER)) == [StartStandby("")]


def test_tags_that_the_configuration_cannot_do_with_are_not_announced_and_the_report_says_why():
    strict = synchronous(config=Config(1, {"synchronous_mode_strict": True, "synchronous_node_count": 2}))
    seen = replace(standby(), me=replace(standby().me, tags={"nosync": True}))
    assert decide(strict, seen, POLICY).rule != "announce"
    assert make_report(strict, seen, POLICY, None, "").objection.startswith(
        "member.tags: the tags of pg2 conflict with"
    )
    assert make_report(synchronous(), seen, POLICY, None, "").objection == ""


def test_a_zone_that_the_configuration_does_not_name_is_not_announced_and_a_member_goes_on():
    named = replace(state(), config=replace(state().config, document={**state().config.document, "zones": ["east"]}))
    seen = replace(standby(), me=replace(standby().me, tags={"zone": "wst"}))
    assert decide(named, seen, POLICY).rule != "announce"
    stranger = {name: known for name, known in named.members.items() if name != "pg2"}
    said = decide(replace(named, members=stranger), seen, POLICY)
    assert (said.rule, said.actions) == ("announce", ())
    assert "zone 'wst' of pg2 is not one of the configured zones: east" in said.because


def test_r14_a_standby_that_a_person_promoted_has_no_vote_with_what_was_written_there():
    """Its timeline is nobody's, and may be somebody's soon."""
    alone = primary("pg2", instance=instance(primary=True, timeline=3), contact_s=None)
    assert actions(state(), alone) == [IMMEDIATE, ForgetIncarnation()]

    assert [step.number for step in OPENED.timelines][-1] == 3, "given to another meanwhile"
    crashed = stopped(primary("pg1", notes=Notes()), timeline=3)
    assert actions(OPENED, crashed) == [ForgetIncarnation(), Propose(Rebuild("pg1"))], "it is not pg2's"
    begun = apply(OPENED, Rebuild("pg1")).state
    assert actions(begun, replace(crashed, directory=replace(crashed.directory, incarnation=""))) == [Clone("pg2")]
    # also when the cluster has gone on to another timeline since
    before = stopped(primary("pg3", notes=Notes()), timeline=2, incarnation="", shut_down=True)
    begun = apply(OPENED, Rebuild("pg3")).state
    assert actions(begun, before) == [Clone("pg2")], "timeline 2 is pg1's"


def test_r14_nor_has_the_last_primary_that_a_person_promoted_while_it_was_cut_off():
    """Others may be given the same number: started as a standby its WAL would pass for theirs, and be the furthest."""
    alone = stopped(primary(notes=Notes(4, 4, fenced_epoch=4), lease=None, contact_s=None), timeline=3)
    assert actions(state(), alone) == [], "it is not started as a standby"
    heard = replace(alone, contact_s=0.1, electing_s=99.0)
    assert actions(vacant(), heard) == [], "it has no vote"
    assert actions(OPENED, heard) == [ForgetIncarnation(), Propose(Rebuild("pg1"))]
    gone = apply(OPENED, Rebuild("pg1")).state
    without = replace(heard, directory=replace(heard.directory, incarnation=""))
    assert actions(gone, without) == [Clone("pg2")]
    assert actions(replace(vacant(), members=gone.members), without) == [], "also not for want of others"


def test_r14_what_a_promotion_by_hand_wrote_is_no_last_resort():
    """pg3 took timeline 2, which is pg1's, and nobody is left to copy from."""
    wrote = stopped(primary("pg3", notes=Notes(4, 4), lease=None, electing_s=99.0), timeline=2)
    assert actions(vacant(), wrote) == []
    writes = primary("pg3", notes=Notes(4, 4), lease=None)
    assert actions(vacant(), writes) == [IMMEDIATE, ForgetIncarnation()], "though the number was given out"


def test_r6_a_part_of_a_record_is_no_wal_that_history_left_out():
    """While its receiver connects to the new primary PostgreSQL still tells what the one before had brought."""
    begun = instance(lsn=LSN + 50, received_lsn=LSN + 50, replayed_lsn=LSN, streaming=False)
    replaying = replace(begun, receiver_running=False, replay_waits=False)
    for seen in (begun, replaying):
        assert rule(OPENED, standby("pg3", instance=seen)) != "rebuild"
    ended = replace(begun, receiver_running=False)
    assert rule(OPENED, standby("pg3", instance=ended)) == "rebuild", "all that there is has been looked at"


@pytest.mark.parametrize(
    ("present", "seen"),
    [
        (HANDED_OVER, replace(OLD_PRIMARY, role_changed_s=1.0)),
        (HANDED_OVER, replace(OLD_PRIMARY, successors=frozenset({"pg2"}))),
        (HANDED_OVER, stopped(OLD_PRIMARY, shut_down=False)),
        (state(lease=LeaseStatus.RELEASED), OLD_PRIMARY),
    ],
    ids=["after a moment", "it must confirm commits", "crashed", "asynchronous"],
)
def test_the_old_primary_is_not_kept_waiting(present, seen):
    assert rule(present, seen) == "start_standby"


@pytest.mark.parametrize(("holders", "rule"), [({"pg2", "pg3"}, "start_last"), ({"pg1", "pg2"}, "start_standby")])
def test_after_the_promotion_the_old_primary_waits_only_if_another_standby_can_confirm(holders, rule):
    before = synchronous()
    held = replace(before.appointment, node="pg2", epoch=5, opened=False, holders=frozenset(holders))
    sync = replace(before.sync_now, wanted=replace(before.sync_now.wanted, members=frozenset({"pg1", "pg3"})))
    promoting = replace(before, appointment=held, epoch=5, sync=(sync,))
    assert decide(promoting, replace(OLD_PRIMARY, successors=frozenset()), POLICY).rule == rule


@pytest.mark.parametrize("name", list(CASES)[: list(CASES).index("fence_reverted") + 1])
def test_a_node_fences_below_the_oldest_format_too(name):
    present, seen, expected = CASES[name]
    assert list(decide(replace(present, format=1), seen, POLICY).actions) == expected
