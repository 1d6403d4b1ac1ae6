"""Two linked clusters, of which one accepts writes."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "sites",
    service=".service:SiteService",
    active=lambda _config, snapshot, _: snapshot.state.site,
    serves=("site_switchover",),
    operations={"site_switchover": ".rules.admission:SWITCHOVER", "site_force": ".rules.admission:FORCE"},
    routes=".routes:router",
    commands={"site": ".commands:app", "arbiter": ".commands:arbiter"},
    help_group="Zones, sites and Citus",
    used=lambda status: status.state.site or status.state.links or status.policy.site_failover,
    findings=(".status:site_findings",),
    notices=(".status:site_notices",),
    views={"site": ".status:site_view"},
    metrics=(".status:site_metrics",),
    status_lines=(("Sites", "site", ".text:site_lines"),),
)
