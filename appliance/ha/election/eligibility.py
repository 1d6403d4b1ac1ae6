"""The preconditions of a switchover or failover. A dry run uses the same checks as the real request."""

from collections.abc import Mapping

from appliance.cluster import synchronous
from appliance.cluster.config import Policy
from appliance.cluster.operations import replaced_by_failover
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, Member, NodeRole
from appliance.frozen import replace
from appliance.ha.election.fitness import faults, fit_check
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check
from appliance.ha.model.disk.slow_disk import longest_wait_s, why_slow
from appliance.ha.model.disk.storage import NO_ROOM, disk_stalled_s, hung_after_s, lack, least_room, level, why_stalled
from appliance.ha.model.lag import CATCH_UP_LIMIT_S, describe_replay, receive_left_s, replay_left_s
from appliance.ha.model.reports import FRESH_S, ReportSeen, flushed_lsn, ready_slots
from appliance.ha.model.voters import can_vote, is_replaced, keeps_data

_SEE_LOG = "see `appliance logs --postgres`"
NO_PRIMARY_CHANGE = "no switchover or failover is in progress"
_TAGGED = "is tagged nofailover (or nostream, or failover_priority 0): choose another member, or remove the tag"
_CHECK_NODE = "check that its node process is running and reachable"
_REMEDY = "start those nodes, or accept the loss with --allow-data-loss"
_WAIVED = frozenset(
    {"candidate.nofailover", "candidate.maintenance", "candidate.replay", "candidate.storage", "candidate.streaming"}
)
"""checks that do not block a failover"""


def describe(check: Check) -> str:
    """Return the check's detail, preceded by the member that it is about."""
    return f"{check.candidate}: {check.detail}" if check.candidate else check.detail


def initialised_check(state: ClusterState) -> Check:
    done = f"the cluster is bootstrapped, system identifier {state.system_identifier}"
    missing = "the cluster is not bootstrapped: run `appliance bootstrap`"
    return Check("cluster.initialised", "", state.initialised, done if state.initialised else missing)


def cluster_checks(state: ClusterState, expected_primary: str, *, needs_primary: bool) -> tuple[Check, ...]:
    checks = [initialised_check(state)]
    appointment = state.appointment
    if needs_primary:
        ok = state.primary is not None and appointment is not None and appointment.opened
        missing = "there is no running primary: use `appliance failover --to MEMBER`"
        missing = missing if state.standby is None else "a standby cluster has no primary"
        detail = f"{state.primary} is the primary of epoch {appointment.epoch}" if ok and appointment else missing
        checks.append(Check("cluster.primary", "", ok, detail))
    if expected_primary:
        ok = appointment is not None and appointment.node == expected_primary and state.lease is LeaseStatus.HELD
        detail = f"the primary is {state.primary}" if state.primary else "there is no primary"
        checks.append(Check("cluster.primary_name", "", ok, detail))
    return (*checks, conflicts.FAILOVER.idle_check(state, NO_PRIMARY_CHANGE))


def candidate_checks(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    name: str,
    waived: frozenset[str] = frozenset(),
) -> tuple[Check, ...]:
    """Check that `name` can take over from a running primary. Stop at the first failure that is not waived."""
    member = state.members.get(name)
    if member is None:
        return (unknown(state, name),)
    checks = [
        Check("member.known", name, True, f"is a member, at {member.postgres}" if member.postgres else "is a member")
    ]
    for check in (
        has_data(member),
        _not_primary(state, name),
        reachable(reports.get(name), name),
        _streaming(state, reports.get(name), name),
        *_registered(member, reports.get(name)),
        lag(state, reports, policy, name),
        _replay(reports.get(name), name),
        tags(member),
        watchdog(reports.get(name), name),
        willing(reports.get(name), name),
        storage(reports.get(name), policy, name),
    ):
        checks.append(check)
        if not check.ok and check.code not in waived:
            break
    return tuple(checks)


def has_data(member: Member) -> Check:
    if member.role is NodeRole.WITNESS:
        return Check("candidate.data", member.name, False, "is a witness and has no PostgreSQL: choose another member")
    ok = bool(member.incarnation) and not member.rebuilding
    detail = "has a complete data directory" if ok else "has no complete data directory: wait until it streams"
    return Check("candidate.data", member.name, ok, detail)


def _registered(member: Member, seen: ReportSeen | None) -> tuple[Check, ...]:
    if seen is None or not is_replaced(member, seen):
        return ()
    detail = "its data directory was replaced and is not registered yet: wait, or choose another member"
    return (Check("candidate.incarnation", member.name, False, detail),)


def _not_primary(state: ClusterState, name: str) -> Check:
    ok = state.leader != name
    role = "primary" if state.standby is None else "standby leader"
    detail = "is a standby" if ok else f"is already the {role}: choose another member"
    return Check("candidate.not_primary", name, ok, detail)


def reachable(seen: ReportSeen | None, name: str) -> Check:
    if seen is None:
        return Check("candidate.reachable", name, False, f"has not reported to the Raft leader: {_CHECK_NODE}")
    detail = f"reported {seen.age_s:.1f} s ago, PostgreSQL {seen.report.status}"
    if seen.age_s > FRESH_S:
        silent = f"has not reported for {seen.age_s:.1f} s (limit {FRESH_S:g} s): {_CHECK_NODE}"
        return Check("candidate.reachable", name, False, silent)
    if seen.report.ending:
        return Check("candidate.reachable", name, False, "its node is shutting down: choose another member")
    if not seen.report.running:
        return Check("candidate.reachable", name, False, f"{detail}: {seen.report.doing or _SEE_LOG}")
    return Check("candidate.reachable", name, True, detail)


def _streaming(state: ClusterState, seen: ReportSeen | None, name: str) -> Check:
    appointment = state.appointment
    ok = (
        seen is not None
        and appointment is not None
        and seen.report.streaming
        and seen.report.timeline == appointment.timeline
    )
    doing = seen.report.doing if seen is not None else ""
    detail = "is streaming from the primary" if ok else f"is not streaming from the primary: {doing or _SEE_LOG}"
    if state.primary is None:
        return Check("candidate.streaming", name, True, "there is no primary to stream from")
    return Check("candidate.streaming", name, ok, detail)


def lag(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, name: str) -> Check:
    """Judge by time while the primary runs, because it sends the rest when it stops. Otherwise the rest is lost."""
    seen, primary = reports.get(name), reports.get(state.leader or "")
    source = primary.report if primary is not None else None
    known = state.last_known.lsn if state.last_known is not None else 0
    ahead = max(known, source.lsn if source is not None else 0)
    flushed = flushed_lsn(seen.report, source) if seen is not None else 0
    lag, limit = max(0, ahead - flushed), policy.maximum_lag_on_failover_bytes
    detail = f"replication lag is {f'{lag} bytes' if flushed else 'unknown'}, maximum_lag_on_failover is {limit}"
    sends = primary is not None and primary.age_s <= FRESH_S and primary.report.running
    if lag > limit and sends and seen is not None and seen.report.streaming:
        left_s = receive_left_s(seen.report, lag)
        if left_s <= CATCH_UP_LIMIT_S:
            return Check("candidate.lagging", name, True, f"receives the remaining {lag} bytes in {left_s:.1f} s")
    wait = "" if lag <= limit else ": wait until it has caught up"
    return Check("candidate.lagging", name, lag <= limit, f"{detail}{wait}")


def _replay(seen: ReportSeen | None, name: str) -> Check:
    """Check the replay backlog, because a promotion has to wait for it."""
    if seen is None:
        return Check("candidate.replay", name, False, "its replay position is unknown")
    ok = replay_left_s(seen.report) <= CATCH_UP_LIMIT_S
    remedy = "wait, choose another member, or run SELECT pg_wal_replay_resume() on it if replay is paused"
    limit = "" if ok else f" (limit {CATCH_UP_LIMIT_S:g} s): {remedy}"
    return Check("candidate.replay", name, ok, f"{describe_replay(seen.report)}{limit}")


def tags(member: Member) -> Check:
    if member.maintenance is not None:
        detail = f"is in maintenance: choose another member, or run `appliance maintenance off {member.name}`"
        return Check("candidate.maintenance", member.name, False, detail)
    ok = not member.nofailover
    return Check("candidate.nofailover", member.name, ok, "its tags allow promotion" if ok else _TAGGED)


def watchdog(seen: ReportSeen | None, name: str) -> Check:
    watchdog = seen.report.watchdog if seen is not None else None
    if watchdog is None or not watchdog.keeps_from_promotion:
        detail = "no watchdog is required" if watchdog is None else f"watchdog {watchdog.device} allows promotion"
        return Check("candidate.watchdog", name, True, detail)
    detail = f"its required watchdog does not work ({watchdog.problem}); fix it, or set watchdog.mode to automatic"
    return Check("candidate.watchdog", name, False, detail)


def willing(seen: ReportSeen | None, name: str) -> Check:
    refused = seen.report.refuses if seen is not None else ""
    detail = f"its pre_promote program failed recently: {refused}" if refused else "no recent pre_promote failure"
    return Check("candidate.refuses", name, not refused, detail)


def storage(seen: ReportSeen | None, policy: Policy, name: str) -> Check:
    """Check for a full, hung or saturated disk, with which a primary would reject writes or block its clients."""
    found = seen.report.storage if seen is not None else None
    if level(found, policy) == NO_ROOM:
        problem = lack(found, policy)
    elif longest_wait_s(found) > hung_after_s(policy):
        problem = why_slow(found)
    else:
        return Check("candidate.storage", name, True, least_room(found))
    return Check("candidate.storage", name, False, f"{problem}: fix the storage, or choose another member")


def switchover_checks(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    target: str,
    expected_primary: str = "",
    *,
    allow_slot_loss: bool = False,
    allow_unfit: bool = False,
) -> tuple[Check, ...]:
    """Run all checks of a switchover. Without a target, check every standby: one that passes is enough."""
    blockers = (*_paused(state, target), *_busy(state, target), *_archive(state, reports))
    checks = (*cluster_checks(state, expected_primary, needs_primary=True), *blockers, _source(state, reports, policy))
    others = (m for m in state.members.values() if m.name != state.primary and m.role is not NodeRole.WITNESS)
    names = [target] if target else sorted(m.name for m in others)
    for name in names:
        own = candidate_checks(state, reports, policy, name)
        own += _fitness(state, reports, name, allowed=allow_unfit) if own[-1].ok else ()
        checks += (*own, *_slots(state, reports, name, allowed=allow_slot_loss)) if own[-1].ok else own
    return checks


def _fitness(state: ClusterState, reports: Mapping[str, ReportSeen], name: str, *, allowed: bool) -> tuple[Check, ...]:
    return (fit_check(state, reports, name, allowed=allowed),) if faults(reports.get(name)) else ()


def _slots(state: ClusterState, reports: Mapping[str, ReportSeen], name: str, *, allowed: bool) -> tuple[Check, ...]:
    """Require every logical slot that consumers could read on the primary (R21)."""
    kept, primary = state.logical_slots.kept, reports.get(state.primary or "")
    new = primary.report.new_slots if primary is not None else frozenset()
    if not (kept or new):
        return ()
    checked = {copy.id for copy in primary.report.logical.copies} if primary and primary.report.logical else set()
    needed = ready_slots(state, primary) | new | {slot.name for slot in kept.values() if slot.id not in checked}
    lacking = sorted(needed - ready_slots(state, reports.get(name)))
    if not lacking:
        return (Check("candidate.slots", name, True, "has every logical slot that is ready on the primary"),)
    remedy = " (accepted)" if allowed else ": see `appliance slots`, or use `switchover --allow-slot-loss`"
    return (Check("candidate.slots", name, allowed, f"logical slots are not ready: {', '.join(lacking)}{remedy}"),)


def _paused(state: ClusterState, target: str) -> tuple[Check, ...]:
    """Require a target while the cluster is paused, as Patroni does."""
    if state.pause is None:
        return ()
    detail = "the cluster is paused, and a target is given" if target else "the cluster is paused: name a target (--to)"
    return (Check("cluster.paused", "", bool(target), detail),)


def _archive(state: ClusterState, reports: Mapping[str, ReportSeen]) -> tuple[Check, ...]:
    """Require working WAL archiving: the old primary may be the only member with the unarchived WAL (R18)."""
    seen = reports.get(state.primary or "")
    if seen is None or seen.report.archived is None:
        return ()
    alerts = {alert.code: alert.message for alert in seen.report.alerts}
    if "archive.failing" in alerts:
        detail = f"{alerts['archive.failing']}; fix archiving first, or use `appliance failover --to MEMBER`"
        return (Check("archive.failing", "", False, detail),)
    return (
        Check("archive.failing", "", True, alerts.get("archive.gap", "WAL archiving works"), "archive.gap" in alerts),
    )


def _busy(state: ClusterState, target: str) -> tuple[Check, ...]:
    """Report the conflicts of a switchover beyond those of a failover, which `cluster_checks` reports."""
    idle = conflicts.SWITCHOVER.on((state.primary, target)).idle_check(state)
    return () if idle.ok or idle == conflicts.FAILOVER.idle_check(state) else (idle,)


def _source(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> Check:
    hung = _hung(state, reports, policy)
    if hung is None:
        return Check("cluster.primary_storage", "", True, "the primary's disk is responding")
    detail = f"{state.primary} cannot send its remaining WAL: {hung}; use `appliance failover --to MEMBER`"
    return Check("cluster.primary_storage", "", False, detail)


def _hung(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> str | None:
    """Return why the primary's disk can supply neither WAL nor, after a stop, a vote. Return None if it can.

    A hung postmaster does not count, because its disk is still readable.
    """
    seen, limit_s = reports.get(state.primary or ""), hung_after_s(policy)
    if seen is None or disk_stalled_s(seen.report.storage) <= limit_s:
        return None
    return why_stalled(seen.report.storage, limit_s)


def failover_checks(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    target: str,
    expected_primary: str = "",
    *,
    allow_data_loss: bool,
) -> tuple[Check, ...]:
    """Run the checks of a failover, which are fewer than those of a switchover.

    The target must be reachable and have data. Lag and missing votes (R7) block it unless data loss is accepted.
    """
    checks = list(cluster_checks(state, expected_primary, needs_primary=False))
    if (replaced := replaced_by_failover(state, target)) is not None:
        detail = f"it replaces {replaced.kind} {replaced.id}, which is in progress ({replaced.phase})"
        checks[-1] = conflicts.REPLACING_FAILOVER.idle_check(state, detail)
    hung = _hung(state, reports, policy)
    if allow_data_loss:
        checks.append(_needless(state, reports, hung))
    waived = _WAIVED | ({"candidate.lagging"} if allow_data_loss else frozenset())
    for check in candidate_checks(state, reports, policy, target, waived):
        if not check.ok and check.code in waived:
            checks.append(replace(check, ok=True, detail=f"{check.detail.partition(':')[0]} (accepted)"))
        elif not check.ok and check.code == "candidate.lagging":
            checks.append(replace(check, detail=f"{check.detail}, or accept the loss with --allow-data-loss"))
        else:
            checks.append(check)
    checks += _fitness(state, reports, target, allowed=True)
    if state.initialised and state.synchronous:
        able = {name: mark for name, mark in voters(state, reports).items() if name != state.primary}
        if state.primary is not None and hung is None:  # a slow disk delays its shutdown, which still sends all WAL
            primary = state.members[state.primary]
            able |= {primary.name: primary.incarnation} if keeps_data(primary, reports.get(primary.name)) else {}
        votes = votes_check(state, able)
        if allow_data_loss and not votes.ok:
            votes = replace(votes, ok=True, detail=f"{votes.detail} (accepted)")
        checks.append(votes if votes.ok else replace(votes, detail=f"{votes.detail}: {_votes_remedy(state, reports)}"))
    return tuple(checks)


def _votes_remedy(state: ClusterState, reports: Mapping[str, ReportSeen]) -> str:
    """Suggest no data loss while a standby that has its data only waits for a disk."""
    for name, member in sorted(state.members.items()):
        if name != state.primary and keeps_data(member, reports.get(name)) and not can_vote(member, reports[name]):
            return f"on {name}, {why_slow(reports[name].report.storage)}; try again when that disk responds"
    return _REMEDY


def _needless(state: ClusterState, reports: Mapping[str, ReportSeen], hung: str | None) -> Check:
    """Reject data loss while the primary works. A normal failover stops it first, and it then votes with its WAL."""
    seen, name = reports.get(state.primary or ""), state.primary
    lives = seen is not None and seen.age_s <= FRESH_S and seen.report.running and seen.report.in_recovery is False
    if seen is None or not lives:
        detail = f"{name} is not reporting as a running primary" if name else "there is no primary"
        return Check("loss.needless", "", True, detail)
    if hung is not None:
        return Check("loss.needless", "", True, f"{name} is running, but its WAL cannot be read: {hung}")
    detail = f"{name} is running and reported {seen.age_s:.1f} s ago: switch over without data loss, or stop its node"
    return Check("loss.needless", "", False, detail)


def confirmed_check(state: ClusterState, named: str) -> Check:
    """Require the cluster's name as confirmation of data loss."""
    ok = named == state.name
    detail = "confirmed with the cluster name" if ok else f"confirm the data loss with the cluster name, {state.name!r}"
    return Check("loss.confirmed", "", ok, detail)


def voters(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Mapping[str, str]:
    """Return the members that are known to be able to vote now (R6), each with its data directory ID."""
    return {name: member.incarnation for name, member in state.members.items() if can_vote(member, reports.get(name))}


def leader_candidates(state: ClusterState, reports: Mapping[str, ReportSeen]) -> list[str]:
    """Return the members that could be the standby leader, the one with the most WAL first (R24)."""
    able = {name: reports[name].report for name in sorted(voters(state, reports)) if tags(state.members[name]).ok}
    running = {name: report for name, report in able.items() if report.in_recovery and not report.ending}
    priority = {name: int(state.members[name].tags.get("failover_priority", 1)) for name in running}
    return sorted(running, key=lambda name: (-running[name].timeline, -running[name].lsn, -priority[name]))


def votes_check(state: ClusterState, able: Mapping[str, str]) -> Check:
    """Check that these voters must have every acknowledged commit (R7)."""
    if synchronous.suffice(state.grounds, able):
        return Check(
            "quorum.votes_missing", "", True, f"{synchronous.counted(able)}, {synchronous.shown(state.grounds, able)}"
        )
    return Check("quorum.votes_missing", "", False, synchronous.missing(state.grounds, able))


def unknown(state: ClusterState, name: str) -> Check:
    known = ", ".join(sorted(state.members))
    return Check("member.unknown", name, False, f"no such member; the members are {known}")
