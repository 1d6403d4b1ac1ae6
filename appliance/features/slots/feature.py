"""Keep a copy of each logical slot on every member."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "slots",
    service=".runtime.service:SlotService",
    active=lambda _config, snapshot, _: (
        snapshot.state.logical_slots.kept
        or snapshot.state.logical_slots.reset
        or snapshot.policy.logical.declared
        or snapshot.observation.logical.present
        or any(other.report.logical and other.report.logical.creating for other in snapshot.reports.values())
    ),
    operations={"drop_slot": ".rules.admission:SPEC"},
    routes=".routes:router",
    commands={"slots": ".commands:app"},
    findings=(".status:slot_findings", ".logical_status:logical_findings"),
    checks=(".status:slot_checks", ".logical_status:logical_checks"),
    views={"slots": ".status:slot_views", "logical_slots": ".logical_status:logical_views"},
    metrics=(".metrics:slot_metrics",),
    status_lines=(("Slots", "slots", ".text:physical_lines"), ("Logical", "logical_slots", ".text:logical_lines")),
    page={"slots": ".text:slot_table"},
)
