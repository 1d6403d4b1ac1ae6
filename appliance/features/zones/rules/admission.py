"""The requests `zones out`, `zones in` and `lost drop`."""

from typing import Literal

from appliance.cluster import synchronous
from appliance.cluster.data_loss import shown
from appliance.cluster.refusal import Refusal
from appliance.cluster.zones.commands import DropLost, SetZoneOut
from appliance.cluster.zones.members import members_in
from appliance.cluster.zones.steps import out_refused
from appliance.frozen import frozen
from appliance.ha.admission.maintenance import why_commits_would_block
from appliance.ha.admission.protections import unlogged_tables
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.election.eligibility import describe, initialised_check, switchover_checks
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check, refusal
from appliance.ha.model.conflicts import Conflicts
from appliance.ha.model.replicas import quorum_problem


@frozen
class ZoneRequest:
    zone: str
    out: bool
    kind: Literal["zone"] = "zone"


@frozen
class DropLostRequest:
    kind: Literal["drop_lost"] = "drop_lost"


def _zone_checks(request: ZoneRequest, context: RequestContext) -> tuple[Check, ...]:
    state, zone = context.state, request.zone
    if not request.out:
        ok = zone in state.zones.out
        detail = f"zone {zone} is out" if ok else f"zone {zone!r} is not out; see `appliance zones`"
        return (Check("zone.not_out", "", ok, detail),)
    if (refused := out_refused(state, zone)) is not None:
        code, detail = Refusal.parse(refused)
        return (Check(code, "", False, detail),)
    inside = members_in(state, zone)
    left = context.replicas.voters - inside
    up = len(left & context.replicas.up)
    has_quorum = quorum_problem(context.replicas, removed=inside) is None
    checks = [
        initialised_check(state),
        Check("quorum.kept", "", has_quorum, f"{up} of the {len(left)} voters outside zone {zone} are up"),
    ]
    if synchronous.is_strict(state, context.policy):
        problem = why_commits_would_block(state, inside)
        checks.append(Check("sync.strict", "", problem is None, problem or "commits will not block without this zone"))
    if state.primary in inside:
        found = switchover_checks(state, context.reports, context.policy, "")
        failed = refusal(tuple(check for check in found if check.candidate not in inside))
        detail = "will switch over first" if failed is None else f"cannot switch over: {describe(failed)}"
        checks.append(Check("maintenance.hand_over", state.primary or "", failed is None, detail))
        checks += unlogged_tables(state, context.reports)
    return tuple(checks)


def _zone_conflicts(request: ZoneRequest, context: RequestContext) -> Conflicts:
    primary = context.state.primary
    switches_over = request.out and primary in members_in(context.state, request.zone)
    return conflicts.SWITCHOVER.on((primary,)) if switches_over else conflicts.CHANGE


def _kept(context: RequestContext) -> tuple[str, ...]:
    """Return the operations with kept directories. After a quorum recovery, only the members may know one."""
    zones = context.state.zones
    reported = {seen.report.lost.operation for seen in context.reports.values() if seen.report.lost is not None}
    return tuple(sorted((reported | ({zones.unreviewed.operation} if zones.unreviewed else set())) - {*zones.dropped}))


def _drop_checks(_request: DropLostRequest, context: RequestContext) -> tuple[Check, ...]:
    kept = _kept(context)
    none = "no member of this cluster has reported a kept data directory"
    if context.state.site is not None:
        none += f"; run `appliance lost drop` in site {context.state.site.peer} for those kept there"
    detail = f"the data directories of {', '.join(kept)} will be removed" if kept else none
    checks = [Check("lost.none", "", bool(kept), detail)]
    for name in sorted(context.reports):
        if (lost := context.reports[name].report.lost) is not None and lost.operation in kept:
            wal = f"from {shown(lost.fork)} to {shown(lost.end)}" if lost.end else "of unknown extent"
            checks.append(Check("lost.none", name, True, f"REMOVES {lost.path}, with commits in WAL {wal}"))
    return tuple(checks)


ZONE = OperationSpec(
    ZoneRequest,
    _zone_checks,
    lambda asked, context: SetZoneOut(asked.zone, asked.out, context.order),
    conflicts=_zone_conflicts,
    needs=(ADMIN,),
)
DROP_LOST = OperationSpec(
    DropLostRequest,
    _drop_checks,
    lambda _, context: DropLost(_kept(context), context.order),
    conflicts=conflicts.NONE,
    needs=(ADMIN,),
)
