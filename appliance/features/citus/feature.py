"""Run the cluster as a Citus group."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "citus",
    service=".runtime.service:CitusService",
    active=lambda _config, snapshot, _: snapshot.policy.citus,
    questions=(".rules.admission:AskCitus", ".rules.admission:RecordPoint"),
    answers=(".rules.admission:CitusAnswer",),
    operations={
        "citus_rebalance": ".rules.admission:REBALANCE",
        "citus_remove": ".rules.admission:REMOVE_GROUP",
        "citus_acknowledge": ".rules.admission:ACKNOWLEDGE",
    },
    examiner=".runtime.service:examine",
    examines=lambda request, _: request.kind in {"citus_rebalance", "citus_remove"},
    routes=".routes:router",
    commands={"citus": ".commands:app"},
    help_group="Zones, sites and Citus",
    used=lambda status: status.policy.citus,
    findings=(".status:citus_findings",),
    notices=(".status:citus_notices",),
    views={"citus": ".status:citus_view"},
    metrics=(".metrics:metrics",),
    status_lines=(("Citus", "citus", ".text:citus_lines"),),
    page={"citus": ".page:citus_shown"},
)
