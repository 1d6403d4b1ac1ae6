"""The findings, the metrics and the panel of the status page, from the members' reports."""

from collections.abc import Iterator
from typing import Literal

from appliance.api.http.prometheus import Page
from appliance.api.page.panels import ActivityPanel, LeaderChange
from appliance.features.activity.rules import exempting
from appliance.ha.model.load import WAITS
from appliance.ha.model.observation import Alert
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import SAMPLES_KEPT, Blocker, Finding

_NONE = (0,) * len(WAITS)


def activity_findings(status: CurrentStatus) -> Iterator[Finding]:
    loads = {name: seen.report.load for name, seen in sorted(status.heard().items()) if seen.report.load is not None}
    for name, load in loads.items():
        yield from (_finding(name, alert) for alert in load.alerts)
    # Until a primary reports again, the standbys stand in for it. A new one first reports as a standby.
    primary = status.state.primary or ""
    sources = [loads[primary]] if primary in loads else loads.values()
    remembered = max((load.remembered for load in sources), key=len, default=())
    reported = {(alert.code, alert.message) for load in loads.values() for alert in load.alerts}
    yield from (_finding(primary, alert) for alert in remembered if (alert.code, alert.message) not in reported)


def activity_notices(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(status.heard().items()):
        for alert in () if seen.report.load is None else seen.report.load.notices:
            yield Finding(alert.code, "advice", name, f"{name}: {alert.message}", alert.hint, application=True)


def _finding(member: str, alert: Alert) -> Finding:
    severity: Literal["critical", "degraded"] = "critical" if alert.critical else "degraded"
    message = f"{member}: {alert.message}" if member else alert.message
    blocker = None if alert.terminate is None else Blocker(member, *alert.terminate)
    return Finding(alert.code, severity, member, message, alert.hint, application=True, terminate=blocker)


def exemption_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    exempted = exempting.listed(status.policy.activity)
    if not exempted or not status.policy.activity.enabled:
        return
    seen = status.heard().get(status.state.primary or "")
    load = None if seen is None else seen.report.load
    unmatched = [each for each in exempted if load is not None and each in load.unmatched_exemptions]
    detail = f"exempt from the application's findings: {', '.join(exempted)}"
    if unmatched:
        detail += f"; not found on the primary: {', '.join(unmatched)}"
    hint = "correct or remove the name under `activity` with `appliance config edit`; names are case-sensitive"
    yield "activity.exemptions", not unmatched, detail, hint


def metrics(page: Page, status: CurrentStatus) -> None:
    load = status.snapshot.report.load
    if load is None:
        return
    sessions = dict(zip(WAITS, load.sessions or _NONE, strict=False))
    page.gauges("appliance_sessions", "Sessions that are not idle, by what they wait for.", "wait", sessions)
    page.gauge("appliance_lock_waiters", "Sessions that wait for a lock, unless on purpose.", load.lock_waiters)
    page.gauge("appliance_lock_wait_longest_seconds", "Longest current wait of those sessions.", load.lock_wait_s)
    page.gauge(
        "appliance_oldest_snapshot_seconds",
        "Age of the oldest transaction that holds back vacuum.",
        load.snapshot_age_s,
    )
    page.gauge("appliance_oldest_prepared_seconds", "Age of the oldest prepared transaction.", load.prepared_age_s)
    page.gauge("appliance_sequence_used_ratio", "Highest used share of the range of any sequence.", load.sequence_used)


def panel(status: CurrentStatus) -> ActivityPanel:
    known = status.snapshot.recent.samples
    missing = SAMPLES_KEPT - len(known)
    sampled = [None if each.sessions is None else each.sessions or _NONE for each in known]
    values = (*[None] * missing, *sampled)
    changes = list[LeaderChange]()
    leader = ""
    for index, sample in enumerate(known, missing):
        if sample.leader and leader and sample.leader != leader:
            changes.append(LeaderChange(index, sample.leader))
        leader = sample.leader or leader
    heard = status.heard()
    loads = {name: seen.report.load for name, seen in heard.items() if seen.report.load is not None}
    load = loads.get(status.state.leader or "")
    blockers = list[str]()
    for name in sorted(loads, key=lambda name: (name != status.state.leader, name)):
        blockers += (line if line.lstrip().startswith("└") else f"{name}: {line}" for line in loads[name].blockers)
    return ActivityPanel(
        member=status.state.leader or "",
        waits=WAITS,
        now=None if load is None else load.sessions or _NONE,
        values=values,
        changes=tuple(changes),
        blockers=tuple(blockers),
        cores=None if load is None else load.cores,
    )
