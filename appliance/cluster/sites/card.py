"""Describe this site to the other site and to the arbiter."""

from appliance.cluster.config import Policy, policy_in_force
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.policy import LEAST_TTLS
from appliance.cluster.sites.roles import bound, follows, link_of, peer_card, yields
from appliance.cluster.sites.values import SiteCard, SiteFailover
from appliance.cluster.standby.steps import has_stopped
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

_COMPARED = (
    "max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_wal_senders",
    "max_worker_processes", "shared_preload_libraries", "track_commit_timestamp", "wal_level",
)  # fmt: skip
"""A standby needs the primary's limits, and an application needs the same libraries and WAL in both sites."""
HAS_HBA = "pg_hba"
"""Among a card's parameters, it says that the site has rules. They may name addresses, so they stay there."""


def site_card(state: ClusterState) -> SiteCard | None:
    site, appointment = state.site, state.appointment
    if site is None:
        return None
    policy, peer, terms = policy_in_force(state), peer_card(state), bound(state)
    stopped, given = follows(state) and not yields(state), policy.parameters_of(in_recovery=False)
    compared = {name: given[name] for name in _COMPARED if name in given}
    if policy.hba_of(in_recovery=False):
        compared[HAS_HBA] = "set"
    return SiteCard(
        term=site.term,
        stopped=stopped,
        fenced=stopped and not site.doubt,
        handover=site.handover,
        stopped_at=appointment.ended if appointment is not None and site.handover and has_stopped(state) else None,
        failed=site.failed,
        wanted=wanted(state, policy),
        agreed=site.agreed,
        round=site.round,
        bound=terms,
        bound_round=peer.round if peer is not None and terms is not None else 0,
        ttl_s=policy.ttl_s,
        parameters=compared,
    )


def unwilling(state: ClusterState, policy: Policy) -> str:
    """Return why this site cannot promise to stop without a site lease, or an empty string (R26)."""
    appointment, terms = state.appointment, policy.site_failover
    if terms is None:
        return "site_failover is not set"
    if link_of(state, LinkKind.ARBITER) is None:
        return "no arbiter is linked"
    if state.pause is not None or (appointment is not None and appointment.unguarded):
        return "the cluster is paused"
    if state.upgrade is not None and (state.frozen or not state.upgrade.opened):
        return "a major upgrade is running"
    if any(listed.wanted.failsafe for listed in state.sync):
        return "failsafe mode is still in force"
    if terms.after_s < LEAST_TTLS * policy.ttl_s:
        return f"the current lease has a ttl of {policy.ttl_s:g}s, which is too long for site_failover.after"
    return ""


def wanted(state: ClusterState, policy: Policy) -> SiteFailover | None:
    arbiter = link_of(state, LinkKind.ARBITER)
    if unwilling(state, policy) or policy.site_failover is None or arbiter is None or arbiter.card is None:
        return None
    return replace(policy.site_failover, arbiter=",".join(arbiter.card.authorities.names))
