"""The Raft leader's rule for a joint operation: clear a barrier, or give the operation up (R30)."""

from appliance.cluster.apply import refusal_of
from appliance.cluster.joint.commands import ClearBarrier, FailJoint
from appliance.cluster.joint.roles import drains, holds_clients
from appliance.cluster.joint.values import DECISION, DONE, QUIET, SETTLED, STARTED, Joint, JointKind, Standing
from appliance.ha.model.situation import Plan, Situation
from appliance.ha.model.waiting import standstill_s

_JOIN_LIMIT_S = 20.0
_SILENCE_LIMIT_S = 60.0
_DRAIN_LIMIT_S = 30.0
_STOP_LIMIT_S = 180.0
_SETTLE_LIMIT_S = 600.0


def advance_joint(situation: Situation) -> Plan | None:
    """While the decision is awaited, the cluster has no primary, and the later rules have nothing to do."""
    joint = situation.state.joint
    if joint is None or joint.standing.aborted or (joint.ended and joint.standing.reached == DONE):
        return None
    own, name = joint.standing, f"{joint.kind} {joint.standing.id}"
    peers = {link: _standing(situation, joint, link) for link in joint.links if link in situation.state.links}
    if (command := _clearance(situation, joint, peers)) is not None and refusal_of(situation.state, command) is None:
        return Plan(f"{name}: all clusters have reached step {command.barrier}", (command,))
    problems = (*(_problem(situation, joint, *each) for each in peers.items()), _overdue(situation, joint))
    if not joint.ended and (reason := next(filter(None, problems), "")):
        return Plan(f"{name}: {reason}", (FailJoint(own.id, own.reached, own.cleared, reason),))
    return Plan(f"{name} waits for the other clusters") if joint.held else None


def _standing(situation: Situation, joint: Joint, link: str) -> Standing | None:
    seen = situation.linked.links.get(link)
    return seen.joint if seen is not None and seen.joint and seen.joint.id == joint.standing.id else None


def _clearance(situation: Situation, joint: Joint, peers: dict[str, Standing | None]) -> ClearBarrier | None:
    state, own = situation.state, joint.standing
    known = {state.links[link].peer: each for link, each in peers.items() if each and not each.aborted}
    if len(known) < len(peers) or not own.waiting:
        return None
    if not joint.leads and known:
        (leader,) = known.values()
        return ClearBarrier(own.id, min(own.reached, leader.cleared), situation.wall_s, converted=leader.converted)
    if any(each.reached < own.reached for each in known.values()):
        return None
    timelines = {name: each.timeline for name, each in {**known, state.name: own}.items() if each.timeline}
    return ClearBarrier(
        own.id, own.reached, situation.wall_s, timelines, state.upgrade.converted if state.upgrade else None
    )


def _problem(situation: Situation, joint: Joint, link: str, theirs: Standing | None) -> str:
    own, name, seen = joint.standing, situation.state.links[link].peer, situation.linked.links.get(link)
    if not joint.leads and own.reached >= DECISION:  # only the leading cluster can release it from its promise
        released = theirs is not None and (theirs.aborted or (own.reached == SETTLED > theirs.reached))
        return f"{name}: {theirs.problem}" if theirs is not None and theirs.problem and released else ""
    if own.cleared >= DECISION and not own.waiting:  # this cluster does its own part first
        return ""
    if theirs is not None and theirs.problem:
        return f"{name}: {theirs.problem}"
    if seen is None or not seen.up:
        return f"{name} does not answer" if seen is not None and seen.silent_s > _SILENCE_LIMIT_S else ""
    absent = theirs is None and situation.leader.waits_s.get(own.id, 0.0) > _JOIN_LIMIT_S
    return f"{name} does not take part; see the event joint.refused in `appliance logs`" if absent else ""


def _overdue(situation: Situation, joint: Joint) -> str:
    """Limit the time for which clients wait."""
    state, own = situation.state, joint.standing
    waited_s = min(situation.wall_s - joint.since_s, situation.leader.leading_s)
    stalled_s = standstill_s(situation, waited_s, (*state.members, *joint.links))
    if drains(state) and own.cleared < QUIET:
        late, what = waited_s > _DRAIN_LIMIT_S, "ended their sessions and prepared transactions"
    elif joint.held and joint.kind is JointKind.UPGRADE and state.upgrade is not None:
        given = joint.leads and state.upgrade.plan.awaits_statistics  # otherwise each cluster has its own limit
        late, what = given and situation.wall_s > state.upgrade.deadline_s, "converted their data within --max-stop"
    elif joint.held:
        late, what = joint.leads and stalled_s > _STOP_LIMIT_S, "stopped"
    else:
        waits = holds_clients(state) and own.cleared in {DECISION, STARTED}
        late, what = (
            waits and stalled_s > _SETTLE_LIMIT_S,
            "a primary and current metadata; see `appliance citus status`",
        )
    return f"not all clusters have {what}" if late else ""
