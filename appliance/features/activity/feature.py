"""Sample the sessions, keep their history, and name what makes the application hang."""

from appliance.features.declaration import Feature

START_AFTER_S = 2.0
"""A new node process first renews its lease."""

FEATURE = Feature(
    "activity",
    service=".service:ActivityService",
    active=lambda config, snapshot, uptime_s: (
        uptime_s >= START_AFTER_S
        and snapshot.state.initialised
        and (snapshot.raft.role == "leader" or (snapshot.policy.activity.enabled and config.role != "witness"))
    ),
    questions=(
        ".messages:AskActivity",
        ".messages:AskPastActivity",
        ".messages:AskRanking",
        ".messages:AskStatements",
        ".messages:KeepSummary",
        ".messages:Signal",
        ".messages:TerminateSelected",
    ),
    routes=".routes:router",
    commands={"activity": ".commands:app"},
    help_group="Diagnosis",
    used=lambda status: status.policy.activity.enabled,
    findings=(".status:activity_findings",),
    notices=(".status:activity_notices",),
    checks=(".status:exemption_checks", ".blind_spots:checks"),
    metrics=(".status:metrics",),
    page={"activity": ".status:panel"},
)
