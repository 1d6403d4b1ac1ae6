"""Choose how soon the control loop polls again if nothing wakes it. No I/O."""

from appliance.cluster.config import Policy
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.ha.agent.decide import IDLE_RULE_NAMES
from appliance.ha.agent.sites import heard_card, is_up
from appliance.ha.agent.upgrade import change_generation
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import changes_role

BUSY_LOOK_S = 0.05
"""Poll interval while something is in progress."""
PROMOTION_LOOK_S = 0.025
JOB_LOOK_S = 0.25
"""The end of a job wakes the loop, so polls only show its progress."""
_LONG_WORK_S = 10.0
"""From then on, PostgreSQL's work is polled like a job: it logs every connection that it rejects."""
SOON_LOOK_S = 0.01
SOON_S = 0.1
"""For this long after an action, the loop polls every SOON_LOOK_S.

A reload, vote or promotion takes effect within a few such polls. A switchover is a dozen of these steps, during which
clients cannot write.
"""


class Pace:
    def __init__(self) -> None:
        self._acted_s = -SOON_S
        self.is_busy = True
        """whether the last iteration found something in progress"""

    def note_action(self, now_s: float) -> None:
        self._acted_s = now_s

    def poll_s(
        self,
        state: ClusterState,
        observation: Observation,
        policy: Policy,
        decision: Decision,
        *,
        now_s: float,
        guard_responds: bool,
        has_pledged: bool,
    ) -> float:
        """Return the seconds until the next poll, and set `is_busy`. `has_pledged` refers to this iteration."""
        # Poll an unresponsive guard frequently: only repeated requests show that it is frozen.
        self.is_busy = not guard_responds or _in_progress(state, observation, decision)
        if state.election is not None and (has_pledged or _has_just_detached(observation)):
            return 0.0  # the next step toward a vote waits for nothing but another observation (R6)
        if self.is_busy:
            return _busy_poll_s(observation, now_s - self._acted_s)
        return min(policy.loop_wait_s, policy.renew_interval_s)


def _has_just_detached(observation: Observation) -> bool:
    instance = observation.instance
    return instance is not None and instance.moving and not (instance.upstream or instance.receiver_running)


def _busy_poll_s(observation: Observation, since_action_s: float) -> float:
    """Poll fast only for a step that clients wait for. Otherwise the polls would take CPU time from such a step."""
    if observation.promoting_s is not None:
        return PROMOTION_LOOK_S
    if observation.job is not None and observation.job.running and observation.postmaster is None:
        return JOB_LOOK_S
    if (
        observation.instance is None
        and observation.activity is not None
        and observation.activity.seconds > _LONG_WORK_S
    ):
        return JOB_LOOK_S
    serves = observation.instance is None or observation.instance.admits
    if observation.stopping_s is not None or (changes_role(observation) and serves):
        return BUSY_LOOK_S
    return SOON_LOOK_S if since_action_s < SOON_S else BUSY_LOOK_S


def _in_progress(state: ClusterState, observation: Observation, decision: Decision) -> bool:
    """Return whether something is in progress whose completion only polling can detect."""
    if decision.rule == change_generation.__name__ and observation.postmaster is None and not decision.actions:
        # The end of a step or the log wakes the loop, and a kept member may wait for days.
        return state.primary == observation.me.name or (state.upgrade is not None and state.upgrade.gated)
    peer = heard_card(state, observation.linked) if state.standby_leader == observation.me.name else None
    return (
        decision.rule not in IDLE_RULE_NAMES
        or (peer is not None and peer.stopped_at is not None and is_up(state, observation.linked))
        or state.election is not None
        or (state.standby is not None and state.standby.stage is not StandbyStage.FOLLOWING)
        or (state.upgrade is not None and state.upgrade.gated)
        or state.running_operation() is not None
        or (observation.postmaster is not None and observation.instance is None)
    )
