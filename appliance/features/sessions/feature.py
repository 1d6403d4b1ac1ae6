"""The session module. The core loads it, because only the core starts PostgreSQL."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "sessions",
    service=".service:SessionsService",
    active=lambda config, snapshot, _: (
        snapshot.state.router_tokens
        or config.pgbouncer is not None
        or any(seen.report.has_pooler for seen in snapshot.reports.values())
    ),
    findings=(".status:findings", ".clients:findings"),
    notices=(".status:notices",),
    views={"pooled_sessions": ".status:view"},
    metrics=(".status:metrics", ".clients:metrics"),
    status_lines=(("Pooled", "pooled_sessions", ".text:status_lines"),),
)
