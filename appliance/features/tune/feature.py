"""Derive PostgreSQL's settings from the size of the hosts."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "tune",
    service=".service:TuneService",
    questions=(".rules.proposal:AskHost",),
    examiner=".bootstrap:examine",
    examines=lambda request, _: request.kind == "bootstrap" and request.tune,
    routes=".routes:router",
    commands={"config tune": ".commands:tune"},
)
