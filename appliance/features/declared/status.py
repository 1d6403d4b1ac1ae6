"""The declared roles and databases in the status."""

from collections.abc import Iterator
from typing import Literal

from appliance.cluster.declared import secret_access
from appliance.cluster.declared.values import ACTS_ONCE, REDECLARE
from appliance.features.declared.preloading import configured_libraries, not_preloaded
from appliance.features.declared.rules import suspended
from appliance.ha.model.reports import lacks_config
from appliance.postgres.config.preload import PARAMETER
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import DeclaredView
from appliance.status.snapshot import Finding


def declared_view(status: CurrentStatus) -> DeclaredView | None:
    state = status.state
    if not (status.policy.roles or status.policy.databases):
        return None
    if why := suspended(state):
        return DeclaredView("suspended", why)
    seen = status.heard().get(state.primary or "")
    report = seen.report.declared if seen is not None and status.fresh else None
    if report is None or (report.epoch, report.config_version) != (state.epoch, state.config.version):
        why = f"{state.primary} has not verified them yet" if state.primary else "there is no primary"
        return DeclaredView("pending", why)
    outcome: Literal["failed", "current"] = "failed" if report.failed else "current"
    waiting = _not_preloaded(status, report.preloaded)
    return DeclaredView(outcome, "", report.failed, report.failures, report.kept, waiting)


def _not_preloaded(status: CurrentStatus, on_primary: str | None) -> tuple[str, ...]:
    """A standby reports its value only while a change of it awaits a restart."""
    configured = configured_libraries(status.policy)
    running = {status.state.primary or "": configured if on_primary is None else on_primary}
    after_restart = {}
    for name, seen in status.heard().items():
        if (pending := seen.report.pending.get(PARAMETER)) is not None:
            running[name] = pending.old_value
            after_restart[name] = pending.new_value
        elif lacks_config(status.state, seen.report):
            after_restart[name] = configured
    return tuple(not_preloaded(status.policy, running, after_restart))


def declared_findings(status: CurrentStatus) -> Iterator[Finding]:
    view = declared_view(status) or DeclaredView("current")
    messages = [f"{failure.key}: {failure.error}" for failure in view.failures]
    messages += [f"{more} more declarations have failed"] if (more := view.failed - len(messages)) else []
    for message in messages:
        yield Finding("declared.failed", "degraded", "", message, "fix the cause or the setting; the primary retries")


def declared_notices(status: CurrentStatus) -> Iterator[Finding]:
    view = declared_view(status)
    for key in view.kept if view is not None else ():
        yield Finding("declared.kept", "advice", "", f"{key}: exists and is kept, because {ACTS_ONCE}", REDECLARE)
    for line in view.not_preloaded if view is not None else ():
        message, _, hint = line.partition("; ")
        yield Finding("declared.preload", "advice", "", message, hint)
    if view is not None and view.detail and status.state.standby is None:
        message = f"the roles and databases may differ from the configuration: {view.detail}"
        yield Finding("declared.pending", "advice", "", message, "if this lasts, see `appliance logs`")


def declared_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    """The first check repeats the warning of `config`, which roles from the bootstrap or the HTTP API do not get."""
    for warning in secret_access.warnings(status.policy.roles):
        yield "declared.secret_access", False, warning, secret_access.REMEDY
    report = status.snapshot.report.declared
    if report is not None and report.open_to_all:
        detail = f"every role can connect to the database {', '.join(report.open_to_all)}"
        remedy = "list the roles that may in databases.NAME.connect, or set that to [public]"
        yield "declared.open_database", False, detail, remedy
