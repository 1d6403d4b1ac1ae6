"""The Raft leader's rules for backups, drills and restores, through the whole of `plan`."""

from dataclasses import replace

import pytest

from appliance.cluster.backup.commands import EndTask, Restored
from appliance.cluster.backup.values import Attempt, Gap, Task
from appliance.cluster.causes import PrimaryStop, StopCause
from appliance.cluster.commands import (
    Appoint,
    CancelOperation,
    Depose,
    OpenElection,
    Promoted,
    Release,
    ReleaseWithCause,
    SetTags,
)
from appliance.cluster.config import read_policy
from appliance.cluster.records import OperationKind, Order, Phase
from appliance.cluster.values import ASYNCHRONOUS, Vote
from appliance.ha.leader.backup_schedule import LOST_S, begin_task, planned_key
from appliance.ha.leader.plan import plan
from appliance.ha.leader.restore import _STOP_LIMIT_S as STOP_LIMIT_S
from appliance.ha.model.backup.archiving import Archived
from tests.unit.cluster.backups import (
    CATALOG,
    NOW_S,
    STAGED,
    after,
    backup,
    drill,
    enabled,
    restore,
    restored,
    staging,
    stopped,
    stopping,
)
from tests.unit.cluster.building import AT, BACKUP, LSN, appoint, contested, state, vacant, vote, working
from tests.unit.ha.building import ALL, heard, report, situation, turn

DAY_S = 86400
ARCHIVING = ALL | heard(report("pg1", archived=Archived(2, LSN)))
PASSED = Attempt(True, NOW_S, 1.0, "")
ELECTING = after(restored(), OpenElection(6, 5, "restore"))


def planned(present, reports=ARCHIVING, later_s=0.0, **leader):
    now = situation(present, reports, read_policy(present.config.document), **leader)
    return plan(replace(now, wall_s=NOW_S + later_s)).commands


def ended(present, *arguments, **leader):
    """Return the last operation after the planned commands."""
    return after(present, *planned(present, *arguments, **leader)).operations[-1]


def test_each_cluster_and_each_recovery_gets_its_own_stanza():
    new = enabled(state(name="shop.eu"), stanza="", catalog=None)
    recovered = replace(new, recovery=replace(new.recovery, number=7))
    names = {planned(new)[0].stanza, planned(new, later_s=1)[0].stanza, planned(recovered)[0].stanza}
    assert [name.rpartition("-")[0] for name in names] == ["shop-eu"] * 3


def test_a_cluster_without_backups_proposes_nothing_for_them():
    assert planned(state(), later_s=30 * DAY_S) == planned(state(format=2), later_s=30 * DAY_S) == ()


def test_a_week_has_one_full_backup_six_incremental_ones_and_a_drill():
    present, started = enabled(), []
    for hour in range(7 * 24):
        for begin in planned(present, later_s=hour * 3600):
            present = after(present, begin, EndTask(begin.id, PASSED))
            started.append("full" if begin.task.full else begin.kind.value)
    assert started == [*["backup"] * 5, "drill", "full", "backup"]


def test_a_due_backup_waits_only_a_minute_for_a_reinit():
    copying = turn(OperationKind.REINIT, replaces="inc-pg3", before=enabled())
    assert planned(copying, later_s=DAY_S, waits_s={"r1": 59}) == ()
    assert ended(copying, later_s=DAY_S, waits_s={"r1": 61}).kind is OperationKind.BACKUP


def test_missed_times_count_as_one():
    present, started = enabled(), []
    while (commands := planned(present, later_s=30 * DAY_S + len(started))) and len(started) < 9:
        present = after(present, *commands, EndTask(commands[0].id, PASSED))
        started.append("full" if commands[0].task.full else commands[0].kind.value)
    assert started == ["full", "backup", "drill"]


@pytest.mark.parametrize(
    ("present", "reports"),
    [
        (enabled(catalog=None), ARCHIVING),
        (enabled(), ALL),
        (enabled(), heard(report("pg1", archived=Archived(2, LSN)), age_s=60.0)),
        (enabled(working()), ARCHIVING),
        (after(enabled(), backup()), ARCHIVING),
    ],
    ids=["not listed", "not archiving", "old report", "restart", "backup"],
)
def test_a_due_backup_waits(present, reports):
    assert not [command for command in planned(present, reports, DAY_S) if hasattr(command, "task")]


@pytest.mark.parametrize(
    ("changes", "reason", "full"),
    [
        ({"backups": (), "windows": ()}, "no backup can be restored", True),
        ({"gaps": (Gap(LSN, 2 * LSN),)}, "the WAL archive has a gap", False),
        ({"backups": (BACKUP, replace(BACKUP, abandoned=True))}, "the newest backup is of an abandoned timeline", True),
    ],
)
def test_a_backup_starts_at_once_when_the_present_cannot_be_restored(changes, reason, full):
    (begin,) = planned(enabled(catalog=replace(CATALOG, **changes)))
    assert (begin.kind, begin.order.reason, begin.task.full) == (OperationKind.BACKUP, reason, full)


def test_backups_that_succeed_without_closing_the_gap_are_repeated_ever_more_rarely():
    present, started_s = enabled(catalog=replace(CATALOG, gaps=(Gap(LSN, 2 * LSN),))), []
    for later_s in range(0, 2000, 10):
        for begin in planned(present, later_s=later_s):
            present = after(present, begin, EndTask(begin.id, Attempt(True, NOW_S + later_s, 1.0, "")))
            started_s.append(later_s)
    assert started_s == [0, 10, 70, 310, 1270]


@pytest.mark.parametrize("key", ["request-1", "incremental-1"], ids=["requested", "retry of a scheduled one"])
def test_another_backup_between_two_gaps_ends_their_pause(key):
    present = enabled(catalog=replace(CATALOG, gaps=(Gap(LSN, 2 * LSN),)))
    for number in range(7):
        present = after(present, backup(f"b{number}", key=key), EndTask(f"b{number}", PASSED))
        (begin,) = planned(present, later_s=number)
        present = after(present, begin, EndTask(begin.id, PASSED))
        assert begin.order.reason == "the WAL archive has a gap"


@pytest.mark.parametrize("is_requested", [False, True], ids=["scheduled", "requested"])
@pytest.mark.parametrize("backup_in_second", [False, True])
@pytest.mark.parametrize("gap_in_second", [False, True])
def test_only_a_backup_in_the_same_repository_ends_the_pause(gap_in_second, backup_in_second, is_requested):
    whole = enabled().backups
    broken = replace(whole, catalog=replace(CATALOG, gaps=(Gap(LSN, 2 * LSN),)))
    first, second = (whole, broken) if gap_in_second else (broken, whole)
    present = replace(enabled(), format=6, backups=replace(first, second=second))
    for number in range(2):
        (begin,) = planned(present, later_s=number)
        present = after(present, begin, EndTask(begin.id, PASSED))
    assert planned(present, later_s=2) == ()

    if is_requested:
        task = Task(key=planned_key("request-b", second=backup_in_second))
        other = begin_task("b", OperationKind.BACKUP, task, Order("", "", AT), second=backup_in_second)
    else:
        due = replace(whole, backup_due_s=0.0)
        backups = replace(whole, second=due) if backup_in_second else replace(due, second=whole)
        (other,) = planned(replace(present, backups=backups), later_s=1.5)
        other = replace(other, task=replace(other.task, due_s=0.0))
    present = after(present, other, EndTask(other.id, PASSED))
    assert bool(planned(present, later_s=2)) == (backup_in_second == gap_in_second)


def test_a_gap_after_each_nightly_backup_is_always_closed_at_once():
    present = enabled(catalog=replace(CATALOG, gaps=(Gap(LSN, 2 * LSN),)))
    for day in range(1, 8):
        for later_s, reason in ((day * DAY_S, "scheduled"), (day * DAY_S + 1, "the WAL archive has a gap")):
            (begin,) = planned(present, later_s=later_s)
            assert (begin.kind, begin.order.reason) == (OperationKind.BACKUP, reason)
            present = after(present, begin, EndTask(begin.id, Attempt(True, NOW_S + later_s, 1.0, "")))


@pytest.mark.parametrize(("failures", "pause_s"), [(1, 15), (2, 30), (8, 1920), (9, 3600), (5000, 3600)])
def test_a_retry_backs_off(failures, pause_s):
    failed = enabled(failures=failures, retry=Task("pg3", key="k"), last_backup=replace(PASSED, ok=False))
    assert planned(failed, later_s=pause_s - 1) == ()
    assert planned(failed, later_s=pause_s)[0].task == Task(key="k")


def test_a_backup_from_a_standby_skips_a_delayed_one_and_falls_back_to_the_primary():
    present = enabled(settings={"from": "standby"})
    assert planned(present, later_s=DAY_S)[0].task.member == "pg2"
    assert planned(after(present, SetTags("pg2", {"apply_delay": "1h"})), later_s=DAY_S)[0].task.member == "pg3"
    assert planned(present, {"pg1": ARCHIVING["pg1"]}, DAY_S)[0].task.member == ""


@pytest.mark.parametrize("task", [backup(member="pg2"), drill(), restore()], ids=lambda task: task.kind)
def test_a_task_fails_when_its_member_is_lost_but_not_for_a_new_raft_leader(task):
    running, silent = after(enabled(), task), ARCHIVING | heard(report("pg2"), age_s=LOST_S + 1)
    assert ended(running, silent, leading_s=LOST_S + 1).phase is Phase.FAILED
    assert ended(running, silent, leading_s=LOST_S).phase is Phase.RUNNING
    assert ended(running, leading_s=LOST_S + 1).phase is Phase.RUNNING


def test_a_failover_ends_a_restore_that_is_being_staged():
    found = ended(after(staging(vacant()), appoint("pg3", vote("pg3"))))
    assert (found.phase, "the cluster keeps its data" in found.message) == (Phase.FAILED, True)


def test_the_data_are_replaced_once_the_primary_has_stopped_and_archived_everything():
    assert planned(stopping()) == ()
    assert planned(stopped()) == (Restored("r1", AT),)


KILLED = ReleaseWithCause(4, "pg1", "killed", stop=PrimaryStop(StopCause.OTHER, "it waited for session 7"))


@pytest.mark.parametrize(
    ("present", "reports", "why"),
    [
        (stopped(), {"pg1": ARCHIVING["pg1"]}, "pg2 is not reporting"),
        (stopped(), ALL, "could not archive its last WAL"),
        (stopped(), ALL | heard(report("pg1", archived=Archived(2, LSN - (1 << 24)))), "could not archive"),
        (stopped(), ALL | heard(report("pg1", archived=Archived(1, LSN))), "could not archive"),
        (after(stopping(), Release(4, "pg1", "killed")), ARCHIVING, "did not shut down cleanly"),
        (after(stopping(), KILLED), ARCHIVING, "killed because it waited for session 7"),
        (after(stopping(), Depose(4, "silent")), ARCHIVING, "did not shut down cleanly"),
    ],
)
def test_a_restore_that_could_not_be_undone_waits_and_then_keeps_the_old_data(present, reports, why):
    assert planned(present, reports, waits_s={"r1": 5.0}, confirmed_s=5.0) == ()
    failed = after(present, *planned(present, reports, waits_s={"r1": 11.0}, confirmed_s=11.0))
    assert (failed.operations[-1].phase, why in failed.operations[-1].message) == (Phase.FAILED, True)
    assert [type(command) for command in planned(failed, reports)] == [OpenElection]


def test_a_restore_fails_if_the_primary_does_not_stop():
    assert ended(stopping(), waits_s={"r1": STOP_LIMIT_S}).phase is Phase.STOPPING
    assert ended(stopping(), waits_s={"r1": 2 * STOP_LIMIT_S}).phase is Phase.FAILED


def test_a_restore_replaces_the_data_during_an_election_that_has_no_winner():
    assert planned(stopping(vacant()), ALL) == (Restored("r1", AT),)


def test_a_contested_lease_must_expire_first():
    assert planned(stopping(contested()), confirmed_s=3.0) == ()
    assert [type(command) for command in planned(stopping(contested()), confirmed_s=60.0)] == [Depose]


def test_a_restore_is_done_when_its_member_accepts_connections_and_names_the_undo():
    ballot = Vote(6, "pg2", STAGED.incarnation, STAGED.end)
    opened = after(ELECTING, Appoint(6, "pg2", (ballot,), 4, ASYNCHRONOUS, "", AT), Promoted(6, "pg2", 4, 3, LSN))
    assert ended(opened, {}).phase is Phase.ELECTING
    done = ended(opened, heard(report("pg2", primary=True, timeline=4)))
    assert (done.phase, done.message.endswith("restore --latest --timeline 2`")) == (Phase.DONE, True)


def test_a_restore_whose_member_is_lost_ends_so_that_another_can_start():
    assert ended(ELECTING, {}, waits_s={"r1": 599.0}).phase is Phase.ELECTING
    failed = after(ELECTING, *planned(ELECTING, {}, waits_s={"r1": 601.0}))
    assert after(failed, restore("r2", "pg3", timeline=4)).running_task().id == "r2"


def test_a_cancelled_restore_is_followed_by_an_election():
    assert [type(c) for c in planned(after(stopped(), CancelOperation("r1", "anna", AT)))] == [OpenElection]
