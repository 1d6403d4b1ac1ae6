"""R31: the log calls a rollback lossless only with every part of one attempt's proof."""

from itertools import permutations

import pytest

from appliance.cluster.commands import Release
from appliance.cluster.records import Order
from appliance.cluster.upgrade.commands import BeginRollback, FailUpgrade, RestoreGeneration
from appliance.cluster.upgrade.values import Stage, Stopped
from appliance.cluster.values import Position
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import LSN
from tests.unit.cluster.upgrades import KEPT, changing, kept_current

SEALED = Stopped(KEPT.incarnation, Position(2, 9 * LSN))
LOSSLESS, RESTORE = BeginRollback("r", 1, False, Order()), RestoreGeneration(1, SEALED)
STEPS = {
    "stop": lambda _: Release(5, "pg1", ""),
    "seal": lambda present: changing(present, sealed=SEALED, running=False),
    "audit": lambda present: changing(present, audited=True),
}


def verified():
    present = after(kept_current(), LOSSLESS)
    assert (present.catches_up, refusal(present, RESTORE)) == (True, "upgrade.phase")
    return after(present, changing(present, verified_lsn=LSN))


@pytest.mark.parametrize("order", list(permutations(STEPS)))
def test_the_old_version_returns_only_after_every_step(order):
    present = verified()
    for name in order:
        assert all(refusal(present, RestoreGeneration(1, kept)) for kept in (KEPT, SEALED))
        present = after(present, STEPS[name](present))
    present = after(present, RESTORE)
    assert (present.history[-1].lost, present.last_known, present.generation.subscribed) == (
        None,
        SEALED.checkpoint,
        True,
    )


def test_the_proof_of_a_failed_attempt_does_not_count_for_the_next():
    late = STEPS["audit"](verified())
    present = after(verified(), late, FailUpgrade(1, Stage.ROLLBACK, "why"), BeginRollback("r2", 1, True, Order()))
    assert refusal(present, late) == "upgrade.phase"
    assert after(present, STEPS["seal"](present), STEPS["stop"](present), RESTORE).history[-1].lost is not None


def test_a_member_that_is_not_current_needs_an_accepted_loss():
    assert refusal(after(kept_current(), changing(kept_current(), problem="why")), LOSSLESS) == "loss.unconfirmed"
