"""Compare members by their faults (R28). A fault that two members share does not count between them."""

from collections.abc import Mapping

from appliance.cluster import elections
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.ha.model.checks import Check
from appliance.ha.model.disk.storage import NO_ROOM, level
from appliance.ha.model.health import Fault, fault_subjects
from appliance.ha.model.reports import ReportSeen

GATE_LIMIT_S = 60.0
"""After this time an unfit winner accepts clients, although a fitter member is still catching up."""


def faults(seen: ReportSeen | None) -> tuple[Fault, ...]:
    return seen.report.health.faults if seen is not None and seen.report.health is not None else ()


def fit_check(state: ClusterState, reports: Mapping[str, ReportSeen], name: str, *, allowed: bool = False) -> Check:
    """Check that a member has no fault beyond those of the leader."""
    shared = {fault.subject for fault in faults(reports.get(state.leader or ""))}
    own = [fault for fault in faults(reports.get(name)) if fault.subject not in shared]
    if not own:
        return Check("candidate.unfit", name, True, "has no fault beyond those of the primary")
    remedy = " (accepted)" if allowed else f"; correct that, or use `switchover --to {name} --allow-unfit`"
    return Check("candidate.unfit", name, allowed, f"{own[0].message}{remedy}")


def fitter(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, than: frozenset[str]) -> list[str]:
    """Return the running, eligible standbys that have only some of these faults, the best one first."""
    found = [
        (len(faults(seen)), -int(state.members[name].tags.get("failover_priority", 1)), name)
        for name, seen in reports.items()
        if name != state.primary and elections.excluded(state, name) is None
        if seen.age_s <= policy.ttl_s and seen.report.running and level(seen.report.storage, policy) > NO_ROOM
        if seen.report.health is not None and fault_subjects(seen.report.health) < than
    ]
    return [name for *_, name in sorted(found)]


def holds_gate(
    state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, subjects: frozenset[str], elected_s: float
) -> bool:
    """Return whether the member with these faults, elected `elected_s` ago, should still reject clients."""
    if state.pause is not None or elected_s > GATE_LIMIT_S:
        return False
    return bool(fitter(state, reports, policy, subjects))
