"""A switchover or failover in a standby cluster, which only names another standby leader (R24)."""

from appliance.cluster.records import OperationKind
from appliance.cluster.standby.commands import NameStandbyLeader
from appliance.cluster.zones.members import members_in
from appliance.ha.admission.spec import RequestContext
from appliance.ha.election.eligibility import candidate_checks, leader_candidates
from appliance.ha.model.checks import Check
from appliance.ha.model.requests import Failover, Switchover


def checks(request: Switchover | Failover, context: RequestContext) -> tuple[Check, ...]:
    state, target = context.state, _target(request, context)
    leads = f"{state.standby_leader} is the standby leader"
    if isinstance(request, Switchover) and request.due_unix_s is not None:
        return (Check("cluster.standby", "", False, "a standby cluster has no scheduled switchover; omit the time"),)
    if isinstance(request, Failover) and request.allow_data_loss:
        return (Check("cluster.standby", "", False, "to make a standby cluster writable, run `promote-cluster`"),)
    expected = Check("cluster.primary_name", "", request.source in {"", state.standby_leader}, leads)
    return (expected, *(candidate_checks(state, context.reports, context.policy, target) if target else ()))


def command(request: Switchover | Failover, context: RequestContext) -> NameStandbyLeader:
    target, kind = _target(request, context), OperationKind(request.kind)
    return NameStandbyLeader(context.state.epoch, target, context.order, context.id, kind)


def _target(request: Switchover | Failover, context: RequestContext) -> str:
    state, zone = context.state, request.zone if isinstance(request, Switchover) else ""
    able = (name for name in leader_candidates(state, context.reports) if name != state.standby_leader)
    return request.to or next((name for name in able if not zone or name in members_in(state, zone)), "")
