"""The metrics of the longest stalls, and the timeouts that `doctor` advises."""

from dataclasses import replace

import pytest

from appliance.api.metrics import metrics
from appliance.cluster.config import Policy, read_policy
from appliance.ha.model.disk.stalls import Stalls
from appliance.ha.model.reports import ReportSeen
from appliance.status.current import CurrentStatus
from appliance.status.doctor import OUTAGE_S, advised_settings, checkup
from tests.unit.api.building import TAKEN_S, published, report


def checks(stalls):
    """As pg1 judges what pg2 has reported."""
    value = published()
    value = replace(value, reports={**value.reports, "pg2": ReportSeen(report("pg2", stalls=stalls), 0.2)})
    return [check for check in checkup(CurrentStatus.at(value, TAKEN_S)) if check.code == "config.timeouts"]


@pytest.mark.parametrize("stalls", [None, Stalls(), Stalls((1.3,), (0.4,)), Stalls((600.0,), (45.0,))])
def test_short_stalls_and_real_outages_bring_no_advice(stalls):
    assert all(check.ok for check in checks(stalls))


@pytest.mark.parametrize(
    ("stalls", "detail", "settings"),
    [
        (Stalls(silences_s=(1.7,)), "pg2 saw the primary silent for 1.7 s", "failure_timeout=3s"),
        (Stalls(fsyncs_s=(600.0, 8.0)), "an fsync on pg2 stalled for 8.0 s", "failure_timeout=12s ttl=23s"),
    ],
)
def test_a_stall_that_came_close_brings_a_command(stalls, detail, settings):
    (check,) = checks(stalls)

    assert check.advice
    assert not check.ok
    assert check.detail.startswith(detail)
    assert f"`appliance config set {settings}`" in check.remedy
    assert ("`appliance switchover`" in check.remedy) is ("ttl" in settings)


def test_the_advised_settings_are_valid_and_end_the_advice():
    for tenths in range(14, round(10 * OUTAGE_S) + 1):
        settings = advised_settings(Policy(), tenths / 10)
        assert settings
        policy = read_policy({key: f"{seconds}s" for key, seconds in settings.items()})
        assert advised_settings(policy, tenths / 10) == {}, tenths


def test_each_member_exports_its_own_longest():
    value = published()
    text = metrics(replace(value, report=replace(value.report, stalls=Stalls((1.7, 1.0), (8.0,)))), TAKEN_S)
    samples = {line.split("{")[0]: float(line.split()[-1]) for line in text.splitlines() if not line.startswith("#")}

    assert samples["appliance_primary_silence_longest_seconds"] == 1.7
    assert samples["appliance_fsync_stall_longest_seconds"] == 8.0
