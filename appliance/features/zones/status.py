"""What the loss of each zone would mean now."""

from collections.abc import Iterator, Mapping

from appliance.cluster.durability import SPLITS
from appliance.cluster.elections import excluded
from appliance.cluster.refusal import Refusal
from appliance.cluster.synchronous import blocks_without_standby, confirms
from appliance.cluster.values import Position
from appliance.cluster.zones.members import members_in, zone_of
from appliance.cluster.zones.steps import failover_refused
from appliance.ha.election.candidates import successor
from appliance.ha.model.reports import ReportSeen
from appliance.status import commits, durability
from appliance.status.current import CurrentStatus
from appliance.status.fault_tolerance import able_standbys, doubtful_voters, takes_over, votes
from appliance.status.feature_views import Outcome, ZoneView

_BLOCKS = "commits block, because synchronous_mode_strict is on and no standby would be left"


def zone_views(present: CurrentStatus) -> Iterator[ZoneView]:
    state = present.state
    for zone in sorted({*map(zone_of, state.members.values()), *state.zones.out} - {""}):
        inside = members_in(state, zone)
        outcome, detail = _if_lost(present, inside)
        yield ZoneView(zone, tuple(sorted(inside)), state.primary in inside, zone in state.zones.out, outcome, detail)


def _if_lost(present: CurrentStatus, inside: frozenset[str]) -> tuple[Outcome, str]:
    state = present.state
    if state.standby_leader is not None:
        return "unknown", "a standby cluster has no writes to protect"
    if not (present.fresh and present.in_contact()) or state.primary not in present.heard():
        return "unknown", "unknown without a quorum and a primary"
    up, voters = votes(present, without=inside | doubtful_voters(present))
    if 2 * up <= voters and commits.continue_without_quorum(present, inside):
        return "no_quorum", f"the primary continues, but only {up} of {voters} Raft voters would be left"
    if 2 * up <= voters:
        return "no_quorum", f"writes stop, because only {up} of {voters} Raft voters would be left"
    left = {name: seen for name, seen in able_standbys(present).items() if name not in inside}
    if state.primary in inside:
        return _without_primary(present, left)
    can_confirm = commits.connected(present) - inside or any(confirms(state.members[name]) for name in left)
    if blocks_without_standby(state, present.policy) and not can_confirm:
        return "manual", _BLOCKS
    return "lossless", "the primary continues"


def _without_primary(present: CurrentStatus, left: Mapping[str, ReportSeen]) -> tuple[Outcome, str]:
    state, held = present.state, present.state.appointment
    if state.pause is not None or held is None or held.unguarded:
        return "manual", "no failover, because the cluster is paused"
    if takes_over(present, left):
        if state.synchronous and not durability.undermined(present):
            reservation = "" if durability.has_commit_wait(present) else ", except for cancelled commits"
            return "lossless", f"automatic failover without data loss{reservation}"
        return "lossy", "automatic failover, which loses the commits that no other zone has received"
    positions = [Position(s.report.timeline, s.report.lsn) for n, s in left.items() if excluded(state, n) is None]
    if not positions:
        return "manual", "no standby in another zone can be elected"
    # After an accepted loss, the primary continues alone unless the operator has set strict mode.
    is_lossless = successor(state, left, present.policy) is not None
    blocks = blocks_without_standby(state, present.policy) if is_lossless else present.policy.synchronous_mode_strict
    if blocks and sum(confirms(state.members[name]) for name in left) < 2:
        return "manual", _BLOCKS
    accepts = present.policy.zone_failover
    if accepts is not None and present.policy.citus is not None:
        return "manual", f"an operator must accept data loss, because {SPLITS}"
    refused = failover_refused(state, max(positions), Position(held.timeline, present.primary_lsn))
    if accepts is not None and refused is None:
        detail = f"failover after {accepts.after_s:g} s, which loses the commits that no other zone has received"
        return "lossy", detail if state.site is None else f"{detail}; it waits if site {state.site.peer} has more WAL"
    why = "the other zones may lack commits" if accepts is None else Refusal.parse(refused).message
    return "manual", f"an operator must accept data loss, because {why}"
