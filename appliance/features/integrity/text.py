"""Describe known damage."""

from collections.abc import Iterable

from appliance.cluster.integrity.values import DamagedFile
from appliance.cluster.state import ClusterState
from appliance.words import counted


def damage_in_words(state: ClusterState, members: Iterable[str]) -> str:
    parts = []
    for name in (name for name in members if state.integrity.members[name].proven):
        known = state.integrity.members[name]
        files = [file for file in known.files if file.proven]
        count = f"{'more than ' * known.more}{counted(sum(file.pages for file in files), 'damaged page')}"
        parts.append(f"{name} has {count} in {relations_in_words(files) or 'its files'}")
    return "; ".join(parts)


def relations_in_words(files: Iterable[DamagedFile]) -> str:
    places = list(dict.fromkeys(f"{f.relation or f.path}{f.database and f' (database {f.database})'}" for f in files))
    return ", ".join(places[:3]) + ", ..." * (len(places) > 3)


def dispute_in_words(state: ClusterState) -> str:
    known = state.integrity
    relations = relations_in_words(file for name in known.damaged for file in known.files_of(name) if file.disputed)
    return relations and f"the members differ in {relations}, and the right version is unknown"


def overruled_in_words(source: str, path: str) -> str:
    return (
        f"most members have a newer version of {path} than {source}; run `appliance repair --file {path}` to keep"
        f" theirs, or add `--source {source}` to that command to replace it"
    )


def spread_in_words(state: ClusterState) -> str:
    relations = ", ".join(state.integrity.spread[:5])
    return (
        relations
        and f"the primary had damaged or differing pages in {relations}, and may have passed them on to all members"
    )
