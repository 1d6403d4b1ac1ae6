"""Pause (R17): a paused cluster takes no automatic action, and its primary needs no deadline.

Operator requests still run, and so do the rules that prevent a second primary.
"""

from appliance.cluster.commands import SetGuarded
from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind
from appliance.cluster.sites.roles import bound
from appliance.cluster.state import ClusterState
from appliance.ha.model.actions import (
    Action,
    Arm,
    Clone,
    Decision,
    Disarm,
    EndStray,
    FeatureAction,
    ForgetIncarnation,
    Initialise,
    NoteFenced,
    NoteNeedsClone,
    Propose,
    Rewind,
    StartPrimary,
    StartStandby,
    StopPostgres,
)
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import appointed, holds_lease, is_writable, may_resume

_TOUCHES = (
    StopPostgres
    | EndStray
    | StartPrimary
    | StartStandby
    | Clone
    | Rewind
    | Initialise
    | NoteNeedsClone
    | NoteFenced
    | ForgetIncarnation
)
"""The actions that affect whether PostgreSQL runs, or on which data."""


def settle_guard(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Remove the guard's deadline for a pause, and restore it afterwards (R17.1).

    The log marks the primary as unguarded before the deadline is removed, and as guarded only after it is restored.
    """
    appointment = may_resume(state, observation)
    if appointment is None or not appointment.opened or not is_writable(observation):
        return None
    if state.pause is not None:
        if bound(state) is not None:
            return None  # R26: the other site may still take over
        if not appointment.unguarded:
            return Decision("the cluster is paused", (Propose(SetGuarded(appointment.epoch, False, state.pauses)),))
        return (
            Decision("the cluster is paused: removing the guard's deadline", (Disarm(appointment.epoch),))
            if observation.guarded
            else None
        )
    if not appointment.unguarded:
        return None
    if observation.guarded:
        again = Propose(SetGuarded(appointment.epoch, True, state.pauses))
        return Decision("the guard's deadline is restored", (again,))
    if observation.guarded is None or not holds_lease(state, observation, policy):
        return None  # the primary continues as in the pause, and no other member is elected
    return Decision("the cluster was resumed: restoring the guard's deadline", (Arm(appointment.epoch),))


def held_back(state: ClusterState, observation: Observation, decision: Decision) -> Decision:
    """Postpone a decision that no operator has requested until the cluster is resumed."""
    if state.pause is None or _asked_for(state, observation) or _second_primary(state, observation):
        return decision
    if not any(map(_held_in_pause, decision.actions)):
        return decision
    return Decision(f"postponed while the cluster is paused: {decision.because}", rule=decision.rule)


def _held_in_pause(action: Action) -> bool:
    return action.held_in_pause if isinstance(action, FeatureAction) else isinstance(action, _TOUCHES)


def _second_primary(state: ClusterState, observation: Observation) -> bool:
    """Detect a manually started server that must not be writable: only the unguarded primary may be (R17.3)."""
    if not observation.directory.stray_pid or observation.directory.standby_signal:
        return False
    appointment = may_resume(state, observation)
    return appointment is None or not appointment.opened or not appointment.unguarded or observation.directory.reverted


def _asked_for(state: ClusterState, observation: Observation) -> bool:
    """Return whether an operation is running for this node, or has left it to restart as a standby."""
    turns = (state.turn(observation.me.name, kind) for kind in (OperationKind.RESTART, OperationKind.REINIT))
    if state.running_operation() is not None or any(turns):
        return True
    was_primary = observation.directory.was_primary and appointed(state, observation) is None
    return observation.postmaster is None and was_primary
