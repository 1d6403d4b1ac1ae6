"""Small predicates on the cluster state and the node's observation that several rules share."""

from collections.abc import Mapping

from appliance.cluster import elections, synchronous
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import NOTHING, OperationKind
from appliance.cluster.sites.roles import awaited_end
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent, parted_at
from appliance.cluster.values import Appointment, LeaseStatus, Member, NodeRole, Position
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Observation
from appliance.ha.model.reports import Report, ReportSeen
from appliance.ha.model.timeline_position import Standing, standing

CRASH_LOOP = 3
_CHECKPOINT_PAUSE_S = 1.0
_ROLE_CHANGE_S = 0.8
FAILOVER_S = 10.0
"""An election that stays open for longer is not an ordinary failover: there may be no member left to copy from."""


def me(state: ClusterState, observation: Observation) -> Member:
    """Return this node's entry in the cluster state, or its own description until it is registered."""
    return state.members.get(observation.me.name, observation.me)


def appointed(state: ClusterState, observation: Observation) -> Appointment | None:
    """Return the last election result if this node won it. Its lease may have ended."""
    appointment = state.appointment
    return appointment if appointment is not None and appointment.node == observation.me.name else None


def needs_lease(appointment: Appointment, observation: Observation) -> bool:
    """Return True unless the guard has no deadline and the log has marked the primary as unguarded (R17)."""
    return bool(observation.guarded) or not (
        appointment.unguarded or observation.notes.unguarded_epoch == appointment.epoch
    )


def may_resume(state: ClusterState, observation: Observation) -> Appointment | None:
    """Return this node's election result while it is valid.

    The lease must be held and no election open. The node must never have been fenced in that epoch (R4), nor have
    pledged to a later election (R5).
    """
    appointment = appointed(state, observation)
    if appointment is None or state.lease is not LeaseStatus.HELD or state.election is not None:
        return None
    return (
        appointment
        if appointment.epoch > observation.notes.fenced_epoch and appointment.epoch >= observation.notes.pledge
        else None
    )


def is_writable(observation: Observation) -> bool:
    """Return whether a postmaster is running as a primary, or is about to. Without SQL, the signal file decides."""
    if observation.postmaster is None:
        return False
    if observation.instance is not None:
        return not observation.instance.in_recovery
    return not observation.directory.standby_signal


def holds_lease(state: ClusterState, observation: Observation, policy: Policy) -> bool:
    """Return whether enough of the current epoch's lease is left to start an action."""
    appointment, lease = may_resume(state, observation), observation.lease
    return (
        appointment is not None
        and lease is not None
        and lease.epoch == appointment.epoch
        and lease.left_s > policy.fence_below_s
    )


def crash_loop(observation: Observation) -> bool:
    """Return whether primaries have crashed so often lately that failing over does not help (R11)."""
    return observation.recent_crashes >= CRASH_LOOP


def owns_directory(state: ClusterState, observation: Observation) -> bool:
    """Whether the node may signal a postmaster in its data directory (R4).

    A system identifier alone is no proof: a cluster restored from a backup shares it with the original server.
    """
    directory = observation.directory
    if not state.initialised:  # also a member that has not read its log yet
        return observation.notes.epoch > 0 and directory.incarnation != ""
    if directory.system_identifier != state.system_identifier and observation.upgrade is None:
        return False
    return bool(directory.incarnation or directory.laid_aside or observation.notes.epoch)


def foreign_directory(state: ClusterState, observation: Observation) -> bool:
    """Whether data_dir holds a stopped primary that this node has never managed, and no operator has given it up (R12).

    It may be the server from whose backup the cluster was restored, with commits that exist nowhere else.
    """
    directory = observation.directory
    if (
        not state.initialised
        or not same_cluster(state, observation)
        or owns_directory(state, observation)
        or directory.stray_pid
    ):
        return False
    requested = observation.notes.needs_clone or me(state, observation).rebuilding
    return directory.was_primary and not directory.standby_signal and not requested


def restarts_in_place(state: ClusterState, observation: Observation) -> bool:
    """Return whether this primary is in a requested restart: it stopped cleanly, and no start has failed so far."""
    found = state.turn(observation.me.name, OperationKind.RESTART)
    return (
        found is not None
        and not found[1].by_switchover
        and observation.directory.shut_down
        and observation.failed_start is None
    )


def started_on_request(state: ClusterState, observation: Observation) -> bool:
    """Return whether an operator is starting a PostgreSQL that was down in a pause (R17).

    It may have been down for any length of time. The operation has its own timeout.
    """
    found = state.turn(observation.me.name, OperationKind.RESTART)
    return found is not None and found[1].replaces == NOTHING and state.pause is not None


def wait_after_failed_checkpoint(observation: Observation) -> bool:
    """Back off after a failed checkpoint. The cause may be temporary, and retrying at every poll would add to it."""
    return observation.failed_checkpoint is not None and observation.failed_checkpoint.seconds < _CHECKPOINT_PAUSE_S


def awaits_recovery(state: ClusterState, observation: Observation) -> bool:
    """Return whether the log holds a recovery not yet applied here. Data and local state cannot be judged yet
    (R13a)."""
    return observation.log_incarnation > state.recovery.number


def behind(state: ClusterState, observation: Observation) -> str | None:
    """Return why this state is too old to act on, or None. Epochs from another history are ignored (R13a)."""
    if awaits_recovery(state, observation):
        return f"waiting for the Raft log to reach quorum recovery {observation.log_incarnation}"
    if state.initialised and observation.notes.recovery != state.recovery.number:
        return None
    epoch = state.appointment.epoch if state.appointment is not None else 0
    if not state.initialised and observation.notes.epoch and observation.contact_s is not None:
        found = (
            f"notes.json is from another cluster, which had reached epoch {observation.notes.epoch},"
            f" but this cluster is new"
        )
        return (
            f"{found}: stop this node, remove notes.json and the other leftovers in its state_dir, and start it again"
        )
    if epoch < observation.notes.epoch:
        return f"waiting for the Raft log to reach epoch {observation.notes.epoch}, which this node has already seen"
    if state.sync_now.version < observation.notes.sync_version:
        return f"waiting for the Raft log to reach the loaded synchronous set version {observation.notes.sync_version}"
    return None


def same_cluster(state: ClusterState, observation: Observation) -> bool:
    """Return whether the data directory has this cluster's system identifier and current history (R13a)."""
    directory = observation.directory
    if directory.system_identifier != state.system_identifier or awaits_recovery(state, observation):
        return False
    return state.counts(directory.incarnation, directory.recovery)


def strange(state: ClusterState, observation: Observation) -> str | None:
    """Explain why the data directory is not this cluster's, with the fix; None if it is, or is not PostgreSQL's."""
    directory = observation.directory
    if not state.initialised or directory.kind is not DirectoryKind.CLUSTER or directory.problem:
        return None
    if same_cluster(state, observation) or awaits_recovery(state, observation):
        return None
    if directory.system_identifier != state.system_identifier:
        return (
            f"the data directory has system identifier {directory.system_identifier}, but the cluster has"
            f" {state.system_identifier}: move the directory away so that this node is reinitialized"
        )
    return (
        f"the data directory is from another history (quorum recovery {directory.recovery}) than the cluster"
        f" (quorum recovery {state.recovery.number}): move it away or remove it so that this node is reinitialized"
    )


def changes_role(observation: Observation) -> bool:
    """Return whether PostgreSQL has only just started or stopped being a primary. Clients are then still waiting."""
    return observation.role_changed_s is not None and observation.role_changed_s < _ROLE_CHANGE_S


def wal_standing(state: ClusterState, observation: Observation) -> Standing:
    """Locate this node's WAL in the cluster's timeline history (R14)."""
    directory, instance, appointment = observation.directory, observation.instance, state.appointment
    if (
        state.standby is not None
        and appointment
        and instance
        and instance.streaming
        and instance.timeline > appointment.timeline
    ):
        return Standing.UNKNOWN  # the source may have taken the number of an abandoned timeline (R24)
    if instance is not None:
        # Received WAL may end inside a record that was never completed, and so was never part of the WAL (R6).
        whole = not instance.in_recovery or (instance.replay_waits and not instance.receiver_running)
        return standing(state, instance.timeline, instance.lsn if whole else instance.replayed_lsn)
    if not directory.was_primary or (directory.standby_signal and not directory.shut_down):
        # It is, or was about to be, in recovery as a standby, which will eventually show the position. Until then the
        # control file gives a lower bound. This covers a crashed primary that started as a standby, a copy of a primary
        # that never ran, and a standby that is unresponsive at the moment. A rewound standby accepts no connections
        # until it has the WAL for its data pages. If that WAL is not part of the history, it never will.
        reached = _reached(state, observation)
        return standing(state, reached.timeline, reached.lsn)
    if promoted_by_hand(state, observation):
        return Standing.DIVERGED
    if directory.shut_down:
        # The shutdown checkpoint is the last record, so the switch point must lie after its start.
        return standing(state, directory.timeline, directory.checkpoint_lsn + 1)
    if appointment is None or not appointment.opened:
        return Standing.UNKNOWN
    # A crashed primary: the end of its WAL is unknown until recovery has run.
    return Standing.SAME if directory.timeline == appointment.timeline else Standing.DIVERGED


def keeps_lease_while_down(state: ClusterState) -> bool:
    """Return whether the only data member keeps its epoch through a stop. A new promotion empties unlogged tables."""
    with_data = [member for member in state.members.values() if member.role is not NodeRole.WITNESS]
    is_alone = len(with_data) == 1 and state.site is None and state.standby is None
    return is_alone and state.primary == with_data[0].name and state.running_operation() is None


def was_given(state: ClusterState, observation: Observation, timeline: int) -> bool:
    """Return whether this timeline was assigned to this node (R14)."""
    return any(t.number == timeline and t.node == observation.me.name for t in state.timelines)


def promoted_by_hand(state: ClusterState, observation: Observation) -> bool:
    """Return whether a primary wrote in this directory on a timeline that was not assigned to this node (R14).

    Its WAL could be mistaken for that of the timeline's real owner, even by pg_rewind. A copy that has not run yet does
    not count.
    """
    directory = observation.directory
    if directory.standby_signal and state.generation.start == Position(directory.timeline, directory.checkpoint_lsn):
        return False  # R22: an upgraded standby has the control file that pg_upgrade wrote on the primary
    wrote = directory.was_primary and (directory.shut_down or not directory.standby_signal)
    stopped = observation.postmaster is None  # for a running server, the information about its files predates its start
    return stopped and wrote and not was_given(state, observation, directory.timeline)


def least_lsn(observation: Observation) -> int:
    """Return the position that the control file proves this directory to have reached."""
    return max(observation.directory.checkpoint_lsn, observation.directory.min_recovery_lsn)


def _reached(state: ClusterState, observation: Observation) -> Position:
    """Return the control file's position, unless the WAL files of a stalled standby show that it has diverged."""
    last, appointment = observation.directory.last_record, state.appointment
    if (
        last
        and appointment
        and last.timeline < appointment.timeline
        and standing(state, last.timeline, last.lsn) is Standing.DIVERGED
    ):
        return last
    return Position(observation.directory.timeline, least_lsn(observation))


def needs_rebuild(state: ClusterState, observation: Observation) -> str | None:
    """Return why this node's directory must be rewound or cloned before it takes part again, or None (R13, R14)."""
    member, directory = me(state, observation), observation.directory
    if not state.initialised or directory.kind is DirectoryKind.FOREIGN:
        return None
    if directory.kind is not DirectoryKind.CLUSTER:
        return "there is no data directory"
    if not same_cluster(state, observation):
        # The owner of a damaged directory cannot be determined, so it is replaced only at an operator's request.
        asked = observation.notes.needs_clone and state.turn(member.name, OperationKind.REINIT) is not None
        return directory.problem if asked and directory.problem else None
    if observation.notes.needs_clone:
        return "the data directory must be reinitialized"
    if promoted_by_hand(state, observation):
        return f"PostgreSQL was promoted manually to timeline {directory.timeline} and must be reinitialized"
    if member.rebuilding:
        return "a rewind or reinitialization has been started"
    if directory.incarnation != member.incarnation or not member.incarnation:
        return "the data directory is not the one that is registered in the cluster"
    if member.name in state.reclone:
        return "the source has other WAL under the same timeline number"
    return _unusable_wal(state, observation)


def _unusable_wal(state: ClusterState, observation: Observation) -> str | None:
    member, directory = me(state, observation), observation.directory
    is_last_primary = state.last_primary is not None and state.last_primary.node == member.name
    if directory.reverted and state.election is None and not is_last_primary:
        return "the data directory has less WAL than it had before"
    if wal_standing(state, observation) is Standing.DIVERGED and not is_last_primary:
        return None if is_last_resort(state, observation) else diverged(state, observation)
    return None


def is_last_resort(state: ClusterState, observation: Observation) -> bool:
    """Return whether diverged data may vote, so that an operator can choose it (R12).

    That needs an election that has been open for FAILOVER_S, with no primary to copy from. The vote must not stand for
    commits that the directory may lack, so the directory first gets a new ID (R13).
    """
    if state.election is None or observation.electing_s < FAILOVER_S:
        return False
    return not synchronous.stands_for_commits(state.grounds, me(state, observation))


def diverged(state: ClusterState, observation: Observation) -> str:
    """Describe how this node's WAL diverges from the cluster's history, with both positions (R12)."""
    appointment, reached = state.appointment, observation.instance or _reached(state, observation)
    assert appointment is not None
    timeline, lsn = reached.timeline, reached.lsn
    steps = descent(state.timelines, appointment.timeline, timeline)
    shown = f"its WAL reaches at least {format_lsn(lsn)} on timeline {timeline}"
    if not steps:
        return f"{shown}, which is not an ancestor of timeline {appointment.timeline}"
    parted = parted_at(steps)
    left = "an unrecorded position" if parted is None else format_lsn(parted)
    return f"{shown}, but timeline {appointment.timeline} forked off at {left}"


def orphaned_wal(state: ClusterState, observation: Observation) -> str | None:
    """Describe WAL in this directory that its own primary no longer had when it voted, or return None (R12).

    A primary sends only WAL that it has flushed. So that primary lost WAL, which may hold acknowledged commits.
    """
    directory, instance = observation.directory, observation.instance
    if (
        not directory.incarnation
        or (instance is None and directory.was_primary)
        or not same_cluster(state, observation)
    ):
        return None
    if wal_standing(state, observation) is not Standing.DIVERGED:
        return None
    timeline = directory.timeline if instance is None else instance.timeline
    recovered_lsn = directory.min_recovery_lsn if directory.consistent else 0
    lsn = max(directory.checkpoint_lsn + 1, recovered_lsn) if instance is None else instance.replayed_lsn
    writer = next((t.node for t in state.timelines if t.number == timeline), "")
    votes = (e.votes.get(writer) for e in state.timeline_history if e.previous == writer and e.lost is None)
    end = next((vote for vote in votes if vote is not None and vote.timeline == timeline), None)
    if end is None or lsn <= end.lsn:
        return None
    return (
        f"it has WAL of timeline {timeline} beyond {format_lsn(end.lsn)} that {writer} had lost when the cluster"
        " continued; acknowledged commits may exist only here, so it is stopped and not rebuilt"
    )


def primary_report(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Report | None:
    """Return the report of the primary or standby leader on the current timeline; None if there is none yet."""
    appointment = state.appointment
    reported = reports.get(appointment.node) if appointment is not None and appointment.opened else None
    if appointment is None or reported is None or reported.report.in_recovery is not (state.standby_leader is not None):
        return None
    return reported.report if reported.report.timeline == appointment.timeline else None


def free_timeline(state: ClusterState, reports: Mapping[str, ReportSeen]) -> int:
    """Return the next timeline, skipping any that a standby took when it was promoted by hand (R14).

    A standby cluster skips as many as it may, because its source assigns numbers too (R24). After a site switchover
    the source's highest number is known.
    """
    highest = state.highest_timeline
    taken = max((seen.report.timeline for seen in reports.values()), default=0)
    if state.site is not None and awaited_end(state) is not None:
        taken = max(taken, state.site.term.timeline)
    elif state.standby is not None and state.last_primary is None:
        return highest + elections.TIMELINE_LEAP + 1
    return max(highest, min(taken, highest + elections.TIMELINE_LEAP)) + 1


def may_complete_archive(state: ClusterState, observation: Observation) -> bool:
    """Return whether a promotion here would inherit unarchived WAL: in a standby cluster, only with a shared stanza."""
    peer = observation.linked.site.peer
    return state.standby_leader is None or (
        state.backups.shared and (peer is None or peer.stanza == state.backups.stanza)
    )
