"""Choose how soon the control loop polls again if nothing wakes it. No I/O."""

from appliance.cluster.config import Policy
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.ha.agent.decide import IDLE_RULE_NAMES
from appliance.ha.agent.sites import heard_card, is_up
from appliance.ha.agent.startup import start_last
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
REST_FACTOR = 2
"""After an iteration without an action, the loop rests for this many times its duration.

On a host that lacks CPU time, the polls would otherwise take it from the PostgreSQL that they wait for.
"""


class Pace:
    def __init__(self) -> None:
        self._acted_s = -SOON_S

    def note_action(self, now_s: float) -> None:
        self._acted_s = now_s

    def poll_s(
        self,
        state: ClusterState,
        observation: Observation,
        policy: Policy,
        decision: Decision,
        *,
        began_s: float,
        now_s: float,
        guard_responds: bool,
        has_pledged: bool,
    ) -> float:
        """Return the seconds until the next poll. `began_s` and `has_pledged` refer to this iteration."""
        if state.election is not None and (has_pledged or _has_just_detached(observation)):
            return 0.0  # the next step toward a vote waits for nothing but another observation (R6)
        poll_s = _busy_poll_s(observation, decision, now_s - self._acted_s)
        if not guard_responds:
            return poll_s  # only repeated requests show that it is frozen
        if not _in_progress(state, observation, decision):
            return min(policy.loop_wait_s, policy.renew_interval_s)
        polled_s = now_s - began_s if self._acted_s < began_s else 0.0
        return max(poll_s, min(REST_FACTOR * polled_s, JOB_LOOK_S))


def _has_just_detached(observation: Observation) -> bool:
    instance = observation.instance
    return instance is not None and instance.moving and not (instance.upstream or instance.receiver_running)


def _busy_poll_s(observation: Observation, decision: Decision, since_action_s: float) -> float:
    """Poll fast only for a step that clients wait for. Otherwise the polls would take CPU time from such a step."""
    if observation.promoting_s is not None:
        return PROMOTION_LOOK_S
    if decision.rule == start_last.__name__:
        return JOB_LOOK_S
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
