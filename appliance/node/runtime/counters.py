"""Control loop counters for the metrics, accumulated since the process started. No I/O."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import ReportSeen
from appliance.status.snapshot import Meter, NodeSnapshot


def counted(meter: Meter, began_s: float, now_s: float, *, writable_s: float | None) -> Meter:
    """Add one iteration. `writable_s` is `writable_age_s`: an outage counts from the primary's last good report."""
    took_s, blocked_s, until_s = now_s - began_s, meter.blocked_s, meter.accounted_s
    if writable_s is not None:
        until_s = max(until_s or 0.0, now_s - writable_s)
    elif until_s is not None:
        blocked_s, until_s = blocked_s + now_s - until_s, now_s
    longest_s = max(meter.longest_s, took_s)
    return Meter(meter.rounds + 1, meter.rounds_s + took_s, longest_s, blocked_s, until_s)


def writable_age_s(state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen]) -> float | None:
    """Return the seconds since the primary reported that it accepts writes, or None if no such primary is known."""
    if state.standby_leader is not None:
        return 0.0  # a standby cluster has no writes to block
    report = primary_report(state, reports)
    if report is None or state.primary is None or report.status != "running" or report.gate or report.refuses_writes:
        return None
    if report.durability is not None and report.durability.blocked:
        return None
    age_s = reports[report.node].age_s
    return age_s if age_s <= policy.failure_timeout_s else None


def known_reports(snapshot: NodeSnapshot) -> Mapping[str, ReportSeen]:
    """Add this node's own report while its primary needs no quorum, because no Raft leader may be forwarding it."""
    if snapshot.observation.vouched_by is None and snapshot.state.pause is None:
        return snapshot.reports
    return {**snapshot.reports, snapshot.node: ReportSeen(snapshot.report, 0.0)}
