"""Prefer the members on which the pooled ports keep pooling by transaction (docs/decisions/0094)."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.commit_wait import BUILD
from appliance.ha.model.health import Fault, Health
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.reports import ReportSeen


def members_need_module(state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen]) -> bool:
    """Return whether there are pooled ports, and a member on which the module lets them pool."""
    has_routers = any(not token.revoked for token in state.router_tokens)
    has_poolers = has_routers or any(seen.report.has_pooler for seen in reports.values())
    modules = (seen.report.session_module for seen in reports.values())
    return has_poolers and policy.pooled_sessions != "off" and any(module and module.pins for module in modules)


def with_missing_module(health: Health, name: str, module: SessionModuleSeen | None, *, is_needed: bool) -> Health:
    """Make a member unfit whose PostgreSQL has answered without the module (R28)."""
    if not is_needed or module is None or module.pins:
        return health
    cause = module.problem or "PostgreSQL was started without it, or with that of an earlier release"
    message = f"each pooled client would need its own connection here, because the session module is missing: {cause}"
    build = f"run `{BUILD}` on {name} as root, then " if module.problem or module.loaded else "run "
    fault = Fault("sessions.module_missing", "session module", message, f"{build}`appliance restart {name}`")
    return replace(health, faults=(*health.faults, fault))
