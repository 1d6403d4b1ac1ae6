"""Only recent retransmissions make a peer lossy."""

import pytest

from appliance.node.leader.packet_loss import LossWatch
from raft import PeerStatus


@pytest.mark.parametrize(
    ("counts", "lossy"),
    [
        ({0: 0, 1: 3}, True),
        ({0: 0, 1: 2}, False),
        ({0: 900, 1: 900}, False),
        ({0: 0, 1: 9, 6: 9}, False),
        ({0: 900, 1: 0, 2: 3}, True),
    ],
    ids=["several", "few", "before it led", "long ago", "on a new connection"],
)
def test_counts_over_time(counts, lossy):
    watch = LossWatch()
    for now_s, count in counts.items():
        found = watch.lossy([PeerStatus("pg2", "pg2:7400", True, 1, None, None, retransmitted=count)], now_s)
    assert found == ({"pg2"} if lossy else set())
