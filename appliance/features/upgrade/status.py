"""What `status` and the status page show of an upgrade."""

from collections.abc import Iterator

from appliance.cluster.records import Operation
from appliance.cluster.upgrade.generation import way_back
from appliance.cluster.upgrade.values import Stage
from appliance.ha.leader.upgrade import kept_lag_bytes
from appliance.ha.model.upgrade import UpgradeStep
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import UpgradeView
from appliance.status.snapshot import Finding
from appliance.words import size

_STEPS = {
    Stage.PREPARE: "preparing",
    Stage.STOP: "stopping",
    Stage.CONVERT: "pg_upgrade",
    Stage.CARRY: "standbys",
    Stage.SWITCHED: "starting",
    Stage.OPEN: "statistics",
}
_LOSSY = "see what a rollback would lose with `appliance upgrade postgres --rollback --allow-data-loss --dry-run`"


def upgrade_view(status: CurrentStatus) -> UpgradeView | None:
    if (upgrade := status.state.upgrade) is None:
        return None
    plan, problem = upgrade.plan, upgrade.current.problem if upgrade.current else ""
    current = upgrade.current is not None, None if problem else kept_lag_bytes(status.state, status.heard()), problem
    return UpgradeView(plan.old_major, plan.new_major, upgrade.stage, plan.kept or None, upgrade.operation, *current)


def stop_findings(status: CurrentStatus) -> tuple[Finding] | None:
    """Return the finding that takes the place of those about the primary while the cluster is frozen."""
    upgrade = status.state.upgrade
    if upgrade is None or not upgrade.stage.frozen:
        return None
    message = f"the upgrade to PostgreSQL {upgrade.plan.new_major} has stopped the cluster (phase {upgrade.stage})"
    hint = f"run `appliance operations wait {upgrade.operation}`"
    return (Finding("upgrade.running", "critical", "", message, hint),)


def upgrade_findings(status: CurrentStatus) -> Iterator[Finding]:
    upgrade = status.state.upgrade
    if upgrade is not None and upgrade.kept and upgrade.diverged and (view := upgrade_view(status)):
        yield from () if upgrade.stage.frozen else _current_findings(view)
    elif upgrade is not None and upgrade.kept and not upgrade.stage.frozen:
        plan, undo = upgrade.plan, f", or {_LOSSY}" if way_back(status.state) else ""
        message = (
            f"the upgrade to PostgreSQL {plan.new_major} is unfinished: {plan.kept} is stopped on {plan.old_major}"
        )
        hint = f"the other members retain WAL for it; run `appliance upgrade postgres --finish`{undo}"
        yield Finding("upgrade.unfinished", "degraded", "", message, hint)
    for name, seen in sorted(status.heard().items()):
        own = seen.report.upgrade
        if own is None or own.step in {UpgradeStep.ANALYZE, UpgradeStep.TEND}:
            continue  # the operation reports missing statistics
        if own.step is not None and (error := own.failure(own.step)):
            message = f"{name}: step {own.step} of the upgrade has failed: {error}"
            yield Finding("upgrade.step_failed", "degraded", name, message, "fix the cause; restart its node process")


def _current_findings(view: UpgradeView) -> Iterator[Finding]:
    kept, finish = view.kept or "", "run `appliance upgrade postgres --finish`"
    lag = "" if view.lag_bytes is None else f", and is {size(view.lag_bytes)} of WAL behind"
    message = f"the upgrade to PostgreSQL {view.new_major} is unfinished: {kept} stays on {view.old_major}{lag}"
    undo = _LOSSY if view.lag_bytes is None else "`appliance upgrade postgres --rollback`"
    yield Finding("upgrade.unfinished", "degraded", "", message, f"{finish}, or {undo}")
    if view.not_current:
        message = f"a rollback would lose data, because {kept} is no longer current: {view.not_current}"
        yield Finding("upgrade.not_current", "degraded", kept, message, f"{finish}, or {_LOSSY}")
    elif view.lag_bytes is None:
        message = f"{kept} is not applying the changes of all databases, so a lossless rollback is not possible now"
        yield Finding("upgrade.not_following", "degraded", kept, message, "see kept.log in its state directory")


def upgrade_progress(status: CurrentStatus, operation: Operation) -> tuple[tuple[str, ...], int, str]:
    """Return the steps, how many are done, and what is happening."""
    upgrade, detail = status.state.upgrade, operation.marks[-1].detail
    working = ((name, seen.report.upgrade) for name, seen in sorted(status.heard().items()))
    detail += "".join(f" · {name}: {own.progress}" for name, own in working if own and own.running and own.progress)
    if upgrade is None or upgrade.stage is Stage.ROLLBACK or status.state.catches_up:
        return ("stopping", "promoting"), int(upgrade is None), detail
    if upgrade.stage not in _STEPS:
        return ("finishing",), 0, detail
    return tuple(_STEPS.values()), tuple(_STEPS).index(upgrade.stage), detail
