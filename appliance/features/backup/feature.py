"""Backups, drills and restores with pgBackRest."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "backup",
    service=".runtime.service:BackupService",
    active=lambda config, snapshot, _: config.backup or snapshot.policy.backup.enabled or snapshot.state.backups.stanza,
    questions=(
        ".rules.messages:ProbeRepository",
        ".rules.messages:FlushArchive",
        ".rules.messages:ResolveTarget",
        ".rules.messages:ServeBackup",
        ".rules.messages:PlanExpiry",
        ".rules.messages:CheckNewDatabase",
        ".rules.messages:AskOutput",
        ".rules.messages:FindStanza",
    ),
    answers=(".rules.messages:BackupAnswer",),
    operations={
        "backup": ".rules.admission:BACKUP",
        "drill": ".rules.admission:DRILL",
        "backup_check": ".rules.admission:CHECK",
        "expire": ".rules.admission:EXPIRE",
        "backup_verify": ".rules.admission:VERIFY",
        "pin": ".rules.admission:PIN",
        "unpin": ".rules.admission:UNPIN",
        "restore": ".rules.admission:RESTORE",
        "find": ".rules.recovery:FIND",
        "open": ".rules.recovery:OPEN",
        "extract": ".rules.recovery:EXTRACT",
        "backup_close": ".rules.recovery:CLOSE",
    },
    examiner=".runtime.examine:examine",
    examines=lambda request, state: (
        request.kind in {"restore", "expire", "pin", "unpin", "backup_check", "find", "open", "extract"}
        or (request.kind in {"bootstrap", "reinit"} and request.reads_repository)
        or (request.kind == "config" and request.document(state.config.document).get("backup"))
    ),
    handlers={"appliance.ha.model.backup.restore_actions": ".runtime.handlers:HANDLERS"},
    routes=".routes:router",
    commands={"backup": ".commands:app", "restore": ".commands:restore"},
    help_group="Backup and recovery",
    used=lambda status: status.policy.backup.enabled,
    findings=(".status:backup_findings",),
    checks=(".status:backup_checks",),
    views={"backup": ".status:backup_view"},
    metrics=(".metrics:backup_metrics",),
    status_lines=(("Backups", "backup", ".cli:status_lines"),),
    page={"backups": ".page:backups_shown", "task_title": ".page:task_title"},
)
