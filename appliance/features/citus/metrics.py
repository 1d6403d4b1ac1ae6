"""The metrics of Citus groups. Unknown values are left out."""

from collections.abc import Callable

from appliance.api.http.prometheus import Page
from appliance.cluster.citus.values import COORDINATOR
from appliance.ha.model.linked.citus import GroupView
from appliance.status.cluster import cluster_view
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import CitusView

_KNOWN = frozenset({"healthy", "degraded", "critical"})


def _rows_current(group: GroupView) -> bool | None:
    """A group that does not answer may have another primary than its rows name."""
    known = group.registration != "unknown" and group.health in _KNOWN and not group.removal
    return group.registration == "current" if known else None


_OF_GROUP: dict[str, tuple[str, Callable[[GroupView], float | None]]] = {
    "group_healthy": (
        "1 if the group reports no problem.",
        lambda group: group.health == "healthy" if group.health in _KNOWN else None,
    ),
    "group_available": (
        "1 if the group has a primary that accepts the other groups, and no critical problem.",
        lambda group: bool(group.primary) and group.health != "critical" if group.health in _KNOWN else None,
    ),
    "rows_current": (
        "1 if the group's rows in pg_dist_node are correct and synchronized.",
        _rows_current,
    ),
    "shards": ("Shard placements in the group, without reference tables.", lambda group: group.shards),
    "oldest_prepared_seconds": (
        "Age of the oldest transaction that Citus has prepared in the group, 0 if there is none.",
        lambda group: group.oldest_prepared_s,
    ),
}


def metrics(page: Page, status: CurrentStatus) -> None:
    if status.policy.citus is not None:
        view = cluster_view(status.snapshot, status.snapshot.taken_s + status.age_s)
        if view.citus is not None:
            citus_metrics(page, view.citus, current=view.verdict != "stale")


def citus_metrics(page: Page, view: CitusView, *, current: bool) -> None:
    """Export all groups on the coordinator only, so that the number of series grows linearly with the groups."""
    page.gauge("appliance_citus_group", "This cluster's Citus group number; 0 is the coordinator.", view.group)
    if not current:
        return
    groups = [group for group in view.groups if view.group in {COORDINATOR, group.group}]

    def export(name: str, help_text: str, value: Callable[[GroupView], float | None]) -> None:
        rows = [{"group": g.group, "group_name": g.name, "value": value(g)} for g in groups if value(g) is not None]
        page.rows(f"appliance_citus_{name}", "gauge", help_text, rows)

    for name, (help_text, value) in _OF_GROUP.items():
        export(name, help_text, value)
    if view.group == COORDINATOR:
        export("group_removing", "1 while the group is being removed.", lambda group: bool(group.removal))
        _rebalance(page, view)


def _rebalance(page: Page, view: CitusView) -> None:
    running = {job.database: job.running for job in view.jobs}
    failed = {job.database: job.state in {"failing", "failed"} for job in view.jobs}
    left = {job.database: job.tasks - job.done for job in view.jobs if job.running}
    page.gauges("appliance_citus_rebalance_running", "1 if the last rebalance is running.", "database", running)
    page.gauges("appliance_citus_rebalance_failed", "1 if the last rebalance has failed.", "database", failed)
    page.gauges("appliance_citus_rebalance_steps_left", "Remaining steps of a running rebalance.", "database", left)
