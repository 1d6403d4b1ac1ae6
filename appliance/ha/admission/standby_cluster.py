"""What a promotion or a demotion of the whole cluster would lose (R24)."""

from collections.abc import Iterator

from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.slots.lost import SLOTS_LOST
from appliance.cluster.standby.values import StandbyStage
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check
from appliance.ha.model.linked.source import ACCEPT_LOSS, SourceReport
from appliance.ha.model.reports import Report, fresh_report


def leader_report(context: RequestContext) -> Report | None:
    return fresh_report(context.reports, context.state.standby_leader)


def role_checks(context: RequestContext, wanted: Policy, *, allow_data_loss: bool = False) -> Iterator[Check]:
    """Refuse a loss that is already known. The standby leader verifies the end again during the promotion."""
    standby, report = context.state.standby, leader_report(context)
    if standby is None and wanted.source is not None:
        kept = "a rewind keeps up to 1 GiB of their WAL, and a base backup keeps the old directory for an hour"
        yield Check(
            "standby.demoting", "", True, f"writes stop, and commits that the source lacks are discarded; {kept}"
        )
    if standby is None or standby.stage is not StandbyStage.FOLLOWING or wanted.source or context.state.site:
        return
    source = (report.source if report is not None else None) or SourceReport()
    if source.missing:
        detail = f"{source.missing}; {'that loss is accepted' if allow_data_loss else ACCEPT_LOSS}"
    elif source.writable:
        detail = f"{source.address} still accepts writes, and its later commits will not arrive"
    elif source.writable is None:
        limit = "been archived" if standby.source.restore_command else "arrived"
        detail = f"no host of the source answers, so WAL that has not {limit} is lost"
    else:
        detail = f"{source.address} is a standby, and its remaining WAL is fetched first"
    position = f"the standby leader has WAL up to {format_lsn(report.lsn)}; " if report and report.lsn else ""
    yield Check("standby.incomplete", "", allow_data_loss or not source.missing, position + detail)
    if wanted.logical.declared:
        yield Check("slot.lost", "", True, SLOTS_LOST.format(", ".join(sorted(wanted.logical.declared))))
