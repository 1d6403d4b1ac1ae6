"""The commit wait module. The core loads it, because only the core starts PostgreSQL."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "commit_wait",
    commands={"commit-wait": ".commands:app"},
    notices=(".status:notices",),
    metrics=(".status:metrics",),
)
