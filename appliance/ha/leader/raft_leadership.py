"""Keep Raft leadership off the primary's host, so that losing that host costs one timeout instead of two.

A Raft leader that is also the primary transfers leadership to another voter. Only an operator or packet loss moves it
to a primary.
A witness that is alone in its zone is preferred to any other Raft leader.
An election that cannot end without the old primary goes to a voter that still reaches it.
A Raft leader that loses packets gives way at once, because the lease renewals would wait for retransmissions.
A wrong decision here only leaves the leadership where it is. No I/O.
"""

import math
from collections.abc import Collection, Mapping, Set

from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.cluster.zones.members import members_in, votes_in_raft, zone_of
from appliance.frozen import frozen
from appliance.ha.model.replicas import Replicas
from appliance.ha.model.reports import ReportSeen

SUITED_S = 1.0
"""How long the same voter must be the better Raft leader without interruption."""
BRIDGE_S = 4.0
"""The same during an election. It exceeds the time after which a voter drops its connection to a dead host."""
KEEP_S = 60.0
"""How long a primary keeps Raft leadership that it gained after its promotion, and the delay after a failed transfer.

An operator may have wanted the leadership there, or the other voters could not keep it.
"""
KEEP_LONGEST_S = 3600.0
_STALLED_S = 3.0
LOSSY_TRIES = 3
"""After this many transfers in an epoch, packet loss waits like any other reason: the whole network may have it."""


@frozen
class Tries:
    """This node's attempts to transfer leadership during one epoch as primary, successful or not."""

    epoch: int = 0
    count: int = 0
    last_s: float = -math.inf
    """on the caller's clock"""
    last_to: str = ""

    def of(self, epoch: int) -> "Tries":
        """Reset the count when the epoch changes."""
        return self if epoch == self.epoch else Tries(epoch)

    def again(self, now_s: float, to: str = "") -> "Tries":
        return Tries(self.epoch, self.count + 1, now_s, to)

    def just_tried(self, now_s: float) -> frozenset[str]:
        """Return the target of a transfer that has just failed. The connection to it may still be stalled."""
        return frozenset({self.last_to} if now_s - self.last_s < _STALLED_S else ())


@frozen
class LeadershipSeen:
    """Ages that decide when to transfer leadership, on the Raft leader's clock."""

    leading_s: float
    opened_s: float
    """since it learned that the current primary accepts writes"""
    suited_s: float
    """since the preferred successor last changed"""
    tried_s: float = math.inf
    """since its last transfer attempt in this epoch; infinite if there was none"""
    tries: int = 0
    electing: bool = False
    loses_packets: bool = False


def heir(
    state: ClusterState, replicas: Replicas, caught_up: Collection[str], reports: Mapping[str, ReportSeen] = {}
) -> str | None:
    """Return the voter that should replace the Raft leader, or None if there is none now.

    `caught_up` lists the peers that have the leader's whole log on disk. A transfer to any other would block the log
    while that peer catches up.
    """
    appointment, others = state.appointment, replicas.voters & replicas.up - {replicas.leader}
    if appointment is not None and state.election is not None and appointment.node not in replicas.up:
        everyone = replicas.up | {appointment.node}
        bridges = (n for n in sorted(others.intersection(caught_up)) if _reaches(reports, n, everyone))
        return next(bridges, None)
    if appointment is None or not appointment.opened or state.primary is None:
        return None
    known = (state.members.get(name) for name in sorted(others.intersection(caught_up)))
    able = [member for member in known if member is not None and votes_in_raft(state, member)]
    if loses_packets(state, replicas):
        # The primary comes last. It need not be reporting, because its reports are what the loss delays.
        primary_ready = state.primary in replicas.voters.intersection(caught_up)
        return _nearest(state.members[state.primary], able) or (state.primary if primary_ready else None)
    if state.election is not None or state.running_operation() is not None or _joins(replicas):
        return None
    able = [member for member in able if member.name not in replicas.lossy]
    apart = [member for member in able if _is_witness_apart(state, member.name)]
    connected = [m.name for m in apart if _reaches(reports, m.name, replicas.up)]
    if connected and not _is_witness_apart(state, replicas.leader):
        return connected[0]
    if state.primary != replicas.leader or 2 * len(others) <= len(replicas.voters):
        return None  # without a quorum of the other hosts, a transfer would not help
    return max(able, key=_aptitude).name if able else None


def loses_packets(state: ClusterState, replicas: Replicas) -> bool:
    """Return whether the Raft leader loses packets to the primary and to a majority, so that the cause is near it."""
    affected = replicas.lossy & replicas.voters
    return state.election is None and state.primary in replicas.lossy and 2 * len(affected) > len(replicas.voters)


def _nearest(primary: Member, voters: Collection[Member]) -> str | None:
    """Choose a voter other than the primary, in its zone if there is one."""
    others = [member for member in voters if member.name != primary.name]
    neighbors = [member for member in others if zone_of(member) == zone_of(primary)]
    return max(neighbors or others, key=_aptitude).name if others else None


def _reaches(reports: Mapping[str, ReportSeen], name: str, members: Set[str]) -> bool:
    return name in reports and members - {name} <= reports[name].report.peers


def _is_witness_apart(state: ClusterState, name: str) -> bool:
    """Return whether it is a witness and alone in its zone.

    With such a Raft leader, a partition between the other zones revokes no lease. It must reach every running member
    first, or the transfer itself would cut a member off.
    """
    member = state.members.get(name)
    return member is not None and member.role is NodeRole.WITNESS and members_in(state, zone_of(member)) == {name}


def _joins(replicas: Replicas) -> bool:
    """Return whether a peer is catching up to become a voter. A new leader would resend what it has received."""
    return any(role == "joining" and name in replicas.up for name, role in replicas.roles.items())


def _aptitude(member: Member) -> tuple[bool, str]:
    """Prefer a member that will not be the next primary: a witness, else the last by name, which loses ties."""
    return member.role is NodeRole.WITNESS, member.name


def may_hand_over(seen: LeadershipSeen) -> bool:
    """Allow a transfer once the choice is stable, but not soon after leadership returned or a transfer failed."""
    if seen.electing:
        return min(seen.suited_s, seen.tried_s) >= BRIDGE_S
    if seen.loses_packets:
        return seen.tries < LOSSY_TRIES or seen.tried_s >= keep_s(seen.tries)
    came_later = seen.opened_s >= seen.leading_s
    undisturbed_s = min(seen.tried_s, seen.leading_s if came_later else math.inf)
    return seen.suited_s >= SUITED_S and undisturbed_s >= keep_s(seen.tries)


def keep_s(tries: int) -> float:
    """Double the delay after each further transfer that failed, or after which the leadership returned."""
    return min(KEEP_LONGEST_S, KEEP_S * 2.0 ** min(max(0, tries - 1), 10))
