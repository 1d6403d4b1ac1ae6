"""The session module. The core loads it, because only the core starts PostgreSQL."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "sessions",
    notices=(".status:notices",),
    checks=(".status:checks",),
    views={"pooled_sessions": ".status:view"},
    metrics=(".status:metrics",),
)
