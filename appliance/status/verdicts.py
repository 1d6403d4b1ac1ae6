"""Judge the cluster and its applications separately, and word the headline that names both."""

from typing import Literal

from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.values import COORDINATOR
from appliance.frozen import frozen
from appliance.status.current import CurrentStatus
from appliance.status.findings import Verdict, verdict
from appliance.status.snapshot import Finding

ApplicationVerdict = Literal["healthy", "degraded", "critical", "stale", "unknown"]

_BLOCKING = frozenset({"locks.queue", "connections.full"})
_UNNOTICED_BY_CLIENTS = frozenset(
    {"backup.gap", "certificate.unusable", "clock.drift", "sync.overridden", "watchdog.unusable"}
)
"""Any other critical problem of the cluster may stop requests without leaving a trace in the samples."""


@frozen
class Verdicts:
    overall: Verdict
    """the worse of the two; an unknown application does not count, because an operator may turn sampling off"""
    cluster: Verdict
    application: ApplicationVerdict
    why_unknown: str
    headline: str
    """for example `application blocked; cluster healthy`; one word if both are healthy or stale"""


def judge(status: CurrentStatus, found: tuple[Finding, ...]) -> Verdicts:
    of_cluster = tuple(finding for finding in found if not finding.application)
    of_application = tuple(finding for finding in found if finding.application)
    cluster = verdict(of_cluster)
    application: ApplicationVerdict = "stale" if cluster == "stale" else verdict(of_application)
    why_unknown = _why_unknown(status, of_cluster) if application == "healthy" else ""
    if why_unknown:
        application = "unknown"
    return Verdicts(verdict(found), cluster, application, why_unknown, _headline(cluster, application, of_application))


def _why_unknown(status: CurrentStatus, of_cluster: tuple[Finding, ...]) -> str:
    """Return why the lack of findings says nothing about the applications; empty if it does."""
    leader = status.state.leader
    if not status.policy.activity.enabled:
        return "activity.enabled is off"
    if leader is None:
        return "there is no primary"
    for finding in of_cluster:
        concerns_leader = finding.member in {"", leader}
        if finding.severity == "critical" and concerns_leader and finding.code not in _UNNOTICED_BY_CLIENTS:
            return f"the cluster may not be serving requests ({finding.code})"
    seen = status.heard().get(leader)
    if seen is None or seen.report.load is None:
        return f"{leader} has not reported a recent sample of its sessions"
    if spots := seen.report.load.blind_spots:
        return f"{leader}: {spots[0].message}"
    return _why_worker_unknown(status)


def _why_worker_unknown(status: CurrentStatus) -> str:
    """On a Citus coordinator, name a worker group that has not judged its part of the applications."""
    if status.policy.citus is None or status.policy.citus.group != COORDINATOR:
        return ""
    for number, link in sorted(linked_groups(status.state).items()):
        heard = status.snapshot.observation.linked.links.get(link.id)
        views = heard.groups if heard is not None and heard.up else ()
        if not any(view.group == number and view.application_health == "healthy" for view in views):
            return f"group {number} ({link.peer}) has not reported that its applications are healthy"
    return ""


def _headline(cluster: Verdict, application: ApplicationVerdict, of_application: tuple[Finding, ...]) -> str:
    if cluster == application and cluster in {"healthy", "stale"}:
        return cluster
    word: str = application
    if application == "critical":
        codes = {finding.code for finding in of_application if finding.severity == "critical"}
        word = "blocked" if codes & _BLOCKING else "failing"
    return f"application {word}; cluster {cluster}"
