"""Roles and databases that the cluster configuration declares."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "declared",
    service=".service:DeclaredService",
    active=lambda _config, snapshot, _: snapshot.policy.roles or snapshot.policy.databases,
    questions=("appliance.ha.model.declared:AskObjects",),
    answers=("appliance.ha.model.declared:FoundObjects",),
    examiner=".examine:examine",
    examines=lambda request, state: (
        request.kind == "config"
        and (request.drops or request.document(state.config.document).keys() & {"roles", "databases"})
    ),
    used=lambda status: status.policy.roles or status.policy.databases,
    findings=(".status:declared_findings",),
    notices=(".status:declared_notices",),
    checks=(".status:declared_checks",),
    views={"declared": ".status:declared_view"},
    metrics=(".metrics:declared_metrics",),
)
