"""Describe known damage."""

from collections.abc import Iterable

from appliance.cluster.state import ClusterState
from appliance.words import counted


def damage_in_words(state: ClusterState, members: Iterable[str]) -> str:
    parts = []
    for name in members:
        known = state.integrity.members[name]
        places = (f"{f.relation or f.path}{f.database and f' (database {f.database})'}" for f in known.files[:3])
        count = f"{'more than ' * known.more}{counted(sum(file.pages for file in known.files), 'damaged page')}"
        parts.append(
            f"{name} has {count} in {', '.join(dict.fromkeys(places)) or 'its files'}{', ...' * (len(known.files) > 3)}"
        )
    return "; ".join(parts)


def spread_in_words(state: ClusterState) -> str:
    relations = ", ".join(state.integrity.spread[:5])
    return relations and f"the primary had damaged pages in {relations}, and may have passed them on to all members"
