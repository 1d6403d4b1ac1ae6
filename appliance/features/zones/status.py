"""Zones in the status and in `/metrics`, with what the loss of each would mean now."""

from collections.abc import Iterator, Mapping
from typing import get_args

from appliance.api.http.prometheus import Page
from appliance.cluster import data_loss
from appliance.cluster.durability import SPLITS
from appliance.cluster.elections import excluded
from appliance.cluster.refusal import Refusal
from appliance.cluster.synchronous import blocks_without_standby, confirms
from appliance.cluster.values import NodeRole, Position
from appliance.cluster.zones.members import members_in, primary_zone, votes_in_raft, zone_of
from appliance.cluster.zones.steps import failover_refused
from appliance.ha.election.candidates import successor
from appliance.ha.model.reports import ReportSeen
from appliance.status import commits, durability
from appliance.status.current import CurrentStatus
from appliance.status.fault_tolerance import able_standbys, doubtful_voters, takes_over, votes
from appliance.status.feature_views import Outcome, ZoneView
from appliance.status.snapshot import Finding

_BLOCKS = "commits block, because synchronous_mode_strict is on and no standby would be left"


def zone_views(status: CurrentStatus) -> Iterator[ZoneView]:
    state = status.state
    for zone in sorted({*map(zone_of, state.members.values()), *state.zones.out} - {""}):
        inside = members_in(state, zone)
        outcome, detail = _if_lost(status, inside)
        yield ZoneView(zone, tuple(sorted(inside)), state.primary in inside, zone in state.zones.out, outcome, detail)


def _if_lost(status: CurrentStatus, inside: frozenset[str]) -> tuple[Outcome, str]:
    state = status.state
    if state.standby_leader is not None:
        return "unknown", "a standby cluster has no writes to protect"
    if not (status.fresh and status.in_contact()) or state.primary not in status.heard():
        return "unknown", "unknown without a quorum and a primary"
    up, voters = votes(status, without=inside | doubtful_voters(status))
    if 2 * up <= voters and commits.continue_without_quorum(status, inside):
        return "no_quorum", f"the primary continues, but only {up} of {voters} Raft voters would be left"
    if 2 * up <= voters:
        return "no_quorum", f"writes stop, because only {up} of {voters} Raft voters would be left"
    left = {name: seen for name, seen in able_standbys(status).items() if name not in inside}
    if state.primary in inside:
        return _without_primary(status, left)
    can_confirm = commits.connected(status) - inside or any(confirms(state.members[name]) for name in left)
    if blocks_without_standby(state, status.policy) and not can_confirm:
        return "manual", _BLOCKS
    return "lossless", "the primary continues"


def _without_primary(status: CurrentStatus, left: Mapping[str, ReportSeen]) -> tuple[Outcome, str]:
    state, appointment = status.state, status.state.appointment
    if state.pause is not None or appointment is None or appointment.unguarded:
        return "manual", "no failover, because the cluster is paused"
    if takes_over(status, left):
        if state.synchronous and not durability.undermined(status):
            reservation = "" if durability.has_commit_wait(status) else ", except for cancelled commits"
            return "lossless", f"automatic failover without data loss{reservation}"
        return "lossy", "automatic failover, which loses the commits that no other zone has received"
    positions = [Position(s.report.timeline, s.report.lsn) for n, s in left.items() if excluded(state, n) is None]
    if not positions:
        return "manual", "no standby in another zone can be elected"
    # After an accepted loss, the primary continues alone unless the operator has set strict mode.
    is_lossless = successor(state, left, status.policy) is not None
    blocks = blocks_without_standby(state, status.policy) if is_lossless else status.policy.synchronous_mode_strict
    if blocks and sum(confirms(state.members[name]) for name in left) < 2:
        return "manual", _BLOCKS
    accepts = status.policy.zone_failover
    if accepts is not None and status.policy.citus is not None:
        return "manual", f"an operator must accept data loss, because {SPLITS}"
    refused = failover_refused(state, max(positions), Position(appointment.timeline, status.primary_lsn))
    if accepts is not None and refused is None:
        detail = f"failover after {accepts.after_s:g} s, which loses the commits that no other zone has received"
        return "lossy", detail if state.site is None else f"{detail}; it waits if site {state.site.peer} has more WAL"
    why = "the other zones may lack commits" if accepts is None else Refusal.parse(refused).message
    return "manual", f"an operator must accept data loss, because {why}"


def _keepers(status: CurrentStatus) -> list[str]:
    """Return the members that have reported a kept data directory which no operator has dropped."""
    kept = {name: seen.report.lost for name in status.state.members if (seen := status.report(name)) is not None}
    return sorted(name for name, lost in kept.items() if lost and lost.operation not in status.state.zones.dropped)


def zone_findings(status: CurrentStatus) -> Iterator[Finding]:
    state, loss = status.state, status.state.zones.unreviewed
    hint = "recover what you need from the directories in `appliance lost`, then run `appliance lost drop`"
    if loss is not None and loss.fork is not None:
        cause = f"zone {loss.zone} was lost" if loss.zone else "the other site has taken over"
        message = (
            f"{cause}, and the WAL after {data_loss.shown(loss.fork)} was given up;"
            f" {'zone_failover' if loss.zone else 'automatic failover to this site'} is suspended"
        )
        yield Finding("zone.lost_kept" if loss.zone else "site.lost_kept", "degraded", "", message, hint)
    elif state.site is not None and (kept := ", ".join(_keepers(status))):
        message = f"a data directory on {kept} has WAL that a new timeline gave up, and may be its only copy"
        yield Finding("site.lost_kept", "degraded", "", message, hint)
    wanted, home = state.sync_now.wanted, primary_zone(state)
    if status.policy.synchronous_cross_site != "prefer_remote" or state.primary is None or not wanted.k:
        return
    remote = {m.name: m for m in state.members.values() if home and zone_of(m) not in {"", home}}
    standbys = [m for m in remote.values() if m.role is not NodeRole.WITNESS and confirms(m)]
    on_purpose = standbys and all(member.maintenance is not None for member in standbys)
    is_possible = standbys or "synchronous_cross_site" in state.config.document  # the default needs a second zone
    if len(wanted.members - remote.keys()) >= wanted.k and is_possible and not on_purpose:
        message = f"commits on {state.primary} do not wait for another zone, despite prefer_remote"
        hint = "check that the primary has the tag zone, and that a standby in another zone is streaming"
        yield Finding("zone.commits_local", "degraded", "", message, hint)


def zone_notices(status: CurrentStatus) -> Iterator[Finding]:
    """Report a layout that cannot survive the loss of a zone, even if every member is up."""
    state = status.state
    if status.policy.zone_failover is not None and status.policy.citus is not None:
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


def zone_metrics(page: Page, status: CurrentStatus) -> None:
    views = tuple(zone_views(status))
    outcomes = [
        {"zone": v.name, "outcome": each, "value": v.if_lost == each} for v in views for each in get_args(Outcome)
    ]
    page.rows("appliance_zone_loss_outcome", "gauge", "1 for what the loss of this zone would mean now.", outcomes)
    page.gauges("appliance_zone_out", "1 if the zone is out of service.", "zone", {v.name: v.out for v in views})
    kept = status.state.zones.unreviewed is not None or bool(_keepers(status))
    page.gauge("appliance_zone_lost_kept", "1 from a zone or site failover until `appliance lost drop`.", kept)
