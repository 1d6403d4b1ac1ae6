"""The Raft leader's checks that choose one point for all Citus groups."""

from collections.abc import Iterator

from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.points import ARCHIVE_LIMIT_S, ConsistentPoint
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.features.backup.rules.messages import ResolveTarget
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, ask
from appliance.features.citus.rules.admission import POINT_BLOCKED, RecordPoint
from appliance.frozen import replace
from appliance.ha.model.checks import Check, not_verified
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.words import span, utc


def new_point(state: ClusterState, cluster: ClusterAccess) -> Iterator[Check]:
    """On the coordinator: record a point now."""
    if state.primary is not None and linked_groups(state).keys() - {COORDINATOR}:
        answer = cluster.ask(state.primary, RecordPoint(), ARCHIVE_LIMIT_S)
        if isinstance(answer, Unanswered):
            yield Check(
                "restore.point", state.primary, False, f"has recorded no new point of all groups: {answer.reason}"
            )
        else:
            yield from answer.checks or [Check("restore.point", "", True, "all groups have archived a new point")]


def undo_point(state: ClusterState, cluster: ClusterAccess) -> Iterator[Check]:
    """Record the point to which an undo returns.

    Only work that the operator can end refuses the restore. Any other obstacle may be the damage that it is to repair.
    """
    for check in new_point(state, cluster):
        loss = "an undo of the restore would lose the commits since the last point"
        if check.ok:
            yield check
        elif check.code == POINT_BLOCKED:
            yield replace(check, detail=f"{check.detail}; otherwise {loss}")
        else:
            yield not_verified(check.code, check.candidate, f"{check.detail}; {loss}")


def chosen_point(
    state: ClusterState, cluster: ClusterAccess, member: str, question: ResolveTarget
) -> tuple[ConsistentPoint | None, Check]:
    target = question.target
    answer = ask(cluster, (member,), replace(question, finds_point=True), QUERY_LIMIT_S)[member]
    if (point := answer.point) is None:
        return None, Check("restore.point", "", False, answer.problem)
    early = f", {span(max(0.0, target.unix_s - point.unix_ms / 1000))} before the target" * (target.kind == "time")
    moment = utc(point.unix_ms // 1000).replace("+", f".{point.unix_ms % 1000:03}+")
    then, now = [each.group for each in point.groups], sorted({COORDINATOR, *linked_groups(state)})
    if not state.initialised:
        options = (f"group {e.group} with `--to-lsn {format_lsn(e.lsn)} --timeline {e.timeline}`" for e in point.groups)
        detail = f"this restores one Citus group; for all as of {moment}{early}, bootstrap {', '.join(options)}"
        return point, Check("restore.point", "", True, detail)
    if then != now:
        detail = f"the point of {moment} has the groups {then}, but now there are {now}"
        return None, Check(
            "restore.point", "", False, f"{detail}; name a later time, or bootstrap new clusters from it"
        )
    current = state.appointment.timeline if state.appointment is not None else 0
    if target.kind == "latest" and target.timeline not in {0, current}:
        detail = (
            f"all {len(now)} groups are restored to {moment}, the last consistent point of timeline {target.timeline};"
            " its later commits are not restored"
        )
        return point, Check("restore.point", "", True, detail, warning=True)
    undo = "an undo lacks the commits after the last point before the stop"
    return point, Check("restore.point", "", True, f"all {len(now)} groups are restored to {moment}{early}; {undo}")
