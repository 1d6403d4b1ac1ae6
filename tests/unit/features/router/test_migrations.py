"""A standby announces a migration once it has replayed it."""

from appliance.features.router.migrations import Migrations
from appliance.frozen import replace
from appliance.ha.model.session_module import SessionModuleSeen
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published


def standby(changes, primary_lsn, replayed_lsn):
    base = published("pg2")
    primary = base.reports["pg1"]
    report = replace(primary.report, lsn=primary_lsn, session_module=SessionModuleSeen(True, "", changes))
    reports = {**base.reports, "pg1": replace(primary, report=report)}
    return CurrentStatus(replace(base, reports=reports, report=replace(base.report, replayed_lsn=replayed_lsn)), 0)


def test_a_migration_counts_after_its_replay():
    migrations = Migrations()
    steps = ((0, 100, 100), (1, 200, 150), (1, 300, 199), (1, 400, 200))
    assert [migrations.applied(standby(*step)).schema_changes for step in steps] == [0, 0, 0, 1]


def test_a_position_that_a_restore_has_given_up_is_not_awaited():
    migrations = Migrations()
    steps = ((0, 100, 100), (1, 900, 150), (0, 120, 120), (1, 130, 130))
    assert [migrations.applied(standby(*step)).schema_changes for step in steps] == [0, 0, 0, 1]
