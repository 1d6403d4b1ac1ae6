"""What the status says that a new cluster is waiting for."""

from types import SimpleNamespace

from appliance.cluster.state import ClusterState
from appliance.ha.model.adoption import AdoptionSeen
from appliance.node.agent.snapshots import waiting_for
from tests.unit.ha.building import heard, report


def test_bootstrap_is_not_suggested_while_a_server_awaits_its_adoption():
    view, empty = SimpleNamespace(leader="pg1", state=ClusterState()), report("pg2", running=False)
    assert "appliance bootstrap" in waiting_for(view, heard(empty), [], "")
    assert not waiting_for(view, heard(empty, report("pg1", adoption=AdoptionSeen())), [], "")
