"""`apply` for backups and drills: the stanza, the catalog, due times and retries."""

from dataclasses import replace

import pytest

from appliance.cluster.backup.commands import BeginTask, EndTask, NameStanza, NoteCatalog
from appliance.cluster.backup.values import Attempt, Backups, Catalog, Task
from appliance.cluster.commands import (
    AbandonBootstrap,
    BeginBootstrap,
    BootstrapFromBackup,
    FinishBootstrap,
    Recovered,
    SetConfig,
    StartOperation,
)
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from tests.unit.cluster.backups import CATALOG, NOW_S, ORDER, after, backup, drill, enabled, refusal, restore, restored
from tests.unit.cluster.building import AT, LSN, PLAN, STANZA, state

PASSED, FAILED = Attempt(True, NOW_S, 2.0, "done"), Attempt(False, NOW_S, 2.0, "no space")
DUE_S = NOW_S + 60
LATER = Catalog(2, DUE_S)
REINIT = replace(restore("i1"), kind=OperationKind.REINIT)
DISABLE = SetConfig(1, {"synchronous_mode": "off"})
KEPT = {"pg1": "inc-pg1"}


def test_the_stanza_is_named_once_and_earlier_due_times_are_skipped():
    named = after(replace(enabled(), backups=Backups()), NameStanza("shop-1", NOW_S))
    assert named.backups.stanza == "shop-1"
    assert refusal(named, NameStanza("shop-2", NOW_S)) == "backup.stanza"
    for task in (backup(due_s=NOW_S), backup(due_s=NOW_S, full=True), drill(due_s=NOW_S)):
        assert refusal(named, task) == "backup.due"


@pytest.mark.parametrize("present", [state(format=1), ClusterState(format=2)], ids=["format 1", "not bootstrapped"])
def test_backups_need_format_2_and_a_cluster(present):
    assert refusal(present, NameStanza(STANZA, NOW_S)) == "backup.format"


@pytest.mark.parametrize("attempt", [PASSED, FAILED], ids=["passed", "failed"])
@pytest.mark.parametrize("task", [backup(due_s=DUE_S), backup(due_s=DUE_S, full=True), drill(due_s=DUE_S)])
def test_a_due_time_is_accepted_once(task, attempt):
    ended = after(enabled(), task, EndTask(task.id, attempt))
    assert refusal(ended, replace(task, id="again")) == "backup.due"
    assert after(ended, replace(task, id="next", task=replace(task.task, due_s=DUE_S + 1))).running_task().id == "next"


def test_a_full_backup_stands_for_the_incremental_one_of_the_same_time_but_not_the_reverse():
    full = after(enabled(), backup(due_s=DUE_S, full=True), EndTask("b1", PASSED))
    assert refusal(full, backup("b2", due_s=DUE_S)) == "backup.due"
    incremental = after(enabled(), backup(due_s=DUE_S), EndTask("b1", PASSED))
    assert after(incremental, backup("b2", due_s=DUE_S, full=True)).backups.full_due_s == DUE_S


def test_a_requested_backup_leaves_the_schedule_alone():
    assert after(enabled(), backup(full=True)).backups == enabled().backups


@pytest.mark.parametrize("first", [backup(), drill(), restore(), REINIT], ids=lambda task: task.kind)
@pytest.mark.parametrize("second", [backup("x"), drill("x"), replace(REINIT, id="x")], ids=lambda task: task.kind)
def test_only_one_task_uses_the_repository(first, second):
    assert refusal(after(enabled(), first), second) == "operation.running"


@pytest.mark.parametrize("first", [backup(), drill()], ids=lambda task: task.kind)
def test_a_restore_cancels_a_backup_or_drill_unless_it_is_refused_itself(first):
    running = after(enabled(), first)
    assert refusal(running, restore(timeline=2)) == "timeline.used"
    restoring = after(running, restore())
    assert [(o.id, o.phase) for o in restoring.operations] == [(first.id, Phase.CANCELLED), ("r1", Phase.RUNNING)]
    assert refusal(restoring, EndTask(first.id, PASSED)) == "operation.ended"


def test_a_switchover_runs_beside_a_backup():
    switchover = StartOperation("s1", OperationKind.SWITCHOVER, "anna", "", "pg2", 4, AT)
    assert [o.id for o in after(enabled(), backup(), switchover).under_way] == ["b1", "s1"]


@pytest.mark.parametrize(
    ("task", "code"),
    [
        (backup(member="pg9"), "member.unknown"),
        (BeginTask("x", OperationKind.RESTART, Task("pg2"), ORDER), "operation.kind"),
        (replace(REINIT, task=Task("pg2")), "restore.plan"),
        (replace(REINIT, task=Task("pg1", plan=PLAN)), "rebuild.last_primary"),
    ],
)
def test_a_task_is_refused(task, code):
    assert refusal(enabled(), task) == code


def test_a_failed_backup_is_retried_under_its_key_until_it_succeeds():
    failed = after(enabled(), backup(full=True, key="full-1", due_s=DUE_S), EndTask("b1", FAILED))
    retry = failed.backups.retry
    assert (retry, failed.operations[-1].phase) == (Task(full=True, key="full-1"), Phase.FAILED)
    again = after(failed, replace(backup("b2"), task=retry), EndTask("b2", FAILED))
    assert (again.backups.retry, again.backups.failures) == (retry, 2)
    done = after(again, replace(backup("b3"), task=retry), EndTask("b3", PASSED, LATER)).backups
    assert (done.retry, done.failures, done.last_backup, done.catalog) == (None, 0, PASSED, LATER)


@pytest.mark.parametrize("attempt", [PASSED, FAILED], ids=["passed", "failed"])
def test_an_incremental_backup_does_not_replace_the_retry_of_a_full_one(attempt):
    failed = after(enabled(), backup(full=True, key="full-1"), EndTask("b1", FAILED))
    assert after(failed, backup("b2"), EndTask("b2", attempt)).backups.retry.key == "full-1"


def test_a_failed_drill_keeps_the_last_one_that_passed_and_is_not_retried():
    found = after(enabled(), drill(), EndTask("d1", PASSED), drill("d2"), EndTask("d2", FAILED)).backups
    assert (found.last_drill, found.passed_drill, found.retry, found.failures) == (FAILED, PASSED, None, 0)


def test_a_long_message_is_cut():
    ended = after(enabled(), backup(), EndTask("b1", replace(FAILED, message="x" * 100_000)))
    assert len(ended.backups.last_backup.message) == 1000


def test_an_older_listing_does_not_replace_a_newer_one():
    listed = after(enabled(), NoteCatalog(STANZA, 1, LATER))
    assert listed.backups.catalog == LATER
    assert refusal(listed, NoteCatalog(STANZA, 1, CATALOG)) == "backup.catalog"
    assert refusal(listed, NoteCatalog("another", 2, CATALOG)) == "backup.catalog"
    backed_up = after(enabled(), backup(), EndTask("b1", PASSED, LATER))
    assert refusal(backed_up, NoteCatalog(STANZA, 1, CATALOG)) == "backup.catalog"
    assert refusal(restored(), NoteCatalog(STANZA, 1, CATALOG)) == "backup.catalog"


@pytest.mark.parametrize("task", [restore(), REINIT], ids=lambda task: task.kind)
def test_disabling_waits_for_a_restore(task):
    assert refusal(after(enabled(), task), DISABLE) == "operation.running"


@pytest.mark.parametrize("task", [backup(), drill()], ids=lambda task: task.kind)
def test_disabling_cancels_a_backup_or_drill_forgets_the_catalog_and_keeps_the_stanza(task):
    disabled = after(enabled(failures=3), task, DISABLE)
    assert disabled.operations[-1].phase is Phase.CANCELLED
    assert (disabled.backups.stanza, disabled.backups.catalog, disabled.backups.failures) == (STANZA, None, 0)
    for command in (backup("b2"), restore(), NoteCatalog(STANZA, disabled.backups.version, CATALOG)):
        assert refusal(disabled, command) == "backup.disabled"


@pytest.mark.parametrize("task", [backup(), drill(), restore()], ids=lambda task: task.kind)
def test_a_quorum_recovery_ends_the_task_and_leaves_the_stanza(task):
    recovered = after(enabled(), task, Recovered(7, KEPT))
    assert (recovered.operations[-1].phase, recovered.backups) == (Phase.FAILED, Backups())
    assert refusal(recovered, NoteCatalog(STANZA, 0, CATALOG)) == "backup.catalog"
    assert refusal(after(recovered, NameStanza("shop-2", NOW_S)), restore("r2")) == "restore.plan"


def test_a_quorum_recovery_remembers_which_timelines_a_restore_replaced():
    assert after(restored(), Recovered(7, KEPT)).backups.restored_timeline == 3


def test_the_plan_of_a_bootstrap_lasts_only_as_long_as_that_bootstrap():
    begin = BeginBootstrap("shop", "pg1", {})
    begun = after(ClusterState(members=state().members, format=2), BootstrapFromBackup(begin, PLAN))
    assert begun.bootstrap_plan == PLAN
    for command in (begin, AbandonBootstrap("pg1", "failed"), FinishBootstrap("pg1", "7", "new", Position(3, LSN), AT)):
        ended = after(begun, command)
        assert (ended.bootstrap_plan, ended.backups.stanza) == (None, "")
    assert refusal(enabled(), BootstrapFromBackup(begin, PLAN)) == "bootstrap.done"
