"""Cascading replication: choose a standby as a member's upstream or base backup source, by tags and reports."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import confirms
from appliance.cluster.values import Member, NodeRole
from appliance.cluster.zones.members import members_in, primary_zone, zone_of
from appliance.ha.model.disk.storage import stalled_s
from appliance.ha.model.reports import FRESH_S, ReportSeen


def relay(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str) -> str:
    """Return the standby that `replicatefrom` names, if it is streaming. An empty string means the primary.

    Members whose tags form or lead into a cycle stream from the primary.
    """
    wanted = _replicate_from(state, name)
    seen, at = {name}, wanted
    while at and at != state.leader:
        if at in seen:
            return ""
        seen.add(at)
        at = _replicate_from(state, at)
    return wanted if wanted != state.leader and _streams(state, reports, policy, wanted) else ""


def zone_relay(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str) -> str:
    """Return the standby of this member's zone to stream from, so that WAL crosses between zones once.

    A member that may be wanted as a synchronous standby stays with the primary. The relay streams from the primary
    itself and comes first in one fixed order, so no cycle forms.
    """
    member = state.members.get(name)
    if member is None or _replicate_from(state, name) or member.nostream:
        return ""
    if confirms(member) and _wants_standbys(state, policy):
        return ""
    direct = (
        state.members[other]
        for other in _remote_neighbours(state, name)
        if _streams(state, reports, policy, other) and reports[other].report.upstream == state.leader
    )
    # A nofailover standby keeps slots only for the members whose tag names it.
    first = min((*(other for other in direct if not other.nofailover), member), key=lambda m: _relay_order(state, m))
    return "" if first is member else first.name


def _wants_standbys(state: ClusterState, policy: Policy) -> bool:
    """Return whether a further standby outside the primary's zone would become synchronous."""
    if policy.synchronous_mode == "off":
        return False
    listed, local = state.sync_now.wanted.members, members_in(state, primary_zone(state))
    if policy.synchronous_mode == "quorum":
        return policy.synchronous_cross_site != "prefer_local" or len(listed & local) < policy.synchronous_node_count
    return len(listed - local if policy.synchronous_cross_site == "prefer_remote" else listed) < (
        policy.synchronous_node_count
    )


def _relay_order(state: ClusterState, member: Member) -> tuple[bool, int, bool, str]:
    """Put the member first that would be chosen as a synchronous standby."""
    priority = member.tags.get("sync_priority", 1)
    highest = -priority if isinstance(priority, int) else -1
    return not confirms(member), highest, not state.may_wait_for(member.name), member.name


def _remote_neighbours(state: ClusterState, name: str) -> list[str]:
    """Return the other members of its zone, unless that is the primary's zone or either zone is unknown."""
    zone = zone_of(state.members.get(name))
    return [] if primary_zone(state) in {"", zone} else sorted(members_in(state, zone) - {name})


def donor(
    state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str, damaged: tuple[str, ...] = ()
) -> str:
    """Return the standby to take a base backup from. An empty string means the primary.

    This is the standby that the operator named, provided that it can be copied now. Otherwise a standby in the
    member's own zone is preferred to a copy between zones, and one tagged `clonefrom` to the others. The members
    with known damage come last, followed by those in `damaged`, in that order.
    """
    turn = state.turn(name, OperationKind.REINIT)
    damaged = (*(known for known in state.integrity.unfit if known not in {name, *damaged}), *damaged)
    tagged = sorted(m.name for m in state.members.values() if m.tags.get("clonefrom") is True and m.name != name)
    near = _remote_neighbours(state, name)
    ranked = sorted({*tagged, *near}, key=lambda other: (other not in near, other not in tagged, other))
    leader, named = state.leader or "", turn[0].source if turn is not None else ""
    wanted = [named] if named else [*ranked, *((leader, *sorted(state.members.keys() - {name})) if damaged else ())]
    able = (m for m in wanted if (damaged and m == leader) or can_be_copied(state, reports, policy, m))
    return min(able, key=lambda member: damaged.index(member) if member in damaged else -1, default="")


def can_be_copied(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, standby: str) -> bool:
    """Exclude delayed standbys: a base backup of one would need WAL that no member retains for it."""
    return _streams(state, reports, policy, standby) and not state.members[standby].tags.get("apply_delay")


def _replicate_from(state: ClusterState, name: str) -> str:
    member = state.members.get(name)
    tag = member.tags.get("replicatefrom") if member is not None else None
    return tag if isinstance(tag, str) else ""


def _streams(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str) -> bool:
    """Return whether a recent report shows it streaming on the primary's timeline, with its registered data."""
    member, seen, appointment = state.members.get(name), reports.get(name), state.appointment
    if member is None or seen is None or appointment is None or seen.age_s > policy.failure_timeout_s:
        return False
    if member.role is NodeRole.WITNESS or member.rebuilding or member.leaving or name in state.about_to_stop:
        return False
    report = seen.report
    if not (report.streaming and report.in_recovery) or report.ending or report.wants_rebuild:
        return False
    same = (report.incarnation, report.timeline) == (member.incarnation, appointment.timeline)
    return same and stalled_s(report.storage) <= policy.failure_timeout_s


def streaming_addresses(state: ClusterState, reports: Mapping[str, ReportSeen]) -> dict[str, str]:
    """Return the PostgreSQL addresses of the members that have just reported that they stream."""
    streaming = (name for name, seen in reports.items() if seen.age_s <= FRESH_S and seen.report.streaming)
    return {name: state.members[name].postgres for name in streaming if name in state.members}
