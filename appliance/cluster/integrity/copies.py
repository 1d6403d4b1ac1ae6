"""Which members have a sound version of the pages that are known to be damaged (R29)."""

from appliance.cluster.integrity.values import NEWEST_BUT_CONTESTED
from appliance.cluster.state import ClusterState


def holds_last_copy(state: ClusterState, member: str) -> bool:
    return frozenset({member}) in _holders(state, member)


def is_damaged_everywhere(state: ClusterState) -> bool:
    return bool(state.integrity.spread) or state.integrity.disputed or frozenset() in _holders(state)


def _holders(state: ClusterState, also: str = "") -> set[frozenset[str]]:
    """Return the sound members for each stretch of damaged blocks. `also` may have given up its incarnation."""
    integrity, found = state.integrity, set[frozenset[str]]()
    names = {name for name, each in state.members.items() if each.incarnation or name == also}
    for file in (file for name in integrity.damaged for file in integrity.files_of(name) if file.replicated):
        same = {name: each for name in integrity.damaged for each in integrity.files_of(name) if each.path == file.path}
        same = {n: each for n, each in same.items() if each.proven or each.baseline.sound_lsn > NEWEST_BUT_CONTESTED}
        for block in {edge for run in file.runs for edge in (run.first, run.blocks.stop)}:
            if lacking := {name for name, each in same.items() if each.has(file.path, block)}:
                found.add(frozenset(names - lacking))
    return found
