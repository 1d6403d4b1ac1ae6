"""Compare the members' reports, and name those that work now but could not work with a new primary.

A connection that exists hides a stale password or a missing CA, and the primary can reach two members that cannot
reach each other.
"""

from collections.abc import Iterator
from itertools import combinations

from appliance.cluster.elections import excluded
from appliance.cluster.values import NodeRole
from appliance.ha.model.reports import Report
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding

_CODE = "member.cannot_follow"


def following_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Yield the obstacles that no other finding names."""
    reports = {name: seen.report for name, seen in sorted(status.heard().items())}
    if (leader := reports.get(status.state.leader or "")) is None:
        return
    for one, other in combinations(reports.values(), 2):
        if one.peers and other.peers and other.node not in one.peers and one.node not in other.peers:
            message = f"{one.node} and {other.node} are not connected, so they cannot vote for or follow each other"
            hint = f"check the network and the firewalls between them; `appliance status` on {one.node} has the error"
            yield Finding(_CODE, "degraded", other.node if one is leader else one.node, message, hint)
    for name, report in reports.items():
        if _has_data(status, report) and report.passwords_at < leader.passwords_at:
            message = f"{name} lacks the current passwords, so it could not log in to a new primary"
            hint = f"this is brief after a rotation; otherwise see `appliance logs --member {name}`"
            yield Finding(_CODE, "degraded", name, message, hint)
        if distrusted := ", ".join(other.node for other in reports.values() if _distrusts(report, other)):
            message = f"{name} does not trust the CA of {distrusted}, so it could not connect again"
            yield Finding(_CODE, "degraded", name, message, "compare `appliance certs show` on these members")


def unreliable(status: CurrentStatus) -> frozenset[str]:
    """Return the members on which no claim about a failover may count."""
    reports = {name: seen.report for name, seen in status.heard().items()}
    named = {finding.member for finding in following_findings(status)}
    is_served = any(report.server_certificate and report.server_certificate.expires_at for report in reports.values())
    for name, report in reports.items():
        is_rejected = report.certificate is not None and not report.certificate.usable
        lacks_server_ca = is_served and report.server_certificate is None and _has_data(status, report)
        if is_rejected or lacks_server_ca or _has_alert(report, "member.foreign_passwords"):
            named.add(name)
    return frozenset(named)


def useless_winners(status: CurrentStatus) -> frozenset[str]:
    """Return the members that an election does not avoid, although clients could not write on them."""
    reports = {name: seen.report for name, seen in status.heard().items()}
    alerts = [alert for report in reports.values() for alert in report.alerts]
    closed = {alert.subject for alert in alerts if alert.code == "member.port_closed"}
    read_only = {name for name, report in reports.items() if _has_alert(report, "config.read_only")}
    if status.state.leader in read_only:  # then it is intended
        read_only = set()
    return frozenset(name for name in (closed | read_only) & reports.keys() if excluded(status.state, name) is None)


def _has_data(status: CurrentStatus, report: Report) -> bool:
    member = status.state.members[report.node]
    return member.role is not NodeRole.WITNESS and bool(member.incarnation) and not member.rebuilding


def _distrusts(report: Report, other: Report) -> bool:
    own, theirs = report.certificate, other.certificate
    if own is None or theirs is None or report is other:
        return False
    # A certificate from an intermediate CA names an issuer that not even its own member lists.
    return theirs.issuer in theirs.trusts and bool(own.trusts) and theirs.issuer not in own.trusts


def _has_alert(report: Report, code: str) -> bool:
    return any(alert.code == code for alert in report.alerts)
