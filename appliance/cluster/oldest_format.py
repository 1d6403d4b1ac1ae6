"""Decide whether a cluster can work in its state format. Every new cluster and every cold upgrade begins below it."""

from collections.abc import Mapping

from appliance.cluster.state import OLDEST_FORMAT, ClusterState

WAITING = f"waiting for the Raft leader to raise the state format to {OLDEST_FORMAT}"
UPGRADE_PATH = "upgrade every member to 0.6.0 first, or stop all nodes and then start them with this release"


def is_reached(state: ClusterState) -> bool:
    return state.format >= OLDEST_FORMAT


def outdated_members(state: ClusterState, supported: Mapping[str, int]) -> list[str]:
    """Return the running members that would stop at the raise. `supported` has the highest format of each."""
    if is_reached(state):
        return []
    return sorted(name for name, highest in supported.items() if highest < OLDEST_FORMAT)
