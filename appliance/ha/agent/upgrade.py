"""A member's part in a major upgrade (R22). The steps are performed in appliance/features/upgrade."""

from appliance.cluster.causes import StopCause
from appliance.cluster.citus.groups import own_group
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.generation import last_checkpoint
from appliance.cluster.upgrade.values import Stage, Stopped, Upgrade
from appliance.cluster.values import UNENDED, Appointment, NodeRole, Position
from appliance.frozen import frozen, replace
from appliance.ha.agent.fencing import release_after_stop
from appliance.ha.agent.startup import cannot_be_primary, restart_in_place
from appliance.ha.agent.stop import checkpoint_first, stop
from appliance.ha.model.actions import Decision, FeatureAction, MendRoles
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import appointed, may_resume, me
from appliance.ha.model.upgrade import UpgradeSeen, UpgradeStep
from appliance.ha.model.upgrade import UpgradeStep as Step

_DOING = {
    Step.PREPARE: "preparing",
    Step.CONVERT: "running pg_upgrade",
    Step.CARRY: "building the new data directory",
    Step.INSTALL: "installing the new data directory",
    Step.SET_ASIDE: "setting the data directory aside",
    Step.CITUS: "restoring the metadata of Citus",
    Step.ANALYZE: "gathering minimal statistics",
    Step.REMOVE_OLD: "removing the old data directory",
    Step.TEND: "updating statistics and extensions",
    Step.DISCARD: "cleaning up",
}


def change_generation(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop PostgreSQL and replace its directory. While this rule answers, no other starts or rebuilds it."""
    upgrade, own = state.upgrade, observation.upgrade
    if own is not None and own.record.recovery == state.recovery.number and own.record.number > state.upgrades:
        return Decision("waiting for the Raft log to reach the upgrade that this node has worked on")
    if own is not None and _is_leftover(state, own):
        undone = own.record.linked and not own.record.replaced
        superseded = state.generation.major not in {0, own.major} if own.major else observation.postmaster is None
        if undone or superseded:
            return _stopped_for(Step.DISCARD, state, observation, policy)
        own = None
    if upgrade is None or me(state, observation).role is NodeRole.WITNESS:
        return None
    if upgrade.stage.frozen and state.lease in UNENDED and (appointment := appointed(state, observation)) is not None:
        return _stop_primary(state, observation, policy, appointment)
    if upgrade.previous is None:
        return _before_switch(state, observation, policy, upgrade, own)
    return _after_switch(state, observation, policy, upgrade, own)


def _is_leftover(state: ClusterState, own: UpgradeSeen) -> bool:
    if state.upgrade is None or state.upgrade.number != own.record.number:
        return True
    return own.record.recovery != state.recovery.number and state.upgrade.previous is None


def _stop_primary(state: ClusterState, observation: Observation, policy: Policy, appointment: Appointment) -> Decision:
    if observation.postmaster is not None:
        return stop(state, observation, policy, "upgrade")
    return release_after_stop(state, observation, appointment, "upgrade", StopCause.UPGRADE)


def _before_switch(
    state: ClusterState, observation: Observation, policy: Policy, upgrade: Upgrade, own: UpgradeSeen | None
) -> Decision | None:
    is_primary, waiting = (
        observation.me.name == upgrade.plan.primary,
        Decision("upgrade: waiting for the other members"),
    )
    if upgrade.stage in {Stage.PREPARE, Stage.STOP}:
        linked = own is not None and own.record.linked  # then this state is not the newest
        if linked or (is_primary and upgrade.stage is Stage.STOP):
            return waiting
        prepared = upgrade.stage is Stage.PREPARE and own is not None and Step.PREPARE in own.record.done
        return checkpoint_first(observation, upgrade.operation, "upgrade") if prepared else None
    if observation.postmaster is not None:
        return _stop_standby(state, observation, policy)
    step, due = (Step.CONVERT, Stage.CONVERT) if is_primary else (Step.CARRY, Stage.CARRY)
    if own is None or upgrade.stage is not due or observation.me.name == upgrade.plan.kept or step in own.record.done:
        return waiting
    return Decision(f"upgrade: {own.failure(step)}") if own.failure(step) else _run(step, observation)


def _stop_standby(state: ClusterState, observation: Observation, policy: Policy) -> Decision:
    """Only a clean shutdown after replaying the primary's shutdown checkpoint records that checkpoint."""
    ended, instance = last_checkpoint(state), observation.instance
    if observation.stopping_s is None and (instance is None or ended is None or instance.replayed_lsn <= ended.lsn):
        return Decision("upgrade: waiting to replay the primary's shutdown checkpoint")
    return stop(state, observation, policy, "upgrade")


def _after_switch(
    state: ClusterState, observation: Observation, policy: Policy, upgrade: Upgrade, own: UpgradeSeen | None
) -> Decision | None:
    if observation.me.name == upgrade.plan.kept and upgrade.current is not None and upgrade.current.running:
        return Decision(f"kept on PostgreSQL {upgrade.plan.old_major}, and subscribed to the new version")
    if observation.me.name == upgrade.kept:
        if observation.postmaster is not None and not upgrade.plan.primary:  # it has missed the shutdown checkpoint
            return stop(state, observation, policy, "upgrade")
        return Decision(f"kept stopped on PostgreSQL {upgrade.plan.old_major} for a rollback of the upgrade")
    if upgrade.stage is Stage.ROLLBACK:
        return Decision("upgrade: waiting for the rollback")
    if own is not None and not own.record.replaced:
        diverged = upgrade.diverged and observation.me.name == upgrade.plan.kept
        gives_up = diverged or own.failure(Step.CARRY) or Step.SET_ASIDE in own.record.begun
        step = Step.INSTALL if own.record.built is not None else Step.SET_ASIDE if gives_up else Step.CARRY
        if step is not Step.INSTALL and (
            observation.contact_s is None or observation.contact_s > policy.failure_timeout_s
        ):
            return Decision("upgrade: waiting for contact with the other members")
        return _stopped_for(step, state, observation, policy)
    appointment, directory = may_resume(state, observation), observation.directory
    if (
        appointment is None
        or appointment.epoch != upgrade.epoch
        or not upgrade.gated
        or observation.postmaster is not None
    ):
        return None
    if (
        observation.failed_start
        or not directory.shut_down
        or directory.standby_signal
        or cannot_be_primary(state, observation)
    ):
        return None
    # `fencing.crashed` would take a primary that has not been started yet for a crashed one.
    return restart_in_place(state, observation, policy) or Decision(
        f"waiting for the lease of epoch {appointment.epoch}"
    )


def tend_upgrade(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Start a step that runs beside PostgreSQL."""
    own = observation.upgrade
    if observation.contact_s is None or (step := _due(state, observation)) is None:
        return None
    if own is not None and (step in own.record.done or own.runs(step) or _is_given_up(own, step)):
        return None
    decision = _run(step, observation)
    return replace(decision, actions=(MendRoles(), *decision.actions)) if step is Step.TEND else decision


def _is_given_up(own: UpgradeSeen, step: Step) -> bool:
    """No client can connect without the metadata of Citus."""
    return bool(own.failure(step)) and step is not Step.CITUS


def _due(state: ClusterState, observation: Observation) -> Step | None:
    upgrade, own, instance = state.upgrade, observation.upgrade, observation.instance
    if own is not None and _is_leftover(state, own):
        return Step.DISCARD
    if upgrade is None or instance is None or not instance.gets_wal:
        return None
    if upgrade.stage is Stage.PREPARE:
        return Step.PREPARE
    if upgrade.previous is None:
        return None
    tends = upgrade.stage in {Stage.SWITCHED, Stage.OPEN} and not instance.in_recovery
    is_open = upgrade.opened and instance.admits and not instance.holds_clients
    # The old directory cannot start any more, and its tablespace files would keep pg_rewind from running.
    wanted = {
        Step.CITUS: tends and own_group(state) is not None,
        Step.ANALYZE: tends,
        Step.REMOVE_OLD: is_open,
        Step.TEND: tends and is_open,
    }
    left = (step for step, due in wanted.items() if due)
    return next(
        (step for step in left if own is None or not (step in own.record.done or _is_given_up(own, step))), None
    )


def _stopped_for(step: Step, state: ClusterState, observation: Observation, policy: Policy) -> Decision:
    if observation.job is not None and observation.job.running and observation.job.kind != "discard":
        return Decision(f"upgrade: waiting for the {observation.job.kind} to end")
    return _run(step, observation) if observation.postmaster is None else stop(state, observation, policy, "upgrade")


def _run(step: Step, observation: Observation) -> Decision:
    own, doing = observation.upgrade, f"upgrade: {_DOING[step]}"
    if own is not None and own.runs(step):
        return Decision(f"{doing} ({own.progress})" if own.progress else doing)
    again = f"; the last attempt failed: {own.error}" if own is not None and own.step is step and own.error else ""
    return Decision(f"{doing}{again}", (RunUpgradeStep(step),))


def reported_upgrade(observation: Observation) -> UpgradeSeen | None:
    own, directory = observation.upgrade, observation.directory
    if own is None or observation.postmaster is not None or directory.stray_pid or not directory.shut_down:
        return own
    return replace(own, stopped=Stopped(directory.incarnation, Position(directory.timeline, directory.checkpoint_lsn)))


@frozen
class RunUpgradeStep(FeatureAction):
    """Start a step in the background. Any other step that is running is killed first."""

    step: UpgradeStep
