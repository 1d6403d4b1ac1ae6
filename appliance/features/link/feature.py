"""Links to other sites, arbiters and Citus groups."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "link",
    service=".service:LinkService",
    active=lambda _config, snapshot, _: snapshot.state.links,
    serves=("LinkConnection", "link_accept", "restore", "upgrade"),
    operations={
        "link_invite": ".rules.admission:INVITE",
        "link_accept": ".rules.admission:ACCEPT",
        "link_remove": ".rules.admission:REMOVE",
    },
    routes=".routes:router",
    commands={"link": ".commands:app"},
    help_group="Zones, sites and Citus",
    used=lambda status: status.state.links,
    findings=(".status:link_findings",),
    views={"links": ".status:link_views"},
    metrics=(".status:link_metrics",),
)
