"""Pooled sessions in `status`, `doctor`, `dsn` and `/metrics`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.features.sessions.clients import of_cluster
from appliance.ha.model.commit_wait import HINT
from appliance.ha.model.reports import Report
from appliance.ha.model.session_module import PINS_SINCE_REVISION
from appliance.ha.model.session_protection import requires_module
from appliance.node.routing.sessions import GIVE_UP
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import PooledSessionsView
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page

_RISK = "pooled clients share their settings, role, locks and unnamed statement"
_NEW_PGBOUNCER = "run PgBouncer 1.21 or later with the settings that `appliance config pgbouncer` prints"
_USER_MODE = "remove the user's pool_mode from pgbouncer.ini, and restart PgBouncer; a reload keeps the old value"
_REMEDIES = {
    "older than 1.21": _NEW_PGBOUNCER,
    "track": "restore track_extra_parameters as `appliance config pgbouncer` prints it, and restart PgBouncer",
    "mixed pool modes": _USER_MODE,
    "user has pool_mode": _USER_MODE,
    "database has pool_mode": "remove the database's pool_mode from pgbouncer.ini, and reload PgBouncer",
    "own server_reset_query": "remove server_reset_query from pgbouncer.ini, and restart PgBouncer",
    "own * entry": "remove the * entry from pgbouncer.ini, and restart PgBouncer",
    "own entry for": (
        "give that entry pool_mode=session, or the connect_query of the * entry in the node's databases.ini;"
        " then reload PgBouncer"
    ),
}
"""by a part of the reason that a member reports"""
_REBUILD = "run `appliance commit-wait build` there as root, then `appliance restart --pending --rolling`"
_USES = {
    "listen": "LISTEN",
    "advisory_lock": "session advisory locks",
    "temporary_object": "lasting temporary tables",
    "held_cursor": "cursors WITH HOLD",
    "prepare": "PREPARE",
    "load": "LOAD",
    "currval": "currval or lastval",
    "lost_setting": "settings that are too large or privileged",
}


def _running(present: CurrentStatus) -> list[Report]:
    return [seen.report for _, seen in sorted(present.heard().items()) if seen.report.in_recovery is not None]


def _has_poolers(present: CurrentStatus) -> bool:
    has_routers = any(not token.revoked for token in present.state.router_tokens)
    return has_routers or any(report.has_pooler for report in _running(present))


def _is_required(present: CurrentStatus) -> bool:
    return requires_module(present.state, present.policy, present.published.reports)


def _cluster_gaps(present: CurrentStatus) -> Iterator[tuple[str, str]]:
    """Yield each cause with its fix. A standby counts, because it serves reads and may be promoted."""
    if present.policy.pooled_sessions == "off":
        mode = "pin" if present.state.format >= 6 else "refuse"
        yield "pooled_sessions is off", f"run `appliance config set pooled_sessions={mode}`"
        return
    lacking = [each for each in _running(present) if each.session_module is None or not each.session_module.loaded]
    if lacking and not _is_required(present):  # otherwise they get no pooled clients, and report a fault
        problems = (each.session_module.problem for each in lacking if each.session_module is not None)
        why = next((f" ({problem})" for problem in problems if problem), "")
        yield f"the session module is not loaded on {', '.join(each.node for each in lacking)}{why}", HINT


def _remedy(reason: str) -> str:
    """The earliest part counts, because the names of users and entries follow it."""
    found = [part for part in _REMEDIES if part in reason]
    return _REMEDIES[min(found, key=reason.index)] if found else _NEW_PGBOUNCER


def _pooler_gaps(present: CurrentStatus) -> Iterator[tuple[str, str]]:
    for report in _running(present):
        if report.pooler_limit:
            yield f"on {report.node}, {report.pooler_limit}", _remedy(report.pooler_limit)


def _router_gaps(present: CurrentStatus) -> Iterator[tuple[str, str]]:
    counts = (report.routers.unprotected for report in _running(present) if report.routers is not None)
    if count := max(counts, default=0):
        yield f"{counted(count, 'router')} cannot use the session module", "see `appliance router list`"


def _gaps(present: CurrentStatus) -> list[tuple[str, str]]:
    in_cluster = list(_cluster_gaps(present))
    return [*(in_cluster or _router_gaps(present)), *_pooler_gaps(present)]


def _outdated(present: CurrentStatus) -> str:
    """Describe the members whose server runs the module of an earlier release; empty if there are none."""
    names = [each.node for each in _running(present) if each.session_module and each.session_module.outdated]
    if not names:
        return ""
    return f"pooled clients can get each other's state: the session module is outdated on {', '.join(names)}"


def _not_pinning(present: CurrentStatus) -> list[str]:
    """Return the members whose module only warns where the configuration asks it to pin."""
    if present.policy.pooled_sessions not in {"pin", "report"}:
        return []
    modules = {each.node: each.session_module for each in _running(present) if each.session_module}
    return [name for name, module in modules.items() if module.loaded and module.revision < PINS_SINCE_REVISION]


def view(present: CurrentStatus) -> PooledSessionsView:
    in_cluster = [cause for cause, _ in _cluster_gaps(present)]
    if not _running(present):
        in_cluster.append("no running member has confirmed the session module")
    clients = of_cluster(present)
    return PooledSessionsView(
        mode=present.policy.pooled_sessions,
        routers_unprotected=tuple(in_cluster or (cause for cause, _ in _router_gaps(present))),
        poolers_unprotected=(*in_cluster, *(cause for cause, _ in _pooler_gaps(present))),
        pinned=clients.pinned,
        refused=clients.refused,
    )


def findings(present: CurrentStatus) -> Iterator[Finding]:
    """Report the closed PgBouncers of members. The primary's own fault explains them if it lacks the module."""
    primary = present.heard().get(present.state.primary or "")
    module = None if primary is None else primary.report.session_module
    if module is None or not module.loaded:
        return
    for name, seen in sorted(present.heard().items()):
        if reason := seen.report.pooler_closed:
            message = f"the PgBouncer of {name} refuses its clients, because {reason}"
            yield Finding("sessions.pooler_closed", "degraded", name, message, f"{_remedy(reason)}; {GIVE_UP}")


def _next_start_notices(present: CurrentStatus) -> Iterator[Finding]:
    for report in _running(present) if _is_required(present) else ():
        if (module := report.session_module) is not None and module.loaded and module.problem:
            message = f"{report.node} will refuse pooled clients after its next restart: {module.problem}"
            hint = f"run `appliance commit-wait build` on {report.node} as root"
            yield Finding("sessions.module_unusable", "advice", report.node, message, hint)


def notices(present: CurrentStatus) -> Iterator[Finding]:
    if not _has_poolers(present):
        return
    yield from _next_start_notices(present)
    for cause, hint in _gaps(present):
        yield Finding("sessions.unprotected", "advice", "", f"{_RISK}: {cause}", hint)
    if outdated := _outdated(present):
        yield Finding("sessions.unprotected", "advice", "", outdated, _REBUILD)
    used = {use for each in _running(present) if each.session_module for use in each.session_module.unsafe_uses}
    if _not_pinning(present) and (names := [text for use, text in _USES.items() if use in used]):
        message = f"pooled clients have used what does not work there: {', '.join(names)}"
        hint = f"move them to the session port, or update the session module: {_REBUILD}"
        yield Finding("sessions.unsafe_use", "advice", "", message, hint)


def checks(present: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    """Check on the primary alone, because `doctor` asks each member."""
    if present.state.leader != present.me or not _has_poolers(present):
        return
    if gaps := _gaps(present):
        yield "sessions.protected", False, f"{_RISK}: {gaps[0][0]}", gaps[0][1]
    elif outdated := _outdated(present):
        yield "sessions.protected", False, outdated, _REBUILD
    elif names := ", ".join(_not_pinning(present)):
        detail = f"LISTEN, session advisory locks and similar state fail silently: the module on {names} cannot pin"
        yield "sessions.protected", False, detail, f"upgrade the appliance on {names}, {_REBUILD}"
    else:
        yield "sessions.protected", True, "each pooled client keeps its own settings", ""


def metrics(page: "Page", present: CurrentStatus) -> None:
    seen = present.published.report.session_module
    loaded = None if seen is None else seen.loaded
    page.gauge("appliance_session_module", "1 if this member's PostgreSQL has loaded the session module.", loaded)
