"""The request to promote a standby cluster without all of its source's WAL (R24)."""

from typing import Literal

from appliance.cluster.commands import SetConfig
from appliance.cluster.standby.commands import ElectAfterDrain
from appliance.cluster.standby.policy import SECTION
from appliance.cluster.standby.values import StandbyStage
from appliance.frozen import frozen, replace
from appliance.ha.admission.config import config_checks
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.admission.standby_cluster import leader_report, role_checks
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import EXCLUSIVE, NONE, Conflicts


@frozen
class ForcePromotion:
    """Start the promotion, or end one that has stalled. Nothing is stored, so it cannot apply to a later promotion."""

    kind: Literal["force_promotion"] = "force_promotion"


def _command(_request: ForcePromotion, context: RequestContext) -> SetConfig | ElectAfterDrain:
    state, order = context.state, context.order
    if state.standby is not None and state.standby.stage is StandbyStage.DRAINING:
        return ElectAfterDrain(state.epoch, order.at)
    document = {key: value for key, value in state.config.document.items() if key != SECTION}
    reason = f"{order.reason or 'promote-cluster'} (data loss accepted)"
    return SetConfig(state.config.version, document, order.at, order.requester, reason)


def _checks(request: ForcePromotion, context: RequestContext) -> tuple[Check, ...]:
    state, command, report = context.state, _command(request, context), leader_report(context)
    if state.site is not None:
        return (
            Check(
                "site.linked", "", False, f"this cluster is linked to {state.site.peer}; see `appliance site --help`"
            ),
        )
    if state.standby is None or state.standby.stage is StandbyStage.ELECTING:
        return (Check("standby.none", "", False, "the cluster does not follow a source"),)
    if isinstance(command, SetConfig):
        valid = config_checks(state, command.document, None, context.right, context.election_max_s)
        return (*valid, *role_checks(context, replace(context.policy, source=None), allow_data_loss=True))
    if state.pause is not None:
        return (Check("cluster.paused", "", False, "the cluster is paused; run `appliance resume` first"),)
    if report is None or report.source is None or not report.source.stalled:
        return (Check("standby.stage", "", False, "the standby leader is still fetching WAL; wait for that"),)
    return (Check("standby.incomplete", "", True, f"{report.source.missing}; that loss is accepted"),)


def _conflicts(request: ForcePromotion, context: RequestContext) -> Conflicts:
    return EXCLUSIVE if isinstance(_command(request, context), SetConfig) else NONE


FORCE = OperationSpec(ForcePromotion, _checks, _command, conflicts=_conflicts, needs=(ADMIN,))
