"""The parameters that follow from the cluster state for the poolers' clients."""

import pytest

from appliance.cluster.records import Change, ElectionFacts, HistoryEntry, Lost, RouterToken
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole, Position, Recovery
from appliance.node.instance.desired_settings import last_loss, read_defaults

LOST = Lost(Position(1, 1), "", 1, "", "operator", "1", "")


def entry(change, epoch=2, previous="pg1", **fields):
    return HistoryEntry("2027-01-01T00:00:00Z", change, epoch, epoch, 0, previous, "pg2", "", **fields)


@pytest.mark.parametrize(
    ("change", "is_loss"),
    [
        (entry(Change.SWITCHOVER), False),
        (entry(Change.UPGRADE), False),
        (entry(Change.ROLLBACK), False),
        (entry(Change.FAILOVER, facts=ElectionFacts(synchronous=True)), False),
        (entry(Change.FAILOVER, facts=ElectionFacts(synchronous=True), previous=""), True),
        (entry(Change.FAILOVER, facts=ElectionFacts(synchronous=True), lost=LOST), True),
        (entry(Change.FAILOVER, facts=ElectionFacts()), True),
        (entry(Change.RESTORE, lost=LOST), True),
        (entry(Change.ROLLBACK, lost=LOST), True),
    ],
)
def test_only_a_possible_loss_changes_its_name(change, is_loss):
    earlier = entry(Change.RESTORE, epoch=1, lost=LOST)
    before, after = (last_loss(ClusterState(history=history)) for history in ((earlier,), (earlier, change)))
    assert (before != after) == is_loss


def test_a_quorum_recovery_is_a_possible_loss():
    assert len({last_loss(ClusterState(recovery=Recovery(number))) for number in (0, 1, 2)}) == 3


def test_feedback_comes_from_the_standbys_that_serve_or_pass_on_a_routers_reads():
    tags = {"plain": {}, "upstream": {"noloadbalance": True}, "spared": {"noloadbalance": True}}
    tags["cascading"] = {"replicatefrom": "upstream"}
    members = {name: Member(name, NodeRole.DATA, "", "", "", own) for name, own in tags.items()}
    state = ClusterState(members=members, router_tokens=(RouterToken("1", "web", ("app",), ""),))
    assert [name for name in tags if read_defaults(state, name, in_recovery=True)] == ["plain", "upstream", "cascading"]
    assert read_defaults(state, "plain", in_recovery=False) == {}
    assert read_defaults(ClusterState(members=members), "plain", in_recovery=True) == {}
