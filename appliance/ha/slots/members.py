"""Which members keep copies of the logical slots, and what the other members report about theirs."""

from collections.abc import Iterator, Mapping

from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent, parted_at
from appliance.cluster.values import NodeRole, Position
from appliance.ha.model.linked.links import SiteSlots
from appliance.ha.model.logical_slots import CopySeen, Readiness
from appliance.ha.model.reports import FRESH_S, ReportSeen

DECODES_ON_DEMAND = 19
"""From this version on, a logical slot also works with wal_level = replica."""
STANDBY_DECODING = 16
"""From this major version on, a standby can create, copy and decode logical slots."""


def is_enabled(state: ClusterState) -> bool:
    """An adoption that can still be undone must leave no copies to the old manager. Slots stay at their source,
    unless that is a linked site. Their copies are dropped when the link ends."""
    copies = state.logical_slots.adoptions > 0
    return state.initialised and state.adoption is None and (state.standby is None or copies)


def keeps_copies(state: ClusterState, name: str, major: int) -> bool:
    """Exclude a standby whose feedback would be missing or late, or whose copies could never be read."""
    member = state.members.get(name)
    if member is None or member.role is NodeRole.WITNESS:
        return False
    if state.appointment is not None and state.appointment.node == name:
        return True
    late = member.nostream or bool(member.tags.get("apply_delay"))
    return not late and (major >= STANDBY_DECODING or not member.nofailover)


def sends_feedback(state: ClusterState, name: str, major: int) -> bool:
    """Return whether hot_standby_feedback must be on, for this member's copies or those of its cascading standbys."""
    served = (m.name for m in state.members.values() if m.tags.get("replicatefrom") == name)
    return any(keeps_copies(state, member, major) for member in (name, *served))


def shared_lsn(state: ClusterState, there: Position, timeline: int) -> int:
    """Return how much of the WAL up to `there` is in the history of `timeline`; 0 if that is unknown."""
    if there.timeline == timeline:
        return there.lsn
    older, newer = sorted((there.timeline, timeline))
    return min(there.lsn, parted_at(descent(state.timelines, newer, older)) or 0)


class Elsewhere:
    """The copies that the other members have reported, by slot ID."""

    def __init__(
        self, state: ClusterState, reports: Mapping[str, ReportSeen], me: str, site: SiteSlots | None = None
    ) -> None:
        self._state = state
        self._found: dict[str, list[tuple[str, int, CopySeen]]] = {}
        """with the member and its timeline; the name is empty if its report is old"""
        for name in sorted(reports.keys() & state.members.keys() - {me}):
            if (logical := reports[name].report.logical) is not None:
                for copy in logical.copies:
                    self._found.setdefault(copy.id, []).append(
                        (name * (reports[name].age_s <= FRESH_S), logical.timeline, copy)
                    )
        if site is not None and site.report is not None:
            for copy in site.report.copies:
                self._found.setdefault(copy.id, []).append((SOURCE, site.report.timeline, copy))

    def _fresh(self, slot: str) -> Iterator[tuple[str, CopySeen]]:
        return ((name, copy) for name, _, copy in self._found.get(slot, ()) if name)

    def position(self, slot: str, timeline: int) -> int:
        """Return how far the consumer has confirmed the history of `timeline`. An old report is a lower bound."""
        found = self._found.get(slot, ())
        return max((shared_lsn(self._state, Position(t, c.confirmed_lsn), timeline) for _, t, c in found), default=0)

    def is_read(self, slot: str) -> bool:
        return any(copy.read for _, copy in self._fresh(slot))

    def is_two_phase(self, slot: str) -> bool:
        """A subscriber enables two_phase only after its initial copy, which can be long after the adoption."""
        return any(copy.two_phase for _, _, copy in self._found.get(slot, ()))

    def source(self, slot: str) -> str:
        """Return a member with a ready copy, preferably the primary; empty if there is none."""
        two_phase = self.is_two_phase(slot)
        ready = [
            n for n, copy in self._fresh(slot) if copy.readiness is Readiness.READY and copy.two_phase == two_phase
        ]
        return min(ready, key=lambda name: name not in {self._state.primary, SOURCE}, default="")

    def on(self, member: str, slot: str) -> CopySeen | None:
        return next((copy for name, copy in self._fresh(slot) if name == member), None)
