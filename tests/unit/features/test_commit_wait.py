"""The commit wait in `doctor`."""

from dataclasses import replace

import pytest

from appliance.features.commit_wait.status import checks
from appliance.ha.model.commit_wait import CommitWait
from appliance.status.current import CurrentStatus
from tests.unit.api.building import TAKEN_S, published, state


@pytest.mark.parametrize("without", ["pg1", "pg2"])
def test_each_member_checks_only_its_own_module(without):
    value = published(state=replace(state(), format=4))
    reports = {
        name: replace(seen, report=replace(seen.report, commit_wait=CommitWait(in_force=name != without)))
        for name, seen in value.reports.items()
    }
    value = replace(value, reports=reports, report=reports["pg1"].report)

    ((_, ok, detail, _),) = checks(CurrentStatus.at(value, TAKEN_S))
    assert (ok, without in detail) == (without != "pg1", False)
