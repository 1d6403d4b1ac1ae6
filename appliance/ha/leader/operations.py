"""The registry of operator requests: one OperationSpec for each. Features declare their own."""

from functools import cache
from typing import TYPE_CHECKING, Any

from appliance.cluster.commands import RemoveMember, SetPause, SetTags
from appliance.features.registry import FEATURES
from appliance.ha.admission import api_tokens, bootstrap, config, maintenance, members, primary_change, restart
from appliance.ha.admission.spec import ADMIN, OperationSpec
from appliance.ha.leader import rolling
from appliance.ha.model import conflicts, requests
from appliance.ha.model.checks import refusal
from appliance.ha.model.situation import Plan, Situation

SPECS: tuple[OperationSpec[Any], ...] = (
    OperationSpec(
        requests.Bootstrap,
        bootstrap.bootstrap_checks,
        bootstrap.bootstrap_command,
        conflicts=conflicts.NONE,
        needs=(ADMIN.only("--from-backup", lambda request: request.stanza),),
        is_early=bootstrap.is_early,
    ),
    # These two advance in switchover.py, between the rules of the primary election.
    OperationSpec(
        requests.Switchover,
        primary_change.check_switchover,
        primary_change.switchover_command,
        refused_by=refusal,
        conflicts=primary_change.conflicts_of,
        constraints={
            "a scheduled switchover cannot use --allow-slot-loss or --allow-unfit": lambda request: (
                request.due_unix_s and (request.allow_slot_loss or request.allow_unfit)
            ),
            "--allow-unfit needs --to": lambda request: request.allow_unfit and not request.to,
            "--zone cannot be combined with --to": lambda request: request.zone and request.to,
        },
    ),
    OperationSpec(
        requests.Failover,
        primary_change.check_failover,
        primary_change.failover_command,
        refused_by=refusal,
        replayer=primary_change.replayer,
        forced_failover=lambda request: request if request.allow_data_loss else None,
        conflicts=primary_change.conflicts_of,
        constraints={
            "skip_archive requires allow_data_loss": lambda request: (
                request.skip_archive and not request.allow_data_loss
            )
        },
    ),
    OperationSpec(
        requests.Restart,
        restart.check_restart,
        restart.restart_command,
        rolling.RESTART.advance,
        conflicts=restart.restart_conflicts,
        is_early=restart.is_early,
    ),
    OperationSpec(
        requests.Reinit,
        restart.check_reinit,
        restart.reinit_command,
        rolling.REINIT.advance,
        conflicts=restart.reinit_conflicts,
        constraints={"--delta needs --from backup": lambda request: request.delta and not request.from_backup},
    ),
    OperationSpec(
        requests.Cancel,
        lambda request, context: restart.cancel_checks(context.state, request.operation),
        restart.cancel_command,
        needs_reports=False,
        conflicts=conflicts.NONE,
    ),
    OperationSpec(
        requests.Pause,
        lambda request, context: maintenance.pause_checks(context.state, request.until_unix_s),
        maintenance.pause_command,
        conflicts=conflicts.PAUSE,
    ),
    OperationSpec(
        requests.Resume,
        lambda _, context: maintenance.resume_checks(context.state, context.reports),
        lambda _, context: SetPause(None, context.order),
        conflicts=conflicts.CHANGE,
    ),
    OperationSpec(
        requests.Maintain,
        maintenance.check_maintenance,
        maintenance.maintenance_command,
        conflicts=maintenance.maintenance_conflicts,
    ),
    OperationSpec(
        requests.Tag,
        members.check_tags,
        lambda request, context: SetTags(request.member, request.tags, context.order),
        needs_reports=False,
        conflicts=conflicts.NONE,
    ),
    OperationSpec(
        requests.Remove,
        members.check_removal,
        lambda request, context: RemoveMember(request.member, context.order),
        conflicts=members.removal_conflicts,
        leaving_member=lambda request: request.member,
        needs=(ADMIN,),
    ),
    OperationSpec(
        requests.TransferRaft,
        members.check_raft_transfer,
        None,
        refused_by=refusal,
        needs_reports=False,
        conflicts=conflicts.NONE,
    ),
    OperationSpec(
        requests.GiveToken,
        api_tokens.check_add,
        api_tokens.add_command,
        needs_reports=False,
        conflicts=conflicts.NONE,
        needs=(ADMIN,),
    ),
    OperationSpec(
        requests.RevokeToken,
        api_tokens.check_drop,
        api_tokens.drop_command,
        needs_reports=False,
        conflicts=conflicts.NONE,
        needs=(ADMIN,),
    ),
    OperationSpec(
        requests.Configure,
        config.check_configure,
        config.configure_command,
        needs_reports=False,
        conflicts=config.configure_conflicts,
        new_document=requests.Configure.document,
    ),
)
_BY_KIND = {spec.kind: spec for spec in SPECS}
_FEATURE_OF = {kind: feature for feature in FEATURES for kind in feature.operations}
KINDS = (*_BY_KIND, *_FEATURE_OF)

if TYPE_CHECKING:
    AnyRequest = requests.Request
else:

    class AnyRequest:
        @staticmethod
        def type_of_json(data: Any) -> type | None:
            kind = data.get("kind") if isinstance(data, dict) else None
            return spec_of(kind).request_type if kind in KINDS else None


@cache
def spec_of(kind: str) -> OperationSpec[Any]:
    """Return the core's spec, or import that of a feature."""
    feature = _FEATURE_OF.get(kind)
    return _BY_KIND[kind] if feature is None else feature.load(feature.operations[kind])


def take_turns(situation: Situation) -> Plan | None:
    """Advance the first operation in progress that has a step to take."""
    for operation in situation.state.under_way:
        advance = spec_of(operation.kind).advance
        if advance is not None and (plan := advance(situation, operation)) is not None:
            return plan
    return None
