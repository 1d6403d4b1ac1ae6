"""The requests `site switchover`, `site promote` and `site resume`."""

from collections.abc import Iterator, Mapping
from typing import ClassVar, Literal

from appliance.cluster import data_loss
from appliance.cluster.archive_replay.sources import promotes_site
from appliance.cluster.config import read_policy
from appliance.cluster.links.values import LinkKind
from appliance.cluster.refusal import Refusal
from appliance.cluster.sites import settings
from appliance.cluster.sites.commands import BeginHandover, BeginSlotHandover, ForceTerm
from appliance.cluster.sites.roles import peer_card
from appliance.cluster.sites.steps import NOT_LINKED
from appliance.cluster.sites.values import Site
from appliance.cluster.slots.lost import SLOTS_LOST
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole, Position
from appliance.features.link.rules.admission import applies
from appliance.features.sites.facts import slots_of
from appliance.frozen import frozen
from appliance.ha.admission.protections import starts_alone, unlogged_tables
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.agent.sites import ANSWER_TTLS, heard_card, is_up
from appliance.ha.election.eligibility import leader_candidates, voters
from appliance.ha.election.other_site import reached_primary, still_runs
from appliance.ha.leader.sites.progress import best_position, lacking_bytes, progress_of
from appliance.ha.model import conflicts
from appliance.ha.model.backup.archive_search import SEARCH_LIMIT_S, archive_checks
from appliance.ha.model.checks import Check, not_verified
from appliance.ha.model.conflicts import Conflicts
from appliance.ha.model.lag import CATCH_UP_LIMIT_S
from appliance.ha.model.reports import REPLAY_LIMIT_BYTES, ReportSeen
from appliance.ha.slots.sites import not_ready, other_site

_NOT_LINKED = Check("site.none", "", False, Refusal.parse(NOT_LINKED).message)


@frozen
class SiteSwitchover:
    to: str
    allow_unfit: bool = False
    allow_slot_loss: bool = False
    kind: Literal["site_switchover"] = "site_switchover"
    tests_s: ClassVar[float] = 10.0  # a standby site forwards it


@frozen
class ForceRequest:
    promote: bool
    """False: `site resume`"""
    stopped: str = ""
    kind: Literal["site_force"] = "site_force"

    @property
    def tests_s(self) -> float:
        return SEARCH_LIMIT_S if self.promote else 0.0


def _number(context: RequestContext) -> int:
    return context.state.site.term.number if context.state.site is not None else 0


def _begin(request: SiteSwitchover, context: RequestContext) -> BeginHandover:
    if other_site(context.state, context.linked):
        return BeginSlotHandover(context.id, _number(context), context.order, request.allow_slot_loss)
    return BeginHandover(context.id, _number(context), context.order)


def _switchover_checks(request: SiteSwitchover, context: RequestContext) -> tuple[Check, ...]:
    state, site = context.state, context.state.site
    if site is None:
        return (_NOT_LINKED,)
    if request.to not in {site.peer, state.authorities.cluster}:
        detail = f"{request.to!r} is not a site; the sites are {state.authorities.cluster} and {site.peer}"
        return (Check("site.unknown", "", False, detail),)
    if request.to == site.term.owner:
        return (Check("site.owner", "", False, f"{request.to} is already the primary site"),)
    if not is_up(state, context.linked):
        return (Check("link.down", "", False, f"{site.peer} does not answer; see `appliance link status`"),)
    stops = applies(context, _begin(request, context), "site.busy", f"{state.primary} can be stopped")
    if not stops.ok:
        return (stops,)
    return (stops, *_peer_checks(request, context, site), *unlogged_tables(state, context.reports))


def _peer_checks(request: SiteSwitchover, context: RequestContext, site: Site) -> Iterator[Check]:
    state, card, peer = context.state, heard_card(context.state, context.linked), context.linked.site.peer
    objection = "has not seen the current term" if card is None or not card.stopped or peer is None else peer.objection
    yield Check("site.not_following", "", not objection, f"{site.peer} {objection or 'is streaming'}")
    if peer is not None and not objection:
        lag = lacking_bytes(state, progress_of(state, context.reports).position, peer.position)
        detail = f"{site.peer} has {'an unknown amount' if lag is None else f'{lag} bytes'} of WAL to replay"
        limit_bytes = max(REPLAY_LIMIT_BYTES, CATCH_UP_LIMIT_S * peer.replay_bytes_per_s)
        ok = lag is not None and lag <= limit_bytes and not peer.slow_replay
        detail = f"{site.peer} {peer.slow_replay}" if peer.slow_replay else detail
        yield Check("site.lagging", "", ok, detail if ok else f"{detail}; wait until it has caught up")
        if peer.fault:
            remedy = " (accepted)" if request.allow_unfit else "; correct that, or use --allow-unfit"
            yield Check("site.unfit", "", request.allow_unfit, f"{site.peer} has no fit member: {peer.fault}{remedy}")
        if names := not_ready(state, peer.slots):
            remedy = (
                " (accepted)" if request.allow_slot_loss else "; see `appliance slots` there, or use --allow-slot-loss"
            )
            yield Check("site.slots", "", request.allow_slot_loss, f"{site.peer} has no ready copy of {names}{remedy}")
        if notice := peer.conflict if context.linked.site.shares_settings else _not_copied(site.peer):
            yield Check("site.settings", "", True, notice)


def _not_copied(name: str) -> str:
    return f"{name} has no copy of the other site's roles, databases, slots and backup.keep, and will use its own"


def _force(request: ForceRequest, context: RequestContext) -> ForceTerm:
    return ForceTerm(_number(context), bool(request.stopped), context.order)


def _force_conflicts(request: ForceRequest, context: RequestContext) -> Conflicts:
    standby, joint = context.state.standby, context.state.joint
    if request.stopped and joint is not None and not joint.ended:
        return conflicts.always(conflicts.Outcome.CANCEL)
    return conflicts.EXCLUSIVE if standby is not None and standby.stage is StandbyStage.FOLLOWING else conflicts.NONE


def _force_checks(request: ForceRequest, context: RequestContext) -> tuple[Check, ...]:
    state, site = context.state, context.state.site
    if site is None:
        return (_NOT_LINKED,)
    if state.initialised and request.promote is (state.last_primary is not None):
        role, command = ("the primary site", "resume") if request.promote else ("a standby site", "promote")
        return (Check("site.owner", "", False, f"this is {role}; see `appliance site {command}`"),)
    checks = [_stopped_check(request, context, site)]
    if checks[0].ok:
        checks.append(applies(context, _force(request, context), "site.busy", "the term can be raised"))
    if not request.promote:
        return tuple(checks)
    return (*_loss_checks(context, site), *checks, *starts_alone(state, context.policy))


def _stopped_check(request: ForceRequest, context: RequestContext, site: Site) -> Check:
    """Accept a statement only after every confirmation from this site has run out, and if it is not visibly false."""
    state, linked, card = context.state, context.linked, peer_card(context.state)
    up, arbitration = is_up(state, linked), linked.site.arbiter
    needed_s = max(2 * ANSWER_TTLS * (card.ttl_s if card else 0.0), site.agreed.after_s if site.agreed else 0.0)
    heard_by_arbiter = (
        arbitration is not None and arbitration.holder == site.peer and arbitration.silence_s < needed_s / 2
    )
    theirs = heard_card(state, linked)
    if request.stopped not in {"", site.peer}:
        problem = f"--stopped names {request.stopped}, but the other site is {site.peer}"
    elif not request.stopped:
        problem = (
            ""
            if up and request.promote and not site.waits
            else f"power off {site.peer}, and confirm that with --stopped {site.peer}"
        )
    elif up and not (site.waits and theirs is not None and theirs.stopped):
        problem = f"{site.peer} is not stopped: it still answers, so leave out --stopped"
    elif runs := (reached_primary if up else still_runs)(context.reports):
        problem = f"{site.peer} is not stopped: {runs}; power it off, or repair the link and leave out --stopped"
    elif heard_by_arbiter and is_up(state, linked, LinkKind.ARBITER):
        problem = f"{site.peer} is not stopped: it still reaches the arbiter"
    elif linked.site.silence_s < needed_s and not up:
        left_s = needed_s - linked.site.silence_s + 1
        detail = f"{site.peer} may still rely on a confirmation from this site; try again in {left_s:.0f} s"
        return Check("site.silence", "", False, detail)
    else:
        problem = ""
    stated = (
        f"the operator states that {site.peer} is powered off" if request.stopped else f"{site.peer} will stop first"
    )
    return Check("site.stopped", "", not problem, problem or stated)


def _loss_checks(context: RequestContext, site: Site) -> Iterator[Check]:
    """Show what the operator accepts."""
    seen, own = context.linked.site, best_position(context.state, context.reports)
    if own is None:
        yield Check("candidate.no_data", "", False, "no member that may become primary has reported a WAL position")
        return
    yield Check("site.position", "", True, f"this site has WAL up to {data_loss.shown(own)}")
    state = context.state
    member = _furthest_member(state, context.reports)
    yield from archive_checks(state, context.policy, member, context.archive) if context.dry_run else ()
    archive_end = context.archive.position if context.archive is not None else None
    archived = context.archive.furthest if context.archive is not None else None
    known = max(seen.known, archived) if seen.known is not None and archived is not None else seen.known
    yield Check("site.loss", "", True, _loss(context, site, known, archive_end or own))
    if state.upgrade is not None and state.upgrade.previous is None:
        old, new = state.upgrade.plan.old_major, state.upgrade.plan.new_major
        yield Check("site.loss", "", True, f"this site stays on PostgreSQL {old}, so all commits on {new} are lost")
    data = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    if missing := ", ".join(sorted(data - set(voters(state, context.reports)))):
        yield not_verified("site.position", "", f"{missing}: cannot vote now, and may have more WAL")
    declared = read_policy(settings.inherited(state, context.order).config.document).logical.declared
    slots = slots_of(state, context.reports, 0)
    if lost := declared.keys() - state.logical_slots.kept.keys():
        yield Check("slot.lost", "", True, SLOTS_LOST.format(", ".join(sorted(lost))))
    if names := not_ready(state, slots):
        detail = f"these logical slots are not ready here, and may need a reset: {names}"
        yield Check("slot.lost", "", True, detail, warning=True)
    if state.logical_slots.kept:
        yield Check("site.slots", "", True, "the consumers of logical slots may have received commits that are lost")
    uncopied = site.copy is None and site.term.owner == site.peer
    if notice := _not_copied(state.authorities.cluster) if uncopied else settings.conflict(state):
        yield Check("site.settings", "", True, notice)


def _furthest_member(state: ClusterState, reports: Mapping[str, ReportSeen]) -> str:
    """Return the member that has the position of `best_position`."""
    best = best_position(state, reports)
    candidates = (reports[name].report for name in leader_candidates(state, reports))
    return next((each.node for each in candidates if Position(each.timeline, each.lsn) == best), "")


def _replayer(request: ForceRequest, state: ClusterState, reports: Mapping[str, ReportSeen]) -> str:
    return _furthest_member(state, reports) if request.promote and promotes_site(state) else ""


def _loss(context: RequestContext, site: Site, known: Position | None, own: Position) -> str:
    age_s = context.linked.site.known_age_s
    lacks = 0 if known is not None and own >= known else lacking_bytes(context.state, known, own)
    if known is None or age_s is None:
        return f"the position of {site.peer} is unknown, so any amount of WAL may be lost"
    amount = "an unknown amount" if lacks is None else f"{lacks} bytes"
    last = f"{site.peer} was at {data_loss.shown(known)}, {age_s:.0f} s ago"
    return f"{last}; {amount} of that WAL and all later commits may be lost"


SWITCHOVER = OperationSpec(SiteSwitchover, _switchover_checks, _begin, conflicts=conflicts.EXCLUSIVE, needs=(ADMIN,))
FORCE = OperationSpec(
    ForceRequest, _force_checks, _force, conflicts=_force_conflicts, needs=(ADMIN,), replayer=_replayer
)
