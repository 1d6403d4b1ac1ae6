"""The Raft leader's checks that need the repository. It asks the members, because a witness has no access itself."""

import secrets
import time
from collections.abc import Iterator

from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.backup.restore import keeps_history
from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.citus.groups import is_removed, linked_groups
from appliance.cluster.citus.points import ARCHIVE_LIMIT_S, ConsistentPoint
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.config import merged, read_policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole, Position
from appliance.features.backup import stored_config
from appliance.features.backup.errors import for_second
from appliance.features.backup.rules.admission import (
    CheckRequest,
    ExpireRequest,
    PinRequest,
    RestoreRequest,
    UnpinRequest,
    candidates,
    enabled_check,
)
from appliance.features.backup.rules.messages import (
    BackupAnswer,
    CheckNewDatabase,
    FlushArchive,
    PlanExpiry,
    ProbeRepository,
    ResolveTarget,
)
from appliance.features.backup.rules.recovery import (
    ExtractRequest,
    FindRequest,
    OpenRequest,
    RecoveryRequest,
    members_for,
)
from appliance.features.backup.runtime.archive import FLUSH_LIMIT_S
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, ask
from appliance.features.backup.soundness import damage_in_words, override, remedy, unreplaced
from appliance.features.backup.windows import NEW_TABLESPACE, target_in_words
from appliance.features.citus.rules.admission import POINT_BLOCKED, RecordPoint
from appliance.features.withdrawals.examine import withdrawal_checks
from appliance.frozen import replace
from appliance.ha.admission.bootstrap import bootstrap_checks
from appliance.ha.admission.protections import starts_alone
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.backup_members import archiving_primary, expiry_member
from appliance.ha.model import requests
from appliance.ha.model.checks import Check, not_verified
from appliance.ha.model.disk.copies import why_needed
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.reports import FRESH_S, Report
from appliance.node.leader.request_handler import EXAMINE_LIMIT_S
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.rpc import Examine
from appliance.words import size, span, utc

_PROBE_LIMIT_S = 9.0
_FLUSH_LIMIT_S = FLUSH_LIMIT_S + 2
_RESOLVE_LIMIT_S = QUERY_LIMIT_S + 2
_NEXT_MEMBER_S = requests.REPOSITORY_WAIT_S - _RESOLVE_LIMIT_S
"""No further member is asked after this time, so that the operator gets an answer."""

_DAMAGE_SHOWN = 5
_CLOSE_HINT = ", or run `appliance backup close`"
_DELTA_HINT = ", or give up a standby's data directory with --delta"

Examined = tuple[requests.Request, tuple[Check, ...]]
_WAY_BACK = "restore.way_back"


def examine(request: requests.Request, context: RequestContext, cluster: ClusterAccess) -> Examined:
    """Return the request with its resolved plan, and the further checks. Other requests pass unchanged."""
    match request:
        case requests.Configure():
            after, before = read_policy(request.document(context.state.config.document)).backup, context.policy.backup
            return request, tuple(_access(context, cluster, after, before))
        case requests.Bootstrap():
            return _bootstrap(request, context, cluster)
        case requests.Reinit(from_backup=True):
            return _reinit(request, context, cluster)
        case RestoreRequest():
            return _restore(request, context, cluster)
        case FindRequest() | OpenRequest() | ExtractRequest():
            return _recovery(request, context, cluster)
        case ExpireRequest() | PinRequest() | UnpinRequest():
            pin = None if isinstance(request, ExpireRequest) else isinstance(request, PinRequest)
            member = expiry_member(context.state, context.reports)
            answer = ask(cluster, (member,), PlanExpiry(request.label, pin, request.second), _RESOLVE_LIMIT_S)[member]
            check = _check("backup.expire" if pin is None else "backup.pin", member, answer)
            return request, (_of_second(check) if request.second and not check.ok else check,)
        case CheckRequest():
            checks = [
                *_access(context, cluster, context.policy.backup),
                *new_point(context.state, cluster),
                *_archive(context, cluster, second=False),
            ]
            more = _archive(context, cluster, second=True) if context.state.backups.second else ()
            return request, (*checks, *map(_of_second, more))
        case _:
            return request, ()


def _check(code: str, member: str, answer: BackupAnswer, detail: str = "") -> Check:
    return (
        Check(answer.code or code, member, False, answer.problem)
        if answer.problem
        else Check(code, member, True, detail or answer.detail)
    )


def _of_second(check: Check) -> Check:
    return replace(check, detail=f"second repository: {for_second(check.detail)}")


def _access(
    context: RequestContext, cluster: ClusterAccess, after: BackupPolicy, before: BackupPolicy = BackupPolicy()
) -> Iterator[Check]:
    """Test the repositories that are used in a new way."""
    if after.enabled and (not before.enabled or after.source != before.source):
        yield from _shared(context, cluster, needs_tls=after.source == "standby")
    if after.enabled and after.second and not (before.enabled and before.second):
        yield from map(_of_second, _shared(context, cluster, second=True))


def _shared(
    context: RequestContext, cluster: ClusterAccess, *, needs_tls: bool = False, second: bool = False
) -> tuple[Check, ...]:
    """Let every member write a test file, and read that of the first member."""
    members = context.state.members.values()
    names = tuple(sorted(m.name for m in members if m.role is not NodeRole.WITNESS and m.maintenance is None))
    token = secrets.token_hex(8)
    written = ask(cluster, names, ProbeRepository(token, "write", second=second), _PROBE_LIMIT_S)
    writers = tuple(name for name in names if not written[name].problem)
    read = (
        ask(cluster, writers[1:], ProbeRepository(token, "read", writers[0], second), _PROBE_LIMIT_S) if writers else {}
    )
    ask(cluster, writers, ProbeRepository(token, "remove", second=second), _PROBE_LIMIT_S)
    checks = []
    for name, answer in written.items():
        detail = f"{answer.detail} writes and reads the shared repository"
        checks.append(_check("backup.repository", name, read.get(name, answer), detail))
        if needs_tls and answer.code == "backup.no_tls":
            checks.append(Check(answer.code, name, False, "backup.from: standby needs the section `tls` in node.yml"))
    return tuple(checks)


def _archive(context: RequestContext, cluster: ClusterAccess, *, second: bool) -> Iterator[Check]:
    primary = context.state.primary or ""
    answer = ask(cluster, (primary,), FlushArchive(relist=True, second=second), _FLUSH_LIMIT_S + _RESOLVE_LIMIT_S)[
        primary
    ]
    yield _check("archive.failing", primary, answer)
    if (catalog := answer.catalog) is None:
        return
    newest = unreplaced(catalog.backups, answer.damage)
    if newest is not None:
        yield Check("backup.damaged", "", False, f"{damage_in_words(newest)}; {remedy(newest)}")
    for damage in [each for each in answer.damage if each != newest][-_DAMAGE_SHOWN:]:
        yield Check("backup.damaged", "", True, f"{damage_in_words(damage)}; no window relies on it", warning=True)
    ranges = ", ".join(f"{utc(window.start_s)} to {utc(window.end_s)}" for window in catalog.windows)
    none = "no backup can be restored yet: run `appliance backup now`"
    yield Check("backup.none", "", bool(ranges), f"can be restored: {ranges}" if ranges else none)
    if (gap := catalog.open_gap) is not None:
        missing = f"WAL from {format_lsn(gap.start_lsn)} to {format_lsn(gap.end_lsn)} is missing"
        yield Check("backup.gap", "", False, f"{missing}; nothing after it can be restored until the next backup")
    elif catalog.ends_at_tablespace:
        yield Check("backup.new_tablespace", "", False, f"the last window ends because {NEW_TABLESPACE}")


def _bootstrap(request: requests.Bootstrap, context: RequestContext, cluster: ClusterAccess) -> Examined:
    request, checks = replace(request, plan=None), list[Check]()
    if request.stanza:
        question = ResolveTarget(request.stanza, request.target, repository_time_s=request.repository_time_s)
        answer = ask(cluster, (request.node,), question, _RESOLVE_LIMIT_S)[request.node]
        request = replace(request, plan=answer.plan)
        checks += (*_planned(request.node, answer, context.state), *_damaged(answer, allowed=request.allow_damage))
        if request.with_config and all(check.ok for check in checks):
            request, more = _with_config(request, answer, context, cluster)
            checks += more
        elif answer.stored_config:
            detail = "the backup's cluster configuration is not used, because of --without-config"
            checks.append(Check("restore.config", "", True, detail))
        if request.plan is not None:
            checks.append(_passwords_check(keeps=request.keep_passwords))
        citus = read_policy(request.document).citus
        if (
            citus is not None
            and citus.group == COORDINATOR
            and request.target.kind in {"time", "latest"}
            and request.plan
        ):
            _, chosen = chosen_point(context.state, cluster, request.node, question)
            checks.append(chosen if chosen.ok else not_verified(chosen.code, chosen.candidate, chosen.detail))
    return request, (*_access(context, cluster, read_policy(request.document).backup), *checks)


def _passwords_check(*, keeps: bool) -> Check:
    if keeps:
        return Check("restore.passwords", "", True, "the applications' roles keep the passwords of the backup")
    detail = (
        "the role of bootstrap.application gets a new password, which `appliance dsn` prints, so the old one is"
        " refused; --keep-passwords prevents that"
    )
    return Check("restore.passwords", "", True, detail, warning=True)


def _with_config(
    request: requests.Bootstrap, answer: BackupAnswer, context: RequestContext, cluster: ClusterAccess
) -> tuple[requests.Bootstrap, tuple[Check, ...]]:
    """Take the configuration from the backup, and check it like that of node.yml."""
    assert request.plan is not None
    backup = f"backup {request.plan.backup.label}"
    try:
        document, omitted = stored_config.restored(answer.stored_config, request.document)
    except ValueError as error:
        return request, (Check("restore.config", "", False, f"{backup} {error}"),)
    notes = [f"uses the cluster configuration of {backup}"]
    if omitted:
        notes.append(f"an unencrypted repository does not store {', '.join(omitted)}")
    if not answer.has_second and (single := merged(document, {"backup": {"second": None}})) != document:
        document, notes = single, [*notes, "backup.second is off, because node.yml has one repository"]
    tried = cluster.ask(request.node, Examine(document, request.document), EXAMINE_LIMIT_S)
    objection = tried.reason if isinstance(tried, Unanswered) else "; ".join(tried.problems) or tried.untried
    restored = replace(request, document=document, objection=objection)
    failed = tuple(check for check in bootstrap_checks(restored, context) if not check.ok)
    return request if failed else restored, (Check("restore.config", "", True, "; ".join(notes)), *failed)


def _reinit(request: requests.Reinit, context: RequestContext, cluster: ClusterAccess) -> Examined:
    if not (enabled := enabled_check(context)).ok:
        return request, (enabled,)
    flushed = _despite_backlog(_flushed(context, cluster), "the member waits for it")
    question = ResolveTarget(context.state.backups.stanza, Target(), request.delta)
    answer = ask(cluster, (request.member,), question, _RESOLVE_LIMIT_S)[request.member]
    return replace(request, plan=answer.plan), (flushed, *_planned(request.member, answer, context.state))


def _restore(request: RestoreRequest, context: RequestContext, cluster: ClusterAccess) -> Examined:
    state, copy = context.state, context.state.backups.open_copy
    until_s = time.monotonic() + requests.REPOSITORY_WAIT_S - _PROBE_LIMIT_S
    leads = request.covers_groups(state) and not request.share.relayed
    flushed = list(undo_point(state, cluster)) if leads else []
    archives = [_flushed(context, cluster), *([_flushed(context, cluster, second=True)] if request.second else [])]
    current = state.appointment.timeline if state.appointment is not None else 0
    # In a Citus group, the option consents to something else.
    is_citus_group = bool(linked_groups(state)) and not is_removed(state)
    can_give_up = not is_citus_group
    if request.from_open or request.target.kind != "latest" or request.target.timeline not in {0, current}:
        effect = "writes stay stopped until the primary has archived its WAL"
        flushed = [_despite_backlog(each, effect) for each in flushed]
        if not (can_give_up and request.allow_data_loss):  # an archive that has just died looks like a slow one
            archives = [_despite_backlog(each, effect) for each in archives]
    if can_give_up:
        # Only the first repository must have the primary's last WAL when it stops.
        request = replace(request, unarchived=request.allow_data_loss and not archives[0].ok)
        archives = [_despite_failure(each, allowed=request.allow_data_loss) for each in archives]
    flushed += archives
    if leads:
        stanza = state.backups.of(second=request.second).stanza
        point, chosen = chosen_point(
            state, cluster, candidates(request, context)[0], ResolveTarget(stanza, request.target)
        )
        flushed.append(chosen)
        if point is None:
            return request, tuple(flushed)
        request = replace(request, point=point, target=replace(point.target(COORDINATOR), backup=request.target.backup))
    if request.from_open and copy is not None and (plan := copy.plan) is not None:
        known = (each for part in state.backups.repositories if part.stanza == plan.stanza for each in part.damage)
        damage = tuple(each for each in known if each.name == plan.backup.label)
        member, answer, checks = copy.member, BackupAnswer(plan=plan, damage=damage), list[Check]()
    else:
        question = ResolveTarget(state.backups.of(second=request.second).stanza, request.target, request.delta)
        member, answer, checks = _resolved(question, candidates(request, context), context, cluster)
    if answer.plan is None:
        return request, (*checks, *flushed)
    loss = Check("restore.loss", "", True, _given_up(answer.plan, state, member, request))
    end = Position(answer.plan.timeline, answer.plan.target.lsn or answer.plan.end_lsn)
    unproven = request.allow_damage or request.unarchived
    return replace(request, member=member, plan=answer.plan), (
        *flushed,
        *checks,
        *_damaged(answer, allowed=request.allow_damage),
        *ways_back(answer.plan, member, context, cluster, unproven=unproven, until_s=until_s),
        *withdrawal_checks(state, member, end, cluster),
        *starts_alone(state, context.policy),
        loss,
    )


def _recovery(request: RecoveryRequest, context: RequestContext, cluster: ClusterAccess) -> Examined:
    state, selection, checks = context.state, request.selection, list[Check]()
    if selection.into and (primary := state.primary):
        answer = ask(cluster, (primary,), CheckNewDatabase(selection.into), _PROBE_LIMIT_S)[primary]
        parts = "foreign keys, triggers and rules" if selection.tables else "publications, subscriptions and pg_cron"
        checks.append(_check("extract.into", primary, answer, f"{answer.detail}, without tablespaces, {parts}"))
        if answer.problem:
            return request, tuple(checks)
    elif isinstance(request, ExtractRequest):
        lacks = "large objects" if selection.tables else "the rows of materialized views"
        checks.append(Check("extract.into", "", True, f"a file lacks {lacks}, which --into keeps"))
    flushed = _flushed(context, cluster, second=request.second)
    if not flushed.ok:  # only the newest commits need that
        needed = request.target.kind == "latest" and not isinstance(request, FindRequest)
        detail = f"new WAL is missing: {flushed.detail}{'; name a time with --to instead of --latest' * needed}"
        flushed = replace(flushed, ok=not needed, detail=detail, warning=not needed)
    checks.append(flushed)
    if isinstance(request, FindRequest):
        return request, tuple(checks)
    question = ResolveTarget(
        state.backups.of(second=request.second).stanza, request.target, database=selection.database
    )
    question = replace(question, moves_copy=isinstance(request, OpenRequest))
    member, answer, planned = _resolved(question, members_for(request, context), context, cluster)
    damaged = _damaged(answer, allowed=selection.allow_damage)
    return replace(request, member=member, plan=answer.plan), (*checks, *planned, *damaged)


def _resolved(
    question: ResolveTarget, members: list[str], context: RequestContext, cluster: ClusterAccess
) -> tuple[str, BackupAnswer, list[Check]]:
    """Return the first member that can restore the target, with its checks. Otherwise the answer has no plan."""
    state = context.state
    until_s, refusals = time.monotonic() + _NEXT_MEMBER_S - _FLUSH_LIMIT_S, list[Check]()
    hint = _CLOSE_HINT if state.backups.open_copy else _DELTA_HINT * (question.database is None and not question.delta)
    for member in members:
        answer = ask(cluster, (member,), question, _RESOLVE_LIMIT_S)[member]
        if answer.code == "restore.target":
            answer = replace(answer, problem=answer.problem + _elsewhere(question.target, context))
        checks = list(_planned(member, answer, state, hint))
        if answer.plan is not None and not answer.problem:
            return member, answer, checks
        refusals += checks
        if answer.code == "restore.target" or time.monotonic() > until_s:
            break
    return "", BackupAnswer(), refusals


def _elsewhere(target: Target, context: RequestContext) -> str:
    """Name the other site if its own stanza has the target."""
    peer, site = context.linked.site.peer, context.state.site
    if peer is None or site is None or peer.stanza == context.state.backups.stanza:
        return ""
    if not any(w.start_s <= target.unix_s < w.end_s or w.start_lsn <= target.lsn <= w.end_lsn for w in peer.windows):
        return ""
    return f"; the repository of site {site.peer} has it, so run `appliance site switchover --to {site.peer}` first"


def _damaged(answer: BackupAnswer, *, allowed: bool) -> Iterator[Check]:
    for damage in answer.damage:
        detail = damage_in_words(damage) if allowed else override(damage)
        yield Check("backup.damaged", "", allowed, detail, warning=allowed)


def _flushed(context: RequestContext, cluster: ClusterAccess, *, second: bool = False) -> Check:
    """Archive the primary's WAL up to now, so that recent targets are in the window."""
    if context.state.primary is None:
        return not_verified("archive.failing", "", "there is no primary, so WAL that is not archived is lost")
    if not (primary := archiving_primary(context.state, context.reports)):
        return Check("backup.not_archiving", context.state.primary, False, "is not running with archive_mode = on")
    return _check(
        "archive.failing", primary, ask(cluster, (primary,), FlushArchive(second=second), _FLUSH_LIMIT_S)[primary]
    )


def _despite_backlog(flushed: Check, effect: str) -> Check:
    """Accept an archive that is only behind. The plan checks that the target is in it."""
    return (
        not_verified(flushed.code, flushed.candidate, f"{flushed.detail}; {effect}")
        if flushed.code == "archive.lagging"
        else flushed
    )


def _despite_failure(flushed: Check, *, allowed: bool) -> Check:
    """Offer or accept a restore while the primary cannot archive, which may be why it is needed."""
    if flushed.ok:
        return flushed
    loss = "the commits that this repository lacks, which no undo from it brings back"
    if allowed:
        return replace(flushed, ok=True, warning=True, detail=f"{flushed.detail}; the restore gives up {loss}")
    return replace(flushed, detail=f"{flushed.detail}; --allow-data-loss restores anyway, and gives up {loss}")


def _planned(member: str, answer: BackupAnswer, state: ClusterState, space_hint: str = "") -> tuple[Check, ...]:
    if answer.problem or (plan := answer.plan) is None:
        problem = answer.problem + (space_hint if answer.code == "restore.space" else "")
        return (Check(answer.code or "backup.repository", member, False, problem),)
    end_lsn = plan.target.lsn or plan.end_lsn
    wal = f"at most {size(end_lsn - plan.backup.start_lsn)} of WAL on timeline {plan.timeline}"
    what = f"backup {plan.backup.label} ({size(plan.backup.size_bytes)}) and {wal}"
    return (
        Check("restore.target", "", True, f"restores {target_in_words(plan.target)} from {what}"),
        *([Check("restore.last_commit", "", True, answer.reached)] if answer.reached else []),
        Check("restore.space", member, True, answer.detail),
        Check("restore.duration", "", True, _estimate(plan, state)),
    )


def _estimate(plan: RestorePlan, state: ClusterState) -> str:
    drill = state.backups.passed_drill
    if drill is None or not drill.size_bytes:
        return "the duration is unknown, because no drill has measured it"
    return f"takes about {span(drill.seconds * plan.backup.size_bytes / drill.size_bytes)}, going by the last drill"


def _given_up(plan: RestorePlan, state: ClusterState, member: str, request: RestoreRequest) -> str:
    directory = f"the data directory of {member} is overwritten at once; " if request.delta else ""
    kept = "only the archived part of " if request.unarchived else ""
    timeline = state.appointment.timeline if state.appointment is not None else 0
    lost = f"every commit after {target_in_words(plan.target)}"
    if plan.timeline != timeline or plan.target.kind == "latest":
        lost = f"every commit that is not in the archive of timeline {plan.timeline}"
        lost += "" if plan.target.kind == "latest" else " before the target"
    return (
        f"{directory}{lost} is given up, subscriptions start disabled, unlogged tables start empty,"
        f" {member} becomes the primary, and"
        f" the other members are rebuilt; {kept}timeline {timeline} stays in the repository for an undo"
    )


def ways_back(
    plan: RestorePlan,
    restorer: str,
    context: RequestContext,
    cluster: ClusterAccess,
    *,
    unproven: bool,
    until_s: float,
) -> Iterator[Check]:
    """Require that each reachable member can be rebuilt after a restore. One that is offline must not prevent it.

    `unproven`: the backup may be damaged or the archive incomplete, so no member may give up its directory for them.
    """
    state, tight = context.state, list[str]()
    others = {name: m for name, m in state.members.items() if name != restorer and m.role is not NodeRole.WITNESS}
    for name, member in sorted(others.items()):
        seen = context.reports.get(name)
        if member.maintenance is not None or seen is None or seen.age_s > FRESH_S:
            yield not_verified(_WAY_BACK, name, "is offline or in maintenance, so its disk space is not checked")
        elif blocked := next((each for each in seen.report.alerts if each.code == "member.copy_blocked"), None):
            yield _refusal(name, f"{blocked.message}; {blocked.hint}")
        elif not _has_room(seen.report, plan):
            tight.append(name)
    proven = state.primary and keeps_history(state) and plan.stanza == state.backups.stanza and not unproven
    target = replace(plan.target, kind="lsn", lsn=plan.target.lsn or plan.end_lsn, backup=plan.backup.label)
    in_place = {name: bool(proven) and not why_needed(state, name) for name in tight}
    for delta in sorted(set(in_place.values())):
        names, limit_s = tuple(name for name in tight if in_place[name] is delta), max(1.0, until_s - time.monotonic())
        for name, answer in ask(cluster, names, ResolveTarget(plan.stanza, target, delta), limit_s).items():
            if answer.problem:
                yield _explained(name, answer, delta=delta)
            elif delta:
                detail = "has no space for a second copy, so its data directory will be overwritten"
                yield Check(_WAY_BACK, name, True, detail)


def _explained(name: str, answer: BackupAnswer, *, delta: bool) -> Check:
    if answer.code == "restore.space" and not delta:
        consent = f"; afterwards, end its maintenance and run `appliance reinit {name} --in-place`"
        return _refusal(name, f"a second copy does not fit, and its directory must stay: {answer.problem}", consent)
    if answer.code in {"restore.space", "restore.member"}:
        return _refusal(name, f"it could not be rebuilt: {answer.problem}")
    return _refusal(name, f"its disk space could not be checked: {answer.problem}; try again")


def _has_room(report: Report, plan: RestorePlan) -> bool:
    """Return whether the backup fits beside the data directory, and on the fullest disk with a tablespace."""
    disks = [disk for disk in (report.storage.data, report.storage.other) if disk] if report.storage else []
    spare = ((disk.free_bytes or 0) - floor_bytes(disk.total_bytes or 0) for disk in disks)
    return plan.backup.size_bytes <= min(spare, default=-1)


def _refusal(name: str, problem: str, then: str = "") -> Check:
    return Check(
        _WAY_BACK, name, False, f"{problem}, or restore without it after `appliance maintenance on {name}`{then}"
    )


def new_point(state: ClusterState, cluster: ClusterAccess) -> Iterator[Check]:
    """On the Citus coordinator: record a consistent point of all groups now."""
    if state.primary is not None and linked_groups(state).keys() - {COORDINATOR}:
        answer = cluster.ask(state.primary, RecordPoint(), ARCHIVE_LIMIT_S)
        if isinstance(answer, Unanswered):
            yield Check(
                "restore.point", state.primary, False, f"has recorded no new point of all groups: {answer.reason}"
            )
        else:
            yield from answer.checks or [Check("restore.point", "", True, "all groups have archived a new point")]


def undo_point(state: ClusterState, cluster: ClusterAccess) -> Iterator[Check]:
    """Record the point to which an undo returns.

    Only work that the operator can end refuses the restore. Any other obstacle may be the damage that it is to repair.
    """
    for check in new_point(state, cluster):
        loss = "an undo of the restore would lose the commits since the last point"
        if check.ok:
            yield check
        elif check.code == POINT_BLOCKED:
            yield replace(check, detail=f"{check.detail}; otherwise {loss}")
        else:
            yield not_verified(check.code, check.candidate, f"{check.detail}; {loss}")


def chosen_point(
    state: ClusterState, cluster: ClusterAccess, member: str, question: ResolveTarget
) -> tuple[ConsistentPoint | None, Check]:
    """Choose one point for all Citus groups."""
    target = question.target
    answer = ask(cluster, (member,), replace(question, finds_point=True), QUERY_LIMIT_S)[member]
    if (point := answer.point) is None:
        return None, Check("restore.point", "", False, answer.problem)
    early = f", {span(max(0.0, target.unix_s - point.unix_ms / 1000))} before the target" * (target.kind == "time")
    moment = utc(point.unix_ms // 1000).replace("+", f".{point.unix_ms % 1000:03}+")
    then, now = [each.group for each in point.groups], sorted({COORDINATOR, *linked_groups(state)})
    if not state.initialised:
        options = (f"group {e.group} with `--to-lsn {format_lsn(e.lsn)} --timeline {e.timeline}`" for e in point.groups)
        detail = f"this restores one Citus group; for all as of {moment}{early}, bootstrap {', '.join(options)}"
        return point, Check("restore.point", "", True, detail)
    if then != now:
        detail = f"the point of {moment} has the groups {then}, but now there are {now}"
        return None, Check(
            "restore.point", "", False, f"{detail}; name a later time, or bootstrap new clusters from it"
        )
    current = state.appointment.timeline if state.appointment is not None else 0
    if target.kind == "latest" and target.timeline not in {0, current}:
        detail = (
            f"all {len(now)} groups are restored to {moment}, the last consistent point of timeline {target.timeline};"
            " its later commits are not restored"
        )
        return point, Check("restore.point", "", True, detail, warning=True)
    undo = "an undo lacks the commits after the last point before the stop"
    return point, Check("restore.point", "", True, f"all {len(now)} groups are restored to {moment}{early}; {undo}")
