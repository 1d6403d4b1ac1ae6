"""Find damaged pages, and repair them from another member."""

from appliance.features.declaration import Feature

FEATURE: Feature = Feature(
    "integrity",
    service=".service:IntegrityService",
    active=lambda _config, snapshot, _: (
        snapshot.state.integrity.members
        or snapshot.state.page_check
        or (snapshot.state.leader == snapshot.node and FEATURE.load(".occasions:due")(snapshot))
    ),
    questions=tuple(
        f".messages:{name}"
        for name in (
            "AskPosition",
            "RunPageJob",
            "AskPageKeys",
            "InspectPages",
            "AskRelations",
            "AskPages",
            "StagePages",
            "SealPages",
            "ForgetDamage",
        )
    ),
    answers=(".messages:PageAnswer",),
    operations={"verify": ".rules:VERIFY", "repair": ".rules:REPAIR"},
    handlers={"appliance.ha.agent.page_repair": ".service:HANDLERS"},
    routes=".routes:router",
    commands={"verify": ".commands:verify", "repair": ".commands:repair"},
    help_group="Backup and recovery",
    used=lambda status: status.state.integrity.last_verify or status.state.integrity.members or status.state.page_check,
    findings=(".status:integrity_findings",),
    notices=(".status:integrity_notices",),
    checks=(".status:integrity_checks",),
    views={"integrity": ".status:integrity_view"},
    metrics=(".status:integrity_metrics",),
    status_lines=(("Pages", "integrity", ".cli:status_lines"),),
)
