"""Major upgrades of PostgreSQL."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "upgrade",
    service=".runtime.service:UpgradeService",
    active=lambda _config, snapshot, _: snapshot.state.upgrade or snapshot.state.generation.subscribed,
    questions=(
        ".rules.messages:CheckUpgrade",
        ".rules.messages:AskBundle",
        ".rules.messages:MatchKept",
        ".rules.messages:CopyToKept",
        ".rules.messages:CheckRollback",
    ),
    answers=(".rules.messages:UpgradeChecked", ".rules.messages:KeptMatched"),
    serves=("PerformStep",),
    operations={"upgrade": ".rules.admission:SPEC"},
    examiner=".runtime.examine:examine",
    examines=lambda request, _: request.kind == "upgrade",
    routes=".routes:router",
    commands={"upgrade postgres": ".commands:postgres"},
    used=lambda status: status.state.upgrade or any(seen.report.upgrade for seen in status.heard().values()),
    findings=(".status:upgrade_findings",),
    primary_findings=".status:stop_findings",
    views={"upgrade": ".status:upgrade_view"},
    page={"upgrade_progress": ".status:upgrade_progress"},
)
