"""Random sessions get the results of a direct connection, or a clear error."""

import os
from itertools import cycle

import pytest

from tests.harness import session_judge
from tests.harness.session_judge import judge, script

SESSIONS = int(os.environ.get("APPLIANCE_TEST_SESSIONS", "120"))
SEED = int(os.environ.get("APPLIANCE_TEST_SESSION_SEED", "0"))
pytestmark = pytest.mark.timeout(120 + SESSIONS // 5)


@pytest.fixture
def seed(rig, request):
    rig.administer(session_judge.SCHEMA)
    return f"{SEED} {request.node.name}"


def test_the_pooled_port(rig, seed, record_property):
    def switch():
        next(switches)()

    switches = cycle((rig.restart, *[rig.reconnect] * 9))
    steps = script(seed, SESSIONS, switches=SESSIONS // 30)
    counts = judge(steps, rig.dsn(), lambda: rig.dsn("direct"), switch)
    record_property("outcomes", dict(counts))
    assert 0 < counts["refused"] < counts["equal"] / 10
    assert counts["errors"] < counts["equal"] / 2


def test_the_session_port(rig, seed):
    rig.follow(connections=10)
    counts = judge(script(seed, SESSIONS // 4), rig.dsn("sessions"), lambda: rig.dsn("direct"))
    assert counts["refused"] == 0 < counts["equal"]


def test_the_judge_finds_the_leaks_of_plain_transaction_pooling(rig, seed):
    rig.restart(with_module=False)
    with pytest.raises(AssertionError, match=r"simple|unnamed|prepared"):
        judge(script(seed, 20, startup=()), rig.dsn(), lambda: rig.dsn("direct"))
