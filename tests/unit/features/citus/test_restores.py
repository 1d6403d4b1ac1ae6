"""The restore of one Citus group needs an accepted loss, and degrades the coordinator until it is acknowledged."""

from dataclasses import replace

import pytest

from appliance.cluster.citus.commands import AcknowledgeRestores
from appliance.cluster.citus.groups import lone_restores
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import NoteCard
from appliance.features.citus.rules.admission import AcknowledgeRequest
from appliance.status.cluster import cluster_view
from tests.unit.api.building import TAKEN_S
from tests.unit.api.citus import sharded
from tests.unit.cluster.backups import after, enabled, refusal
from tests.unit.cluster.citus import acceptance, coordinator, group, invitation, worker
from tests.unit.features.backup.test_admission import RESTORE, refusals


def restored_worker(present, timeline):
    return after(present, NoteCard("group1", card_of(group(1, restored_timeline=timeline), timeline, "")))


@pytest.mark.parametrize("linked", [coordinator, worker])
def test_a_linked_group_is_restored_only_with_an_accepted_loss(linked):
    assert set(refusals(RESTORE, enabled(linked()))) == {"link.down" if linked is coordinator else "citus.restored"}
    assert refusals(replace(RESTORE, allow_data_loss=True), enabled(linked())) == []
    assert refusals(RESTORE, enabled(group(1))) == []


def test_each_restore_is_acknowledged_separately():
    present = coordinator()
    assert refusals(AcknowledgeRequest(), present) == ["citus.unknown"]
    present = restored_worker(present, 5)
    assert lone_restores(present) == {"group1": 5}
    present = after(present, AcknowledgeRestores({"group1": 5}))
    assert lone_restores(present) == {}
    present = restored_worker(present, 7)
    assert lone_restores(present) == {"group1": 7}
    assert refusal(present, AcknowledgeRestores({"group1": 5})) == "citus.unknown"


def test_restores_before_the_link_do_not_count():
    alone = enabled(group(0), restored_timeline=2)
    assert lone_restores(after(alone, invitation(alone, "group1"), acceptance(group(1, restored_timeline=5)))) == {}


def test_the_status_names_a_restored_group():
    value = sharded()
    value = replace(value, state=replace(value.state, backups=replace(value.state.backups, restored_timeline=2)))
    (finding,) = (each for each in cluster_view(value, TAKEN_S).problems if each.code == "citus.restored")
    assert (finding.severity, "group shop was restored alone" in finding.message) == ("degraded", True)
