"""Routers on the applications' hosts."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "router",
    service=".service:RouterService",
    active=lambda _config, snapshot, _: snapshot.state.router_tokens,
    questions=(".messages:AskRouters",),
    operations={"router_invite": ".rules.admission:INVITE", "router_revoke": ".rules.admission:REVOKE"},
    routes=".routes:router",
    commands={"router": ".commands:app"},
    used=lambda status: any(not token.revoked for token in status.state.router_tokens),
    findings=(".status:findings",),
    notices=(".status:notices", ".status:token_notices"),
    views={"routers": ".status:routers_view"},
    metrics=(".status:metrics",),
    status_lines=(("Routers", "routers", ".text:router_lines"),),
    page={"routers": ".text:router_lines"},
)
