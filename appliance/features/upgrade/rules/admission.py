"""The checks of `appliance upgrade postgres` that need only the cluster state and the reports."""

from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Literal

from appliance.cluster.apply import apply
from appliance.cluster.citus.groups import own_group
from appliance.cluster.commands import Command
from appliance.cluster.config import flat, merged, read_policy
from appliance.cluster.config_input import changed
from appliance.cluster.joint.roles import leading_link, missed_rollback, peers
from appliance.cluster.joint.values import JointKind
from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.records import Right
from appliance.cluster.refusal import Refusal
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import BeginCurrentUpgrade, BeginFinish, BeginRollback, BeginUpgrade
from appliance.cluster.upgrade.generation import conflict_message, restored_document, way_back
from appliance.cluster.upgrade.values import Previous, Upgrade, UpgradePlan
from appliance.cluster.values import Member
from appliance.features.upgrade.rules.messages import EXAMINE_LIMIT_S, TRIAL_LIMIT_S
from appliance.frozen import frozen, replace
from appliance.ha.admission.config import config_checks
from appliance.ha.admission.joint import Share, joint_checks, jointly
from appliance.ha.admission.protections import starts_alone
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.election.sync_selection import may_be_waited_for
from appliance.ha.leader import upgrade as leader
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check, first_failed, runs_owner_code
from appliance.ha.model.conflicts import Conflicts, Outcome
from appliance.ha.model.lag import CATCH_UP_LIMIT_S, catch_up_bytes, replay_left_s
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import FRESH_S
from appliance.words import size

_LOGICAL = {"postgresql": {"parameters": {"wal_level": "logical"}}}
Action = Literal["start", "finish", "rollback"]

_OWNER_CODE = (
    "pg_upgrade restores the schema as a superuser, and so runs functions that the databases' owners wrote; so does"
    " the rehearsal on a copy, also in a dry run; ANALYZE and extension updates use a superuser's session too"
)


@frozen
class UpgradeRequest:
    action: Action
    to: int = 0
    keep_back: str | None = None
    """empty: no member; None: the Raft leader chooses"""
    max_stop_s: float = 0.0
    """0: derived from the rehearsal"""
    patch: Mapping[str, object] = field(default_factory=dict, hash=False, repr=False)
    update_extensions: bool = False
    allow_data_loss: bool = False
    keep_current: bool = False
    derived_stop_s: float = 0.0
    subscribes: bool = False
    version: str = ""
    """these three are set by the Raft leader"""
    share: Share = Share()
    kind: Literal["upgrade"] = "upgrade"

    def for_peer(self, link: Link, context: RequestContext) -> "UpgradeRequest":
        """Each cluster chooses its own member to keep. The leading one accepts a loss, and limits the stop."""
        keeps = self.action != "start" or bool(plan_of(self, context).kept)
        accepted = self.allow_data_loss or link.kind is LinkKind.SITE
        return replace(self, keep_back=None if keeps else "", allow_data_loss=accepted, share=Share(True, keeps))

    @property
    def tests_s(self) -> float:
        return {"start": EXAMINE_LIMIT_S, "rollback": TRIAL_LIMIT_S}.get(self.action, 0.0)


def plan_of(request: UpgradeRequest, context: RequestContext) -> UpgradePlan:
    state, report = context.state, primary_report(context.state, context.reports)
    document = merged(state.config.document, _LOGICAL) if request.keep_current else state.config.document
    return UpgradePlan(
        old_major=report.server_version // 10000 if report is not None else 0,
        new_major=request.to,
        primary=state.primary or "",
        kept=_default_kept(context) if request.keep_back is None else request.keep_back,
        max_stop_s=request.max_stop_s or request.derived_stop_s,
        awaits_statistics=request.max_stop_s > 0,
        document=changed(document, request.patch, whole=False).document if request.patch else document,
        update_extensions=request.update_extensions,
        subscribes=request.subscribes,
    )


def _standbys(context: RequestContext) -> list[Member]:
    return [member for member in leader.data_members(context.state) if member.name != context.state.leader]


def _can_be_kept(member: Member) -> bool:
    return leader.stops_in_time(member) and not member.nofailover and member.maintenance is None


def _remaining(context: RequestContext, kept: str) -> int:
    return sum(m.name != kept and may_be_waited_for(m) and leader.stops_in_time(m) for m in _standbys(context))


def _default_kept(context: RequestContext) -> str:
    needed = 0 if follows(context.state) else max(1, context.policy.synchronous_node_count)
    spare = (m for m in _standbys(context) if _can_be_kept(m) and _remaining(context, m.name) >= needed)
    return max(((member.nosync, member.name) for member in spare), default=(False, ""))[1]


def _is_joint(request: UpgradeRequest, state: ClusterState) -> bool:
    """A rollback before the switch only cancels the upgrade. A Citus group needs the barriers also without workers."""
    switched = state.upgrade is not None and state.upgrade.previous is not None
    if (request.action == "finish" and leading_link(state) is not None) or missed_rollback(state):
        return request.share.relayed
    linked = bool(peers(state)) or own_group(state) is not None
    return linked and (request.action == "start" or switched or request.share.relayed)


def _command(request: UpgradeRequest, context: RequestContext) -> Command:
    command, kind = (
        _own_command(request, context),
        JointKind("upgrade" if request.action == "start" else request.action),
    )
    return jointly(kind, request.share, command, context) if _is_joint(request, context.state) else command


def _own_command(request: UpgradeRequest, context: RequestContext) -> BeginUpgrade | BeginFinish | BeginRollback:
    state = context.state
    if request.action == "finish":
        return BeginFinish(context.id, state.upgrades, context.order)
    if request.action == "rollback":
        return BeginRollback(context.id, state.upgrades, request.allow_data_loss, context.order)
    begin = BeginCurrentUpgrade if request.keep_current else BeginUpgrade
    return begin(context.id, plan_of(request, context), state.epoch, state.config.version, context.order)


def _conflicts(request: UpgradeRequest, context: RequestContext) -> Conflicts:
    upgrade = context.state.upgrade
    if request.action != "rollback" or upgrade is None:
        return conflicts.EXCLUSIVE
    switched = upgrade.previous is not None
    return conflicts.always(Outcome.CANCEL) if switched else replace(conflicts.EXCLUSIVE, upgrade=Outcome.CANCEL)


def _unsupported(request: UpgradeRequest, context: RequestContext) -> tuple[Check, ...]:
    if foreign := sorted(request.patch.keys() - {"postgresql"}):
        detail = f"{foreign[0]}: an upgrade changes only `postgresql`; use `appliance config set KEY=VALUE` instead"
        return (Check("config.invalid", "", False, detail),)
    if request.action == "start" and context.state.standby is not None and context.state.site is None:
        detail = "a standby cluster cannot be upgraded; link it to its source, or bootstrap it from the upgraded source"
        return (Check("cluster.standby", "", False, detail),)
    if request.keep_current and (problem := _cannot_stay_current(request, context)):
        return (Check("upgrade.keep_current", "", False, problem),)
    if _is_joint(request, context.state):
        refusal = (
            ("site.linked", "; or run `appliance link remove NAME`")
            if context.state.site
            else ("citus.unsupported", "")
        )
        return tuple(joint_checks(request.share, context, *refusal))
    return ()


def _checks(request: UpgradeRequest, context: RequestContext) -> tuple[Check, ...]:
    if failed := _unsupported(request, context):
        return failed
    if (refused := apply(context.state, _command(request, context)).refused) is not None:
        code, message = Refusal.parse(refused)
        return (Check(code, "", False, message),)
    if request.action == "rollback":
        return tuple(_rollback_checks(request, context))
    members = tuple(_member_check(context, member) for member in leader.data_members(context.state))
    if request.action == "finish":
        return (*members, _finish_check(context))
    plan = plan_of(request, context)
    command = flat(request.patch).get("postgresql.parameters.archive_command")
    if request.share.relayed and plan.primary and command and "$" not in str(command):
        detail = "all groups would get this archive_command; let it choose the place, as with $(cat FILE)"
        return (Check("upgrade.archive", "", False, detail),)
    if request.share.keeps_back and plan.primary and not plan.kept:
        detail = "this group can spare no standby, so no group could roll back; add one, or use --keep-back none"
        return (Check("upgrade.keep_back", "", False, detail),)
    return (*members, *_plan_checks(context, plan))


def _cannot_stay_current(request: UpgradeRequest, context: RequestContext) -> str:
    state = context.state
    if state.site is not None or own_group(state) is not None:
        return "--keep-current covers one cluster, not linked sites or Citus; upgrade without it"
    if request.update_extensions:
        return "--update-extensions changes the schema, which ends --keep-current; update them after --finish"
    return "" if plan_of(request, context).kept else "--keep-current needs a spare standby to keep; see --keep-back"


def _member_check(context: RequestContext, member: Member) -> Check:
    name, seen, upgrade = member.name, context.reports.get(member.name), context.state.upgrade
    if seen is None or seen.age_s > FRESH_S:
        return Check("upgrade.member", name, False, "is not reporting; start its node, or remove the member")
    report = seen.report
    if upgrade is not None and name != context.state.leader:
        return Check("upgrade.member", name, context.state.leader is not None, f"is {report.status}")
    if report.wants_rebuild or not (report.streaming or report.restoring or report.in_recovery is False):
        problem = f"is not ready: {report.doing}"
    elif upgrade is not None:
        problem = ""
    elif replay_left_s(report) > CATCH_UP_LIMIT_S and leader.stops_in_time(member):
        problem = f"has {report.replay_backlog_bytes >> 20} MiB of WAL to replay; wait until it has caught up"
    else:
        alerts = (f"{a.message}; {a.hint}" for a in report.alerts if a.critical or a.code == "archive.failing")
        problem = report.trouble or report.gate or next(alerts, "")
    late = (
        "" if leader.stops_in_time(member) else "; it will be reinitialized, because of its tag apply_delay or nostream"
    )
    return Check("upgrade.member", name, not problem, problem or f"is healthy{late}")


def _plan_checks(context: RequestContext, plan: UpgradePlan) -> Iterator[Check]:
    state, newer = context.state, plan.new_major > plan.old_major
    only = f"the cluster runs PostgreSQL {plan.old_major}, so --to must name a later major version"
    yield Check("upgrade.version", "", newer, f"PostgreSQL {plan.old_major} to {plan.new_major}" if newer else only)
    needed, remaining = state.sync_now.wanted.k, _remaining(context, plan.kept)
    if plan.kept and not _can_be_kept(state.members[plan.kept]):
        problem = f"{plan.kept} cannot be promoted, is in maintenance or replays with a delay; name another standby"
    elif remaining < needed:
        problem = f"commits wait for {needed} of the standbys, but {remaining} would be upgraded; use --keep-back none"
    else:
        problem = ""
    back = f"{plan.kept} stays on PostgreSQL {plan.old_major} for a rollback"
    without = "no standby is kept back, so only a backup can undo the upgrade"
    without += "" if context.policy.backup.enabled else "; backups are not enabled"
    without = without if plan.primary else "no standby is kept back, so a rollback would copy this site again"
    yield Check("upgrade.keep_back", "", not problem, problem or (back if plan.kept else without))
    yield runs_owner_code(_OWNER_CODE)
    yield from starts_alone(state, context.policy)
    if plan.document != state.config.document:
        found = config_checks(state, plan.document, None, context.right, context.election_max_s)
        yield from (check for check in found if not check.ok)
    if context.policy.restore_command and read_policy(plan.document).restore_command == context.policy.restore_command:
        remedy = "change it with --set postgresql.recovery_conf.restore_command=..."
        yield Check("upgrade.archive", "", False, f"restore_command would fetch WAL of the old version; {remedy}")


def _finish_check(context: RequestContext) -> Check:
    upgrade = context.state.upgrade
    assert upgrade is not None
    stanza = upgrade.previous.backups.stanza if upgrade.previous is not None else ""
    left = f"backup stanza {stanza} stays for backup.keep" if stanza else "the cluster has no backup of it"
    detail = f"the last data directory of PostgreSQL {upgrade.plan.old_major} is given up, and with it the rollback"
    detail += " of all linked clusters" * bool(peers(context.state))
    return Check("upgrade.keep_back", upgrade.kept, True, f"{detail}; {left}")


def _rollback_checks(request: UpgradeRequest, context: RequestContext) -> Iterator[Check]:
    state, upgrade = context.state, context.state.upgrade
    assert upgrade is not None
    if upgrade.previous is None:
        yield Check("upgrade.keep_back", "", True, "nothing has been switched, so nothing is lost")
        return
    obstacle = leader.rollback_obstacle(state, context.reports, upgrade)
    lossless, lag_bytes = (
        upgrade.diverged and not request.allow_data_loss,
        leader.kept_lag_bytes(state, context.reports),
    )
    primary = context.reports.get(state.primary or "")
    bytes_per_s = primary.report.upgrade.kept_bytes_per_s if primary and primary.report.upgrade else 0
    if lossless and (lag_bytes is None or lag_bytes > catch_up_bytes(bytes_per_s)):
        behind = (
            "is not applying changes (see kept.log in its state directory)"
            if lag_bytes is None
            else f"is {size(lag_bytes)} of WAL behind"
        )
        obstacle = obstacle or f"{behind}; wait for it, or accept the loss with --allow-data-loss"
    loss = "it is verified first that no commit is lost" if lossless else _loss(context, upgrade)
    outcome = f"becomes the primary; {loss}; unlogged tables are emptied"
    if follows(state):
        outcome = "becomes the standby leader" if way_back(state) else "no member is kept, so the site is copied again"
    yield Check("upgrade.keep_back", upgrade.kept, not obstacle, obstacle or outcome)
    others = f"the other members need PostgreSQL {upgrade.plan.old_major}, and are reinitialized"
    yield Check("upgrade.member", "", True, f"{others}; each keeps its present data directory for at least an hour")
    yield from _restored_config_checks(context, upgrade.previous)


def _loss(context: RequestContext, upgrade: Upgrade) -> str:
    if not upgrade.may_have_writes:
        return "no commit is lost"
    if upgrade.diverged:
        return "the commits that it has not applied are lost, and sequences can repeat values"
    start, report = context.state.generation.start, primary_report(context.state, context.reports)
    end = report or context.state.last_known
    amount = f" (at least {size(max(0, end.lsn - start.lsn))} of WAL)" if start and end else ""
    return f"all writes on PostgreSQL {upgrade.plan.new_major} are lost{amount}"


def _restored_config_checks(context: RequestContext, previous: Previous) -> Iterator[Check]:
    """Check the configuration like an operator's change. A problem that it had before the upgrade is no obstacle."""
    state, document = replace(context.state, upgrade=None), restored_document(context.state, previous)
    present, restored = flat(state.config.document), flat(document)
    if not (keys := sorted(key for key in present | restored if present.get(key) != restored.get(key))):
        return
    before = replace(state, config=replace(state.config, document=previous.document))
    failed, failed_before = (first_failed(config_checks(each, document, None, Right.ADMIN)) for each in (state, before))
    if failed is not None and failed_before is not None:
        yield replace(failed, detail=conflict_message(failed.detail))
    else:
        yield Check("config.invalid", "", True, f"restores the values from before the upgrade: {', '.join(keys)}")


SPEC = OperationSpec(UpgradeRequest, _checks, _command, leader.await_old_version, conflicts=_conflicts, needs=(ADMIN,))
