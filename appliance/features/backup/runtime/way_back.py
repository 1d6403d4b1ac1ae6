"""Check before a restore that every other member can be rebuilt afterwards."""

import time
from collections.abc import Iterator

from appliance.cluster.backup.restore import keeps_history
from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.values import NodeRole
from appliance.features.backup.rules.messages import BackupAnswer, ResolveTarget
from appliance.features.backup.runtime.context import ask
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check, not_verified
from appliance.ha.model.disk.copies import why_needed
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.reports import FRESH_S, Report
from appliance.node.runtime.cluster_access import ClusterAccess

_CODE = "restore.way_back"


def ways_back(
    plan: RestorePlan,
    restorer: str,
    context: RequestContext,
    cluster: ClusterAccess,
    *,
    unproven: bool,
    until_s: float,
) -> Iterator[Check]:
    """Require that each reachable member can come back by itself. One that is offline must not prevent a restore.

    `unproven`: the backup may be damaged or the archive incomplete, so no member may give up its directory for them.
    """
    state, tight = context.state, list[str]()
    others = {name: m for name, m in state.members.items() if name != restorer and m.role is not NodeRole.WITNESS}
    for name, member in sorted(others.items()):
        seen = context.reports.get(name)
        if member.maintenance is not None or seen is None or seen.age_s > FRESH_S:
            yield not_verified(_CODE, name, "is offline or in maintenance, so its disk space is not checked")
        elif blocked := next((each for each in seen.report.alerts if each.code == "member.copy_blocked"), None):
            yield _refusal(name, f"{blocked.message}; {blocked.hint}")
        elif not _has_room(seen.report, plan):
            tight.append(name)
    proven = state.primary and keeps_history(state) and plan.stanza == state.backups.stanza and not unproven
    target = replace(plan.target, kind="lsn", lsn=plan.target.lsn or plan.end_lsn, backup=plan.backup.label)
    in_place = {name: bool(proven) and not why_needed(state, name) for name in tight}
    for delta in sorted(set(in_place.values())):
        names, limit_s = tuple(name for name in tight if in_place[name] is delta), max(1.0, until_s - time.monotonic())
        for name, answer in ask(cluster, names, ResolveTarget(plan.stanza, target, delta), limit_s).items():
            if answer.problem:
                yield _explained(name, answer, delta=delta)
            elif delta:
                detail = "has no space for a second copy, so its data directory will be overwritten"
                yield Check(_CODE, name, True, detail)


def _explained(name: str, answer: BackupAnswer, *, delta: bool) -> Check:
    if answer.code == "restore.space" and not delta:
        consent = f"; afterwards, end its maintenance and run `appliance reinit {name} --in-place`"
        return _refusal(name, f"a second copy does not fit, and its directory must stay: {answer.problem}", consent)
    if answer.code in {"restore.space", "restore.member"}:
        return _refusal(name, f"it could not be rebuilt: {answer.problem}")
    return _refusal(name, f"its disk space could not be checked: {answer.problem}; try again")


def _has_room(report: Report, plan: RestorePlan) -> bool:
    """Return whether the backup fits beside the data directory, and on the fullest disk with a tablespace."""
    disks = [disk for disk in (report.storage.data, report.storage.other) if disk] if report.storage else []
    spare = ((disk.free_bytes or 0) - floor_bytes(disk.total_bytes or 0) for disk in disks)
    return plan.backup.size_bytes <= min(spare, default=-1)


def _refusal(name: str, problem: str, then: str = "") -> Check:
    return Check(_CODE, name, False, f"{problem}, or restore without it after `appliance maintenance on {name}`{then}")
