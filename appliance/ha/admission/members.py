"""Requests about one member: its tags, its removal or replacement, and its role in Raft."""

from appliance.cluster.apply import apply
from appliance.cluster.commands import SetTags
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.ha.admission.maintenance import check_known, removal_checks, strict_without
from appliance.ha.admission.protections import lost_protections
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model import conflicts, requests
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Conflicts
from appliance.ha.model.replicas import Replicas, quorum_problem


def check_tags(request: requests.Tag, context: RequestContext) -> tuple[Check, ...]:
    """Be as strict as node.yml: a misspelled tag would leave a member eligible for promotion by mistake."""
    state, known = context.state, check_known(context.state, request.member)
    if not known.ok:
        return (known,)
    member = state.members[request.member]
    given = {name: value for name, value in {**member.set_tags, **request.tags}.items() if value is not None}
    problem = (
        context.tag_problem({**member.own_tags, **given})
        or Refusal.parse(apply(state, SetTags(request.member, request.tags)).refused).message
        or _unknown_upstream(state, request)
    )
    valid = Check("member.tags", request.member, not problem, problem or "the tags are valid")
    if problem:
        return (known, valid)
    return (known, valid, *lost_protections(state, apply(state, SetTags(request.member, request.tags)).state))


def _unknown_upstream(state: ClusterState, request: requests.Tag) -> str:
    name, others = request.tags.get("replicatefrom"), sorted(state.members.keys() - {request.member})
    return "" if name is None or name in others else f"replicatefrom: {name!r} is not one of {', '.join(others)}"


def never_announced(name: str, context: RequestContext) -> bool:
    """Return whether this Raft member's node has never entered the replicated state."""
    return name not in context.state.members and name in context.replicas.roles


def check_removal(request: requests.Remove, context: RequestContext) -> tuple[Check, ...]:
    name, replicas = request.member, context.replicas
    problem = quorum_problem(replicas, removed={name})
    if not never_announced(name, context):
        return removal_checks(context.state, context.reports, name, problem, force=request.force)
    # It holds no data, so only its vote can be missed.
    problem = problem if name in replicas.voters else None
    known = f"{replicas.addresses[name]}, {replicas.roles[name]}; its node has never registered as a member"
    return (
        Check("member.known", name, True, known),
        Check("quorum.kept", name, problem is None, problem or "the other voters keep a quorum"),
    )


def check_replacement(state: ClusterState, replicas: Replicas, name: str) -> tuple[Check, ...]:
    """Check that the cluster keeps working when the key of this member's host is revoked.

    The member stays a Raft voter, and its new host has no vote until a quorum has let it catch up.
    """
    checks = []
    if name in replicas.voters:
        problem = quorum_problem(replicas, disabled={name})
        if problem is None:
            detail = "the other voters keep a quorum"
        elif down := sorted(replicas.voters - replicas.up - {name}):
            detail = f"{problem}: start {', '.join(down)} first, or remove a member that is permanently lost"
        else:
            detail = f"{problem}: add the new host under another name, and then remove {name}"
        checks.append(Check("quorum.kept", name, problem is None, detail))
    if name in replicas.up:
        is_primary = name == state.primary
        detail = "it is the running primary: switch over first" if is_primary else "it is not the primary"
        checks.append(Check("member.last_primary", name, not is_primary, detail))
        checks.append(strict_without(state, name, absent=state.members.keys() - replicas.up))
    return tuple(checks)


def removal_conflicts(request: requests.Remove, context: RequestContext) -> Conflicts:
    return conflicts.NONE if never_announced(request.member, context) else conflicts.REMOVAL


def check_raft_transfer(request: requests.TransferRaft, context: RequestContext) -> tuple[Check, ...]:
    """A candidate must be a voter other than the leader, and be connected to it."""
    replicas, checks = context.replicas, []
    for name in [request.to] if request.to else sorted(replicas.voters - {replicas.leader}):
        votes, other = name in replicas.voters, name != replicas.leader
        detail = "is a voter" if votes else f"is not a voter; the voters are {', '.join(sorted(replicas.voters))}"
        checks.append(Check("raft.voter", name, votes, detail))
        detail = "is not the Raft leader" if other else "is already the Raft leader"
        checks.append(Check("raft.not_leader", name, other, detail))
        if votes and other:
            problem = replicas.disconnected.get(name)
            checks.append(Check("raft.connected", name, problem is None, problem or "is connected"))
    return tuple(checks) or (Check("raft.voter", replicas.leader, False, "there is no other voter"),)
