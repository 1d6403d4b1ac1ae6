"""A standby cluster in the status: its source, its findings and its fault tolerance."""

from collections.abc import Iterator

from appliance.cluster.standby.values import StandbyStage
from appliance.ha.model.linked.source import ACCEPT_LOSS
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import Receiving, StandbyView
from appliance.status.snapshot import Finding

_ARCHIVE: dict[bool | None, Receiving] = {True: "archive", False: "nothing", None: "unknown"}


def standby_view(status: CurrentStatus) -> StandbyView | None:
    standby, leader = status.state.standby, status.state.standby_leader
    if standby is None:
        return None
    seen = status.heard().get(leader or "")
    if seen is None or seen.report.source is None:
        return StandbyView(standby.stage.value, leader, standby.source.addresses, "unknown", None, None, None)
    report, source = seen.report, seen.report.source
    return StandbyView(
        stage=standby.stage.value,
        leader=leader,
        sources=standby.source.addresses,
        receiving="stream" if report.streaming else _ARCHIVE[source.archive_delivers if report.restoring else False],
        source=source.address or None,
        source_writable=source.writable,
        lag_bytes=report.source_lag_bytes,
        missing=source.missing or None,
    )


def standby_findings(status: CurrentStatus) -> Iterator[Finding] | None:
    """The election that ends a standby cluster is reported like any other."""
    view = standby_view(status)
    return None if view is None or view.stage == StandbyStage.ELECTING else _findings(status, view)


def _findings(status: CurrentStatus, view: StandbyView) -> Iterator[Finding]:
    name, seen = view.leader or "", status.heard().get(view.leader or "")
    doing = "check its node process" if seen is None else seen.report.progress or seen.report.doing
    stalled = seen is not None and seen.report.source is not None and seen.report.source.stalled
    if view.stage == StandbyStage.DEMOTING:
        hint = "this is usually brief" + ("" if status.state.site else "; `appliance promote-cluster` cancels it")
        yield Finding("standby.demoting", "critical", "", "the primary is stopping for a demotion", hint)
    elif view.stage == StandbyStage.DRAINING and stalled and status.state.site is None:
        yield Finding("standby.incomplete", "critical", name, f"the promotion is waiting: {view.missing}", ACCEPT_LOSS)
    elif view.stage == StandbyStage.DRAINING:
        message = f"the cluster is being promoted: {name} is fetching the source's remaining WAL"
        yield Finding("standby.promoting", "critical", name, message, doing or "wait for the election")
    elif seen is not None and seen.report.wants_rebuild and not view.sources:
        message = f"the standby leader {name} cannot follow the archive, and has no server to copy from"
        hint = "add standby_cluster.host to the configuration, or bootstrap the cluster again from a newer backup"
        yield Finding("source.diverged", "critical", name, message, hint)
    elif seen is None:
        message = f"the standby leader {name} has not reported, so it is unknown whether it receives WAL"
        yield Finding("standby.not_following", "critical", name, message, doing)
    elif view.receiving not in {"stream", "archive"}:
        message = f"the standby leader {name} is not receiving WAL from the source"
        advice = "check that the source runs and can be reached"
        hint = seen.report.progress or (f"{advice}; {name} reports: {doing}" if doing else advice)
        yield Finding("standby.not_following", "critical", name, message, hint)
