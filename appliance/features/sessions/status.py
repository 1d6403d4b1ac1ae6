"""Pooled sessions in `status`, `dsn` and `/metrics`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.features.sessions.clients import of_cluster
from appliance.ha.model.commit_wait import BUILD, HINT
from appliance.ha.model.pooling.session_protection import members_need_module
from appliance.ha.model.reports import Report
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import PooledSessionsView
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page

_NOT_POOLED = "each pooled client needs its own server connection"
_PRINTED = "run PgBouncer 1.24 or later with the output of `appliance config pgbouncer`, without a pool_mode"


def _running(status: CurrentStatus) -> list[Report]:
    return [seen.report for _, seen in sorted(status.heard().items()) if seen.report.in_recovery is not None]


def _routers(status: CurrentStatus, field: str) -> int:
    """Return how many routers have the property. Each member counts those that are connected to it."""
    return max((getattr(each.routers, field) for each in _running(status) if each.routers is not None), default=0)


def view(status: CurrentStatus) -> PooledSessionsView:
    by_choice = ("pooled_sessions is off",) if status.policy.pooled_sessions == "off" else ()
    outdated = _routers(status, "unprotected")
    of_routers = (f"{counted(outdated, 'router')} of an earlier release",) if outdated else ()
    clients = of_cluster(status)
    return PooledSessionsView(
        mode=status.policy.pooled_sessions,
        routers_unprotected=by_choice or of_routers,
        poolers_unprotected=by_choice,
        pinned=clients.pinned,
        refused=clients.refused,
    )


def findings(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(status.heard().items()):
        if reason := seen.report.pooler_closed:
            message = f"the PgBouncer of {name} refuses its clients, which would share their sessions: {reason}"
            yield Finding("sessions.pooler_closed", "degraded", name, message, _PRINTED)


def notices(status: CurrentStatus) -> Iterator[Finding]:
    if status.policy.pooled_sessions == "off":
        return
    if outdated := _routers(status, "unprotected"):
        message = f"the pooled clients of {counted(outdated, 'router')} share their settings, role and locks"
        yield Finding("sessions.unprotected", "advice", "", message, "upgrade the routers")
    yield from _not_pooled(status)
    for report in _running(status) if members_need_module(status.state, status.policy, status.heard()) else ():
        if (module := report.session_module) is not None and module.pins and module.problem:
            message = f"{report.node} will lose the session module at its next restart: {module.problem}"
            yield Finding("sessions.module_unusable", "advice", report.node, message, f"run `{BUILD}` there as root")


def _not_pooled(status: CurrentStatus) -> Iterator[Finding]:
    routers = _routers(status, "not_pooled")
    poolers = [report for report in _running(status) if report.pooler_limit]
    leader = next((report for report in _running(status) if report.node == status.state.leader), None)
    module = None if leader is None else leader.session_module
    if (routers or poolers) and module is not None and not module.pins:
        message = f"{_NOT_POOLED}: {status.state.leader} runs without the session module"
        yield Finding("sessions.not_pooled", "advice", "", message, HINT)
        return
    if routers:
        message = f"{_NOT_POOLED} on {counted(routers, 'router')}"
        yield Finding("sessions.not_pooled", "advice", "", message, "`appliance router list` names the cause")
    for report in poolers:
        message = f"{_NOT_POOLED} on {report.node}: {report.pooler_limit}"
        yield Finding("sessions.not_pooled", "advice", report.node, message, _PRINTED)


def metrics(page: "Page", status: CurrentStatus) -> None:
    seen = status.snapshot.report.session_module
    loaded = None if seen is None else seen.loaded
    page.gauge("appliance_session_module", "1 if this member's PostgreSQL has loaded the session module.", loaded)
