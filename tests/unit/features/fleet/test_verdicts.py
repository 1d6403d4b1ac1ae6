"""`status` and `check` name both verdicts, for one cluster and for all contexts."""

import pytest

from tests.unit.cli.handlers.test_status import stale
from tests.unit.status.test_verdicts import QUEUE, sampled, without_standby

ASKED = ((), ("--only", "cluster"), ("--only", "application"))


@pytest.mark.parametrize(
    ("change", "codes"),
    [
        pytest.param(lambda _: sampled(), [0, 0, 0], id="healthy"),
        pytest.param(lambda _: sampled(QUEUE), [2, 0, 2], id="lock queue"),
        pytest.param(lambda _: without_standby(QUEUE), [2, 1, 2], id="lock queue and a lost voter"),
        pytest.param(lambda _: without_standby(), [1, 1, 0], id="lost voter"),
        pytest.param(lambda value: value, [0, 0, 3], id="no samples"),
        pytest.param(stale, [2, 2, 3], id="no quorum"),
    ],
)
def test_check_can_ask_for_one_verdict(fleet, appliance, change, codes):
    fleet.add("shop", url := fleet.node(change))
    for target in (("--api", url), ("--all-contexts",)):
        assert [appliance("check", *target, *only).code for only in ASKED] == codes


def test_the_headline_is_in_every_command(fleet, appliance):
    fleet.add("shop", url := fleet.node(lambda _: sampled(QUEUE)))
    for command in ("status", "check"):
        assert "application blocked; cluster healthy" in appliance(command, "--api", url).out.splitlines()[0]
        assert "application blocked; cluster healthy" in appliance(command, "--all-contexts").out
    assert "application blocked; cluster healthy" in appliance("doctor", "--api", url).out


def test_a_wrong_subject_is_refused(fleet, appliance):
    url = fleet.node()
    wrong = appliance("check", "--api", url, "--only", "both")
    assert (wrong.code, "'cluster', 'application'" in wrong.err) == (2, True)
    with_lag = appliance("check", "--api", url, "--only", "application", "--warning-lag", "1MB")
    assert (with_lag.code, "omit its thresholds or --only" in with_lag.out) == (3, True)
