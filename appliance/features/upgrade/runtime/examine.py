"""The Raft leader's checks of an upgrade that run on the members, and the rehearsal."""

import math
from collections.abc import Iterable

from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.generation import restored_document
from appliance.features.upgrade.rules.admission import UpgradeRequest, plan_of
from appliance.features.upgrade.rules.messages import (
    TRIAL_LIMIT_S,
    CheckRollback,
    CheckUpgrade,
    UpgradeChecked,
)
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.upgrade import data_members, shutdowns_s
from appliance.ha.model.checks import Check, first_failed
from appliance.ha.model.requests import Request
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.rpc import Examine, Examined

_AROUND_S = 2.0
_AROUND_FACTOR = 1.3
"""Added to the time of pg_upgrade: the stop and the start, and the bundle and statistics, which grow with it."""
_LEAST_LIMIT_S = 60.0
_LIMIT_FACTOR = 4


def examine(request: Request, context: RequestContext, cluster: ClusterAccess) -> tuple[Request, tuple[Check, ...]]:
    """Return the request with what the members have found, and the checks. Other requests pass unchanged."""
    if not isinstance(request, UpgradeRequest) or request.action == "finish":
        return request, ()
    if request.action == "rollback":
        return request, (*_try_old_version(context.state, cluster), *_try_rollback(request, context.state, cluster))
    plan = plan_of(request, context)
    answers = _ask(
        cluster,
        (member.name for member in data_members(context.state)),
        CheckUpgrade(plan, keep_current=request.keep_current),
    )
    checks = tuple(check for answer in answers.values() for check in answer.checks)
    if len({answer.version for answer in answers.values()} - {""}) > 1:
        versions = ", ".join(f"{name} has {answer.version}" for name, answer in answers.items() if answer.version)
        checks += (Check("upgrade.programs", "", False, f"{versions}; install the same version everywhere"),)
    version = min(answer.version for answer in answers.values())
    if not plan.primary and version and version != request.version:
        detail = f"this site has {version}, and the primary site {request.version}; install the same version everywhere"
        checks += (Check("upgrade.programs", "", False, detail),)
    if first_failed(checks) is not None or not plan.primary:
        return request, checks
    rehearsed = _ask(cluster, (plan.primary,), CheckUpgrade(plan, rehearse=True, keep_current=request.keep_current))[
        plan.primary
    ]
    checks += rehearsed.checks
    if first_failed(checks) is not None:
        return request, checks
    if context.policy.backup.enabled:
        detail = "backups continue in a new stanza, which has no recovery window until its first backup has ended"
        checks += (Check("upgrade.archive", "", True, detail),)
    stops_s, unmeasured = shutdowns_s(context.state, context.reports)
    expected_s = math.ceil(_AROUND_S + stops_s + _AROUND_FACTOR * rehearsed.seconds)
    limit_s = float(request.max_stop_s or max(_LEAST_LIMIT_S, _LIMIT_FACTOR * expected_s))
    fits = expected_s <= limit_s
    limit = f"the upgrade is given up after {limit_s:g} s" if fits else f"raise --max-stop, which is {limit_s:g} s"
    limit += "" if request.max_stop_s else ", unless it progresses"
    limit += f"; the shutdown of {', '.join(unmeasured)} takes an unknown time on top" if unmeasured else ""
    stop = Check("upgrade.stop", "", fits, f"reads and writes stop for about {expected_s} s; {limit}")
    return replace(request, derived_stop_s=limit_s, version=version, subscribes=answers[plan.primary].subscribes), (
        *checks,
        stop,
    )


def _try_old_version(state: ClusterState, cluster: ClusterAccess) -> tuple[Check, ...]:
    """Test the restored settings on the kept member. The old version's libraries may have been removed meanwhile."""
    upgrade = state.upgrade
    if upgrade is None or upgrade.previous is None or not upgrade.kept:
        return ()
    question, old = Examine(restored_document(state, upgrade.previous), {}), f"PostgreSQL {upgrade.plan.old_major}"
    result: Examined | Unanswered = cluster.ask(upgrade.kept, question, TRIAL_LIMIT_S)
    if isinstance(result, Unanswered):
        return _unreachable(upgrade.kept, result)
    problem = result.untried or "; ".join(result.problems)
    detail = f"{old} would not start: {problem}" if problem else f"{old} accepts the settings"
    return (Check("upgrade.parameters", upgrade.kept, not problem, detail),)


def _try_rollback(request: UpgradeRequest, state: ClusterState, cluster: ClusterAccess) -> tuple[Check, ...]:
    upgrade = state.upgrade
    if upgrade is None or upgrade.previous is None:
        return ()
    if upgrade.plan.subscribes:
        detail = "subscriptions do not receive again what the new version has applied; resynchronize their tables"
        return (Check("upgrade.subscription", "", True, detail),)
    if request.allow_data_loss or not upgrade.diverged or not state.primary:
        return ()
    checks = _ask(cluster, (state.primary,), CheckRollback())[state.primary].checks
    if first_failed(checks) is not None:
        checks += _ask(cluster, (upgrade.kept,), CheckRollback())[upgrade.kept].checks
    return checks


def _ask(
    cluster: ClusterAccess, names: Iterable[str], question: CheckUpgrade | CheckRollback
) -> dict[str, UpgradeChecked]:
    return {
        name: UpgradeChecked(_unreachable(name, answer)) if isinstance(answer, Unanswered) else answer
        for name, answer in cluster.ask_each(dict.fromkeys(names, question), question.limit_s + 10).items()
    }


def _unreachable(member: str, answer: Unanswered) -> tuple[Check, ...]:
    return (Check("member.unreachable", member, False, f"did not answer: {answer.reason}"),)
