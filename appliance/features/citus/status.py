"""The groups of a Citus cluster in the status."""

from collections.abc import Iterator, Mapping

from appliance.cluster.addresses import parse_address
from appliance.cluster.citus.groups import (
    digest,
    is_removed,
    linked_groups,
    lone_restores,
    open_primary,
    removal_stage,
    trusted,
)
from appliance.cluster.citus.steps import difference
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.links.values import Card
from appliance.cluster.refusal import Refusal
from appliance.features.citus.rules.rows import cards_of, registration, wanted_of
from appliance.frozen import replace
from appliance.ha.model.linked.citus import CitusReport, GroupMember, GroupView, NodeRow
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import CitusView
from appliance.status.snapshot import Finding

PREPARED_LIMIT_S = 60
_ROWS = {
    "missing": "is not in pg_dist_node yet",
    "inactive": "is disabled in pg_dist_node",
    "outdated": "has outdated rows in pg_dist_node",
    "syncing": "does not have Citus' current metadata, so schema changes fail",
}
"""The most serious comes first."""


def citus_view(status: CurrentStatus) -> CitusView | None:
    """The cluster view adds this group's health, which depends on all features."""
    policy, state, report = status.policy.citus, status.state, _report(status)
    if policy is None:
        return None
    groups = _groups(status)
    return CitusView(
        group=policy.group,
        databases=policy.databases,
        groups=tuple(groups[number] for number in sorted(groups)),
        ca={each.cluster: each.pem for each in trusted(state) if each.pem},
        removed=is_removed(state),
        jobs=report.jobs if report is not None else (),
        requested_jobs=state.citus.jobs,
    )


def _report(status: CurrentStatus) -> CitusReport | None:
    seen = status.heard().get(status.state.primary or "")
    return seen.report.citus if seen is not None else None


def _groups(status: CurrentStatus) -> dict[int, GroupView]:
    """Combine the cards with what each peer has said of itself. The coordinator also speaks for the other workers."""
    state, heard, report = status.state, status.snapshot.observation.linked.links, _report(status)
    assert status.policy.citus is not None
    own, cards, links = status.policy.citus.group, cards_of(state, heard), linked_groups(state)
    up = {n: heard[link.id] for n, link in links.items() if link.id in heard and heard[link.id].up and status.fresh}
    told = {view.group: view for n, seen in up.items() for view in seen.groups if n in {COORDINATOR, view.group}}
    listed, groups = trusted(state), {}
    for number, name in ({g.group: g.cluster for g in listed} | {n: link.peer for n, link in links.items()}).items():
        groups[number] = replace(told.get(number, GroupView(number, "")), name=name)
    groups[own] = replace(groups[own], members=(), oldest_prepared_s=report.oldest_prepared_s if report else None)
    for number, card in cards.items():
        peer = COORDINATOR if number == own else number
        link = "none" if number == COORDINATOR or peer not in links else "up" if peer in up else "down"
        groups[number] = replace(_with_card(groups[number], card, digest(listed)), link=link)
    if is_removed(state):
        return {own: replace(groups[own], link="none")}
    return _with_rows(status, groups, cards) if own == COORDINATOR else groups


def _with_card(view: GroupView, card: Card, trust: str) -> GroupView:
    assert card.citus is not None
    facts = card.citus.facts
    return replace(
        view,
        primary=open_primary(card) or None,
        secondary=facts.secondary or None,
        epoch=card.epoch,
        members=view.members or tuple(_members(card)),
        postgresql=facts.postgresql,
        citus=facts.citus,
        trusts_all=facts.trust == trust,
    )


def _members(card: Card) -> Iterator[GroupMember]:
    for name, member in sorted(card.members.items()):
        host, port = parse_address(member.postgres or member.raft) or ("", None)
        yield GroupMember(name, host, port if member.postgres else None, member.api_url)


def _with_rows(
    status: CurrentStatus, groups: Mapping[int, GroupView], cards: Mapping[int, Card]
) -> dict[int, GroupView]:
    state, policy, report, links = status.state, status.policy.citus, _report(status), linked_groups(status.state)
    assert policy is not None
    wanted = {name: wanted_of(state, cards, name, secondaries=policy.secondaries) for name in policy.databases}

    def completed(number: int) -> GroupView:
        view = replace(groups[number], removal=(number in links and removal_stage(state, links[number].id)) or "")
        if report is None:
            return replace(view, registration="unknown", rows=(), shards=None)
        rows = tuple(row for row in report.rows if row.group == number)
        found = {registration([r for r in rows if r.database == name], number, wanted[name][number]) for name in wanted}
        part = cards[number].citus
        found |= set() if number == COORDINATOR or (part is not None and part.facts.joined) else {"syncing"}
        worst = next((each for each in _ROWS if each in found), "unknown" if view.link == "down" else "current")
        return replace(view, registration=worst, rows=rows, shards=sum(row.shards for row in rows))

    return {number: completed(number) for number in groups}


def citus_findings(status: CurrentStatus) -> Iterator[Finding]:
    """A worker reports only on itself, so that one fault does not degrade every group."""
    policy, state = status.policy.citus, status.state
    if policy is None or state.primary is None:
        return
    groups = _groups(status)
    if groups[policy.group].primary is None or _report(status) is None:
        message = f"{state.primary} has not verified that Citus is working"
        yield Finding("citus.not_ready", "degraded", "", message, "if this lasts, see the finding citus.failed")
    for view in (view for view in groups.values() if policy.group in {COORDINATOR, view.group}):
        if (view.oldest_prepared_s or 0) > PREPARED_LIMIT_S:
            message = f"a distributed transaction has been prepared on {view.name} for {view.oldest_prepared_s} s"
            hint = "its rows stay locked until the group that started it reaches this one; see pg_prepared_xacts"
            yield Finding("citus.prepared", "degraded", "", message, hint)
        if policy.group == COORDINATOR:
            yield from _of_group(status, view)
    for name in lone_restores(state):
        message = f"group {name} was restored alone, so distributed transactions and shard moves may be split"
        hint = "check and repair the data, then run `appliance citus acknowledge-restore`"
        yield Finding("citus.restored", "degraded", "", message, hint)
    for row in _unlinked_rows(status):
        if row.active and not row.synced:
            message = f"the unlinked group {row.group} is out of sync in {row.database}, so schema changes fail"
            hint = (
                "link it with `appliance citus add NAME`, or call citus_disable_node() and citus_remove_node() for it"
            )
            yield Finding("citus.rows", "degraded", "", message, hint)


def _unlinked_rows(status: CurrentStatus) -> list[NodeRow]:
    report, known = _report(status) or CitusReport(), {COORDINATOR, *linked_groups(status.state)}
    return [row for row in report.rows if row.group not in known and row.role == "primary"]


def _of_group(status: CurrentStatus, view: GroupView) -> Iterator[Finding]:
    name, there = f"group {view.group} ({view.name})", f"run `appliance status --group {view.group}`"
    link = linked_groups(status.state).get(view.group)
    if link is not None and (view.primary is None or view.health == "critical"):
        message = f"{name} is unavailable: {view.problem or 'it has no primary'}"
        yield Finding("citus.unavailable", "degraded", "", message, there)
    elif view.registration in _ROWS and not view.removal:
        message = f"{name} {_ROWS[view.registration]}"
        yield Finding("citus.rows", "degraded", "", message, "if this lasts, see `appliance citus status`")
    elif not view.trusts_all and view.primary and view.link != "down" and not view.removal:
        message = f"{name} does not accept the current members and CAs of all groups yet"
        yield Finding("citus.trust", "degraded", "", message, f"if this lasts, {there}")
    if link is not None and view.application_health in {"degraded", "critical"}:
        # The coordinator's sessions only wait for the worker, so its own samples show no cause.
        message = f"{name}: {view.application_problem}"
        is_critical = view.application_health == "critical"
        yield Finding(
            view.application_code, "critical" if is_critical else "degraded", "", message, there, application=True
        )
    if link is not None and link.card is not None and (differs := difference(status.state, link.card)):
        code, message = Refusal.parse(differs)
        yield Finding(code, "degraded", "", message, "finish the change in every group")


def citus_notices(status: CurrentStatus) -> Iterator[Finding]:
    policy, links = status.policy.citus, linked_groups(status.state)
    if policy is None:
        return
    if is_removed(status.state):
        hint = f"stop this cluster, or run `appliance link remove {links[COORDINATOR].peer}`"
        yield Finding("citus.removed", "advice", "", "the coordinator has removed this group", hint)
    elif policy.group != COORDINATOR and not links:
        hint = f"run `appliance citus add {status.state.name}` at the coordinator"
        yield Finding("citus.unlinked", "advice", "", "this worker group is not linked to a coordinator", hint)
    for number in sorted({row.group for row in _unlinked_rows(status)}):
        message = f"pg_dist_node has group {number}, which is not linked, so its rows follow no failover"
        yield Finding(
            "citus.unlinked", "advice", "", message, "link it with `appliance citus add NAME`, or remove its rows"
        )
