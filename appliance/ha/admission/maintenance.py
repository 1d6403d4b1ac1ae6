"""The preconditions of member removal, maintenance, pause and resume."""

from collections.abc import Collection, Mapping

from appliance.cluster import synchronous
from appliance.cluster.commands import (
    SetMaintenance,
    SetPause,
)
from appliance.cluster.config import Policy, policy_in_force
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Rest
from appliance.frozen import replace
from appliance.ha.admission.protections import unlogged_tables
from appliance.ha.admission.spec import RequestContext
from appliance.ha.election.eligibility import NO_PRIMARY_CHANGE, describe, initialised_check, switchover_checks, unknown
from appliance.ha.model import conflicts, requests
from appliance.ha.model.checks import Check, refusal
from appliance.ha.model.conflicts import Conflicts, Outcome
from appliance.ha.model.replicas import quorum_problem
from appliance.ha.model.reports import FRESH_S, ReportSeen, fresh_report, only_fresh
from appliance.words import utc


def removal_checks(
    state: ClusterState, reports: Mapping[str, ReportSeen], name: str, majority_problem: str | None, *, force: bool
) -> tuple[Check, ...]:
    """Check that a member can be removed. `majority_problem` says why there would be no quorum without it."""
    member = state.members.get(name)
    if member is None:
        return (unknown(state, name),)
    appointment, seen = state.appointment, reports.get(name)
    primary = appointment is not None and appointment.node == name
    opened = appointment is not None and appointment.opened and state.leader is not None
    alone = "no primary is running, and the next one may need this member's WAL: wait for a primary, or use --force"
    fresh = seen is not None and seen.age_s <= FRESH_S
    lives = fresh and seen is not None and seen.report.running
    age = "its PostgreSQL is down" if fresh else "it is not reporting"
    if lives and seen is not None:
        age = f"its PostgreSQL is running and it reported {seen.age_s:.1f} s ago"
    stop = ": stop its node (SIGINT) first, or use --force" if lives and not force else ""
    role = "is the primary: switch over first" if primary else "is not the primary"
    current = f"the {'standby leader' if state.standby else 'primary'} is {state.leader}" if state.leader else alone
    return (
        Check("member.known", name, True, f"is a member, at {member.raft}"),
        Check("member.last_primary", name, not primary, role),
        conflicts.REMOVAL.idle_check(state, NO_PRIMARY_CHANGE, name),
        Check("cluster.primary", name, force or opened or not state.initialised, current),
        Check("member.running", name, force or not lives, f"{age}{stop}"),
        Check("quorum.kept", name, majority_problem is None, majority_problem or "the other voters keep a quorum"),
        _strict_after_removal(state, name, _down(state, reports) if lives else ()),
    )


def _down(state: ClusterState, reports: Mapping[str, ReportSeen]) -> frozenset[str]:
    running = {name for name, seen in only_fresh(reports).items() if seen.report.running}
    return frozenset(state.members.keys() - running)


def _strict_after_removal(state: ClusterState, name: str, absent: Collection[str]) -> Check:
    others = {m.name: m for m in state.members.values() if m.name != name}
    after = replace(state, members=others, removed=state.removed | {name})
    check = strict_without(after, name, absent)
    has_one_standby = synchronous.possible_standbys(after) == 1 < synchronous.possible_standbys(state)
    if check.ok and has_one_standby and synchronous.is_strict(after, policy_in_force(state)):
        detail = "one standby is left, and commits wait while it is down; add a member, or set synchronous_mode_strict"
        return replace(check, detail=detail, warning=True)
    return check


def maintenance_checks(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    name: str,
    majority_problem: str | None,
) -> tuple[Check, ...]:
    """Check that the cluster can tolerate this member's host going down for maintenance."""
    member = state.members.get(name)
    if member is None:
        return (unknown(state, name),)
    down = _down(state, reports)
    checks = [
        Check("member.known", name, True, f"is a member, at {member.raft}"),
        Check("quorum.kept", name, majority_problem is None, majority_problem or "the other voters keep a quorum"),
        strict_without(state, name, () if name in down else down),  # one that is down makes nothing worse
    ]
    if state.primary == name:
        failed = refusal(switchover_checks(state, reports, policy, ""))
        detail = "will switch over first" if failed is None else f"cannot switch over: {describe(failed)}"
        checks.append(Check("maintenance.hand_over", name, failed is None, detail))
        checks += unlogged_tables(state, reports)
    return tuple(checks)


def pause_checks(state: ClusterState, until_unix_s: float | None) -> tuple[Check, ...]:
    end = "the cluster is resumed" if until_unix_s is None else utc(until_unix_s)
    detail = f"automatic failover and PostgreSQL restarts are disabled until {end}"
    if not (idle := conflicts.PAUSE.idle_check(state)).ok:
        return (idle,)
    return (
        initialised_check(state),
        Check("cluster.paused", "", True, detail),
    )


def resume_checks(state: ClusterState, reports: Mapping[str, ReportSeen]) -> tuple[Check, ...]:
    """Require a pause. Warn if a primary without a fencing deadline is unreachable: that blocks failover (R17)."""
    appointment, paused = state.appointment, state.pause is not None
    checks = [
        Check("cluster.not_paused", "", paused, "the cluster is paused" if paused else "the cluster is not paused")
    ]
    if appointment is not None and appointment.unguarded:
        there = fresh_report(reports, appointment.node) is not None
        silent = (
            f"{appointment.node} is unreachable and may be running without a fencing deadline:"
            f" no other member is elected"
            " until it returns or is declared stopped"
        )
        detail = f"{appointment.node} gets its fencing deadline back" if there else silent
        checks.append(Check("lease.unguarded", "", True, detail))
    return tuple(checks)


def strict_without(state: ClusterState, name: str, absent: Collection[str] = ()) -> Check:
    """Check that strict mode would not block every commit without this member and the `absent` ones."""
    problem = why_commits_would_block(state, {name, *absent})
    return Check("sync.strict", name, problem is None, problem or "commits will not block without this member")


def why_commits_would_block(state: ClusterState, absent: Collection[str]) -> str | None:
    if not state.initialised or not synchronous.is_strict(state, policy_in_force(state)):
        return None
    serving = {name: m for name, m in state.members.items() if name not in absent and m.maintenance is None}
    if synchronous.possible_standbys(replace(state, members=serving)):
        return None
    return (
        "no member would be left as a synchronous standby, so commits would wait; start or add a member, end a"
        " maintenance, or let commits continue on one disk with `appliance config set synchronous_mode_strict=false`"
    )


def check_maintenance(request: requests.Maintain, context: RequestContext) -> tuple[Check, ...]:
    if not request.on:
        return (check_known(context.state, request.member),)
    name, replicas = request.member, context.replicas
    problem = quorum_problem(replicas, disabled={name})  # it stays a voter while its host is down
    is_one_of_two = name in replicas.voters and len(replicas.voters) == 2 and replicas.voters <= replicas.up
    if not is_one_of_two:
        return maintenance_checks(context.state, context.reports, context.policy, name, problem)
    # Neither of two voters can ever be spared, so a refusal would only rule out their maintenance.
    warning = Check("quorum.kept", name, True, f"{problem}: writes stop while its node is down", warning=True)
    checks = maintenance_checks(context.state, context.reports, context.policy, name, None)
    return tuple(warning if check.code == warning.code else check for check in checks)


def maintenance_conflicts(request: requests.Maintain, context: RequestContext) -> Conflicts:
    if request.on and request.member == context.state.primary:
        return replace(conflicts.SWITCHOVER, upgrade=Outcome.WAIT).on((request.member,))
    return conflicts.NONE


def maintenance_command(request: requests.Maintain, context: RequestContext) -> SetMaintenance:
    return SetMaintenance(request.member, _window(context, request.until_unix_s) if request.on else None, context.order)


def pause_command(request: requests.Pause, context: RequestContext) -> SetPause:
    return SetPause(_window(context, request.until_unix_s), context.order)


def _window(context: RequestContext, until_unix_s: float | None) -> Rest:
    return Rest(context.order.requester, context.order.reason, context.order.at, until_unix_s)


def check_known(state: ClusterState, name: str) -> Check:
    there, known = name in state.members, ", ".join(sorted(state.members))
    return Check("member.known", name, there, "is a member" if there else f"no such member; the members are {known}")
