"""Keep the control loop off a disk that makes writes wait, and let votes and commits go on without that disk."""

from itertools import takewhile

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.agent.sync_apply import settle_sync
from appliance.ha.model.actions import (
    Action,
    ApplySettings,
    Decision,
    FeatureAction,
    Follow,
    ForgetIncarnation,
    MarkDirectory,
    MarkWal,
    MendRoles,
    ProbeCommit,
    Promote,
    RenewIncarnation,
    SettleHistory,
    StartPrimary,
    StartStandby,
)
from appliance.ha.model.disk.slow_disk import state_wait_s, wal_wait_s
from appliance.ha.model.disk.storage import WRITE_PATIENCE_S, may_hang, why_stalled, with_queueing
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import may_resume

_VOTING_S = 1.0
"""A vote that takes longer may need a repair of the files in the data directory."""
_NEEDS_DISK = (
    ApplySettings,
    Follow,
    ForgetIncarnation,
    MarkDirectory,
    MendRoles,
    Promote,
    RenewIncarnation,
    SettleHistory,
    StartPrimary,
    StartStandby,
)
"""The actions that write to PostgreSQL's disk, or wait for PostgreSQL to write to it. Jobs write in their own process,
and actions that stop a primary are never postponed."""


def put_off(decision: Decision, observation: Observation) -> Decision:
    """Cut a decision off at the first action that would block on a busy or hung disk.

    Otherwise the control loop would wait in the kernel, and could not renew, report or fence until the disk responds.
    """
    if may_hang(observation.storage):
        actions = tuple(map(_aside, decision.actions)) if _can_write_aside(observation) else decision.actions
        begun = tuple(takewhile(lambda action: not _would_block(action, observation), actions))
        if begun == actions:
            return replace(decision, actions=actions)
        reason = why_stalled(with_queueing(observation.storage), WRITE_PATIENCE_S)
        return replace(decision, because=f"{decision.because} (postponed because {reason})", actions=begun)
    has_own_disk = observation.storage is not None and observation.storage.state is not None
    if has_own_disk and 0 < observation.electing_s < _VOTING_S:
        # The probe takes two seconds to notice a busy disk, so a vote avoids the data directory wherever it can.
        needed = (action for action in decision.actions if not isinstance(action, ApplySettings))
        return replace(decision, actions=tuple(map(_aside, needed)))
    return decision


def change_sync_aside(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Load and finalize the synchronous set while other settings are postponed. Commits may wait for a lost standby."""
    instance = observation.instance
    if instance is None or instance.in_recovery or not may_hang(observation.storage):
        return None
    if may_resume(state, observation) is None or not _can_write_aside(observation):
        return None
    if instance.sync_version != state.sync_now.version or observation.sync_names_changed:
        reason = f"loading synchronous set version {state.sync_now.version} from the state directory"
        return Decision(reason, (ApplySettings(aside=True),))
    step = settle_sync(state, observation, policy)
    return step if step is not None and put_off(step, observation).actions else None


def _can_write_aside(observation: Observation) -> bool:
    return state_wait_s(observation.storage) <= WRITE_PATIENCE_S


def _aside(action: Action) -> Action:
    return replace(action, aside=True) if isinstance(action, Follow) else action


def _would_block(action: Action, observation: Observation) -> bool:
    match action:
        case Follow(aside=True) | ApplySettings(aside=True):
            return False
        case MarkWal() | ProbeCommit():
            return wal_wait_s(observation.storage) > WRITE_PATIENCE_S
        case FeatureAction():
            return action.needs_disk
        case _:
            return isinstance(action, _NEEDS_DISK)
