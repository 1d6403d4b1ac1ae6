"""R21: a slot does not start afresh on data that its consumer has not followed."""

from dataclasses import replace

import pytest

from appliance.cluster.backup.commands import Restored
from appliance.cluster.commands import BeginBootstrap, FinishBootstrap, SetConfig
from appliance.cluster.config import read_policy
from appliance.cluster.slots.commands import ForgetSlots
from appliance.cluster.values import Position
from appliance.features.slots.rules import copies
from appliance.ha.slots.members import Elsewhere
from tests.unit.cluster import backups, standbys, upgrades
from tests.unit.cluster.building import AT, LSN, new_state, state
from tests.unit.cluster.zones import after
from tests.unit.features.slots.building import CDC, OID, SPEC, keeping

LOGICAL = {"type": "logical", "database": "app", "plugin": "pgoutput"}
DOCUMENT = {"slots": {"cdc": LOGICAL}}


def survey(present):
    policy, me = read_policy(present.config.document).logical, present.appointment.node
    return copies.Survey(present, policy, me, 17, False, 2, LSN, {}, Elsewhere(present, {}, me))


def promoted():
    present = standbys.electing()
    return after(present, SetConfig(present.config.version, DOCUMENT), standbys.elect(present))


def bootstrapped(timeline=3):
    begin = BeginBootstrap(node="pg1", cluster="main", document=DOCUMENT)
    finish = FinishBootstrap("pg1", "7", "inc", Position(timeline, LSN), AT)
    return after(new_state(members=state().members), begin, finish)


@pytest.mark.parametrize("begin", [promoted, bootstrapped])
def test_a_declared_slot_of_inherited_data_is_created_only_by_a_reset(begin):
    present = begin()
    assert copies.to_create(survey(present)) == {}
    assert (copies.to_create(survey(present)), copies.to_forget(survey(present), {})) == ({}, ())
    reset = after(present, ForgetSlots((present.logical_slots.kept["cdc"].id,), reset=True))
    assert copies.to_create(survey(reset)) == {"cdc": SPEC}


def test_a_slot_of_a_new_cluster_or_a_later_declaration_is_created():
    assert copies.to_create(survey(bootstrapped(timeline=1))) == {"cdc": SPEC}
    present = promoted()
    later = SetConfig(present.config.version, {"slots": {"cdc": LOGICAL, "new": LOGICAL}}, "2099-01-01T00:00:00Z")
    assert copies.to_create(survey(after(present, later))) == {"new": SPEC}


@pytest.mark.parametrize(
    ("base", "command"), [(backups.stopped(), Restored("r1", AT)), (upgrades.phases()[-2], upgrades.COMMANDS[-1])]
)
def test_no_copy_survives_when_the_data_go_back(base, command):
    old = copies.LocalSlot("cdc", SPEC, OID, LSN, mark=copies.Mark(CDC.id, CDC.number))
    found = replace(survey(after(keeping(base=base), command)), slots={"cdc": old})
    assert (copies.fate(found, old), list(found.kept)) == (copies.Fate.DROP, ["cdc"])
    assert after(keeping(base=base, format=2), command).logical_slots == keeping().logical_slots


def test_a_rollback_before_any_write_keeps_the_slots():
    base = upgrades.phases()[-2]
    present = keeping(base=base, upgrade=replace(base.upgrade, opened=False))
    assert after(present, upgrades.COMMANDS[-1]).logical_slots == present.logical_slots
