"""Choose the synchronous standbys. The coordinator proposes the result."""

from collections.abc import Collection, Iterable, Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import blocks_without_standby, confirms
from appliance.cluster.values import ASYNCHRONOUS, BLOCKED, Member, NodeRole, SyncSet
from appliance.cluster.zones.members import zone_of
from appliance.frozen import frozen, replace
from appliance.ha.election.cascade import relay
from appliance.ha.model.disk.slow_disk import why_slow
from appliance.ha.model.disk.storage import lacks_room, stalled_s
from appliance.ha.model.health import fault_subjects
from appliance.ha.model.lag import CATCH_UP_LIMIT_S, replays_slowly
from appliance.ha.model.reports import LeaderSeen, Report, ReportSeen
from appliance.ha.model.voters import can_vote


@frozen
class Standby:
    """A candidate for synchronous standby."""

    member: Member
    flushed_lsn: int = 0
    listed: bool = False
    """it is already in the newest synchronous set"""
    streaming: bool = False
    full: bool = False
    """it has too little free disk space to serve as primary"""
    slow: bool = False
    """it might not vote, another client confirms under its name, or its promotion would wait for replay or a disk"""

    @property
    def priority(self) -> int:
        value = self.member.tags.get("sync_priority", 1)
        return value if isinstance(value, int) else 1

    def stands_apart_from(self, primary: Member | None) -> bool:
        """Return whether both zones are known and differ."""
        here, there = zone_of(primary), zone_of(self.member)
        return bool(here and there) and here != there


def wanted_now(
    state: ClusterState, policy: Policy, reports: Mapping[str, ReportSeen], leader: LeaderSeen
) -> SyncSet | None:
    """Return the synchronous set that fits the primary's view of its standbys, or None if that is unknown now.

    `leader.away_s` says how long each member has made no progress (see `standing`). When a primary dies, all standbys
    stop streaming at once. A standby that is not streaming therefore counts as lost only while the primary itself is
    reporting. Nor does a stall count against a standby for as long as the primary's own disk is stalled: no other set
    would let a commit finish, and shared storage returns for all members at once.
    """
    appointment = state.appointment
    if appointment is None:
        return None
    newest = state.sync_now.wanted
    if policy.synchronous_mode == "off":
        return _to_asynchronous(state)
    primary = reports.get(appointment.node)
    if primary is None or primary.age_s > policy.failure_timeout_s / 2 or primary.report.in_recovery is not False:
        return None
    able = [m for m in state.members.values() if m.name != appointment.node and may_be_waited_for(m)]
    # After failure_timeout is lowered, members may still report at the old pace, so count from that change.
    heard = {name: replace(seen, age_s=min(seen.age_s, leader.config_s)) for name, seen in reports.items()}
    standbys = [_standby(member, newest, policy, primary.report, heard, leader.primary_stall_s) for member in able]
    there = [s for s in standbys if s is not None and _stays(s, policy, leader)]
    near = _near(there, policy.maximum_lag_on_syncnode_bytes)
    elsewhere = [s for s in near if relay(state, heard, policy, s.member.name)]
    stopping = [s for s in near if s.member.name in state.about_to_stop or heard[s.member.name].report.ending]
    near, own = _without(stopping, _without(elsewhere, near, policy), policy), state.members.get(appointment.node)
    for unfit in ([s for s in near if s.full], [s for s in near if s.slow]):
        fit = _without(unfit, near, policy)
        # A poor candidate in another zone still keeps the commits if the primary's zone is lost.
        needed = policy.synchronous_cross_site == "prefer_remote" and _remote(own, near) and not _remote(own, fit)
        near = near if needed else fit
    found = _chosen(policy, own, near)
    if not found.members and blocks_without_standby(state, policy):
        found = _strict_fallback(newest, able, reports)
    elif not found.members and primary.report.ending:
        return None  # all hosts are shutting down: keep the set, so that the first to return can satisfy R7
    return replace(found, failsafe=policy.failsafe_mode)


def _to_asynchronous(state: ClusterState) -> SyncSet | None:
    """Turn failsafe mode off first: the primary must learn that it can no longer run without a quorum (R16)."""
    if not any(listed.wanted.failsafe for listed in state.sync):
        return ASYNCHRONOUS
    newest = state.sync_now.wanted
    return replace(newest, failsafe=False) if newest.failsafe else None


def _strict_fallback(newest: SyncSet, able: list[Member], reports: Mapping[str, ReportSeen]) -> SyncSet:
    """In strict mode without a standby, keep the members that may return. If none may, block commits (R13)."""
    rebuilt = {name for name, seen in reports.items() if seen.report.wants_rebuild}
    left = newest.members & {member.name for member in able} - rebuilt
    if not left:
        return BLOCKED
    return SyncSet(min(newest.k, len(left)), left, tuple(name for name in newest.order if name in left))


def wanted_next(
    state: ClusterState, policy: Policy, candidate: str, voters: Iterable[str], *, recovers: bool = False
) -> SyncSet:
    """Choose a new primary's first synchronous set from the other voters, which are known to be up (R7a).

    `recovers`: the operation may leave no standby, so by default the primary may start alone (R7c).
    """
    if policy.synchronous_mode == "off":
        return ASYNCHRONOUS
    others = [Standby(state.members[name]) for name in sorted(voters) if name != candidate]
    found = _chosen(policy, state.members.get(candidate), [s for s in others if may_be_waited_for(s.member)])
    blocks = policy.synchronous_mode_strict if recovers else blocks_without_standby(state, policy)
    if not found.members and blocks:
        able = [m for m in state.members.values() if m.name != candidate and may_be_waited_for(m)]
        found = _strict_fallback(state.sync_now.wanted, able, {})
    return replace(found, failsafe=policy.failsafe_mode)


def may_be_waited_for(member: Member) -> bool:
    if member.role is NodeRole.WITNESS or member.rebuilding or member.leaving or not member.incarnation:
        return False
    return confirms(member)


def _standby(
    member: Member,
    newest: SyncSet,
    policy: Policy,
    primary: Report,
    reports: Mapping[str, ReportSeen],
    primary_stall_s: float,
) -> Standby | None:
    """Return the member as a candidate, or None if it cannot be a synchronous standby now.

    It cannot if its node or its PostgreSQL does not respond, so that it could not vote (R6). The same holds if it is
    stopped, hung, shutting down or about to be rebuilt (R13). A member joins the set only if its own report says that
    it is streaming, because the primary's view may be older.
    """
    seen = reports.get(member.name)
    if seen is None or seen.age_s > policy.failure_timeout_s or not seen.report.running or seen.report.starting:
        return None
    ends = seen.report.ending and not (seen.report.prepares_end and member.name in newest.members)
    if seen.report.wants_rebuild or ends or seen.report.incarnation != member.incarnation:
        return None
    listed = member.name in newest.members
    excused_s = primary_stall_s if listed else 0.0
    if max(stalled_s(seen.report.storage), seen.report.silent_s) > policy.failure_timeout_s + excused_s:
        return None
    # A walsender under the name of a standby that does not stream serves a copy of it (R7b).
    if seen.report.unstreamed_s > policy.failure_timeout_s:
        return None
    sender = next((s for s in primary.senders if s.member == member.name), None)
    if not (listed or seen.report.streaming):
        return None
    replay_limit_s = CATCH_UP_LIMIT_S if listed else CATCH_UP_LIMIT_S / 4  # two limits keep the set from flapping
    impersonated = primary.durability is not None and member.name in primary.durability.impersonated
    unfit = bool(seen.report.unfit or fault_subjects(seen.report.health) - fault_subjects(primary.health))
    delays_failover = not can_vote(member, seen, policy.failure_timeout_s) or bool(why_slow(seen.report.storage))
    if excused_s:
        delays_failover = False  # the standbys report a shared stall one after the other
    slow = impersonated or unfit or delays_failover or replays_slowly(seen.report, replay_limit_s)
    found = Standby(member, listed=listed, full=lacks_room(seen.report.storage, before=not listed), slow=slow)
    return replace(found, flushed_lsn=sender.flushed_lsn, streaming=sender.streaming) if sender else found


def _stays(standby: Standby, policy: Policy, leader: LeaderSeen) -> bool:
    """Require a new member to have caught up. Give a listed member `failure_timeout` to connect or reconnect."""
    if not (standby.listed or standby.streaming):
        return False
    excused_s = leader.primary_stall_s if standby.listed and standby.streaming else 0.0
    return leader.away_s.get(standby.member.name, 0.0) <= policy.failure_timeout_s + excused_s


def _near(standbys: list[Standby], limit_bytes: int | None) -> list[Standby]:
    """Drop the standbys that lag by more than `limit_bytes`.

    As in Patroni, lag is measured against the most advanced standby, not the primary, so lag alone never empties the
    set. A standby without a position is about to connect, and is kept.
    """
    if limit_bytes is None:
        return standbys
    least_lsn = max((s.flushed_lsn for s in standbys), default=0) - limit_bytes
    return [s for s in standbys if not s.flushed_lsn or s.flushed_lsn >= least_lsn]


def _without(unfit: list[Standby], standbys: list[Standby], policy: Policy) -> list[Standby]:
    """Drop the `unfit` standbys if enough others are streaming.

    Unfit are those that should stream from another standby, those about to be stopped (so that no commit stalls), and
    those that would make a poor primary (the standby that confirmed the last commit may have to win the election).
    """
    others = [s for s in standbys if s not in unfit]
    return others if sum(s.streaming for s in others) >= policy.synchronous_node_count else standbys


def standing(members: Collection[str], primary: Report) -> Mapping[str, int]:
    """Return the members that have not confirmed all of the primary's WAL, with their positions (0: no walsender).

    A walsender alone proves little: the standby's disk may hang, or its WAL receiver may be stopped. Its position then
    stays the same although there is more WAL. A standby that has all WAL delays no commit.
    """
    confirmed = dict.fromkeys(members, 0) | {s.member: s.flushed_lsn for s in primary.senders if s.member in members}
    return {name: lsn for name, lsn in confirmed.items() if lsn < primary.lsn}


def _remote(primary: Member | None, standbys: list[Standby]) -> list[Standby]:
    return [s for s in standbys if s.stands_apart_from(primary)]


def _chosen(policy: Policy, primary: Member | None, standbys: list[Standby]) -> SyncSet:
    """Build the set: every available standby in mode `quorum`, or the required number by priority in mode `on`.

    A listed standby wins ties. If no chosen standby is in a different zone from the primary, one that is takes the last
    place. Standbys of equal priority are listed by name, so that the set does not change with every poll.

    With `prefer_remote`, the standbys of the primary's zone cannot confirm a commit by themselves. A standby without a
    zone counts as one of them (R23).
    """
    remote = _remote(primary, standbys)
    local = [s for s in standbys if s not in remote]
    if policy.synchronous_cross_site == "prefer_local" and len(local) >= policy.synchronous_node_count:
        standbys = local
    k = min(policy.synchronous_node_count, len(standbys))
    preferred = remote if policy.synchronous_cross_site == "prefer_remote" else []
    if policy.synchronous_mode == "quorum":
        return SyncSet(max(k, len(local) + 1) if preferred else k, frozenset(s.member.name for s in standbys))
    ranked = sorted(
        standbys,
        key=lambda s: (s not in preferred, -s.priority, not s.listed, 0 if s.listed else -s.flushed_lsn, s.member.name),
    )
    first = ranked[:k]
    elsewhere = [s for s in ranked[k:] if s.stands_apart_from(primary)]
    if first and elsewhere and not any(s.stands_apart_from(primary) for s in first):
        first[-1] = elsewhere[0]
    names = tuple(s.member.name for s in sorted(first, key=lambda s: (-s.priority, s.member.name)))
    return SyncSet(k, frozenset(names), names)
