"""Evaluate every member as a candidate for primary, and say what would prevent its election.

This simulates an election with the votes that the reporting members could cast now, using the same functions as a real
one.
"""

from collections.abc import Collection, Iterator, Mapping

from appliance.cluster import data_loss, elections, progress, synchronous
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.config import Policy
from appliance.cluster.records import AcceptedLoss
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.cluster.values import UNENDED, Election, LeaseStatus, Member, NodeRole, Position, Vote
from appliance.frozen import frozen, replace
from appliance.ha.election.eligibility import has_data, reachable, tags, watchdog
from appliance.ha.election.fitness import faults
from appliance.ha.election.other_site import has_more, standby_position
from appliance.ha.election.ranking import cast_votes, counted_votes, rank, would_appoint
from appliance.ha.model.checks import Check, first_failed
from appliance.ha.model.disk.storage import NO_ROOM, level, places
from appliance.ha.model.linked.links import DOWN_S, UNLINKED, Linked
from appliance.ha.model.reports import FRESH_S, LeaderSeen, ReportSeen
from appliance.ha.model.situation import Situation, storage_of
from appliance.ha.model.voters import can_vote, is_replaced

_ORDER = (
    "is on a later timeline",
    "has more WAL",
    "is eligible for automatic failover",
    "has had fewer failed promotions",
    "has more free disk space",
    "has a faster disk",
    "has fewer faults",
    "has more free disk space",
    "has replayed all of its WAL",
    "has more logical slots ready",
    "has a clock within clock_drift",
    "is not about to leave the cluster",
    "has no restart or maintenance in progress",
    "has the higher failover_priority",
    "is in the zone of the last primary",
)
"""the criteria of `ranking.rank`, in the same order"""
_FORCE = "only --allow-data-loss can promote it"


@frozen
class Candidate:
    member: str
    position: Position | None
    """None: it has not reported one"""
    behind_bytes: int | None
    """behind the highest known position; None: unknown"""
    streaming: bool
    age_s: float | None
    """of its last report; None: there is none"""
    checks: tuple[Check, ...]
    """a failed check prevents its automatic election"""
    wins: bool = False
    """it would be elected now"""
    after: str = ""
    """why another member would be elected although this one passes all checks"""

    @property
    def objection(self) -> Check | None:
        return first_failed(self.checks)


@frozen
class Field:
    """All candidates, if an election were held now."""

    candidates: tuple[Candidate, ...]
    votes: Check | None
    """whether the votes satisfy R7; None with asynchronous replication, where each candidate's lag decides (R10)"""
    furthest: Position | None
    """the highest known position of any member"""

    def of(self, member: str) -> Candidate | None:
        return next((candidate for candidate in self.candidates if candidate.member == member), None)


@frozen
class Prospect:
    """What a failover to `target` is known to lose. The operator sees this before accepting the loss."""

    target: str
    primary: str
    """the last primary"""
    known: Position | None
    """its last known position; every commit that it had acknowledged by then is at or before it"""
    known_age_s: float | None
    """age of that position; later commits are not included in any figure. None: unknown"""
    candidates: tuple[Candidate, ...]
    accepts: AcceptedLoss | None
    """send this with the request to limit the loss to what was shown. None: the target has reported no position"""
    lost_bytes: int | None
    """known WAL that would be lost and may contain acknowledged commits; None: unknown"""
    objection: str
    """why the target cannot be elected automatically; empty if it can"""
    may_write: str = ""
    """why the last primary may still be writable, so that it must be declared stopped; empty if the votes fence it"""
    warnings: tuple[str, ...] = ()
    """what the failover means for a linked site or for other Citus groups"""
    archive_end: Position | None = None
    """the target replays the archive up to here first, and `lost_bytes` is what remains; None: it gains nothing"""
    lost_without_archive_bytes: int | None = None
    """with `archive_end`: the loss if the archive fails before the replay; None: unknown"""


def field(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> Field:
    situation = _simulated(state, reports, policy)
    votes = {name: seen.report.vote for name, seen in situation.reports.items() if seen.report.vote is not None}
    winner = would_appoint(situation)
    furthest = elections.latest(state.last_known, *map(_position, reports.values()))
    judged = _votes_check(situation.state, tuple(votes.values())) if state.synchronous else None
    names = sorted(state.members)
    found = [_candidate(situation, state.members[name], votes.get(name), furthest, winner) for name in names]
    return Field(tuple(found), judged, furthest)


def successor(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> str | None:
    """Return the member that would be elected if the primary were lost now and only these members voted."""
    winner = would_appoint(_simulated(state, reports, policy))
    return None if winner is None else winner.node


def switchover_winner(
    state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, ready: Collection[str]
) -> str | None:
    """Return the member that a switchover without a target would elect at the reported positions.

    Unlike in `successor`, the primary shuts down cleanly and the `ready` standbys receive all its WAL. One vote of
    theirs then satisfies R7, even if the synchronous standbys do not vote.
    """
    situation = _simulated(state, reports, policy)
    ended = min((vote.position for vote in counted_votes(situation) if vote.node in ready), default=None)
    if state.primary is None or state.appointment is None or ended is None:
        return None
    stopped = replace(situation.state, lease=LeaseStatus.RELEASED, appointment=replace(state.appointment, ended=ended))
    winner = would_appoint(replace(situation, state=stopped))
    return None if winner is None else winner.node


def _votes_check(state: ClusterState, votes: tuple[Vote, ...]) -> Check:
    refused = elections.votes_suffice(state, votes)
    if refused is not None:
        return Check("quorum.votes_missing", "", False, Refusal.parse(refused).message)
    return Check(
        "quorum.votes_missing", "", True, f"{synchronous.counted(votes)}, {elections.votes_in_words(state, votes)}"
    )


def prospect(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    target: str,
    noted_s: float | None,
    linked: Linked = UNLINKED,
) -> Prospect:
    """Work out what a failover to `target` would lose. `noted_s` is the age of `state.last_known`, if known."""
    found, appointment = field(state, reports, policy), state.appointment
    chosen = found.of(target)
    position = chosen.position if chosen is not None else None
    known, age_s = last_known(state, reports, noted_s)
    obstacle = found.votes if found.votes is not None and not found.votes.ok else None
    obstacle = obstacle or (chosen.objection if chosen is not None else None)
    furthest = elections.latest(found.furthest, standby_position(state, linked))
    lacks = data_loss.lacking(state.timelines, furthest, position) if furthest and position else None
    lossless = state.synchronous and obstacle is None
    return Prospect(
        target=target,
        primary=appointment.node if appointment is not None else "",
        known=known,
        known_age_s=age_s,
        candidates=tuple(c for c in found.candidates if state.members[c.member].role is not NodeRole.WITNESS),
        accepts=AcceptedLoss(position, furthest) if position is not None and furthest is not None else None,
        lost_bytes=0 if lossless else lacks,
        objection=f"{obstacle.code}: {obstacle.detail}" if obstacle is not None else "",
        may_write=_may_write(state, reports, policy),
        warnings=() if lossless else tuple(_warnings(state, policy, linked, target, position)),
    )


def after_replay(
    state: ClusterState, expected: Prospect, found: ArchiveEnd | None, *, skipped: bool = False
) -> Prospect:
    """Count only the loss that remains after the replay of the archive (R34). The acceptance covers a failed one."""
    if found is None or found.furthest is None or expected.accepts is None:
        return expected
    known = max(expected.accepts.known, found.furthest)
    without_replay = data_loss.lacking(state.timelines, known, expected.accepts.candidate)
    if found.position is None or skipped:
        return replace(expected, lost_bytes=without_replay)
    remaining = 0 if found.position >= known else data_loss.lacking(state.timelines, known, found.position)
    return replace(
        expected, lost_bytes=remaining, archive_end=found.position, lost_without_archive_bytes=without_replay
    )


def _warnings(
    state: ClusterState, policy: Policy, linked: Linked, target: str, position: Position | None
) -> Iterator[str]:
    if policy.citus is not None:
        yield "the other Citus groups keep their parts of the lost commits, so distributed transactions may be split"
    if state.site is None or state.last_primary is None or position is None:
        return
    peer, age_s = state.site.peer, linked.site.known_age_s
    if more := has_more(state, linked, target, position):
        yield f"as of {age_s or 0:.0f} s ago, {more}"
    elif age_s is None or age_s > DOWN_S:
        since = "" if age_s is None else f" for {age_s:.0f} s"
        yield (
            f"site {peer} has reported no position{since}, and may have more WAL than {target}; compare with"
            f" `appliance site promote --dry-run` in {peer}"
        )


def _may_write(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> str:
    situation = _simulated(state, reports, policy)
    cast = cast_votes(situation)
    refused = elections.may_run_on(situation.state, cast) or elections.vouched_for(situation.state, cast)
    return Refusal.parse(refused).message


def stopped_check(
    state: ClusterState, reports: Mapping[str, ReportSeen], shown: Prospect, stated: str
) -> tuple[Check, ...]:
    """Check `--stopped`: it is required if the last primary may be writable, and must not be visibly false (R16)."""
    seen, name = reports.get(shown.primary), shown.primary
    if not stated:
        detail = shown.may_write or "--stopped is not required"
        return (Check("loss.stopped", "", not shown.may_write, detail),)
    if stated not in state.members:
        return (Check("loss.stopped", "", False, f"{stated} is not a member; the last primary is {name}"),)
    if stated != name:
        return (Check("loss.stopped", "", False, f"--stopped names {stated}, but the last primary is {name}"),)
    if seen is not None and seen.age_s <= FRESH_S:
        detail = f"{name} is not stopped, it reported {seen.age_s:.1f} s ago: wait for its vote, or power off its host"
        return (Check("loss.stopped", "", False, detail),)
    return (Check("loss.stopped", "", True, f"the operator confirms that {name} is stopped and its host is off"),)


def acceptance_checks(shown: Prospect, accepts: AcceptedLoss | None) -> tuple[Check, ...]:
    """Check that the loss is no larger than the operator accepted. None accepts the loss that is known now."""
    now, name = shown.accepts, shown.target
    if now is None:
        return (
            Check(
                "candidate.no_vote", name, False, "has not reported a WAL position: wait until its PostgreSQL responds"
            ),
        )
    accepts = accepts or now
    kept, most = now.candidate >= accepts.candidate, now.known <= max(accepts.known, now.candidate)
    return (
        Check(
            "loss.candidate",
            name,
            kept,
            f"has WAL up to {data_loss.shown(now.candidate)}; you accepted {data_loss.shown(accepts.candidate)}",
        ),
        Check(
            "loss.larger",
            name,
            most,
            f"WAL is known to exist up to {data_loss.shown(now.known)}; you accepted {data_loss.shown(accepts.known)}",
        ),
    )


def last_known(
    state: ClusterState, reports: Mapping[str, ReportSeen], noted_s: float | None
) -> tuple[Position | None, float | None]:
    """Return the last primary's position, from its last report or from the log, and its age if that is known."""
    appointment = state.appointment
    seen = reports.get(appointment.node) if appointment is not None else None
    reported = _position(seen) if seen is not None and seen.report.in_recovery is False else None
    if seen is not None and reported is not None and (state.last_known is None or reported >= state.last_known):
        return reported, seen.age_s
    return state.last_known, noted_s if state.last_known is not None else None


def _simulated(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> Situation:
    """Simulate an open election in which every member that can vote has voted.

    A primary that holds its lease does not vote, because the question is what would happen without it.
    """
    number = state.election.number if state.election is not None else state.epoch + 1
    over = LeaseStatus.EXPIRED if state.lease in UNENDED else state.lease
    held = replace(state, epoch=number, election=Election(number, ""), lease=over, operations=())
    voted = {
        name: replace(seen, report=replace(seen.report, vote=_vote(state, name, seen, number)))
        for name, seen in reports.items()
    }
    return Situation(held, voted, LeaderSeen(leading_s=0.0, confirmed_s=None), policy)


def _vote(state: ClusterState, name: str, seen: ReportSeen, number: int) -> Vote | None:
    cast, member, position = seen.report.vote, state.members.get(name), _position(seen)
    if name == state.primary:
        return None
    if cast is not None and cast.election == number:
        return cast
    if member is None or position is None or not seen.report.running:
        return None
    # A replaced directory casts its vote too, so that the refusal of that vote names the reason.
    if not (can_vote(member, seen) or is_replaced(member, seen)):
        return None
    if not seen.report.reverted:  # the log may hold a later position than this copy of the report
        position = replace(position, lsn=max(position.lsn, progress.reached_lsn(state, name, seen.report.incarnation)))
    return Vote(number, name, seen.report.incarnation, position)


def _position(seen: ReportSeen) -> Position | None:
    report = seen.report
    if report.vote is not None:
        return report.vote.position
    return Position(report.timeline, report.lsn) if report.timeline and report.lsn else None


def _candidate(
    situation: Situation, member: Member, vote: Vote | None, furthest: Position | None, winner: Vote | None
) -> Candidate:
    seen = situation.reports.get(member.name)
    position = vote.position if vote is not None else _position(seen) if seen is not None else None
    behind = data_loss.lacking(situation.state.timelines, furthest, position) if furthest and position else None
    found = Candidate(
        member=member.name,
        position=position,
        behind_bytes=behind,
        streaming=seen is not None and seen.report.streaming,
        age_s=seen.age_s if seen is not None else None,
        checks=_checks(situation, member, vote, behind),
    )
    if winner is None or vote is None:
        return found
    if winner.node == member.name:
        return replace(found, wins=True)
    return replace(found, after=_why_after(situation, winner, vote))


def _checks(situation: Situation, member: Member, vote: Vote | None, behind: int | None) -> tuple[Check, ...]:
    seen, data = situation.reports.get(member.name), has_data(member)
    if member.role is NodeRole.WITNESS:
        return (data,)
    found = [
        data,
        reachable(seen, member.name),
        tags(member),
        watchdog(seen, member.name),
        _room(situation, member.name),
    ]
    if vote is None:
        return tuple(found)
    refused = elections.eligible(situation.state, vote)
    if refused is not None:
        code, detail = Refusal.parse(refused)
        return (*found, Check(code, member.name, False, detail))
    if progress.reverted(situation.state, vote):
        detail = f"has less WAL than it had before, up to {data_loss.shown(vote.position)}: {_FORCE}"
        return (*found, Check("candidate.reverted", member.name, False, detail))
    if seen is not None and seen.report.not_promotable:
        return (*found, Check("candidate.not_ready", member.name, False, seen.report.not_promotable))
    if elections.astray(situation.state, vote):
        detail = f"has diverged, with WAL up to {data_loss.shown(vote.position)}: {_FORCE}"
        return (*found, Check("candidate.astray", member.name, False, detail))
    votes = cast_votes(situation)
    known = (
        v for v in votes if elections.eligible(situation.state, v) is None and not elections.astray(situation.state, v)
    )
    found.append(_behind(situation, vote, elections.best(known)))
    if not situation.state.synchronous:
        found.append(_lag(situation, vote, behind))
    return tuple(found)


def _room(situation: Situation, name: str) -> Check:
    storage = storage_of(situation, name)
    ok = level(storage, situation.policy) > NO_ROOM
    free = min((place.free_bytes for _, place in places(storage) if place.free_bytes is not None), default=None)
    detail = "free disk space is unknown" if free is None else f"{free} bytes free"
    return Check("candidate.room", name, ok, detail if ok else f"{detail}: it could not accept writes")


def _behind(situation: Situation, vote: Vote, top: Vote | None) -> Check:
    at = data_loss.shown(vote.position)
    if top is None or vote.position >= top.position:
        return Check("candidate.behind", vote.node, True, f"at {at}; no voting member has more WAL")
    lacks = data_loss.lacking(situation.state.timelines, top.position, vote.position)
    by = "an unknown amount" if lacks is None else f"{lacks} bytes"
    return Check("candidate.behind", vote.node, False, f"{by} behind {top.node}, at {at}")


def _lag(situation: Situation, vote: Vote, behind: int | None) -> Check:
    refused = elections.within_lag(situation.state, vote.position)
    limit = situation.policy.maximum_lag_on_failover_bytes
    known = "the lag is unknown" if behind is None else f"{behind} bytes behind the last known position"
    if refused is None:
        return Check("candidate.lagging", vote.node, True, f"{known}, maximum_lag_on_failover is {limit}")
    code, detail = Refusal.parse(refused)
    return Check(code, vote.node, False, detail)


def _why_after(situation: Situation, winner: Vote, vote: Vote) -> str:
    """Name the first criterion by which the winner ranks higher."""
    unfit = faults(situation.reports.get(vote.node))
    if len(unfit) > len(faults(situation.reports.get(winner.node))):
        return f"{winner.node} has fewer faults; on {vote.node}, {unfit[0].message}"
    pairs = zip(rank(situation, winner), rank(situation, vote), _ORDER, strict=True)
    return next(
        (f"{winner.node} {detail}" for one, other, detail in pairs if one > other),
        f"{winner.node} wins the tie by name",
    )
