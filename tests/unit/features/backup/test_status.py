"""Backups in `status`, `doctor` and `/metrics`."""

from dataclasses import replace

import pytest
from prometheus_client.parser import text_string_to_metric_families

from appliance.api.metrics import metrics
from appliance.cluster.backup.commands import EndTask, EndTaskWithCause
from appliance.cluster.backup.values import Attempt, Gap
from appliance.cluster.causes import Failure
from appliance.cluster.config import read_policy
from appliance.cluster.records import Config
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.observation import Pending
from appliance.status.cluster import cluster_view
from appliance.status.current import CurrentStatus
from appliance.status.doctor import checkup
from tests.unit.api.building import LSN, TAKEN_S, published, report, state
from tests.unit.cluster.backups import CATALOG, NOW_S, after, drill, enabled
from tests.unit.cluster.building import BACKUP

PASSED, FAILED = Attempt(True, NOW_S - 60, 42.0, ""), Attempt(False, NOW_S - 30, 1.0, "no space left")
GAP = replace(CATALOG, gaps=(Gap(CATALOG.archived_lsn, 2 * CATALOG.archived_lsn),))


def shown(settings=None, primary=None, **changes):
    present = enabled(state(), settings, **changes)
    own = report("pg1", primary=True, **(primary or {"archived": Archived(2, LSN - 96)}))
    value = published(state=present, policy=read_policy(present.config.document), report=own, wall_time=NOW_S)
    return replace(value, reports={**value.reports, "pg1": replace(value.reports["pg1"], report=own)})


def advice(value):
    found = checkup(CurrentStatus.at(value, TAKEN_S))
    return {check.code: check.ok for check in found if check.code.startswith("backup.")}


def gauges(value):
    samples = (each for family in text_string_to_metric_families(metrics(value, TAKEN_S)) for each in family.samples)
    ours = (each for each in samples if each.name.startswith(("appliance_backup_", "appliance_archive_")))
    return {each.name.removeprefix("appliance_"): each.value for each in ours}


def test_a_cluster_with_a_backup_is_healthy_and_shows_its_window_and_schedule():
    view = cluster_view(shown(), TAKEN_S)
    assert (view.verdict, view.backup.windows, view.backup.archive_lag_bytes) == ("healthy", CATALOG.windows, 96)
    assert view.backup.next_backup_s == NOW_S - NOW_S % 86400 + 86400 + 3600
    assert cluster_view(published(), TAKEN_S).backup is None


@pytest.mark.parametrize(
    ("value", "code", "verdict"),
    [
        (shown(catalog=None), "backup.none", "degraded"),
        (shown(catalog=replace(CATALOG, windows=())), "backup.none", "degraded"),
        (shown(catalog=GAP), "backup.gap", "critical"),
        (shown(catalog=replace(CATALOG, listed_s=NOW_S - 901)), "backup.stale", "degraded"),
        (shown(last_backup=FAILED), "backup.failed", "degraded"),
        (shown(last_drill=FAILED, passed_drill=PASSED), "backup.drill_failed", "degraded"),
        (
            shown(primary={"pending": {"archive_mode": Pending("off", "on")}}, catalog=None),
            "backup.not_archiving",
            "degraded",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_endangers_a_restore_is_reported(value, code, verdict):
    view = cluster_view(value, TAKEN_S)
    assert ([p.code for p in view.problems if p.code.startswith("backup.")], view.verdict) == ([code], verdict)


@pytest.mark.parametrize(
    ("document", "fails"),
    [
        ({}, True),
        ({"backup": {"enabled": False}}, False),
        ({"postgresql": {"parameters": {"archive_mode": "on", "archive_command": "cp %p /archive/%f"}}}, False),
    ],
)
def test_doctor_fails_without_backups_unless_the_operator_has_decided_otherwise(document, fails):
    own = published(state=state(config=Config(1, document)), policy=read_policy(document))
    [check] = (each for each in checkup(CurrentStatus.at(own, TAKEN_S)) if each.code == "backup.enabled")
    assert (check.ok, check.advice) == (False, not fails)
    assert "backup.enabled" not in [problem.code for problem in cluster_view(own, TAKEN_S).problems]


def test_doctor_wants_a_schedule_and_a_recent_drill():
    assert advice(shown(passed_drill=PASSED)) == {"backup.enabled": True, "backup.window": True, "backup.drill": True}
    assert advice(shown({"full": "off", "incremental": "off"})) == {
        "backup.enabled": True,
        "backup.window": False,
        "backup.drill": False,
    }
    assert not advice(shown(passed_drill=replace(PASSED, ended_s=NOW_S - 32 * 86400)))["backup.drill"]


def test_metrics_have_the_window_the_drill_and_the_gaps():
    assert gauges(shown(catalog=GAP, last_drill=FAILED, passed_drill=PASSED)) == {
        "backup_enabled": 1,
        "backup_window_start_timestamp_seconds": BACKUP.finished_s + 1,
        "backup_window_end_timestamp_seconds": NOW_S - 30,
        "backup_last_success_timestamp_seconds": BACKUP.finished_s,
        "backup_last_drill_timestamp_seconds": NOW_S - 60,
        "backup_restore_seconds": 42,
        "backup_last_backup_failed": 0,
        "backup_last_drill_failed": 1,
        "archive_lag_bytes": 96,
        "archive_gaps": 1,
        "archive_open_gap": 1,
    }


def test_metrics_invent_no_time():
    assert gauges(published()) == {"backup_enabled": 0}
    assert not [name for name in gauges(shown(catalog=None)) if name.endswith("_seconds")]


def test_the_hint_after_a_failed_drill_follows_its_cause():
    full = after(enabled(state()), drill(), EndTaskWithCause("d1", FAILED, cause=Failure.NO_SPACE))
    other = after(full, drill("d2"), EndTask("d2", FAILED))
    for present, hint in ((full, "free space"), (other, "fix the cause")):
        problems = cluster_view(replace(shown(), state=present), TAKEN_S).problems
        assert next(each.hint for each in problems if each.code == "backup.drill_failed").startswith(hint)
