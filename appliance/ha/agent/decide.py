"""A node's next step: `decide(state, observation, policy)` runs an ordered tuple of rules. The first answer wins.

Safety rules come first, then availability, then housekeeping. The order of RULES is the specification. No rule reads a
clock or keeps state: anything that must outlive a loop iteration is in the cluster state, on disk or in PostgreSQL.
"""

from collections.abc import Callable

from appliance.cluster import member_validation, oldest_format
from appliance.cluster.archive_replay.sources import replayed_timeline
from appliance.cluster.commands import Announce, Command, Rebuilt
from appliance.cluster.config import Policy
from appliance.cluster.defects import Defect
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, NodeRole
from appliance.frozen import frozen, replace
from appliance.ha.agent import (
    adoption,
    busy_disk,
    connection_gate,
    failsafe,
    fencing,
    operations,
    pause,
    promotion,
    quorum_recovery,
    remedies,
    restore,
    sites,
    standby_cluster,
    startup,
    storage,
    sync_apply,
    upgrade,
    upkeep,
    upstream,
    votes,
)
from appliance.ha.agent.failed_replay import give_up_replay
from appliance.ha.agent.operations import reload
from appliance.ha.agent.page_repair import AbandonPages, write_pages
from appliance.ha.agent.replacement import confirm_removal
from appliance.ha.agent.startup import REPLACED_KEPT_S
from appliance.ha.agent.stop import end_hung_recovery, finish_stop, stop
from appliance.ha.model.abort import abort, abort_handover, running
from appliance.ha.model.actions import (
    ApplySettings,
    Checkpoint,
    Decision,
    DiscardReplaced,
    FeatureAction,
    FinishJob,
    MendRoles,
    NoteNeedsClone,
    Pledge,
    Propose,
)
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import (
    behind,
    changes_role,
    may_resume,
    me,
    needs_rebuild,
    owns_directory,
    strange,
    wait_after_failed_checkpoint,
)
from appliance.ha.model.reports import NOT_ARCHIVED_BYTES
from appliance.ha.slots import agent as logical
from appliance.ha.slots import physical as slots

Rule = Callable[[ClusterState, Observation, Policy], Decision | None]
_SMALL_CHECKPOINT_BYTES = 128 << 20
"""of WAL since the last checkpoint"""


def watch_server(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Register this node, and poll slowly while an adoption waits for the operator (R20)."""
    decision = adoption.take_over(state, observation, policy)
    if decision is None or decision.actions:
        return None
    return announce(state, observation, policy) or (None if adoption.restarts(state) else decision)


def wait_for_log(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Never act on a state older than one this node has acted on (R5). The rules before it check that too."""
    waiting = behind(state, observation)
    return Decision(waiting) if waiting is not None else None


def leave_foreign_server(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Only report while data_dir is used by a server that `fencing.end_stray` did not recognize as ours (R4)."""
    pid = observation.directory.stray_pid
    if not pid:
        return None
    reason = f"data_dir is in use by a PostgreSQL server (pid {pid}) that does not belong to this cluster"
    return announce(state, observation, policy) or Decision(reason)


def finish_job(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Wait for a background job, and process its result once when it has finished.

    A discard is not waited for: votes and promotions do not depend on the directory that a clone replaced.
    """
    job = observation.job
    if job is None or (job.kind == "discard" and job.running):
        return None
    if job.kind == "repair" and state.election is not None:
        return Decision("abandoning the repair of pages for the primary election", (AbandonPages(),))
    if job.asks:
        return confirm_removal(state, observation)
    if job.running:
        why = f"; {observation.notes.way_reason}" if job.kind == "clone" and observation.notes.way_reason else ""
        return Decision(startup.progress(job) + why)
    given_up = startup.give_bootstrap_up(state, observation)
    if given_up is not None:
        return given_up
    left_s = 0.0 if job.kind == "initialise" else startup.retry_after_s(job) - job.seconds
    if job.failed and left_s > 0:
        return Decision(f"{job.kind} failed: {job.error}") if job.kind != "discard" else None
    return Decision(f"{job.kind} finished", (FinishJob(),))


def retire(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop PostgreSQL on a removed member, which would serve withdrawn rows and passwords. Its data is kept.

    Its slot can then be dropped (R15).
    """
    if observation.me.name not in state.removed and not observation.removed:
        return None
    reason = f"{observation.me.name} was removed from the cluster"
    return Decision(reason) if observation.postmaster is None else stop(state, observation, policy, reason)


def announce(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Publish this node's addresses and tags to the cluster, and again whenever they change."""
    known, mine = state.members.get(observation.me.name), observation.me
    if observation.contact_s is None:
        return None
    if known is not None and known == member_validation.as_known(mine, known):
        return None
    if known is not None and (known.role is NodeRole.WITNESS) is not (mine.role is NodeRole.WITNESS):
        return Decision(f"{mine.name} has role {known.role} in the cluster, but role {mine.role} in its node.yml")
    if (problem := member_validation.announcement_refused(state, mine)) is not None:
        # An existing member continues with its registered settings, and its report shows the problem.
        return Decision(problem) if known is None else None
    return Decision(
        f"registering {mine.name} at {mine.postgres or mine.raft}", (Propose(Announce(mine, observation.wall_time)),)
    )


def await_oldest_format(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Start nothing in a state format that the later rules do not know (docs/decisions/0109)."""
    return None if oldest_format.is_reached(state) else Decision(oldest_format.WAITING)


def pledge(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Write the pledge to disk before any other step of an election (R6). `upstream.follow` then stops streaming."""
    election = state.election
    if (
        election is None
        or me(state, observation).role is NodeRole.WITNESS
        or needs_rebuild(state, observation) is not None
    ):
        return None
    if observation.notes.pledge >= election.number:
        return None
    return Decision(f"writing the pledge for primary election {election.number}", (Pledge(election.number),))


def settle_incarnation(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Register a rebuilt directory, so that it can vote again (R13).

    Its job may have finished while no node process was running.
    """
    member, directory = me(state, observation), observation.directory
    if not member.rebuilding or directory.kind is not DirectoryKind.CLUSTER or not directory.incarnation:
        return None
    command = Rebuilt(member.name, directory.incarnation)
    cloned = (NoteNeedsClone(needed=False),) if observation.notes.needs_clone or observation.notes.way else ()
    return Decision(f"{member.name} has a complete data directory again", (*cloned, Propose(command)))


def settings(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Update PostgreSQL's configuration files to match the cluster configuration."""
    if observation.instance is None or not observation.settings_changed:
        return None
    return Decision(f"applying configuration version {state.config.version}", (ApplySettings(),))


def mend_roles(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restore the passwords and privileges of the appliance's roles, which the next failover or rebuild needs."""
    if observation.instance is None or observation.instance.in_recovery or not observation.wrong_roles:
        return None
    return Decision(f"restoring the login and privileges of {', '.join(observation.wrong_roles)}", (MendRoles(),))


def checkpoint_after_promotion(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Run a checkpoint on the new timeline: pg_rewind reads the source's timeline from its control file (R15)."""
    appointment, instance = may_resume(state, observation), observation.instance
    if appointment is None or instance is None or instance.in_recovery or observation.checkpointing:
        return None
    if instance.checkpoint_timeline >= appointment.timeline or wait_after_failed_checkpoint(observation):
        return None
    if changes_role(observation) and state.synchronous:
        return None  # the first commits wait for a standby to catch up, and the checkpoint would slow that
    awaited = state.site is not None or any(member.rebuilding for member in state.members.values())
    if not awaited and instance.lsn - instance.redo_lsn > _SMALL_CHECKPOINT_BYTES:
        return None  # PostgreSQL spreads its own; an immediate one would saturate the disk and stall commits
    first = Decision(f"running the first checkpoint on timeline {appointment.timeline}", (Checkpoint(),))
    return sync_apply.await_checkpointer(state, observation) or first


def discard_replaced(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Remove the directory that a clone replaced once the new one streams, but not within an hour (R12).

    The hour gives operators time to inspect it. A node that has since become primary has streamed before. Only the WAL
    position shows that a restore from the archive works.
    """
    instance = observation.instance
    if instance is None or not instance.gets_wal or observation.replaced_kept_s is None:
        return None
    if instance.restoring and (state.last_known is None or instance.lsn < state.last_known.lsn - NOT_ARCHIVED_BYTES):
        return None
    if observation.replaced_kept_s < REPLACED_KEPT_S or observation.job is not None:
        return None
    if state.integrity.damaged or state.integrity.spread:  # it may have the last sound copy of a page (R29)
        return None
    return Decision("removing the replaced data directory, which is no longer needed", (DiscardReplaced(),))


@frozen
class DiscardLost(FeatureAction):
    """Remove the kept data directory, as a job."""


def discard_lost(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Require the operator's command in the log. A state that merely lacks the failover may be an old one (R23)."""
    if observation.lost is None or observation.lost.operation not in state.zones.dropped or observation.job is not None:
        return None
    return Decision("removing the kept data directory, which an operator has dropped", (DiscardLost(),))


RULES: tuple[Rule, ...] = (
    watch_server,
    adoption.take_over,
    fencing.end_stray,
    wait_for_log,
    leave_foreign_server,
    quorum_recovery.stop_strange,
    quorum_recovery.take_kept,
    fencing.fence_newer_epoch,
    sites.fence_superseded,
    fencing.fence_without_lease,
    fencing.fence_reverted,
    storage.give_up_stalled,
    quorum_recovery.begin_notes,
    fencing.give_back_after_fence,
    restore.stop_for_restore,
    upgrade.change_generation,
    standby_cluster.demote,
    fencing.crashed,
    fencing.without_watchdog,
    fencing.hand_over,
    pause.settle_guard,
    adoption.hand_back,
    storage.await_disk,
    finish_job,
    retire,
    quorum_recovery.mark_kept,
    announce,
    await_oldest_format,
    restore.install_restored,
    restore.stop_superseded,
    restore.restore_first,
    startup.initialise,
    give_up_replay,
    pledge,
    storage.pass_on,
    promotion.promote,
    promotion.record_promotion,
    fencing.give_up,
    quorum_recovery.refuse_strange,
    startup.restart_in_place,
    startup.await_lease,
    settle_incarnation,
    standby_cluster.adopt_history,
    standby_cluster.leave_stray_timeline,
    operations.rebuild_on_request,
    restore.yield_directory,
    restore.restore_standby,
    connection_gate.keep_stopped,
    startup.rebuild,
    write_pages,
    logical.place_slots,
    startup.start_last,
    startup.start_standby,
    operations.restart,
    finish_stop,
    end_hung_recovery,
    storage.end_stuck,
    storage.restart_for_logins,
    votes.restart_detached,
    upstream.start_larger,
    upstream.replay_archive,
    upstream.follow,
    upstream.left_behind,
    upstream.leave_dead_timeline,
    upstream.restart_outdated,
    upkeep.end_foreign_senders,
    busy_disk.change_sync_aside,
    storage.refuse_writes,
    slots.release_wal,
    logical.prepare_slots,
    connection_gate.admit,
    settings,
    reload,
    slots.keep_slots,
    upgrade.tend_upgrade,
    checkpoint_after_promotion,
    standby_cluster.restartpoint,
    mend_roles,
    upkeep.synchronize_subscriptions,
    slots.clear_slot_xmin,
    sync_apply.settle_sync,
    discard_replaced,
    discard_lost,
    adoption.tidy_up,
    connection_gate.await_confirmation,
    slots.advance_slots,
    storage.remove_wal,
)

ACTIVE_IN_PAUSE: frozenset[Rule] = frozenset(
    {
        quorum_recovery.stop_strange,
        fencing.fence_newer_epoch,
        sites.fence_superseded,
        fencing.fence_without_lease,
        fencing.fence_reverted,
        fencing.give_back_after_fence,
        retire,
        adoption.hand_back,
    }
)
"""R17: a pause does not suspend the rules that stop a second primary or a diverged server, nor an undo."""

NEVER_SKIPPED: frozenset[Rule] = frozenset(
    {
        fencing.end_stray,
        wait_for_log,
        leave_foreign_server,
        quorum_recovery.stop_strange,
        quorum_recovery.take_kept,
        fencing.fence_newer_epoch,
        fencing.fence_without_lease,
        fencing.fence_reverted,
        quorum_recovery.begin_notes,
        fencing.without_watchdog,
        pause.settle_guard,
        quorum_recovery.refuse_strange,
    }
)
"""Later rules are unsafe without these. If one raises, the node process exits, and the guard fences (R4)."""

_OPERATIONS: dict[Rule, OperationKind] = {
    restore.stop_for_restore: OperationKind.RESTORE,
    restore.install_restored: OperationKind.RESTORE,
    restore.yield_directory: OperationKind.RESTORE,
    upgrade.change_generation: OperationKind.UPGRADE,
    upgrade.tend_upgrade: OperationKind.UPGRADE,
}
_STEPS: dict[Rule, OperationKind] = {
    operations.rebuild_on_request: OperationKind.REINIT,
    restore.restore_standby: OperationKind.REINIT,
    operations.restart: OperationKind.RESTART,
    reload: OperationKind.RELOAD,
}

AT_REST = "at_rest"
IDLE_RULE_NAMES = frozenset({AT_REST, watch_server.__name__, slots.advance_slots.__name__})
"""Values of `Decision.rule` that need no prompt follow-up. Slots advance with every WAL segment."""


def decide(state: ClusterState, observation: Observation, policy: Policy) -> Decision:
    """Return the decision of the first rule that applies. Actions that would touch a hung disk are postponed.

    A rule that raises fails its operation, and is skipped. But it may be the rule that protects a stopped data
    directory, so no later rule starts or replaces that.
    """
    defects: dict[Rule, Defect] = {}
    decision = _first(state, observation, policy, defects)
    if not defects:
        return decision
    commands = (
        _abort(rule, state, observation, f"{observation.me.name}: {defect}") for rule, defect in defects.items()
    )
    proposals = (Propose(command) for command in commands if command is not None)
    return replace(decision, actions=(*proposals, *decision.actions), defects=tuple(defects.values()))


def _abort(rule: Rule, state: ClusterState, observation: Observation, reason: str) -> Command | None:
    if rule is standby_cluster.demote:
        return abort_handover(state, reason, observation.wall_time)
    if rule is fencing.hand_over:
        return abort(state, state.running_operation(), reason)
    if rule in _STEPS and (found := state.turn(observation.me.name, _STEPS[rule])) is not None:
        return abort(state, found[0], reason)
    return abort(state, running(state, _OPERATIONS[rule]), reason) if rule in _OPERATIONS else None


def _first(state: ClusterState, observation: Observation, policy: Policy, defects: dict[Rule, Defect]) -> Decision:
    for rule in RULES:
        try:
            decision = rule(state, observation, policy)
        except Exception as error:
            if rule in NEVER_SKIPPED:
                raise
            defects[rule] = Defect(rule.__name__, error)
            if observation.postmaster is None and RULES.index(rule) < RULES.index(startup.start_standby):
                return Decision(f"not starting PostgreSQL: {defects[rule]}", rule=rule.__name__, halted=True)
            continue
        named = None if decision is None else remedies.unless_paused(replace(decision, rule=rule.__name__), observation)
        if named is not None:
            wanted = named if rule in ACTIVE_IN_PAUSE else pause.held_back(state, observation, named)
            return busy_disk.put_off(connection_gate.kept_clear(wanted, observation), observation)
    return connection_gate.kept_clear(Decision(_at_rest(state, observation), rule=AT_REST), observation)


def _at_rest(state: ClusterState, observation: Observation) -> str:
    if me(state, observation).role is NodeRole.WITNESS:
        return "witness: votes in Raft, has no PostgreSQL"
    if not state.initialised:
        return (
            f"waiting for {state.bootstrap.node} to initialize the cluster"
            if state.bootstrap
            else "waiting for `appliance bootstrap`"
        )
    if (
        upstream.needs_archive(observation)
        and observation.postmaster is not None
        and upstream.source(state, observation)
    ):
        return observation.notes.way_reason
    if observation.instance is None:
        return "waiting for PostgreSQL to respond" if observation.postmaster else startup.why_stopped(observation)
    if not observation.instance.in_recovery:
        return (
            f"primary of epoch {state.appointment.epoch}{failsafe.in_words(observation)}"
            if state.appointment
            else "primary"
        )
    if replayed_timeline(state, observation.me.name, observation.notes.pledge) is not None:
        return "replaying the archive before its promotion"
    source = observation.instance.upstream if observation.instance.restoring else upstream.source(state, observation)
    if state.standby_leader == observation.me.name:
        return (
            f"standby leader, following {observation.instance.upstream}"
            if observation.instance.upstream
            else "standby leader"
        )
    return f"standby of {source}" if observation.instance.upstream else "standby without an upstream"


def wants_lease(state: ClusterState, observation: Observation) -> int | None:
    """Return the epoch whose lease this node asks the Raft leader to renew, or None."""
    appointment = may_resume(state, observation)
    if appointment is None or state.lease is not LeaseStatus.HELD or strange(state, observation) is not None:
        return None
    return None if observation.directory.stray_pid and not owns_directory(state, observation) else appointment.epoch
