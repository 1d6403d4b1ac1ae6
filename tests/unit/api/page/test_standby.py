"""A standby cluster in the overview, and in the lines of `appliance top`."""

from dataclasses import replace

import pytest

from appliance.api.page.overview import overview
from appliance.cli.top.drawing import body
from appliance.cluster.json_values import to_json
from appliance.cluster.standby.commands import ElectAfterDrain
from appliance.cluster.standby.steps import bootstrapped, configured, step
from appliance.cluster.standby.values import Source, StandbyCluster, StandbyStage
from appliance.cluster.values import LeaseStatus
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.reports import ReportSeen
from tests.unit.api.building import LSN, MIB, TAKEN_S, published, report, state

SOURCE = Source(("east1:5432", "east2:5432"))
STREAMS = {"source": SourceReport("east2:5432", writable=True, current=True), "source_lag_bytes": 2 * MIB}
RESTORES = {"streaming": False, "restoring": True, "source": SourceReport(archive_delivers=True)}


def following(**leader):
    """pg1 is the standby leader, as pg2 knows it. pg3 is 3 MB behind pg1."""
    cluster = state(history=(), lease=LeaseStatus.NONE)
    without_lease = bootstrapped(replace(cluster, timelines=cluster.timelines[-1:]), SOURCE)
    cluster = replace(without_lease, timelines=cluster.timelines)
    reports = [report("pg1", **(STREAMS | leader)), report("pg2"), report("pg3", lsn=LSN - 3 * MIB)]
    return published("pg2", state=cluster, reports={each.node: ReportSeen(each, 0.3) for each in reports})


def top(seen):
    return [line.plain for line in body(to_json(overview(seen, TAKEN_S)), 79)]


def test_the_standby_leader_is_the_root_and_its_lag_is_that_behind_the_source():
    shown = overview(following(), TAKEN_S)
    assert [(m.name, m.role, m.source, m.well, m.lag) for m in shown.members] == [
        ("pg1", "standby leader", "", True, "2.0 MB"),
        ("pg2", "standby", "pg1", True, "0 B"),
        ("pg3", "standby", "pg1", True, "3.0 MB"),
    ]
    assert (shown.primary, shown.standby.leader, list(shown.connections)) == (None, "pg1", ["Reads"])
    assert shown.verdict != "critical"
    assert "no primary" not in shown.summary


@pytest.mark.parametrize(
    ("leader", "words", "well", "lag"),
    [
        ({}, "streams from east2:5432 (primary), 2.0 MB behind", True, "2.0 MB"),
        ({**RESTORES, "source_lag_bytes": None}, "restores WAL from the archive", True, "?"),
        ({"streaming": False}, "is not receiving WAL from east1:5432, east2:5432", False, "broken"),
        (
            {"source": None, "source_lag_bytes": None},
            "has not reported whether it follows east1:5432, east2:5432",
            False,
            "?",
        ),
    ],
)
def test_the_source_is_described(leader, words, well, lag):
    shown = overview(following(**leader), TAKEN_S)
    assert (shown.standby.source, shown.members[0].well, shown.members[0].lag) == (f"pg1 {words}", well, lag)


def test_top_shows_the_source_instead_of_a_lease():
    lines = top(following())
    assert "WAL   pg1 streams from east2:5432 (primary), 2.0 MB behind · seen from pg2" in lines
    assert any(line.startswith("☆ pg1") for line in lines)
    assert not any(line.startswith("Lease") for line in lines)


def test_a_primary_that_is_being_demoted_is_still_shown_with_its_lease():
    shown = overview(published(state=state(standby=StandbyCluster(StandbyStage.DEMOTING, SOURCE))), TAKEN_S)
    assert (shown.standby, shown.members[0].role, shown.lease.left_s) == (None, "primary", 5.5)


def test_the_election_of_a_promotion_shows_no_last_primary():
    seen = following()
    electing = step(configured(seen.state, None), ElectAfterDrain(seen.state.epoch))
    shown = overview(replace(seen, state=electing), TAKEN_S)
    assert (shown.standby, shown.members[0].role) == (None, "last standby leader")
