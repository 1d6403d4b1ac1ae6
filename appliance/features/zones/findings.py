"""Findings about zones."""

from collections.abc import Iterator

from appliance.cluster import data_loss
from appliance.cluster.durability import SPLITS
from appliance.cluster.synchronous import confirms
from appliance.cluster.values import NodeRole
from appliance.cluster.zones.members import members_in, primary_zone, votes_in_raft, zone_of
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding


def keepers(present: CurrentStatus) -> list[str]:
    """Return the members that have reported a kept data directory which no operator has dropped."""
    kept = {name: seen.report.lost for name in present.state.members if (seen := present.report(name)) is not None}
    return sorted(name for name, lost in kept.items() if lost and lost.operation not in present.state.zones.dropped)


def zone_findings(present: CurrentStatus) -> Iterator[Finding]:
    state, loss = present.state, present.state.zones.unreviewed
    hint = "recover what you need from the directories in `appliance lost`, then run `appliance lost drop`"
    if loss is not None and loss.fork is not None:
        cause = f"zone {loss.zone} was lost" if loss.zone else "the other site has taken over"
        message = (
            f"{cause}, and the WAL after {data_loss.shown(loss.fork)} was given up;"
            f" {'zone_failover' if loss.zone else 'automatic failover to this site'} is suspended"
        )
        yield Finding("zone.lost_kept" if loss.zone else "site.lost_kept", "degraded", "", message, hint)
    elif state.site is not None and (kept := ", ".join(keepers(present))):
        message = f"a data directory on {kept} has WAL that a new timeline gave up, and may be its only copy"
        yield Finding("site.lost_kept", "degraded", "", message, hint)
    wanted, home = state.sync_now.wanted, primary_zone(state)
    if present.policy.synchronous_cross_site != "prefer_remote" or state.primary is None or not wanted.k:
        return
    remote = {m.name: m for m in state.members.values() if home and zone_of(m) not in {"", home}}
    standbys = [m for m in remote.values() if m.role is not NodeRole.WITNESS and confirms(m)]
    on_purpose = standbys and all(member.maintenance is not None for member in standbys)
    is_possible = standbys or "synchronous_cross_site" in state.config.document  # the default needs a second zone
    if len(wanted.members - remote.keys()) >= wanted.k and is_possible and not on_purpose:
        message = f"commits on {state.primary} do not wait for another zone, despite prefer_remote"
        hint = "check that the primary has the tag zone, and that a standby in another zone is streaming"
        yield Finding("zone.commits_local", "degraded", "", message, hint)


def zone_notices(present: CurrentStatus) -> Iterator[Finding]:
    """Report a layout that cannot survive the loss of a zone, even if every member is up."""
    state = present.state
    if present.policy.zone_failover is not None and present.policy.citus is not None:
        hint = "remove zone_failover, and set synchronous_cross_site: prefer_remote"
        yield Finding("zone.failover_off", "advice", "", f"zone_failover has no effect, because {SPLITS}", hint)
    zones = sorted({zone_of(member) for member in state.members.values()} - {""})
    if len(zones) < 2:
        return
    if untagged := sorted(member.name for member in state.members.values() if not zone_of(member)):
        message = (
            f"{', '.join(untagged)}: no zone is set, so `appliance zones` assumes that no zone's loss affects them"
        )
        yield Finding("zone.untagged", "advice", "", message, "set tags.zone in node.yml, or use `members tag`")
    voters = {member.name for member in state.members.values() if votes_in_raft(state, member)}
    for zone in () if state.zones.out else zones:
        if 2 * (count := len(voters & members_in(state, zone))) >= len(voters):
            message = f"zone {zone} has {count} of {len(voters)} Raft voters, so its loss would leave no quorum"
            hint = "spread the voters over three zones, for example two data members in each of two, and a witness"
            yield Finding("zone.no_quorum", "advice", "", message, hint)
