"""What a member tells its routers, as pure functions of its status."""

import math

from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.values import OPEN_LIMIT_S
from appliance.cluster.values import LeaseStatus
from appliance.cluster.zones.members import zone_of
from appliance.features.router.messages import Place, Site, View
from appliance.node.routing import targets
from appliance.status.current import CurrentStatus

_HUNG_S = 10.0


def sites_of(state: ClusterState, cluster: str, ca: str) -> dict[str, Site]:
    sites = {cluster: Site(ca, {name: Place(m.raft, m.postgres, zone_of(m)) for name, m in state.members.items()})}
    if (link := link_of(state, LinkKind.SITE)) is not None and (card := link.card) is not None:
        members = {name: Place(m.raft, m.postgres, m.zone) for name, m in card.members.items()}
        sites[card.cluster] = Site(card.authorities.pem, members)
    return sites


def view_of(status: CurrentStatus, drain: int, connections: int, before: View = View()) -> View:
    state, appointment, heard = status.state, status.state.appointment, status.heard()
    elected = appointment is not None and appointment.node == status.me
    is_fenced = (
        elected and status.snapshot.observation.postmaster is None and status.in_contact(2 * status.policy.ttl_s)
    )
    primary = status.report(state.primary or "")
    upgrade = state.upgrade if state.upgrade and (state.frozen or state.catches_up or state.upgrade.gated) else None
    module = status.snapshot.report.session_module
    return View(
        current=status.writable or status.in_contact() or is_fenced or _follows_without_quorum(status),
        term=state.site.term.number if state.site is not None else 0,
        site=state.site.term.owner if state.site is not None else status.snapshot.cluster,
        order=(state.recovery.number, _epoch(status)),
        elected=elected,
        primary="" if drain and elected else _primary(status),
        refuses_writes=primary is not None and primary.report.refuses_writes,
        needs_primary=state.site is not None or state.standby is None,
        stale_s=None if drain or _would_end_pooling(status) else _stale_s(status, before.stale_s),
        hung=status.snapshot.report.silent_s > _HUNG_S,
        drain=drain,
        progresses=targets.primary_progresses(status),
        longer_s=upgrade.plan.max_stop_s + OPEN_LIMIT_S if upgrade is not None else 0.0,
        unreachable=tuple(sorted(state.members.keys() - heard.keys())),
        connections=connections,
        grants=True,
        drain_timeout_s=status.policy.drain_timeout_s,
        sessions=None if module is None else targets.sessions_offered(status, module),
    )


def _would_end_pooling(status: CurrentStatus) -> bool:
    """Return whether reads are better served by the primary, because only that has the session module."""
    own = status.snapshot.report.session_module
    primary = status.report(status.state.primary or "")
    theirs = None if primary is None else primary.report.session_module
    is_wanted = status.policy.pooled_sessions != "off"
    return is_wanted and own is not None and not own.pins and theirs is not None and theirs.pins


def _epoch(status: CurrentStatus) -> int:
    """Return the epoch by which routers rank this view.

    An open election outranks the last primary only until that should have fenced itself. A primary that still accepts
    writes then runs in failsafe mode or in a pause, and the election cannot end until it stops (R16, R17).
    """
    state = status.state
    # An election that relies on the votes to fence (R9) does not record the lease's expiry.
    lasts = (
        state.lease is LeaseStatus.CONTESTED
        and status.snapshot.observation.electing_s > status.policy.failure_timeout_s
    )
    if state.appointment is not None and (lasts or state.lease is LeaseStatus.EXPIRED):
        return state.appointment.epoch
    return state.epoch


def _follows_without_quorum(status: CurrentStatus) -> bool:
    """Return whether this standby has no quorum, but receives WAL from a primary that needs none."""
    state = status.state
    report = status.snapshot.report
    if state.appointment is None or status.in_contact() or not status.standby:
        return False
    streams = report.streaming and report.upstream == state.primary and report.timeline == state.appointment.timeline
    promised = status.snapshot.observation.promised_left_s > status.age_s
    return streams and (promised or state.pause is not None)


def _primary(status: CurrentStatus) -> str:
    state, seen = status.state, status.report(status.state.primary or "")
    if state.site is None and state.standby_leader in status.heard():
        return state.members[state.standby_leader or ""].postgres
    if state.primary is None or state.election is not None:
        return ""
    if state.primary == status.me:
        is_open = status.writable and not status.snapshot.report.gate
    elif _follows_without_quorum(status):
        is_open = True
    elif seen is None or seen.age_s > 2.5 * status.policy.renew_interval_s or seen.report.restarting:
        # Only its node process may be missing.
        is_open = state.pause is not None or (seen is not None and seen.report.restarting)
    else:
        is_open = targets.destination(status) is not None
    is_open = is_open and (state.primary == status.me or targets.planned_stop(state) is None)
    return state.members[state.primary].postgres if is_open else ""


def _stale_s(status: CurrentStatus, last_s: int | None) -> int | None:
    """A member also refuses reads while it may be promoted, because a promotion can end its sessions."""
    state, report, operation = status.state, status.snapshot.report, status.state.running_operation()
    instance, stale_s = status.instance, status.staleness_s(status.me)
    if instance is None and last_s is not None:  # a missed poll
        stale_s = last_s
    elif instance is None or not (instance.in_recovery and instance.admits):
        return None
    if not status.running or not status.member.serves_reads:
        return None
    if operation is not None and operation.target:
        is_candidate = operation.target == status.me
    else:
        is_candidate = state.election is not None and status.snapshot.observation.electing_s < status.policy.ttl_s
    stops = report.ending or report.wants_rebuild or state.frozen or status.me in state.about_to_stop
    is_kept = state.upgrade is not None and state.upgrade.kept == status.me
    is_unfit = report.unfit or report.reverted or math.isinf(stale_s)
    changes_site = state.site is not None and state.standby is not None
    if is_candidate or state.primary == status.me or stops or is_kept or is_unfit or changes_site:
        return None
    return int(stale_s)
