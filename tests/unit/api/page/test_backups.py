"""Backups, drills and restores in the overview, and in the lines of `appliance top`."""

from dataclasses import replace

import pytest

from appliance.api.page.overview import overview
from appliance.cli.top.drawing import body
from appliance.cluster.backup.policy import BackupPolicy, Schedule
from appliance.cluster.backup.values import Attempt, Backup, Backups, Catalog, Gap, RestorePlan, Target, Task, Window
from appliance.cluster.config import Policy
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Change, Lost, Operation, OperationKind, Phase
from appliance.cluster.values import Position
from appliance.ha.model.reports import Copying, ReportSeen
from tests.unit.api.building import HISTORY, MIB, TAKEN_S, published, report, state

DAY_S = 1_789_948_800
"""Monday, 2026-09-21 00:00 UTC; the snapshot is taken at 14:13:20"""
SEGMENT = 16 * MIB
ENABLED = BackupPolicy(enabled=True)
FULL = Backup("F1", True, 1, SEGMENT, SEGMENT + 9, DAY_S, DAY_S + 59, 30 * MIB, 4 * MIB)
LATER = Backup("I2", False, 2, 6 * SEGMENT, 6 * SEGMENT + 9, DAY_S + 7140, DAY_S + 7199, 32 * MIB, MIB)
ABANDONED = replace(LATER, label="I3", timeline=1, started_s=DAY_S + 9000, finished_s=DAY_S + 9002, abandoned=True)
EARLY = Window(DAY_S + 60, DAY_S + 3600, FULL.stop_lsn, 3 * SEGMENT)
LATE = Window(DAY_S + 7200, DAY_S + 10800, LATER.stop_lsn, 9 * SEGMENT)
GAP = Gap(3 * SEGMENT, 5 * SEGMENT)
CATALOG = Catalog(2, 1_790_000_000.0, 9 * SEGMENT, (FULL, LATER, ABANDONED), (EARLY, LATE), (GAP,))
PASSED = Attempt(True, DAY_S + 8000, 42.0, "restored", 32 * MIB)
PROGRESS = "restoring files, 25 % of 32 MiB, 9 s left"


def shown(backups=Backups("shop-1", CATALOG), policy=ENABLED, reports=None, **changes):
    value = published(state=state(backups=backups, **changes), policy=Policy(backup=policy))
    return overview(replace(value, reports={**value.reports, **(reports or {})}), TAKEN_S)


def facts(view):
    return {fact.title: fact.text for fact in view.backups.facts}


def top(document):
    return [line.plain for line in body(document, 79)]


def running(kind, task, phase=Phase.RUNNING, requester="", reason="", message=""):
    return (Operation("op1", kind, requester, reason, "", "", 4, phase, message=message, task=task),)


def test_nothing_is_shown_while_backups_are_disabled():
    assert shown(policy=BackupPolicy()).backups is None


def test_before_the_first_listing_the_timeline_is_empty():
    view = shown(Backups(), replace(ENABLED, full=Schedule(), incremental=Schedule(), drill=Schedule()))
    assert view.backups.timeline == ()
    assert list(facts(view).values()) == [
        *("nothing yet", "none yet", "none yet"),
        "backup not scheduled, drill not scheduled",
    ]


def test_the_facts_name_the_newest_usable_backup_and_the_measured_restore_time():
    assert facts(shown(Backups("shop-1", CATALOG, last_drill=PASSED, passed_drill=PASSED))) == {
        "Restorable": "2026-09-21 02:00:00+00 to 2026-09-21 03:00:00+00, and 1 earlier window",
        "Last backup": "2026-09-21 01:59:59+00, incremental, 32 MB",
        "Last drill": "2026-09-21 02:13:20+00, restored 32 MB in 42 s",
        "Next": "backup 2026-09-22 01:00:00+00, drill 2026-09-26 03:00:00+00",
    }


def test_failures_are_marked_and_the_last_measurement_is_kept():
    failed = Attempt(False, DAY_S + 10800, 1.0, "pg2: no space")
    view = shown(Backups("shop-1", CATALOG, last_backup=failed, last_drill=failed, passed_drill=PASSED))
    assert [fact.title for fact in view.backups.facts if fact.failed] == ["Last backup", "Last drill"]
    assert facts(view)["Last drill"].endswith("no space; the drill of 2026-09-21 02:13:20+00 restored in 42 s")


def test_a_gap_lies_between_the_windows_around_it():
    timeline = shown().backups.timeline
    assert [period.kind for period in timeline] == ["full", "window", "gap", "incremental", "window", "abandoned"]
    assert (timeline[2].start_s, timeline[2].end_s) == (EARLY.end_s, LATE.start_s)
    assert timeline[2].text == "gap until 2026-09-21 02:00:00+00: WAL from 0/3000000 to 0/5000000 is missing"


@pytest.mark.parametrize(("window", "gaps"), [(EARLY, [(EARLY.end_s, None)]), (LATE, [])])
def test_a_gap_after_the_last_window_is_open_and_one_before_the_first_is_left_out(window, gaps):
    timeline = shown(Backups("shop-1", replace(CATALOG, windows=(window,)))).backups.timeline
    assert [(period.start_s, period.end_s) for period in timeline if period.kind == "gap"] == gaps


def test_a_scheduled_backup_names_the_primary_and_no_requester():
    (progress,) = shown(operations=running(OperationKind.BACKUP, Task(full=True), reason="scheduled")).operations
    assert (progress.title, progress.steps) == ("full backup on pg1: scheduled", ("pg1",))


@pytest.mark.parametrize(("age_s", "done", "detail"), [(0.3, 0.25, PROGRESS), (60.0, 0, "waiting for pg2")])
def test_a_drill_shows_the_current_progress_of_its_member(age_s, done, detail):
    working = report("pg2", progress=PROGRESS, copying=Copying(8 * MIB, 32 * MIB, 9.0))
    operations = running(OperationKind.DRILL, Task("pg2"), requester="ops")
    (progress,) = shown(operations=operations, reports={"pg2": ReportSeen(working, age_s)}).operations
    assert (progress.title, progress.done, progress.detail) == ("restore drill on pg2 by ops", done, detail)


@pytest.mark.parametrize(
    ("phase", "steps"),
    [
        (Phase.RUNNING, "[restoring] stopping promoting"),
        (Phase.STOPPING, "restoring [stopping] promoting"),
        (Phase.ELECTING, "restoring stopping [promoting]"),
    ],
)
def test_top_shows_the_target_and_the_phase_of_a_restore(phase, steps):
    plan = RestorePlan("shop-1", Target("time", DAY_S + 600), FULL, 2, (), EARLY.end_lsn, SEGMENT)
    operations = running(OperationKind.RESTORE, Task("pg2", plan=plan), phase, "ops", "[bold]orders")
    title, progress = next(line for line in top(to_json(shown(operations=operations))) if "[bold]" in line).splitlines()
    assert title == "restore to 2026-09-21 00:10:00+00 on pg2 by ops: [bold]orders"
    assert steps in progress


def test_top_shows_backups_and_a_restore_in_the_history():
    lost = Lost(Position(2, SEGMENT), "", 100, "", "ops", "op1", "")
    lines = top(to_json(shown(history=(*HISTORY, replace(HISTORY[1], change=Change.RESTORE, lost=lost)))))
    assert "11-23 05:00:00 ↺ restore pg3 → pg1, commits after the target given up" in lines
    assert "Last backup 2026-09-21 01:59:59+00, incremental, 32 MB" in lines
