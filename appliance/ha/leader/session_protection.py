"""Record that pooled clients rely on the session module, until the operator turns it off (docs/decisions/0094)."""

from appliance.cluster.commands import RequireSessionModule
from appliance.ha.model.session_protection import requires_module
from appliance.ha.model.situation import Plan, Situation


def note_session_protection(now: Situation) -> Plan | None:
    if now.state.format < RequireSessionModule.since_format:
        return None
    required = requires_module(now.state, now.policy, now.reports)
    if required == now.state.requires_session_module:
        return None
    why = "pooled clients rely on the session module" if required else "pooled_sessions is off"
    return Plan(why, (RequireSessionModule(required),))
