"""Find damaged pages, and repair them from another member."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from appliance.features.declaration import Feature

if TYPE_CHECKING:
    from appliance.status.current import CurrentStatus
    from appliance.status.snapshot import NodeSnapshot

_SCHEDULED_BY_DEFAULT_SINCE = 7
"""The state format. Until then an upgrade is in progress, which a scan of all pages would only slow down."""


def scheduled_s(snapshot: NodeSnapshot) -> float | None:
    """Return the last scheduled time. One that passed before the configuration last changed is not made up for."""
    from appliance.cluster import events  # the command line reads this file, and must start quickly

    section = snapshot.state.config.document.get("integrity")
    is_set = isinstance(section, Mapping) and "verify" in section
    if not is_set and snapshot.state.format < _SCHEDULED_BY_DEFAULT_SINCE:
        return None
    due_s, at = snapshot.policy.integrity.verify.last_s(snapshot.wall_time), snapshot.state.config.at
    return due_s if due_s and (not at or due_s > events.parse_unix_s(at)) else None


def _active(snapshot: NodeSnapshot) -> bool:
    state = snapshot.state
    if state.integrity.members or state.page_check:
        return True
    if state.leader != snapshot.node:
        return False
    reports = [seen.report for seen in snapshot.reports.values()]
    has_faults = any(each.health.faults or each.health.suspects_damage for each in reports if each.health)
    suspect = state.backups.damage or has_faults or any(each.notes.damage for each in reports)
    return bool((suspect or scheduled_s(snapshot)) and FEATURE.load(".occasions:due")(snapshot))


def _is_used(status: CurrentStatus) -> bool:
    integrity = status.state.integrity
    is_suspected = any(seen.report.health and seen.report.health.suspects_damage for seen in status.heard().values())
    return bool(integrity.last_verify or integrity.members or status.state.page_check or is_suspected)


FEATURE = Feature(
    "integrity",
    service=".service:IntegrityService",
    active=lambda _config, snapshot, _: _active(snapshot),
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
    used=_is_used,
    findings=(".status:integrity_findings",),
    notices=(".status:integrity_notices",),
    checks=(".status:integrity_checks",),
    views={"integrity": ".status:integrity_view"},
    metrics=(".status:integrity_metrics",),
    status_lines=(("Pages", "integrity", ".cli:status_lines"),),
)
