"""Requests to restart or reinitialize members, or to cancel an operation: selection, order and preconditions."""

from collections.abc import Iterable, Mapping

from appliance.cluster.backup.commands import BeginTask
from appliance.cluster.backup.values import Task
from appliance.cluster.commands import (
    CancelOperation,
    StartOperation,
)
from appliance.cluster.config import Policy
from appliance.cluster.integrity.copies import holds_last_copy
from appliance.cluster.records import OperationKind, RestartWish
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import blocks_without_standby
from appliance.cluster.values import NodeRole
from appliance.frozen import replace
from appliance.ha.admission.protections import unlogged_tables
from appliance.ha.admission.spec import Peers, RequestContext
from appliance.ha.election.cascade import can_be_copied
from appliance.ha.election.eligibility import initialised_check, reachable, unknown
from appliance.ha.model import conflicts, requests
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Conflicts, Outcome
from appliance.ha.model.disk.copies import restorable, sound_members, too_few_copies, why_needed
from appliance.ha.model.disk.free_space import least_stored_bytes, spare_after_copy
from appliance.ha.model.disk.storage import has_lossless_successor
from appliance.ha.model.observation import Pending
from appliance.ha.model.reports import FRESH_S, ReportSeen, lacks_config, loading_config, only_fresh
from appliance.ha.model.write_stop import estimate_of, stop_check, with_enforcement
from appliance.words import size

_NOT_LESS_THAN_PRIMARY = frozenset(
    {
        "max_connections",
        "max_worker_processes",
        "max_wal_senders",
        "max_prepared_transactions",
        "max_locks_per_transaction",
    }
)
"""A standby needs at least the primary's value of these parameters.

https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN
"""


def chosen(state: ClusterState, reports: Mapping[str, ReportSeen], wish: RestartWish) -> frozenset[str]:
    """Return the members that match the request, according to their last reports."""
    kept = state.upgrade.kept if state.upgrade is not None else ""
    named = wish.members or {m.name for m in state.members.values() if m.role is not NodeRole.WITNESS} - {kept}
    return frozenset(name for name in named if _matches(state, reports.get(name), name, wish))


def _matches(state: ClusterState, seen: ReportSeen | None, name: str, wish: RestartWish) -> bool:
    if wish.role not in {"", {state.primary: "primary", state.standby_leader: "standby_leader"}.get(name, "standby")}:
        return False
    if wish.pending and (seen is None or not seen.report.pending):
        return False
    return not wish.below_version or (seen is not None and 0 < seen.report.server_version < wish.below_version)


def undecided(state: ClusterState, reports: Mapping[str, ReportSeen], wish: RestartWish) -> Mapping[str, str]:
    """Return the members whose reports do not show whether they match `pending` and `below_version`, with the cause."""
    found = {}
    for name in sorted(chosen(state, reports, replace(wish, pending=False, below_version=0))):
        seen, member = reports.get(name), state.members.get(name)
        if member is None or not (wish.pending or wish.below_version) or (seen is not None and seen.report.ending):
            continue
        if seen is None or seen.age_s > FRESH_S:
            if member.maintenance is None and (seen is None or (wish.pending and lacks_config(state, seen.report))):
                found[name] = "is not reporting"
        elif seen.report.running and seen.report.in_recovery is None:
            found[name] = "has a PostgreSQL that does not respond"
        elif wish.pending and lacks_config(state, seen.report):
            cause = seen.report.trouble or seen.report.doing
            found[name] = f"has not loaded configuration version {state.config.version} ({cause})"
    return found


def lowered(seen: ReportSeen | None) -> frozenset[str]:
    """Return the pending parameters that a standby can lower only after it has replayed the primary's change."""
    waits = seen.report.pending if seen is not None else {}
    return frozenset(name for name in _NOT_LESS_THAN_PRIMARY & waits.keys() if _difference(waits[name]) < 0)


def order(state: ClusterState, reports: Mapping[str, ReportSeen], names: Iterable[str]) -> tuple[str, ...]:
    """Order the restarts so that no standby runs with a lower limit than the primary.

    Standbys go first, unless a parameter is lowered: a standby can lower it only after the primary has. If some
    parameters are raised and others lowered, the standbys restart twice.
    """
    primary = state.primary
    standbys = tuple(sorted(name for name in names if name != primary))
    if primary is None or primary not in names:
        return standbys
    more, less = _directions(reports.get(primary))
    if not less:
        return (*standbys, primary)
    return (*(standbys if more else ()), primary, *standbys)


def _directions(seen: ReportSeen | None) -> tuple[bool, bool]:
    """Return whether a restart raises, and whether it lowers, any parameter in `_NOT_LESS_THAN_PRIMARY`."""
    waits = seen.report.pending if seen is not None else {}
    changes = [_difference(pending) for name, pending in waits.items() if name in _NOT_LESS_THAN_PRIMARY]
    return any(change > 0 for change in changes), any(change < 0 for change in changes)


def _difference(pending: Pending) -> int:
    known = pending.old_value.isdecimal() and pending.new_value.isdecimal()
    return int(pending.new_value) - int(pending.old_value) if known else 0


def rolls(state: ClusterState, reports: Mapping[str, ReportSeen], wish: RestartWish) -> bool:
    """Return whether the primary switches over. To lower one of these parameters, it must restart in place."""
    return wish.rolling and not _directions(reports.get(state.primary or ""))[1]


def restart_checks(
    state: ClusterState, reports: Mapping[str, ReportSeen], wish: RestartWish, *, reload: bool = False
) -> tuple[Check, ...]:
    """Check a restart or reload request. Every check must pass."""
    for name in wish.members:
        if name not in state.members:
            return (unknown(state, name),)
    names = order(state, reports, chosen(state, reports, wish))
    selected = f"reloads {_names(set(names))}" if reload else f"restart order: {', '.join(names)}"
    checks = [
        initialised_check(state),
        *(
            Check("restart.unknown", name, False, f"{why}, so it may need a restart: try again, or name the members")
            for name, why in undecided(state, reports, wish).items()
        ),
        Check("restart.nobody", "", bool(names), selected if names else _no_match(wish)),
    ]
    if state.primary is not None and state.primary in names and not reload:
        checks.append(Check("restart.primary", state.primary, True, _for_the_primary(state, reports, wish)))
        checks += unlogged_tables(state, reports) if rolls(state, reports, wish) else ()
    checks += (_reachable_check(state, reports.get(name), name) for name in dict.fromkeys(names))
    if not reload:  # a scheduled restart faces only these checks when it is due
        checks += conflicts.ROLLOUT.on(names).refusals(state)
        if state.primary in names and rolls(state, reports, wish):
            checks += switchover_refusals(state, reports)
    return tuple(checks)


def usable_hint(state: ClusterState, reports: Mapping[str, ReportSeen], hint: str) -> str:
    """Leave --rolling out of a restart that would be refused with it."""
    if " --rolling`" in hint and state.primary and switchover_refusals(state, reports):
        return hint.replace(" --rolling`", "`, which interrupts writes because no switchover is possible")
    return hint


def switchover_refusals(state: ClusterState, reports: Mapping[str, ReportSeen]) -> tuple[Check, ...]:
    """Refuse a rolling restart whose switchover cannot work. Lag is left to the operation, which waits for it."""
    others = (m for m in state.members.values() if m.name != state.primary and m.role is not NodeRole.WITNESS)
    candidates = [member for member in others if not member.nofailover]
    reporting = only_fresh(reports)
    if not candidates:
        code, why = "restart.no_candidate", "no other member may become the primary"
    elif state.pause is not None:
        code, why = "restart.no_switchover", "the cluster is paused"
    elif not any(member.maintenance is None and member.name in reporting for member in candidates):
        code, why = "restart.no_switchover", "every candidate is unreachable or in maintenance"
    else:
        return ()
    return (Check(code, "", False, f"cannot switch over, because {why}: omit --rolling to restart in place"),)


def _for_the_primary(state: ClusterState, reports: Mapping[str, ReportSeen], wish: RestartWish) -> str:
    if rolls(state, reports, wish):
        return "will switch over first"
    why = "lowering a parameter requires a restart in place" if wish.rolling else "use --rolling to switch over first"
    return f"stays primary, so writes stop while it restarts: {why}"


def _reachable_check(state: ClusterState, seen: ReportSeen | None, name: str) -> Check:
    """Check that the member is reachable. During a pause, accept a stopped PostgreSQL: nothing else would start it."""
    if state.pause is not None and seen is not None and seen.age_s <= FRESH_S and not seen.report.running:
        return Check("member.unreachable", name, True, f"PostgreSQL is {seen.report.status}")
    return replace(reachable(seen, name), code="member.unreachable")


def schedule_checks(state: ClusterState, wish: RestartWish) -> tuple[Check, ...]:
    """Check only what time does not change. Members are selected and checked when the restart is due."""
    checks = restart_checks(state, {}, wish)
    return tuple(
        check for check in checks if check.code in {"member.unknown", "cluster.initialised", "restart.no_candidate"}
    )


def _no_match(wish: RestartWish) -> str:
    asked = f"among {_names(wish.members)}" if wish.members else "in the cluster"
    wanted = [
        f"is a {wish.role}" if wish.role else "",
        "has a pending restart" if wish.pending else "",
        f"runs a version older than {wish.below_version}" if wish.below_version else "",
    ]
    return f"no member {asked} {' and '.join(filter(None, wanted)) or 'runs PostgreSQL'}"


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def reinit_checks(state: ClusterState, reports: Mapping[str, ReportSeen], name: str) -> tuple[Check, ...]:
    """Require a running primary and a reachable node process. The member's own PostgreSQL may be down."""
    member, seen = state.members.get(name), reports.get(name)
    if member is None:
        return (unknown(state, name),)
    if member.role is NodeRole.WITNESS:
        return (Check("member.witness", name, False, "is a witness and has no data"),)
    source = state.standby_leader or (state.primary if state.has_source and state.primary is not None else "")
    heard = seen is not None and seen.age_s <= FRESH_S
    age = "has not reported" if seen is None else f"reported {seen.age_s:.1f} s ago"
    primary = (
        f"{source} is the {'standby leader' if state.standby else 'running primary'}"
        if source
        else "there is no running primary: wait for one"
    )
    rebuilding = "is already being reinitialized" if member.rebuilding else "is not being reinitialized"
    role = "is a standby" if name != state.primary else "is the primary: switch over first"
    return (
        Check("cluster.primary", "", bool(source), primary),
        Check("member.primary", name, name != state.primary, role),
        Check("member.unreachable", name, heard, age if heard else f"{age}: check that its node process is running"),
        Check("member.rebuilding", name, not member.rebuilding, rebuilding),
    )


def source_check(
    state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str, source: str
) -> Check:
    others = state.members.keys() - {name}
    able = {other for other in others if other == state.leader or can_be_copied(state, reports, policy, other)}
    unable = f"cannot be the source of a base backup now; possible sources: {_names(able) or 'none'}"
    detail = "will be the source of the base backup" if source in able else unable
    return Check("member.source", source, source in able, detail)


def cancel_checks(state: ClusterState, name: str) -> tuple[Check, ...]:
    operation = next((o for o in state.operations if o.id == name), None)
    if operation is None:
        return (Check("operation.unknown", "", False, f"no operation {name!r}: see `appliance operations list`"),)
    open_, detail = not operation.phase.ended, f"{operation.kind} {name} is {operation.phase}"
    return (Check("operation.ended", "", open_, detail),)


def is_early(state: ClusterState, reports: Mapping[str, ReportSeen], _peers: Peers) -> bool:
    """The members of a restart or reload, and their order, depend on the pending parameters."""
    return loading_config(state, reports)


def check_restart(request: requests.Restart, context: RequestContext) -> tuple[Check, ...]:
    if request.due_unix_s is not None:
        return schedule_checks(context.state, request.whose)
    state, reports = context.state, context.reports
    checks = restart_checks(state, reports, request.whose)
    for name in chosen(state, reports, request.whose):
        checks += _last_standby(context, name)
    if state.primary is None or state.primary not in chosen(state, reports, request.whose):
        return checks
    check = stop_check(estimate_of(reports.get(state.primary)), request.max_stop_s, final=False)
    can_enforce = has_lossless_successor(state, reports, context.policy)
    return (*checks, with_enforcement(check, request.max_stop_s, can_enforce=can_enforce))


def restart_command(request: requests.Restart, context: RequestContext) -> StartOperation:
    state, reports, whose = context.state, context.reports, request.whose
    start = replace(context.start(OperationKind.RESTART), wish=whose)
    if request.due_unix_s is not None:
        return replace(start, due_unix_s=request.due_unix_s)
    members = order(state, reports, chosen(state, reports, whose))
    return replace(start, members=members, rolling=rolls(state, reports, whose))


def check_reinit(request: requests.Reinit, context: RequestContext) -> tuple[Check, ...]:
    state, reports = context.state, context.reports
    named = (source_check(state, reports, context.policy, request.member, request.source),) if request.source else ()
    detail = "has the last sound copy of a damaged page: run `appliance repair` first"
    last = (Check("integrity.last_copy", request.member, False, detail),) * holds_last_copy(state, request.member)
    checks, seen = reinit_checks(state, reports, request.member), reports.get(request.member)
    if request.in_place and seen is not None and seen.report.notes.lacks_space:
        checks = tuple(check for check in checks if check.code != "member.rebuilding")
    return (*checks, *named, *last, *_space_checks(request, context), *_last_standby(context, request.member))


def _last_standby(context: RequestContext, name: str) -> tuple[Check, ...]:
    is_last = context.state.sync_now.wanted.members == {name}
    if not is_last or not blocks_without_standby(context.state, context.policy):
        return ()
    detail = "is the only synchronous standby, so commits wait until it or another standby streams"
    return (Check("sync.strict", name, True, detail, warning=True),)


def _space_checks(request: requests.Reinit, context: RequestContext) -> tuple[Check, ...]:
    """Refuse a copy that is known not to fit, while the member still runs. Its job checks every disk again."""
    state, name = context.state, request.member
    own, source = context.reports.get(name), context.reports.get(request.source or state.leader or "")
    if request.from_backup or own is None or source is None or own.report.storage is None:
        return ()
    if request.in_place and own.report.lost is not None and own.report.notes.lacks_space:
        detail = "keeps commits that a failover gave up: export them, and run `appliance lost drop` first"
        return (Check("member.no_space", name, False, detail),)
    disk = own.report.storage.data
    copy_bytes, free_bytes = source.report.copy_bytes, disk.free_bytes
    kept_bytes = spare_after_copy(disk.total_bytes or 0)
    if not copy_bytes or free_bytes is None or copy_bytes + kept_bytes <= free_bytes:
        return ()
    lack = f"has {size(free_bytes)} free, and a second copy needs {size(copy_bytes + kept_bytes)}"
    may_fit = least_stored_bytes(copy_bytes, compresses=disk.compresses) + kept_bytes <= free_bytes
    if may_fit and not request.in_place:
        detail = f"{lack} before compression, so it is tried beside the old directory"
        return (Check("member.no_space", name, True, detail),)
    members = sound_members(state, context.reports, name)
    kept = why_needed(state, name) or too_few_copies(state, members, 0, 0)
    if kept and not request.in_place:
        detail = f"{lack}; its directory must stay, because {kept}: add disk space, or give it up with --in-place"
        return (Check("member.no_space", name, False, detail),)
    overwritten = f"{lack}, so its data directory will be overwritten"
    if request.in_place:
        return (Check("member.no_space", name, True, overwritten),)
    from_backup = context.policy.backup.enabled and bool(restorable(state)) and not request.source
    blocked = next((alert for alert in source.report.alerts if alert.code == "member.copy_blocked"), None)
    if blocked is not None and not from_backup:
        doubt = f"its directory must stay, because its source {source.report.node} reports that {blocked.message}"
        remedy = "fix that, choose another source with --from, or give the directory up with --in-place"
        return (Check("member.no_space", name, False, f"{lack}; {doubt}: {remedy}"),)
    return (Check("member.no_space", name, True, f"{overwritten} if a trial shows that the copy succeeds"),)


def reinit_command(request: requests.Reinit, context: RequestContext) -> StartOperation | BeginTask:
    if request.from_backup:
        task = Task(request.member, plan=request.plan, delta=request.delta)
        return BeginTask(context.id, OperationKind.REINIT, task, context.order)
    start = context.start(OperationKind.REINIT, request.member)
    return replace(start, members=(request.member,), source=request.source)


def restart_conflicts(request: requests.Restart, context: RequestContext) -> Conflicts:
    if request.due_unix_s is not None:
        return conflicts.SCHEDULED
    return conflicts.ROLLOUT.on(chosen(context.state, context.reports, request.whose))


def reinit_conflicts(request: requests.Reinit, _context: RequestContext) -> Conflicts:
    own = conflicts.ROLLOUT.on((request.member,))
    if request.from_backup:
        return replace(own, rollout=own.rollout | Outcome.REFUSE_REPOSITORY, backup=Outcome.REFUSE)
    return own


def cancel_command(request: requests.Cancel, context: RequestContext) -> CancelOperation:
    return CancelOperation(request.operation, context.order.requester, context.order.at, context.order.reason)
