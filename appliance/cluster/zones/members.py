"""Availability zones. A member's `zone` tag must be listed in `zones` in the cluster configuration."""

import difflib
from collections.abc import Sequence

from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole


def zone_of(member: Member | None) -> str:
    """Return the member's zone, or an empty string if it is unknown."""
    return str(member.tags.get("zone", "")) if member is not None else ""


def members_in(state: ClusterState, zone: str) -> frozenset[str]:
    """Return the members of a zone. Members without the tag do not form one."""
    return frozenset(member.name for member in state.members.values() if zone and zone_of(member) == zone)


def primary_zone(state: ClusterState) -> str:
    """Return the zone of the last elected primary, or an empty string if it is unknown."""
    return zone_of(state.members.get(state.appointment.node)) if state.appointment is not None else ""


def votes_in_raft(state: ClusterState, member: Member) -> bool:
    """Return whether the member is meant to be a Raft voter."""
    return member.role is not NodeRole.LEARNER and zone_of(member) not in state.zones.out


def unknown_zone(state: ClusterState, member: Member) -> str | None:
    """Return why a member's zone is invalid, or None. A misspelled zone would otherwise count as a separate one."""
    listed = state.config.document.get("zones") or ()
    return not_among(listed, member) if isinstance(listed, list | tuple) else None


def not_among(zones: Sequence[object], member: Member) -> str | None:
    names, zone = [str(name) for name in zones], zone_of(member)
    if not zone or zone in names:
        return None
    if not names:
        wanted = f"list all zones there, for example zones: [{zone}]"
        return f"zone {zone!r} of {member.name} is unknown: the cluster configuration has no zones; {wanted}"
    near = difflib.get_close_matches(zone, names, n=1)
    hint = f"; did you mean {near[0]}?" if near else ""
    return f"zone {zone!r} of {member.name} is not one of the configured zones: {', '.join(names)}{hint}"
