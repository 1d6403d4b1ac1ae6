"""The connection gate (R5a): a primary accepts clients only when no election can lose what they could read.

A running PostgreSQL makes a commit visible only after the synchronous standbys have confirmed it. But everything that
is on its disk at a start or promotion is visible at once, confirmed or not.
"""

from collections.abc import Collection

from appliance.cluster import synchronous
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, Position
from appliance.frozen import replace
from appliance.ha.agent.stop import stop
from appliance.ha.model.actions import ApplySettings, Decision, EndApplications, StopPostgres
from appliance.ha.model.observation import InstanceSeen, Observation
from appliance.ha.model.predicates import appointed, may_resume, was_given
from appliance.ha.model.timeline_position import Standing, standing
from appliance.ha.slots.agent import preparation

HOLDS_CLIENTS = "rejects client connections until all Citus groups are ready"


def admits(state: ClusterState, observation: Observation) -> bool:
    """Return whether the gate should be open. If PostgreSQL is stopped, answer for a primary restarted in place."""
    in_recovery = (
        observation.instance.in_recovery if observation.instance is not None else observation.directory.standby_signal
    )
    appointment = may_resume(state, observation)
    stays_standby = observation.postmaster is not None and in_recovery and (appointment is None or appointment.opened)
    if stays_standby and not standby_admits(state, observation):
        return False
    if observation.health is not None and observation.health.holds_gate:  # R28
        return False
    if state.access.unchecked_epoch:  # R33
        return False
    return (
        _is_replicated(state, observation)
        and preparation(state, observation) is None
        and not _awaits_upgrade(state, observation)
    )


def standby_admits(state: ClusterState, observation: Observation) -> bool:
    """Return whether the gate of a standby should be open."""
    if state.access.unchecked_epoch:  # R33
        return False
    if (
        _is_former_primary(state, observation) and observation.logical.standby_decodes and state.logical_slots.kept
    ):  # R21
        return False
    return not _hides_commits(state, observation)


def _is_former_primary(state: ClusterState, observation: Observation) -> bool:
    """Return whether this member of a synchronous cluster is still on the timeline on which it was the primary."""
    is_on_own_timeline = was_given(state, observation, (observation.instance or observation.directory).timeline)
    return is_on_own_timeline and state.synchronous and state.standby is None


def _hides_commits(state: ClusterState, observation: Observation) -> bool:
    """Return whether a former primary may have commits that no standby has, and that an election discards."""
    if not _is_former_primary(state, observation):
        return False
    if observation.postmaster is not None and observation.directory.standby_signal and observation.told_admits:
        return False  # an open gate stays open, because its WAL on this timeline no longer grows
    if (appointment := appointed(state, observation)) is not None:
        return appointment.ended is None and _could_be_lost(_followed(state), {appointment.node})
    end = _end_of_wal(observation)
    if end is None or state.appointment is None:
        return True
    winner = state.appointment.start
    winner_has_all = end.timeline == winner.timeline and end.lsn <= winner.lsn
    return not winner_has_all and standing(state, end.timeline, end.lsn) is not Standing.ANCESTOR


def _end_of_wal(observation: Observation) -> Position | None:
    """Return the position behind a former primary's last commit, or None while it is unknown."""
    instance, directory = observation.instance, observation.directory
    if instance is not None and instance.in_recovery and instance.replay_waits:
        return Position(instance.timeline, instance.replayed_lsn)
    if observation.postmaster is None and directory.shut_down and directory.was_primary:
        return Position(directory.timeline, directory.checkpoint_lsn)
    return None


def keep_stopped(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Keep a former primary stopped if its gate would stay closed for long.

    libpq does not try the next host after a rejected login, so the gate would also keep clients from a new primary.
    """
    if not _hides_commits(state, observation):
        return None
    reason = "an election could discard its last commits, so it serves no reads"
    if observation.postmaster is not None:
        is_isolated = observation.contact_s is not None and observation.contact_s > policy.ttl_s
        return (
            stop(state, observation, policy, reason) if is_isolated and observation.directory.standby_signal else None
        )
    has_quorum = observation.contact_s is not None and observation.contact_s <= policy.failure_timeout_s
    other_site_may_lead = state.site is not None and state.election is None and state.lease is not LeaseStatus.HELD
    if has_quorum and not other_site_may_lead:
        return None  # it votes, or follows its successor
    return Decision(f"PostgreSQL stays stopped until a primary is elected: {reason}")


def _awaits_upgrade(state: ClusterState, observation: Observation) -> bool:
    """R22: the log records that the new version is open before a client can write to it."""
    if (
        state.catches_up
        and may_resume(state, observation) is not None
        and (observation.upgrade is None or observation.upgrade.drained)
    ):
        return True  # R31
    instance = observation.instance
    is_open = instance is not None and not instance.in_recovery and instance.admits
    return (
        state.upgrade is not None and state.upgrade.gated and may_resume(state, observation) is not None and not is_open
    )


def _is_replicated(state: ClusterState, observation: Observation) -> bool:
    appointment, instance = appointed(state, observation), observation.instance
    if appointment is not None and not appointment.opened and instance is None and observation.wal_end is not None:
        return False  # a promotion without SQL: the gate opens when the new primary answers
    if appointment is None or not state.synchronous:
        return True
    if observation.postmaster is None:
        return not _could_be_lost(_followed(state), {appointment.node})
    if instance is None:
        return observation.admitted
    if not instance.in_recovery:
        # An open gate stays open: elections, synchronous set changes and rebuilds preserve this WAL just as they
        # preserve acknowledged commits.
        confirming = _confirming(instance, observation.opened_lsn)
        return instance.admits or not _could_be_lost(_followed(state), {appointment.node, *confirming})
    if appointment.opened or may_resume(state, observation) is None:
        return True  # only a standby
    return not _could_be_lost(state, {appointment.node, *_level(state, appointment)})


def _followed(state: ClusterState) -> ClusterState:
    """Return the state as if every member had the WAL that this primary started with, and so were a holder (R7a).

    Any member that has followed this primary is a holder, but may lack what the primary has made visible since.
    """
    appointment = state.appointment
    assert appointment is not None
    return replace(state, appointment=replace(appointment, holders=frozenset(state.members)))


def admit(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Open the gate of a primary (R5a). The gate is closed before the primary is promoted or started."""
    instance = observation.instance
    if instance is None or instance.in_recovery or instance.admits or not admits(state, observation):
        return None
    return Decision("the WAL is safely replicated: accepting client connections", (ApplySettings(),))


def await_confirmation(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Report what a closed gate waits for. This rule is late in RULES, after all that could bring the confirmation."""
    waiting = why_closed(state, observation)
    return Decision(waiting) if waiting else None


def kept_clear(decision: Decision, observation: Observation) -> Decision:
    """Extend a decision to terminate the client sessions behind a closed gate.

    A promotion terminates them first, unless the standby answers no SQL. The action is added last, so that it delays no
    other.
    """
    ends = any(isinstance(action, StopPostgres) for action in decision.actions)
    if ends or observation.instance is None or not observation.instance.applications:
        return decision
    return replace(decision, actions=(*decision.actions, EndApplications()))


def why_closed(state: ClusterState, observation: Observation) -> str:
    """Describe what the gate of a primary waits for; empty if it is open or this node is not the primary."""
    instance = observation.instance
    if instance is None or instance.in_recovery or appointed(state, observation) is None:
        return ""
    if instance.admits:
        return HOLDS_CLIENTS if instance.holds_clients else ""
    if observation.health is not None and observation.health.holds_gate:
        return "is unfit, and rejects client connections until a fitter standby has its WAL and takes over"
    if state.access.unchecked_epoch:
        return "rejects client connections until the roles have lost the access that was withdrawn before"
    if state.catches_up:
        return "rejects client connections, because the upgrade is being rolled back"
    if _awaits_upgrade(state, observation):
        return "rejects client connections until the upgrade has minimal statistics and a streaming standby"
    if _is_replicated(state, observation) and state.logical_slots.kept:
        return "rejects client connections until its logical slots are prepared"
    members, k = synchronous.union(state.sync)
    position = format_lsn(observation.opened_lsn or instance.lsn)
    return f"rejects client connections until {k} of {', '.join(sorted(members))} confirm WAL up to {position}"


def _could_be_lost(state: ClusterState, have: Collection[str]) -> bool:
    """Return whether the members outside `have`, which may lack the WAL, could complete an election (R7, R7a)."""
    others = {m.name: m.incarnation for m in state.members.values() if m.incarnation and m.name not in have}
    return synchronous.suffice(state.grounds, others)


def _confirming(instance: InstanceSeen, lsn: int | None) -> frozenset[str]:
    return frozenset(s.member for s in instance.senders if lsn is not None and s.flushed_lsn >= lsn)


def _level(state: ClusterState, appointment: Appointment) -> frozenset[str]:
    """Return the members that have all WAL of the winning vote.

    These are the voters at the same position, and the previous primary if all of that WAL came from it. The previous
    primary is a holder even if its own epoch left no WAL, but then other members may have more than it (R7a). A member
    that has discarded its data since is no longer a holder (R13).
    """
    if len(state.timelines) < 2:
        return frozenset()
    before = state.timelines[-2]
    return appointment.holders if appointment.start.timeline == before.number else appointment.holders - {before.node}
