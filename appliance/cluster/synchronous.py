"""Quorum arithmetic (R7, R7a, R8): which votes cover every acknowledged commit, and how the synchronous set changes."""

from collections.abc import Collection, Iterable, Mapping

from appliance.cluster.commands import ChangeSync, FinaliseSync
from appliance.cluster.config import Policy, policy_in_force
from appliance.cluster.names import standby_name
from appliance.cluster.state import ClusterState
from appliance.cluster.values import (
    ASYNCHRONOUS,
    BLOCKED,
    Appointment,
    Grounds,
    LeaseStatus,
    Member,
    NodeRole,
    SyncSet,
    SyncVersion,
)
from appliance.frozen import replace

DEPTH = 4
"""How many consecutive primaries without a finalized synchronous set are tracked (R7a). Older ones are dropped, which
can only prevent an election, never allow one."""
STRICT_BY_DEFAULT_SINCE = 7
"""The state format from which commits may wait although synchronous_mode_strict is not set."""


def union(versions: Iterable[SyncVersion]) -> tuple[frozenset[str], int]:
    """Return S and k for R7. During a change, that is the union of all S with the smallest k (R8, T5)."""
    sets = [listed.wanted for listed in versions]
    return frozenset[str]().union(*(s.members for s in sets)), min((s.k for s in sets), default=0)


def meets(versions: Iterable[SyncVersion], voters: Collection[str]) -> bool:
    """Return whether `voters` overlap every set of standbys that may have confirmed a commit (R7).

    With k = 0 they never do, because a commit may exist only on the primary.
    """
    members, k = union(versions)
    return k > 0 and len(members.intersection(voters)) >= len(members) - k + 1


def vouchers(versions: Iterable[SyncVersion]) -> frozenset[str] | None:
    """Return the members that must all confirm the primary in failsafe mode (R16), or None if the mode is off.

    An empty set means that the synchronous set cannot confirm it, so every member with data must. During a change the
    result is the union of the sets.
    """
    listed = tuple(versions)
    if not listed or not all(version.wanted.failsafe for version in listed):
        return None
    members, k = union(listed)
    return members if k > 0 else frozenset()


def silences(versions: tuple[SyncVersion, ...], voters: Collection[str]) -> bool:
    """Return whether a primary in failsafe mode would need the confirmation of one of `voters` (R16).

    That primary may be behind in the log. During a change it may rely on any k or more members of the union. It always
    knows a finalized set, because it loaded the set before finalizing it.
    """
    return not union(versions)[0].isdisjoint(voters) if len(versions) == 1 else meets(versions, voters)


def suffice(grounds: tuple[Grounds, ...], voters: Mapping[str, str]) -> bool:
    """Return whether one of `voters` (name to incarnation) must have each acknowledged commit (R7, R7a)."""
    if not grounds:
        return False
    now, *before = grounds
    if voters.get(now.node) == now.incarnation:
        return True
    if not meets(now.sync, voters):
        return False
    return not before or not now.holders.isdisjoint(voters) or suffice(tuple(before), voters)


def missing(grounds: tuple[Grounds, ...], voters: Collection[str]) -> str:
    """Explain why the votes are insufficient."""
    now = grounds[0]
    members, k = union(now.sync)
    have, needed = members.intersection(voters), len(members) - k + 1
    alone = f"no vote from the last primary {now.node}"
    if k == 0:
        return f"{alone}, and no other member is known to have every commit"
    if len(have) < needed:
        return (
            f"{alone}, and only {len(have)} of {needed} required votes from the synchronous standbys"
            f" ({', '.join(sorted(members))})"
        )
    return (
        f"{alone}, whose synchronous set was not finalized, or from a member that had the same WAL when it was elected"
        f" ({_names(now.holders)})"
    )


def counted(votes: Collection[object]) -> str:
    return "1 vote" if len(votes) == 1 else f"{len(votes)} votes"


def shown(grounds: tuple[Grounds, ...], voters: Mapping[str, str]) -> str:
    """Explain why sufficient votes are sufficient. The text follows the number of votes."""
    now = grounds[0]
    if voters.get(now.node) == now.incarnation:
        return f"including the last primary {now.node}"
    members, k = union(now.sync)
    have, needed = members.intersection(voters), len(members) - k + 1
    return (
        f"including {len(have)} from the synchronous standbys {_names(members)} ({needed} needed; commits wait for {k})"
    )


def may_lack(grounds: tuple[Grounds, ...], kept: Mapping[str, str], *, synchronous: bool) -> str | None:
    """Explain why the data directories `kept` (name to incarnation) may lack acknowledged commits (R7).

    Return None if these grounds show that one of them has every acknowledged commit. Without `synchronous`, only the
    last primary's does (R10).
    """
    if not grounds or (synchronous and suffice(grounds, kept)):
        return None
    now = grounds[0]
    if kept.get(now.node) == now.incarnation:
        return None
    if not synchronous:
        return f"replication was asynchronous, and the data of the last primary {now.node} is not kept"
    members, k = union(now.sync)
    alone = f"the data of the last primary {now.node} is not kept"
    if k == 0:
        return f"{alone}, and it had no synchronous standby"
    have = sorted(members.intersection(kept))
    needed = len(members) - k + 1
    if len(have) < needed:
        waited = f"its commits waited for {k} of {_names(members)}, so covering every commit takes {needed} of them"
        return f"{alone}; {waited}, but " + (f"only the data of {_names(have)} is kept" if have else "none is kept")
    return (
        f"{alone}; its synchronous set was not finalized, and no member that had all earlier commits is kept"
        f" ({_names(now.holders)})"
    )


def _names(members: Collection[str]) -> str:
    return ", ".join(sorted(members)) or "no member"


def kept(grounds: tuple[Grounds, ...]) -> tuple[Grounds, ...]:
    """Truncate the grounds to DEPTH for `Appointment.before`. The oldest one kept then requires its own node's vote."""
    if len(grounds) <= DEPTH:
        return grounds
    last = grounds[DEPTH - 1]
    return (*grounds[: DEPTH - 1], Grounds(last.node, last.incarnation))


def named(grounds: tuple[Grounds, ...]) -> frozenset[str]:
    """Return the members of every synchronous set whose votes an election may need (R13)."""
    return frozenset[str]().union(*(union(each.sync)[0] for each in grounds))


def stands_for_commits(grounds: tuple[Grounds, ...], member: Member) -> bool:
    """Return whether this member's vote can contribute to a sufficient set of votes (R7, R7a)."""
    appointed = ((each.node, each.incarnation) for each in grounds)
    holds = any(member.name in each.holders for each in grounds)
    return holds or member.name in named(grounds) or (member.name, member.incarnation) in appointed


def without_holder(appointment: Appointment, node: str) -> Appointment:
    """Remove a member that discards its data from the holders of this and all earlier grounds (R13)."""
    before = tuple(replace(each, holders=each.holders - {node}) for each in appointment.before)
    return replace(appointment, holders=appointment.holders - {node}, before=before)


def sync_set_refused(state: ClusterState, policy: Policy, wanted: SyncSet, primary: str) -> str | None:
    """Return why this synchronous set is invalid, or None."""
    if policy.synchronous_mode == "off":
        ends = state.sync_now.wanted.failsafe and wanted == replace(state.sync_now.wanted, failsafe=False)
        return None if ends or wanted == ASYNCHRONOUS else "sync.off: synchronous_mode is off"
    if wanted.asynchronous:
        return f"sync.on: synchronous_mode is {policy.synchronous_mode}"
    data = {m.name for m in state.members.values() if m.role is not NodeRole.WITNESS and not m.rebuilding}
    if ineligible := sorted(wanted.members - (data - {primary})):
        return f"sync.members: {', '.join(ineligible)}: not a standby with a complete data directory"
    if wanted.order and (frozenset(wanted.order) != wanted.members or len(wanted.order) != len(wanted.members)):
        return "sync.order: the priority order does not match the members of the synchronous set"
    if not min(1, len(wanted.members)) <= wanted.k <= len(wanted.members):
        return f"sync.k: commits cannot wait for {wanted.k} of {len(wanted.members)} standbys"
    is_free = policy.synchronous_mode_strict is None and state.format >= STRICT_BY_DEFAULT_SINCE
    if not wanted.members and not is_free and bool(policy.synchronous_mode_strict) is not wanted.blocked:
        return "sync.strict: an empty synchronous set must block commits if and only if synchronous_mode_strict is on"
    if wanted.members and wanted.blocked:
        return "sync.blocked: a synchronous set that has members cannot be marked as blocked"
    if wanted.failsafe is not policy.failsafe_mode:
        return f"sync.failsafe: failsafe_mode is {'on' if policy.failsafe_mode else 'off'}"
    return None


def is_strict(state: ClusterState, policy: Policy) -> bool:
    """Return whether commits wait when the last synchronous standby is lost (R7c).

    By default they do if there is a second standby, so that no single failure stops them. They still do after the
    removal of that standby, because the replacement of a lost host must not lower the protection.
    """
    if policy.synchronous_mode == "off":
        return False
    if policy.synchronous_mode_strict is not None:
        return policy.synchronous_mode_strict
    if state.format < STRICT_BY_DEFAULT_SINCE:
        return False
    standbys = possible_standbys(state)
    return standbys > 1 or (standbys == 1 and bool(state.removed))


def blocks_without_standby(state: ClusterState, policy: Policy) -> bool:
    """Return whether the current primary's commits must wait although no standby is available (R7c).

    Unless the operator has set synchronous_mode_strict, a primary that started alone continues alone until it has had a
    standby. The first set after an accepted loss only names candidates, so it does not count until it is finalized.
    """
    if policy.synchronous_mode_strict is not None or not is_strict(state, policy):
        return is_strict(state, policy)
    earlier = state.appointment.before if state.appointment is not None else ()
    has_waited = not earlier or any(makes_wait(listed) for grounds in earlier for listed in grounds.sync)
    return has_waited and makes_wait(state.sync_now)


def makes_wait(listed: SyncVersion) -> bool:
    return listed.wanted.k > 0 or listed.wanted.blocked


def possible_standbys(state: ClusterState) -> int:
    """Return how many members may be synchronous standbys, whichever of them is the primary."""
    return max(0, len(_able(state)) - 1)


def first(policy: Policy) -> SyncSet:
    """Return the set of a primary that has no standby yet. It blocks commits only if the operator asks for that."""
    if policy.synchronous_mode == "off":
        return ASYNCHRONOUS
    return replace(BLOCKED if policy.synchronous_mode_strict else SyncSet(), failsafe=policy.failsafe_mode)


def too_much(state: ClusterState, policy: Policy) -> str | None:
    """Return why the members cannot satisfy the configuration, whichever of them is the primary, or None."""
    able = _able(state)
    standbys = possible_standbys(state)
    if policy.synchronous_mode == "off":
        return None
    if policy.synchronous_mode_strict and standbys < 1:
        return (
            "synchronous_mode_strict: no member can be a synchronous standby, so no commit would ever be acknowledged;"
            f" remove the setting, or first add a member without the tags nosync and nofailover{_untagged(state, able)}"
        )
    if policy.synchronous_node_count > max(1, standbys):
        return (
            f"synchronous_node_count: {policy.synchronous_node_count} exceeds the number of eligible standbys,"
            f" {standbys}{_untagged(state, able)}; use at most {max(1, standbys)}"
        )
    return None


def _able(state: ClusterState) -> frozenset[str]:
    """Return the members that could become synchronous standbys, including the current primary."""
    return frozenset(m.name for m in state.members.values() if m.role is not NodeRole.WITNESS and confirms(m))


def confirms(member: Member) -> bool:
    """Return whether the member may be synchronous. With nofailover it may not: it could not take over its commits."""
    return not (member.nosync or member.nofailover)


def _untagged(state: ClusterState, able: frozenset[str]) -> str:
    kept_out = sorted(m.name for m in state.members.values() if m.role is not NodeRole.WITNESS and m.name not in able)
    return f" (excluded by tags: {', '.join(kept_out)})" if kept_out else ""


def appended(listed: tuple[SyncVersion, ...], newest: SyncVersion) -> tuple[SyncVersion, ...]:
    """Append `newest`, merging the earlier sets into the union of all S with the smallest k, all that R7 needs (R8).

    If the new set is asynchronous, the earlier ones are dropped (R10).
    """
    if not listed or newest.wanted.asynchronous:
        return (newest,)
    if any(version.wanted.asynchronous for version in listed):
        before = ASYNCHRONOUS
    else:
        members, k = union(listed)
        before = SyncSet(k, members, failsafe=any(version.wanted.failsafe for version in listed))
    return (SyncVersion(listed[-1].version, listed[-1].epoch, before), newest)


def change(state: ClusterState, command: ChangeSync) -> ClusterState | str:
    """Start a change of the synchronous set (R8). Commits wait for the new set once the primary has loaded it."""
    appointment, newest = state.appointment, state.sync_now
    if appointment is None or appointment.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if state.lease is not LeaseStatus.HELD or state.election is not None:
        return (
            f"lease.not_held: no primary can load the synchronous set;"
            f" the lease of epoch {appointment.epoch} is {state.lease}"
        )
    if command.version != newest.version + 1:
        return f"sync.version: version {command.version} does not follow the current version, {newest.version}"
    refused = sync_set_refused(state, policy_in_force(state), command.wanted, appointment.node)
    if refused is not None:
        return refused
    if command.wanted.asynchronous and any(listed.wanted.failsafe for listed in state.sync):
        return (
            f"sync.failsafe: {appointment.node} may keep running without a quorum until it has loaded a synchronous set"
            " without failsafe_mode"
        )
    if command.wanted == newest.wanted:
        return f"sync.same: version {newest.version} already has this synchronous set"
    step = SyncVersion(command.version, command.epoch, command.wanted)
    before = () if command.wanted.asynchronous else appointment.before
    return replace(state, sync=appended(state.sync, step), appointment=replace(appointment, before=before))


def finalise(state: ClusterState, command: FinaliseSync) -> ClusterState | str:
    """Finalize the newest set (R8). Only the primary that loaded it may, and only if no newer one exists (T8)."""
    appointment, newest = state.appointment, state.sync_now
    if appointment is None or appointment.epoch != command.epoch or newest.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if not appointment.opened:
        return f"sync.not_open: {appointment.node} has not been promoted in epoch {appointment.epoch} yet"
    if command.version != newest.version:
        return f"sync.version: the current version is {newest.version}, not {command.version}"
    if state.settled:
        return f"sync.final: version {newest.version} is already finalized"
    settled = replace(appointment, before=(), holders=frozenset({appointment.node}))
    return replace(state, sync=(newest,), appointment=settled)


def binds_names(state: ClusterState) -> bool:
    """R7b: whether standby names carry the incarnation. Nodes that only know format 1 expect plain member names."""
    return state.format >= 2


def standby_names(state: ClusterState) -> Mapping[str, str]:
    """Return, by member, the name that `synchronous_standby_names` uses for it."""
    if not binds_names(state):
        return {name: name for name in state.members}
    return {name: standby_name(name, member.incarnation or "unknown") for name, member in state.members.items()}


def own_standby_name(state: ClusterState, name: str, incarnation: str) -> str:
    """Return the name that a directory with this incarnation streams under; without one it matches no member."""
    return standby_name(name, incarnation or "incomplete") if binds_names(state) else name
