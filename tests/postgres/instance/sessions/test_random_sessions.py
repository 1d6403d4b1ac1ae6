"""Random sessions get the results of a direct connection, or a clear error."""

import os
from itertools import cycle

import pytest

from appliance.node.routing.sessions import Sessions
from tests.harness import session_judge
from tests.harness.session_judge import judge, script

SESSIONS = int(os.environ.get("APPLIANCE_TEST_SESSIONS", "60"))
SEED = int(os.environ.get("APPLIANCE_TEST_SESSION_SEED", "0"))
pytestmark = pytest.mark.timeout(120 + SESSIONS)


@pytest.fixture
def seed(rig, request):
    rig.administer(session_judge.SCHEMA)
    rig.follow(connections=session_judge.POOL_SIZE)
    return f"{SEED} {request.node.name}"


@pytest.mark.parametrize("mode", ["report", pytest.param("refuse", marks=pytest.mark.slow)])
def test_the_pooled_port(rig, seed, mode, record_property):
    def switch():
        next(switches)()

    rig.follow(sessions=Sessions(mode, has_module=True))
    switches = cycle((rig.restart, *[rig.reconnect] * 9))
    steps = script(seed, SESSIONS, switches=SESSIONS // 30)
    counts = judge(steps, rig.dsn(), lambda: rig.dsn("direct"), switch)
    record_property("outcomes", dict(counts))
    assert bool(counts["refused: lasting state"]) == (mode == "refuse")
    assert counts["refused"] < counts["equal"] / (20 if mode == "report" else 10), counts
    assert counts["ended"] < SESSIONS / 4, counts
    assert counts["errors"] < counts["equal"] / 2, counts


def test_the_session_port(rig, seed):
    rig.follow(connections=10)
    counts = judge(script(seed, SESSIONS // 4), rig.dsn("sessions"), lambda: rig.dsn("direct"))
    assert counts.keys() == {"equal", "errors"}


def test_the_judge_finds_the_leaks_of_plain_transaction_pooling(rig, seed):
    rig.restart(with_module=False)
    rig.follow(sessions=Sessions("off"))
    with pytest.raises(AssertionError, match="silent difference"):
        judge(script(seed, 20, startup=()), rig.dsn(), lambda: rig.dsn("direct"))
