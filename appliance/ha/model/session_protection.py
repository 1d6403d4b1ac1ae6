"""Whether the cluster's pooled clients rely on the session module, so that a server without it gets none.

See docs/decisions/0094.
"""

from collections.abc import Mapping

from appliance.cluster.commands import RequireSessionModule
from appliance.cluster.config import Policy, stored_policy
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.health import Fault, Health
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.session_module import SessionModuleSeen

_BUILD = "run `appliance commit-wait build` on {name} as root, then `appliance restart {name}`"
_RESTART = "run `appliance restart {name}`"
_GIVE_UP = "to pool without protection, run `appliance config set pooled_sessions=off`"


def requires_module(state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen]) -> bool:
    """Return whether pooled clients are or were protected. Before state format 6, only the present counts."""
    if policy.pooled_sessions == "off":
        return False
    return state.requires_session_module or _protects_clients(state, reports)


def _protects_clients(state: ClusterState, reports: Mapping[str, ReportSeen]) -> bool:
    """A standby's module does not count: it is installed there first, and the primary must keep its clients."""
    leader = reports.get(state.leader or "")
    if leader is None or leader.report.session_module is None or not leader.report.session_module.loaded:
        return False
    members = (seen.report for seen in reports.values())
    return any(each.pooler_protects or (each.routers is not None and each.routers.protected) for each in members)


def inherits_requirement(state: ClusterState) -> bool:
    """Return whether this is a standby site that has yet to record the primary site's requirement."""
    if state.requires_session_module or state.format < RequireSessionModule.since_format or not follows(state):
        return False
    return stored_policy(state.config).pooled_sessions != "off"


def members_need_module(state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen]) -> bool:
    """Return whether a member without the module would refuse clients. It would not after the last pooler is gone."""
    has_routers = any(not token.revoked for token in state.router_tokens)
    has_poolers = has_routers or any(seen.report.has_pooler for seen in reports.values())
    return has_poolers and requires_module(state, policy, reports)


def with_missing_module(health: Health, name: str, module: SessionModuleSeen | None, *, is_needed: bool) -> Health:
    """Make a member unfit whose PostgreSQL has answered without the module (R28)."""
    if not is_needed or module is None or module.loaded:
        return health
    cause = module.problem or "PostgreSQL was started without it"
    message = f"pooled clients are refused, because the session module is not loaded: {cause}"
    repair = (_BUILD if module.problem else _RESTART).format(name=name)
    hint = f"{repair}; meanwhile use another member, or the session port of a router newer than 0.5.0; {_GIVE_UP}"
    fault = Fault("sessions.module_missing", "session module", message, hint)
    return replace(health, faults=(*health.faults, fault))
