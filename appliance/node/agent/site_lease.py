"""The evidence from linked clusters, and the limit that follows from it for this node's lease (R25).

Features only add evidence. If they fail, none arrives, as in a network partition.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import suppress

from appliance.cluster.config import Policy
from appliance.cluster.links.values import Authorities, LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.agent.sites import permitted_s
from appliance.ha.leader.sites.takeover import armed
from appliance.ha.model.linked.links import UNLINKED, Linked, LinkSeen
from appliance.ha.model.observation import Observation
from appliance.ha.model.reports import ReportSeen
from appliance.node.agent.site_evidence import Memory
from appliance.node.leader.coordinator import Watch as Age
from appliance.node.runtime.clock import boottime_s
from raft import View, certificates

_READ_EVERY_S = 1.0
_PROBE_VALID_S = 10.0


class SiteLease:
    """`observe` is for the control loop. Any thread may call the rest."""

    def __init__(self, config: NodeConfig, view: Callable[[], View[ClusterState]]) -> None:
        self._config, self._view = config, view
        self.policy, self.memory = Policy(), Memory()
        self.watches: Mapping[str, Callable[[], LinkSeen]] = {}
        """by link; replaced, never changed"""
        self.probed = ("", -math.inf)
        """the address of the other site's primary that the last probe reached, and its time"""
        self._link = ""
        self._known_since_s: dict[str, float] = {}
        self._armed, self._stage = Age(), Age()
        self._authorities: tuple[float, Authorities | None] = (-_READ_EVERY_S, None)

    def links(self, state: ClusterState) -> Mapping[str, LinkSeen]:
        """Return every link with a peer. One without a watch is down."""
        watches, now_s = self.watches, boottime_s()
        return {
            name: watches[name]()
            if name in watches
            else LinkSeen(link.card, False, now_s - self._known_since_s.setdefault(name, now_s), "no answer yet")
            for name, link in state.links.items()
            if link.card is not None
        }

    def _peer_primary(self, now_s: float) -> str:
        address, at_s = self.probed
        return address if now_s - at_s <= _PROBE_VALID_S else ""

    def observe(self, state: ClusterState, observation: Observation, reports: Mapping[str, ReportSeen]) -> Linked:
        link = link_of(state, LinkKind.SITE)
        if (link.id if link is not None else "") != self._link:  # terms start again with another link
            self._link, self.memory = link.id if link is not None else "", Memory()
        if state.site is None:
            return Linked(self.links(state)) if state.links else UNLINKED
        if link_of(state, LinkKind.ARBITER) is None:
            self.memory.forget_arbiter()
        now_s = boottime_s()
        self.memory.observe(state, observation, reports, now_s)
        self._stage.age_s(_stage_key(state), now_s)
        linked = self.of_site(state)
        self._armed.age_s(state.site.round if armed(state, linked) is not None else None, now_s)
        return linked

    def linked(self, state: ClusterState) -> Linked:
        """Return what the Raft leader plans with. Without a link, only a request needs the CAs."""
        found = self.of_site(state) if state.site is not None else Linked(self.links(state))
        return replace(found, authorities=self.authorities())

    def planned(self, state: ClusterState) -> Linked:
        return self.linked(state) if state.links else UNLINKED

    def limit_s(self) -> float:
        state, now_s = self._view().state, boottime_s()
        return now_s + self.of_site(state).site.left_s if state.site is not None else math.inf

    def of_site(self, state: ClusterState) -> Linked:
        assert state.site is not None
        now_s, view, number = boottime_s(), self._view(), state.site.term.number
        links, link = self.links(state), link_of(state, LinkKind.SITE)
        peer = links.get(link.id) if link is not None else None
        terms = (peer.card.site.term if peer and peer.card.site else None, self.memory.arbiters_term())
        higher = max((term for term in terms if term and term.number > number), key=lambda t: t.number, default=None)
        evidence = self.memory.evidence(state, now_s)
        evidence = replace(evidence, peer_silent_s=peer.silent_s if peer else 0.0, superseded=higher is not None)
        leading_s = now_s - view.leading_since_s if view.is_leader and view.leading_since_s is not None else 0.0
        site = replace(
            self.memory.seen(number, now_s, leading_s),
            left_s=permitted_s(state, self.policy, evidence),
            higher=higher,
            peer_primary="" if peer is None or peer.up else self._peer_primary(now_s),
            armed_s=self._armed.peek_s(state.site.round, now_s),
            stage_s=self._stage.peek_s(_stage_key(state), now_s),
        )
        return Linked(links, site)

    def authorities(self) -> Authorities | None:
        """Return this node's CAs. Keep the last ones while the file is unreadable."""
        read_s, found = self._authorities
        if self._config.tls is None or boottime_s() - read_s < _READ_EVERY_S:
            return found
        with suppress(OSError, certificates.CertificateError):
            trusted = certificates.certificates_from_pem(self._config.tls.ca.read_bytes())
            names = tuple(certificates.subject_of(each).member for each in trusted)
            found = Authorities(self._config.cluster, names, certificates.certificates_to_pem(trusted).decode())
        self._authorities = boottime_s(), found
        return found


def _stage_key(state: ClusterState) -> object:
    return state.site and (
        state.site.term.number,
        state.site.handover,
        state.standby and state.standby.stage,
        state.lease,
    )
