"""What the status says about a standby cluster."""

from dataclasses import replace

import pytest

from appliance.cluster.config import read_policy
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.reports import ReportSeen
from appliance.status.cluster import cluster_view
from tests.unit.api.building import published
from tests.unit.cluster import standbys
from tests.unit.ha.building import report

ARCHIVE = {"restore_command": "cp /archive/%f %p"}


def view(state, **changes):
    source = {"source": SourceReport("far1:5432", writable=True), "source_lag_bytes": 40}
    own, base = report("pg1", **{"in_recovery": True, "streaming": True, **source, **changes}), published()
    reports = {name: ReportSeen(report(name), 0.3) for name in ("pg2", "pg3")}
    shown = replace(base, state=state, report=own, reports=reports, policy=read_policy(state.config.document))
    return cluster_view(shown, shown.taken_s)


def test_a_standby_cluster_is_healthy_without_a_primary():
    found = view(standbys.following())
    assert (found.primary, found.summary) == (None, "healthy · can lose 1 node · standby cluster, read-only")
    assert [member.role for member in found.members] == ["standby_leader", "standby", "standby"]
    assert (found.standby.source, found.standby.receiving, found.standby.lag_bytes) == ("far1:5432", "stream", 40)


@pytest.mark.parametrize(
    ("found", "code"),
    [
        (view(standbys.demoting()), "standby.demoting"),
        (view(standbys.following(), streaming=False), "standby.not_following"),
        (view(standbys.following(ARCHIVE), streaming=False, wants_rebuild=True), "source.diverged"),
        (view(standbys.following(ARCHIVE), streaming=False, restoring=True), "standby.not_following"),
        (view(standbys.draining()), "standby.promoting"),
        (view(standbys.electing()), "cluster.no_primary"),
    ],
)
def test_any_other_state_is_critical(found, code):
    assert [problem.code for problem in found.problems if problem.severity == "critical"] == [code]
