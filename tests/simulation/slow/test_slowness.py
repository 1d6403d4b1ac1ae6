"""Slow work is left to finish, hung work is ended, and each invariant fails without the rule behind it.

A seed that fails is shown by `./dev simulate --cluster --profile PROFILE --trace SEED`.
"""

import pytest

from appliance.ha.agent import fencing, startup, stop, sync_apply
from appliance.node.instance import pending_actions
from tests.model.clauses import constant, everywhere
from tests.simulation.cluster.world import lines
from tests.simulation.raft.checks import Violation
from tests.simulation.slow import scenarios as s
from tests.simulation.slow.world import World

IN_THE_GATE = {
    s.switchover: 12,
    s.restart: 3,
    s.rolling_restart: 2,
    s.node_shutdown: 2,
    s.failover: 2,
    s.recovery_of_the_only_copy: 62,
    s.failover_after_a_stall: 180,
}
OTHERS = (
    s.asynchronous_switchover_with_a_long_shutdown,
    s.standby_shutdown,
    s.slow_promotion,
    s.recovery_of_all_members,
    s.failover_after_a_stall_during_a_checkpoint,
    s.reinitialization,
    s.restore,
    s.restore_after_restartpoints,
    s.major_upgrade,
)


def slow(*values):
    return pytest.param(*values, marks=(pytest.mark.slow, pytest.mark.timeout(1200)))


@pytest.mark.parametrize(
    ("scenario", "seconds"),
    [
        *IN_THE_GATE.items(),
        *(slow(each, 180) for each in (*IN_THE_GATE, *OTHERS) if IN_THE_GATE.get(each) != 180),
        *(slow(each, 3700) for each in (s.switchover, s.recovery_of_the_only_copy)),
    ],
)
def test_slow_work_finishes(scenario, seconds, monkeypatch):
    monkeypatch.setattr("tests.simulation.features.services.FAILURES", 0)
    with s.healthy() as world:
        scenario(world, seconds)


@pytest.mark.parametrize(
    ("work", "member"),
    [
        slow("archiving", "n1"),
        slow("recovery", "n1"),
        slow("promotion", "n2"),
        *(slow(work, member) for work in ("checkpoint", "shutdown") for member in ("n1", "n2")),
    ],
)
def test_hung_work_is_ended(work, member):
    with s.healthy() as world:
        s.hang(world, work, member)


@pytest.mark.parametrize(
    ("profile", "seed"),
    [
        ("busy", 1),
        slow("hangs", 1),
        *(slow(profile, seed) for profile in ("busy", "large", "hangs") for seed in (0, 2, 3)),
    ],
)
def test_random_operations_and_faults(profile, seed):
    result = World(seed, profile).run()
    assert result.violation is None, "\n".join(list(lines(result))[-60:])


def _by_the_clock(_):
    return lambda _state, seen, _policy: "it is late" if seen.stopping_s > 5 else ""


DEFECTS = {
    "while clients write": (everywhere("why_kill", _by_the_clock, stop), s.rolling_restart, 20),
    "writes return no sooner": (everywhere("may_go_on", constant(False), fencing), s.recovery_of_the_only_copy, 75),
    "is not ended": (everywhere("why_kill", constant(""), stop), s.hang, "shutdown"),
    "a rewind would do": (everywhere("_rewindable", constant(False), startup), s.failover, 1),
    "repeats without effect": (everywhere("SHRINKS_BELOW", lambda _: 2.0, pending_actions), s.restart, 5),
    "the new primary's checkpoint": (
        everywhere("await_checkpointer", constant(None), sync_apply),
        s.asynchronous_switchover_with_a_long_shutdown,
        20,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("symptom", DEFECTS)
def test_a_defect_is_noticed(symptom, monkeypatch):
    introduce, scenario, argument = DEFECTS[symptom]
    with s.healthy() as world:
        introduce(monkeypatch)
        with pytest.raises((AssertionError, Violation), match=symptom):
            scenario(world, argument)
