"""A cluster that is stretched over zones."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "zones",
    operations={"zone": ".rules.admission:ZONE", "drop_lost": ".rules.admission:DROP_LOST"},
    routes=".routes:router",
    commands={"zones": ".commands:zones", "lost": ".commands:lost"},
    help_group="Zones, sites and Citus",
    findings=(".status:zone_findings",),
    notices=(".status:zone_notices",),
    views={
        "zones": ".status:zone_views",
        "lost": ".lost:lost_views",
        "peer_lost": ".lost:peer_lost_views",
        "lost_unknown": ".lost:unknown",
    },
    metrics=(".status:zone_metrics",),
    status_lines=(("Zones", "zones", ".text:zone_lines"),),
)
