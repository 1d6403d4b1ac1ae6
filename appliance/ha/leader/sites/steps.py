"""The Raft leader's rules for linked sites: take a higher term, hand one over, and start the promotion (R25, R26)."""

from appliance.cluster.apply import apply, refusal_of
from appliance.cluster.commands import Command, NotePosition
from appliance.cluster.records import Order
from appliance.cluster.sites import settings
from appliance.cluster.sites.commands import CancelHandover, EndWait, FollowSlots, HandOverSite, NoteSettings, TakeTerm
from appliance.cluster.sites.roles import awaited_end, follows, yields
from appliance.cluster.sites.values import Cause, Site
from appliance.cluster.standby.commands import ElectAfterDrain, NameStandbyLeader
from appliance.cluster.standby.steps import has_stopped
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.values import LeaseStatus, NodeRole, Position
from appliance.cluster.zones.commands import DropLost
from appliance.frozen import replace
from appliance.ha.agent.sites import heard_card
from appliance.ha.election.other_site import reached_primary, standby_position
from appliance.ha.leader.sites.progress import best_position, lacking_bytes, progress_of
from appliance.ha.leader.sites.takeover import has_been_silent
from appliance.ha.leader.unclean_stop import why_unclean
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.situation import Plan, Situation, fresh
from appliance.ha.slots.sites import not_ready, other_site

HANDOVER_LIMIT_S = 10.0
"""Writes stay stopped for this long while the other site does not confirm the last WAL."""


def _if_applied(situation: Situation, because: str, command: Command) -> Plan | None:
    """A refused command must not keep the later rules from running."""
    return Plan(because, (command,)) if refusal_of(situation.state, command) is None else None


def _order(situation: Situation, reason: str) -> Order:
    return Order("", reason, situation.wall_time)


def take_term(situation: Situation) -> Plan | None:
    """Any member may be the only one that has heard of it."""
    if situation.state.site is None:
        return None
    heard = (
        situation.linked.site.higher,
        *(seen.report.site.higher for seen in situation.reports.values() if seen.report.site),
    )
    term = max(filter(None, heard), key=lambda each: each.number, default=None)
    if term is None or term.number <= situation.state.site.term.number:
        return None
    reason = f"{term.owner} owns term {term.number}"
    if term.cause is Cause.FAILOVER and term.owner != situation.state.site.peer:
        lacks = lacking_bytes(
            situation.state, situation.linked.site.known, best_position(situation.state, situation.reports)
        )
        amount = "an unknown amount" if lacks is None else f"{lacks} bytes"
        reason = f"the arbiter has granted term {term.number}; {amount} of known WAL and all later commits may be lost"
    if refusal_of(situation.state, command := TakeTerm(term, _order(situation, reason))) is not None:
        return None
    taken = apply(situation.state, command)
    # Clients are waiting, so the step that the term allows enters the log together with it.
    then = lead_site(replace(situation, state=taken.state)) if awaited_end(taken.state) is not None else None
    return Plan(reason, (command, *(then.commands if then is not None else ())))


def lead_site(situation: Situation) -> Plan | None:
    state, site, appointment = situation.state, situation.state.site, situation.state.appointment
    if site is None or appointment is None:
        return None
    if state.standby is None:
        return _note_received(situation, site)
    if site.handover:
        return _hand_over(situation, site)
    if yields(state) and appointment.unguarded and state.lease is LeaseStatus.HELD:
        waits = situation.linked.site.stage_s <= situation.policy.depose_after_s
        return Plan(f"waiting for {appointment.node}, which has no lease deadline, to stop") if waits else None
    if site.waits:
        return _end_wait(situation, site)
    if follows(state):
        return _note_settings(situation, site) or _follow_slots(situation, site)
    return None if state.last_primary is not None else _promote(situation, site)


def _note_received(situation: Situation, site: Site) -> Plan | None:
    """Log WAL of the lost primary that only the other site has, so that R10 and the recorded loss count it."""
    state, appointment, theirs = (
        situation.state,
        situation.state.last_primary,
        standby_position(situation.state, situation.linked),
    )
    if state.election is None or appointment is None or appointment.ended is not None or theirs is None:
        return None
    if any(
        own is not None and theirs <= own for own in (state.last_known, progress_of(state, situation.reports).received)
    ):
        return None
    return _if_applied(
        situation, f"recording the WAL that {site.peer} has received", NotePosition(appointment.epoch, theirs, "")
    )


def _note_settings(situation: Situation, site: Site) -> Plan | None:
    peer = situation.linked.site.peer
    if peer is None or peer.settings is None:
        return None
    return _if_applied(situation, f"recording the settings of {site.peer}", NoteSettings(peer.settings))


def _follow_slots(situation: Situation, site: Site) -> Plan | None:
    if (slots := other_site(situation.state, situation.linked)) is None:
        return None
    return _if_applied(situation, f"recording the logical slots of {site.peer}", FollowSlots(slots.version, slots.kept))


def _hand_over(situation: Situation, site: Site) -> Plan | None:
    state, appointment, peer = situation.state, situation.state.appointment, situation.linked.site.peer
    assert appointment is not None
    if state.lease is LeaseStatus.HELD:
        return None
    least_copy = settings.version_of(state) if situation.linked.site.shares_settings else ()
    if appointment.ended is None or not has_stopped(state):
        reason = why_unclean(state, appointment.node)
    elif site.needs_slots and peer is not None and peer.confirms and (names := not_ready(state, peer.slots)):
        reason = f"{site.peer} has no ready copy of {names}"
    elif peer is not None and peer.confirms == appointment.ended and peer.copied >= least_copy:
        reason = f"{site.peer} has all WAL of {appointment.node}"
        return Plan(reason, (HandOverSite(site.handover, appointment.ended, _order(situation, reason)),))
    elif situation.linked.site.stage_s > HANDOVER_LIMIT_S:
        reason = f"{site.peer} did not confirm the last WAL within {HANDOVER_LIMIT_S:g} s"
    else:
        return Plan(f"waiting for {site.peer} to confirm the last WAL of {appointment.node}")
    return Plan(
        f"cancelling the site switchover: {reason}", (CancelHandover(site.handover, _order(situation, reason)),)
    )


def _end_wait(situation: Situation, site: Site) -> Plan | None:
    """The log already holds the new term, so the old one is no longer confirmed, and the silence can only grow."""
    card = heard_card(situation.state, situation.linked)
    if card is not None and card.fenced:
        reason = f"{site.peer} has stopped its primary"
    elif (
        site.term.cause is Cause.FAILOVER
        and has_been_silent(situation.state, situation.linked)
        and not reached_primary(situation.reports)
    ):
        reason = f"the site lease of {site.peer} has run out"
    else:
        return None
    return _if_applied(situation, reason, EndWait(site.term.number, _order(situation, reason)))


def _promote(situation: Situation, site: Site) -> Plan | None:
    """Skip the survey of the source if its result is known. Fetch the last WAL again if its only copy is lost."""
    state, end, appointment = situation.state, awaited_end(situation.state), situation.state.appointment
    assert state.standby is not None
    assert appointment is not None
    if state.standby.stage is StandbyStage.ELECTING:
        votes = (seen.report.vote for name in state.members if (seen := fresh(situation, name)) is not None)
        best = max((vote for vote in votes if vote is not None), key=lambda vote: vote.position, default=None)
        if (
            end is None
            or best is None
            or best.position > end
            or situation.leader.election_s <= situation.policy.failure_timeout_s
        ):
            return None
        reason = f"no member that votes has the last WAL of {site.peer}"
        return _if_applied(situation, reason, NameStandbyLeader(state.epoch, best.node, _order(situation, reason)))
    leader = primary_report(state, situation.reports) if fresh(situation, appointment.node) is not None else None
    if leader is None or leader.wants_rebuild or state.pause is not None:
        return None
    if end is not None and Position(leader.timeline, leader.replayed_lsn) > end:
        reason = f"{appointment.node} has all WAL of {site.peer}"
    elif end is None and not leader.streaming and site.term.cause is not Cause.PROMOTION:
        reason = f"{site.peer} sends no more WAL"
    else:
        return None
    return _if_applied(situation, reason, ElectAfterDrain(state.epoch, situation.wall_time))


def drop_empty_loss(situation: Situation) -> Plan | None:
    """Forget a takeover after which every member could follow with the data that it had."""
    state, loss, appointment = situation.state, situation.state.zones.unreviewed, situation.state.appointment
    if loss is None or loss.zone or appointment is None or state.reclone:
        return None
    heard = (fresh(situation, member.name) for member in state.members.values() if member.role is not NodeRole.WITNESS)
    reports = [
        seen.report if seen is not None and seen.report.timeline == appointment.timeline else None for seen in heard
    ]
    if not all(report and report.streaming and not (report.lost or report.wants_rebuild) for report in reports):
        return None
    reason = "no member had WAL that the new primary site lacks"
    return _if_applied(situation, reason, DropLost((loss.operation,), _order(situation, reason)))
