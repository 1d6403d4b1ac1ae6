"""Describe the groups of a Citus cluster for the status page."""

from appliance.api.page.panels import CitusShown, GroupFact, GroupShown, RebalanceShown
from appliance.cluster.citus.values import COORDINATOR
from appliance.features.citus.status import PREPARED_LIMIT_S
from appliance.ha.model.linked.citus import GroupMember, GroupView, RebalanceJob
from appliance.status.feature_views import CitusView
from appliance.status.findings import Verdict
from appliance.words import span

_HEALTH: dict[str, Verdict] = {"healthy": "healthy", "degraded": "degraded", "critical": "critical"}


_UNKNOWN = GroupFact("stale", "unknown")


def citus_shown(view: CitusView, current: bool) -> CitusShown:
    """`current` is false if the responding node's status is stale. Then only the names are shown."""
    groups = view.groups if current else map(_names_only, view.groups)
    jobs = (job for job in view.jobs if current and (job.running or job.state == "failed"))
    return CitusShown(view.databases, tuple(_group(view, group) for group in groups), tuple(map(_rebalance, jobs)))


def _names_only(group: GroupView) -> GroupView:
    members = tuple(GroupMember(m.name, m.host, m.port, m.api_url) for m in group.members)
    return GroupView(group.group, group.name, primary=group.primary, members=members)


def _group(view: CitusView, group: GroupView) -> GroupShown:
    tone = _HEALTH.get(group.health, "stale")
    return GroupShown(
        name=group.name,
        role="coordinator" if group.group == COORDINATOR else f"worker {group.group}",
        here=group.group == view.group,
        health=GroupFact(tone, _HEALTH.get(group.health, "unknown"), group.problem),
        members=tuple(_member(group, member) for member in group.members) or ("unknown",),
        link=_link(group),
        rows=GroupFact(None, "removed") if view.removed else _rows(group),
        shards=_UNKNOWN if group.shards is None else GroupFact(None, str(group.shards)),
        prepared=_prepared(group.oldest_prepared_s),
    )


def _member(group: GroupView, member: GroupMember) -> str:
    if group.health not in _HEALTH or member.role == "unknown":
        return f"{member.name}: {'last known primary' if member.name == group.primary else 'unknown'}"
    usual = "running" if member.role == "primary" else "streaming"
    is_usual = member.state != "unknown" if member.role == "witness" else member.state == usual
    state = "" if is_usual else "not streaming" if member.state == "running" else member.state
    parts = (member.role.replace("_", " "), "Citus secondary" * (member.name == group.secondary), state)
    return f"{'★ ' * (member.role == 'primary')}{member.name}: {', '.join(filter(None, parts))}"


def _link(group: GroupView) -> GroupFact:
    if group.group == COORDINATOR:
        return GroupFact(None, "-")
    known = {"up": GroupFact("healthy", "up"), "down": GroupFact("degraded", "down"), "none": GroupFact(None, "none")}
    return known.get(group.link, _UNKNOWN)


def _rows(group: GroupView) -> GroupFact:
    if group.removal:
        return GroupFact("degraded", f"removal: {group.removal}")
    if group.registration == "unknown":
        return _UNKNOWN
    if group.registration != "current":
        return GroupFact("degraded", group.registration)
    # The rows are compared with the last card. A group that does not answer may have another primary by now.
    return GroupFact("healthy", "current") if group.health in _HEALTH else GroupFact("stale", "as last known")


def _prepared(age_s: int | None) -> GroupFact:
    if age_s is None:
        return _UNKNOWN
    return GroupFact("degraded" if age_s > PREPARED_LIMIT_S else None, span(age_s) if age_s else "none")


def _rebalance(job: RebalanceJob) -> RebalanceShown:
    tone: Verdict | None = "degraded" if job.error or job.state in {"failing", "failed"} else None
    state = GroupFact(tone, f"{job.state}, {job.done} of {job.tasks} steps done", job.error)
    return RebalanceShown(job.database, state, job.done, job.tasks)
