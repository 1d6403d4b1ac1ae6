"""R16: which promises extend a lease. The failsafe's round is played; lease, notes and guard are as in a node."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.config import Policy
from appliance.ha.model.observation import Notes
from appliance.node.agent.failsafe import Vouched
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.runtime.local_state import NotesFile
from tests.unit.node.building import POSTMASTER, STATUS, Guard, Said

POLICY = Policy(failsafe_mode=True)
ADOPTED = replace(STATUS, postmaster=POSTMASTER, deadline_epoch=4, deadline_s=1003.0)
"""The lease of epoch 4, which a node process before this one held."""


@pytest.mark.parametrize(
    ("epoch", "fenced", "extended"),
    [(4, 3, True), (4, 4, False), (3, 0, False), (5, 0, False)],
    ids=["it is held", "it was fenced meanwhile", "an older one", "one that no renewal has confirmed"],
)
def test_r16_promises_extend_only_the_lease_that_is_held_and_not_fenced(tmp_path, epoch, fenced, extended):
    """A round takes a second: the guard may have ended PostgreSQL, or another epoch begun, before all have answered."""
    notes, guard, said = NotesFile(tmp_path / "notes.json"), Guard(ADOPTED), Said()
    notes.write(Notes(4, 4, fenced_epoch=fenced))
    promised = Vouched(epoch, 1002.0, frozenset({"pg2"}))
    keeper = LeaseKeeper(guard, notes, SimpleNamespace(), SimpleNamespace(take_confirmation=lambda: promised), said)
    keeper.adopt()
    before = keeper.lease

    keeper.receive_promises(POLICY)

    assert (keeper.lease != before, bool(guard.deadlines), keeper.vouched_by is not None) == (extended,) * 3
    assert bool(said.named("lease.vouched")) is extended
