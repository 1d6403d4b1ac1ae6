"""Requests for a switchover or a manual failover."""

from collections.abc import Mapping

from appliance.cluster.commands import Command, StartUnheld
from appliance.cluster.operations import replaced_by_failover
from appliance.cluster.records import OperationKind
from appliance.cluster.standby.commands import NameStandbyLeader
from appliance.cluster.state import ClusterState
from appliance.cluster.zones.members import members_in
from appliance.frozen import replace
from appliance.ha.admission.protections import starts_alone, unlogged_tables
from appliance.ha.admission.spec import RequestContext
from appliance.ha.election.candidates import acceptance_checks, stopped_check, switchover_winner
from appliance.ha.election.eligibility import (
    candidate_checks,
    confirmed_check,
    failover_checks,
    leader_candidates,
    switchover_checks,
)
from appliance.ha.model import conflicts, requests
from appliance.ha.model.backup.archive_search import archive_checks, skip_check
from appliance.ha.model.checks import Check, refusal
from appliance.ha.model.conflicts import Conflicts
from appliance.ha.model.disk.storage import has_lossless_successor
from appliance.ha.model.reports import ReportSeen, fresh_report
from appliance.ha.model.situation import Situation
from appliance.ha.model.write_stop import estimate_of, stop_check, with_enforcement

_Known = RequestContext | Situation


def check_switchover(request: requests.Switchover, context: RequestContext) -> tuple[Check, ...]:
    if context.state.standby_leader is not None:
        return _standby_leader_checks(request, context)
    checks = requested_checks(request, context)
    if request.due_unix_s is None and refusal(checks) is None:
        checks += (write_stop_check(request, context, checks, final=False),)
    checks += unlogged_tables(context.state, context.reports)
    return checks if request.to or request.zone else (*checks, *_expected_target(context, checks))


def write_stop_check(
    request: requests.Switchover, context: _Known, checks: tuple[Check, ...], *, final: bool = True
) -> Check:
    estimate = estimate_of(context.reports.get(context.state.primary or ""))
    candidates = (context.reports[name].report for name in _ready(checks))
    check = stop_check(estimate, request.max_stop_s, candidates, final=final)
    can_enforce = context.state.pause is None and has_lossless_successor(context.state, context.reports, context.policy)
    return with_enforcement(check, request.max_stop_s, can_enforce=can_enforce)


def requested_checks(request: requests.Switchover, context: _Known) -> tuple[Check, ...]:
    """Check a switchover with all its options: on arrival, when it is due, and before the primary stops."""
    checks = switchover_checks(
        context.state,
        context.reports,
        context.policy,
        request.to,
        request.source,
        allow_slot_loss=request.allow_slot_loss,
        allow_unfit=request.allow_unfit,
    )
    return _zone_checks(request.zone, context, checks) if request.zone else checks


def target_of(request: requests.Switchover, context: _Known) -> str:
    checks = requested_checks(request, context)
    return request.to or (_best_of(context, checks) if request.zone else _with_slots(context, checks))


def _with_slots(context: _Known, checks: tuple[Check, ...]) -> str:
    """Name a target if a candidate lacks logical slots. The election ranks disk space higher, and might choose it."""
    lacking = any(check.code == "candidate.slots" and not check.ok for check in checks)
    return _best_of(context, checks) if lacking else ""


def _zone_checks(zone: str, context: _Known, checks: tuple[Check, ...]) -> tuple[Check, ...]:
    """Keep the checks of the cluster and of the zone's members."""
    inside = members_in(context.state, zone)
    if context.state.primary in inside:
        return (Check("zone.primary", "", False, f"the primary {context.state.primary} is already in zone {zone}"),)
    if not any(check.candidate in inside for check in checks):
        return (Check("zone.unknown", "", False, f"no standby is in zone {zone!r}; see `appliance zones`"),)
    own = tuple(check for check in checks if check.candidate in {"", *inside})
    target = _best_of(context, own)
    return (*own, Check("switchover.target", "", True, f"{target} will be promoted")) if target else own


def _ready(checks: tuple[Check, ...]) -> set[str]:
    return {check.candidate for check in checks if check.candidate} - {c.candidate for c in checks if not c.ok}


def _best_of(context: _Known, checks: tuple[Check, ...]) -> str:
    """Return the ready member with the highest failover_priority. Any of them receives all of the primary's WAL."""
    priorities = {name: context.state.members[name].tags.get("failover_priority", 1) for name in sorted(_ready(checks))}
    return max(priorities, key=lambda name: int(priorities[name]), default="")


def _expected_target(context: RequestContext, checks: tuple[Check, ...]) -> tuple[Check, ...]:
    """Name the member that the election would choose. This is a forecast, and does not bind the election."""
    known = (context.state, context.reports, context.policy)
    winner = _with_slots(context, checks) or switchover_winner(*known, _ready(checks))
    if winner is None:
        return ()
    return (Check("switchover.target", "", True, f"{winner} would be promoted if positions stay as they are"),)


def switchover_command(request: requests.Switchover, context: RequestContext) -> Command:
    if context.state.standby_leader is not None:
        return _standby_leader_command(request, context)
    target = target_of(request, context)
    start = replace(context.start(OperationKind.SWITCHOVER, target), due_unix_s=request.due_unix_s)
    return StartUnheld(start) if request.no_hold and context.policy.citus is not None else start


def check_failover(request: requests.Failover, context: RequestContext) -> tuple[Check, ...]:
    state, loss = context.state, request.allow_data_loss
    if state.standby_leader is not None:
        return _standby_leader_checks(request, context)
    checks = failover_checks(state, context.reports, context.policy, request.to, request.source, allow_data_loss=loss)
    return (*checks, *_data_loss_checks(request, context))


def _data_loss_checks(request: requests.Failover, context: RequestContext) -> tuple[Check, ...]:
    """A dry run only shows the loss, so it needs neither the cluster's name nor a statement about the old primary."""
    state, shown, dry_run = context.state, context.prospect, context.dry_run
    if shown is None:
        return ()
    accepts = acceptance_checks(shown, request.accepts)
    stated = request.accepts.stopped if request.accepts is not None else ""
    stopped = stopped_check(state, context.reports, shown, stated) if stated or not dry_run else ()
    if not dry_run:
        return (confirmed_check(state, request.cluster), *accepts, *stopped)
    may_lose = bool(shown.objection) or not state.synchronous
    if request.skip_archive:
        return (*accepts, *stopped, skip_check(request.to, context.archive))
    archive = archive_checks(state, context.policy, request.to, context.archive) if may_lose else ()
    return (*accepts, *stopped, *archive, *starts_alone(state, context.policy))


def replayer(request: requests.Failover, state: ClusterState, reports: Mapping[str, ReportSeen]) -> str:
    """A primary that reports is stopped first, and then has all the WAL that it has archived."""
    primary = fresh_report(reports, state.primary)
    has_primary = primary is not None and primary.in_recovery is False
    return request.to if request.allow_data_loss and not has_primary and state.standby_leader is None else ""


def failover_command(request: requests.Failover, context: RequestContext) -> Command:
    if context.state.standby_leader is not None:
        return _standby_leader_command(request, context)
    accepted = None if context.prospect is None else request.accepts or context.prospect.accepts
    start = context.start(OperationKind.FAILOVER, request.to)
    return replace(start, allow_data_loss=request.allow_data_loss, accepted=accepted)


def _standby_leader_checks(
    request: requests.Switchover | requests.Failover, context: RequestContext
) -> tuple[Check, ...]:
    """In a standby cluster, a switchover or failover only names another standby leader (R24)."""
    state, target = context.state, _next_standby_leader(request, context)
    leads = f"{state.standby_leader} is the standby leader"
    if isinstance(request, requests.Switchover) and request.due_unix_s is not None:
        return (Check("cluster.standby", "", False, "a standby cluster has no scheduled switchover; omit the time"),)
    if isinstance(request, requests.Failover) and request.allow_data_loss:
        return (Check("cluster.standby", "", False, "to make a standby cluster writable, run `promote-cluster`"),)
    expected = Check("cluster.primary_name", "", request.source in {"", state.standby_leader}, leads)
    return (expected, *(candidate_checks(state, context.reports, context.policy, target) if target else ()))


def _standby_leader_command(
    request: requests.Switchover | requests.Failover, context: RequestContext
) -> NameStandbyLeader:
    target, kind = _next_standby_leader(request, context), OperationKind(request.kind)
    return NameStandbyLeader(context.state.epoch, target, context.order, context.id, kind)


def _next_standby_leader(request: requests.Switchover | requests.Failover, context: RequestContext) -> str:
    state, zone = context.state, request.zone if isinstance(request, requests.Switchover) else ""
    able = (name for name in leader_candidates(state, context.reports) if name != state.standby_leader)
    return request.to or next((name for name in able if not zone or name in members_in(state, zone)), "")


def conflicts_of(request: requests.Switchover | requests.Failover, context: RequestContext) -> Conflicts:
    if context.state.standby_leader is not None:
        return conflicts.NONE
    if isinstance(request, requests.Failover):
        return conflicts.REPLACING_FAILOVER if replaced_by_failover(context.state, request.to) else conflicts.FAILOVER
    return conflicts.SWITCHOVER.on((context.state.primary, request.to))
