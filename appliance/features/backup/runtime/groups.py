"""The Raft leader's checks that choose one point for all Citus groups."""

from collections.abc import Iterator

from appliance.cluster.backup.values import Target
from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.points import ARCHIVE_LIMIT_S, ConsistentPoint
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.features.backup.rules.messages import ResolveTarget
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, ask
from appliance.features.citus.rules.admission import RecordPoint
from appliance.ha.model.checks import Check
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.words import span, utc


def new_point(state: ClusterState, cluster: ClusterAccess) -> Iterator[Check]:
    """On the coordinator: record a point now."""
    if state.primary is not None and linked_groups(state).keys() - {COORDINATOR} and state.format >= 3:
        answer = cluster.ask(state.primary, RecordPoint(), ARCHIVE_LIMIT_S)
        if isinstance(answer, Unanswered):
            yield Check(
                "restore.point", state.primary, False, f"has recorded no new point of all groups: {answer.reason}"
            )
        else:
            yield from answer.checks or [Check("restore.point", "", True, "all groups have archived a new point")]


def chosen_point(
    state: ClusterState, cluster: ClusterAccess, member: str, stanza: str, target: Target
) -> tuple[ConsistentPoint | None, Check]:
    answer = ask(cluster, (member,), ResolveTarget(stanza, target, finds_point=True), QUERY_LIMIT_S)[member]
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
    undo = "an undo lacks the commits after the last point before the stop"
    return point, Check("restore.point", "", True, f"all {len(now)} groups are restored to {moment}{early}; {undo}")
