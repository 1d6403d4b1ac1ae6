"""Rules for a PostgreSQL that is not running: initialize, start or rebuild it."""

from appliance.cluster import synchronous
from appliance.cluster.commands import AbandonBootstrap, AdvanceOperation, FinishBootstrap, Rebuild
from appliance.cluster.config import Policy
from appliance.cluster.integrity.copies import holds_last_copy
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole, Position
from appliance.cluster.zones.values import ZoneLoss
from appliance.frozen import replace
from appliance.ha.agent.damaged_copy import instead_of_clone
from appliance.ha.agent.remedies import is_exhausted
from appliance.ha.agent.replacement import replacement
from appliance.ha.agent.site_forks import awaits_explanation, fork_loss
from appliance.ha.agent.stop import stop
from appliance.ha.agent.upstream import source
from appliance.ha.model.actions import (
    Clone,
    Decision,
    ForgetIncarnation,
    Initialise,
    NoteFenced,
    NoteNeedsClone,
    Propose,
    RenewIncarnation,
    Rewind,
    StartPrimary,
    StartStandby,
)
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.storage import is_full, least_room
from appliance.ha.model.observation import JobSeen, Observation
from appliance.ha.model.predicates import (
    FAILOVER_S,
    appointed,
    changes_role,
    foreign_directory,
    holds_lease,
    keeps_lease_while_down,
    may_resume,
    me,
    needs_rebuild,
    orphaned_wal,
    promoted_by_hand,
    same_cluster,
    started_on_request,
    strange,
    wal_standing,
)
from appliance.ha.model.remedies import Remedy
from appliance.ha.model.reports import Copying
from appliance.ha.model.timeline_position import Standing, switch_point

_RETRY_S = {"clone": 5.0, "rewind": 1.0}
_SOURCE_AWAY_RETRY_S = 1.0
"""Short, because this is no fault: a primary that is starting responds within a moment."""
_START_PAUSE_S = 0.1
"""The delay after a failed start. It doubles with each further failure."""
_START_PAUSE_LIMIT_S = 5.0
REPLACED_KEPT_S = 3600.0


def retry_after_s(job: JobSeen) -> float:
    """Return how long a failed job is shown before it is retried."""
    return _SOURCE_AWAY_RETRY_S if job.source_away else _RETRY_S.get(job.kind, 5.0)


def copying(job: JobSeen | None) -> Copying | None:
    """Return the progress of a copy; None before the first byte. The total is the source's estimate."""
    if job is None or not job.running or not job.done_bytes or not job.total_bytes:
        return None
    total_bytes = max(job.total_bytes, job.done_bytes)
    left_s = (job.seconds - job.earlier_s) * (total_bytes - job.done_bytes) / job.done_bytes
    return Copying(job.done_bytes, total_bytes, round(left_s, 1))


def progress(job: JobSeen) -> str:
    share = ""
    if (copy := copying(job)) is not None:
        left = f"{copy.left_s:.0f} s" if copy.left_s < 120 else f"{copy.left_s / 60:.0f} min"
        share = f", {100 * copy.done_bytes / copy.total_bytes:.0f} % of {copy.total_bytes / 2**20:.0f} MiB, {left} left"
    again = f"; the last attempt failed: {job.earlier_error}" if job.earlier_error else ""
    return f"{job.kind} running for {job.seconds:.0f} s{', ' + job.phase if job.phase else ''}{share}{again}"


def clean_end(state: ClusterState, observation: Observation) -> Position | None:
    """Return the last record of a cleanly shut down primary; None after a crash or for another cluster's data."""
    directory, appointment = observation.directory, appointed(state, observation)
    if directory.reverted or (appointment is not None and directory.incarnation != appointment.incarnation):
        return None  # an older cold copy was shut down cleanly too (R13b)
    if (
        strange(state, observation) is None
        and observation.postmaster is None
        and directory.shut_down
        and directory.was_primary
    ):
        return Position(directory.timeline, directory.checkpoint_lsn)
    return None


def initialise(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Run initdb on the node chosen for the bootstrap, only in a missing or empty directory."""
    if (
        state.initialised
        or state.bootstrap is None
        or state.bootstrap.node != observation.me.name
        or observation.contact_s is None
    ):
        return None
    directory = observation.directory
    if directory.kind in {DirectoryKind.MISSING, DirectoryKind.EMPTY}:
        return Decision("initializing the cluster", (Initialise(),))
    complete = directory.kind is DirectoryKind.CLUSTER and directory.incarnation and not directory.problem
    if complete and state.counts(directory.incarnation, directory.recovery):
        command = FinishBootstrap(
            node=observation.me.name,
            system_identifier=directory.system_identifier,
            incarnation=directory.incarnation,
            position=Position(directory.timeline, directory.checkpoint_lsn),
            at=observation.wall_time,
        )
        return Decision("the new data directory is complete", (Propose(command),))
    reason = directory.problem or "the data directory is not empty"
    return Decision(reason, (Propose(AbandonBootstrap(observation.me.name, reason)),))


def give_bootstrap_up(state: ClusterState, observation: Observation) -> Decision | None:
    """Abandon a failed bootstrap and record the reason. A retry would fail on the same settings."""
    job, ours = observation.job, state.bootstrap is not None and state.bootstrap.node == observation.me.name
    if job is None or job.kind != "initialise" or not job.failed or not ours or state.initialised:
        return None
    if observation.directory.kind not in {DirectoryKind.MISSING, DirectoryKind.EMPTY}:
        return None
    return Decision(f"initialise failed: {job.error}", (Propose(AbandonBootstrap(observation.me.name, job.error)),))


def cannot_be_primary(state: ClusterState, observation: Observation) -> str | None:
    """Return why the elected node's directory cannot be the primary of this epoch, or None (R13, R14)."""
    appointment, directory = appointed(state, observation), observation.directory
    if directory.kind is not DirectoryKind.CLUSTER:
        return f"the data directory is {directory.kind}"
    if directory.problem:
        return directory.problem
    if (reason := strange(state, observation)) is not None:
        return reason
    if appointment is not None and directory.incarnation != appointment.incarnation:
        return "the data directory is not the one that was elected"
    if directory.reverted:
        return "the data directory has less WAL than it had before"
    if promoted_by_hand(state, observation):
        return f"PostgreSQL was promoted to timeline {directory.timeline}, which was not assigned to this node"
    if (
        appointment is not None
        and appointment.opened
        and observation.postmaster is None
        and directory.timeline != appointment.timeline
    ):
        return f"the data directory is on timeline {directory.timeline}, not {appointment.timeline}"
    return None


def wait_after_failed_start(observation: Observation) -> Decision | None:
    """Back off after a failed start and show the error. Its cause may be temporary."""
    failed = observation.failed_start
    if failed is None:
        return None
    pause_s = min(_START_PAUSE_LIMIT_S, _START_PAUSE_S * 2 ** min(failed.in_a_row - 1, 10))
    if failed.seconds >= pause_s:
        return None
    often = f", {failed.in_a_row} times in a row" if failed.in_a_row > 1 else ""
    what = "crashed" if failed.crashed else "did not start"
    return Decision(f"PostgreSQL {what}{often}: {failed.error or 'see `appliance logs --postgres`'}")


def restart_in_place(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a crashed primary in place (R11). In asynchronous mode a failover would lose commits."""
    appointment, directory = may_resume(state, observation), observation.directory
    if appointment is None or observation.postmaster is not None or not holds_lease(state, observation, policy):
        return None
    if not appointment.opened and directory.timeline != appointment.timeline:
        return None
    if directory.standby_signal or not directory.was_primary or cannot_be_primary(state, observation) is not None:
        return None
    return wait_after_failed_start(observation) or Decision(
        f"primary of epoch {appointment.epoch}: restarting in place", (StartPrimary(appointment.epoch),)
    )


def await_lease(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Let a restarted primary wait for its lease, for at most two ttl, before it becomes a standby."""
    appointment = may_resume(state, observation)
    if appointment is None or observation.postmaster is not None or observation.directory.standby_signal:
        return None
    keeps_unlogged_rows = keeps_lease_while_down(state) and observation.directory.shut_down
    has_waited = observation.answer_age_s > 2 * policy.ttl_s and not started_on_request(state, observation)
    if holds_lease(state, observation, policy) or (has_waited and not keeps_unlogged_rows):
        return None
    return Decision(f"waiting for the lease of epoch {appointment.epoch}")


def rebuild(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Drop the data directory ID, propose `Rebuild`, stop, then rewind if possible, else clone (R13, R15)."""
    reason = needs_rebuild(state, observation)
    appointment = state.appointment
    if reason is None or appointment is None or me(state, observation).role is NodeRole.WITNESS:
        return None
    if foreign_directory(state, observation):
        return Decision("data_dir holds a server that this node has never managed; waiting for an operator")
    # The last primary has no member to copy from. As a standby, it would soon look like a valid one.
    if appointment.node == observation.me.name and state.last_primary is not None:
        return (
            Decision(f"{reason}; waiting for another member to become primary")
            if promoted_by_hand(state, observation)
            else None
        )
    if not (there := origin(state, observation)) or observation.contact_s is None:
        awaited = {None: "a running primary", observation.me.name: "a host of the source"}.get(
            state.standby_leader, appointment.node
        )
        return _keep_old(state, observation) or Decision(f"{reason}; waiting for {awaited} to copy from")
    if (kept := _must_stay(state, observation)) is not None:
        return Decision(kept) if observation.postmaster is None else stop(state, observation, policy, kept)
    if not me(state, observation).rebuilding or observation.directory.incarnation:
        return Decision(reason, (ForgetIncarnation(), Propose(Rebuild(observation.me.name))))
    if observation.postmaster is not None:
        return stop(state, observation, policy, reason)
    given_up = was_given_up(state, observation)
    if not given_up and _rewindable(state, observation, policy) and not promoted_by_hand(state, observation):
        return Decision(f"{reason}: running pg_rewind against {there}", (Rewind(there, appointment.timeline),))
    donor = there if there == SOURCE else observation.donor or there
    way = replacement(state, observation, policy, donor, claimed=automatic_loss(state, observation) is not None)
    reason += "; pg_rewind has not made the directory usable" * is_exhausted(Remedy.REWIND, observation)
    if given_up:
        reason += "; the loss of that WAL was accepted" + ", so the old directory is kept" * (
            Clone(donor) in way.actions
        )
    return instead_of_clone(state, observation, donor) or replace(way, because=f"{reason}: {way.because}")


def _must_stay(state: ClusterState, observation: Observation) -> str | None:
    """Return why the directory has WAL that no rebuild could keep, or None (R12)."""
    if awaits_explanation(state, observation):
        return "it has diverged; waiting for the other site to report whether that WAL has acknowledged commits"
    if (
        (loss := automatic_loss(state, observation))
        and observation.lost is not None
        and observation.lost.operation != loss.operation
    ):
        return "it has WAL that was given up, and so has an earlier directory; both stay until `appliance lost drop`"
    return None if observation.notes.needs_clone else orphaned_wal(state, observation)


def origin(state: ClusterState, observation: Observation) -> str:
    """Return the server that this member would be rewound or cloned from now, or an empty string.

    In a standby cluster the standby leader goes first, so that the others keep a complete copy meanwhile (R24).
    """
    if state.standby is not None and state.standby_leader is not None and not observation.source.may_copy:
        return ""
    if state.standby_leader == observation.me.name:
        return SOURCE
    return state.leader or "" if state.has_source else ""


def _keep_old(state: ClusterState, observation: Observation) -> Decision | None:
    """Keep a directory that was to be replaced: with no primary to copy from, it may be the best one left (R13).

    A rebuild that was only marked locally is cancelled at once. One that has started is completed as if the directory
    had been copied from itself. The member is then in no synchronous set and is not a holder, so no election assumes
    that it has WAL which it may lack. The same applies to a diverged directory, which only an operator can then make
    primary (R12).
    """
    member, directory = me(state, observation), observation.directory
    if state.election is None or observation.contact_s is None or directory.half_rewound or directory.problem:
        return None
    if (
        directory.kind is not DirectoryKind.CLUSTER
        or promoted_by_hand(state, observation)
        or member.name in state.reclone
    ):
        return None
    if state.restore_in(Phase.ELECTING) is not None and directory.timeline < state.backups.restored_timeline:
        return None  # it would serve the replaced data while the restoring member stops and recovers
    diverged = wal_standing(state, observation) is Standing.DIVERGED
    if directory.incarnation and directory.incarnation == member.incarnation and not diverged:
        return Decision("no primary to copy from: voting with the existing data", (NoteNeedsClone(needed=False),))
    replaceable = (observation.notes.needs_clone or diverged) and member.name not in synchronous.named(state.grounds)
    begun = member.rebuilding or replaceable
    if not begun or observation.electing_s < FAILOVER_S:
        return None
    reason = f"no primary to copy from for {observation.electing_s:.0f} s: continuing with the existing data"
    if (reinit := state.turn(member.name, OperationKind.REINIT)) is not None:  # the new ID would count as its success
        return Decision(reason, (Propose(AdvanceOperation(reinit[0].id, Phase.FAILED, observation.wall_time, reason)),))
    if member.rebuilding:
        return Decision(reason, (RenewIncarnation(),))
    return Decision(reason, (ForgetIncarnation(), Propose(Rebuild(member.name))))


def was_given_up(state: ClusterState, observation: Observation) -> bool:
    """Return whether this directory may hold commits whose loss an operator accepted (R12).

    A clone preserves such a directory, and a rewind would not. The commits are on the timeline that the history left at
    that failover. That timeline may no longer be part of the history: the chosen member may have been behind its start,
    or may have been lost before it accepted writes.
    """
    appointment, timeline = state.appointment, observation.directory.timeline
    if appointment is None:
        return False
    if fork_loss(state, observation) is not None:
        return True
    loss = state.zones.unreviewed
    if 0 < timeline < max(state.backups.restored_timeline, loss.timeline if loss is not None and not loss.zone else 0):
        return True
    left = switch_point(state.timelines, appointment.timeline, timeline)
    until = appointment.timeline if left is None else left.number
    return any(h.lost is not None and timeline < h.timeline <= until for h in state.timeline_history)


def automatic_loss(state: ClusterState, observation: Observation) -> ZoneLoss | None:
    """Return the automatic failover whose lost commits this directory may hold, until an operator drops them (R23)."""
    loss = state.zones.unreviewed
    holds = loss is not None and 0 < observation.directory.timeline < loss.timeline and was_given_up(state, observation)
    return loss if holds and observation.directory.kind is DirectoryKind.CLUSTER else fork_loss(state, observation)


def keeps_present(state: ClusterState, observation: Observation, replaced_s: float) -> bool:
    """Return whether a clone keeps this directory in place of the one that has been kept for `replaced_s` (R12).

    Otherwise the older one stays, even beyond its hour: a copy that never streamed has nothing that other members lack.
    """
    if observation.directory.kind is not DirectoryKind.CLUSTER:
        return False
    had_its_hour = replaced_s >= REPLACED_KEPT_S
    unique = (
        was_given_up(state, observation)
        or observation.me.name in state.reclone
        or holds_last_copy(state, observation.me.name)
    )
    return unique or (had_its_hour and wal_standing(state, observation) is Standing.DIVERGED)


def _rewindable(state: ClusterState, observation: Observation, policy: Policy) -> bool:
    """Check whether pg_rewind can be used. The job first finishes an interrupted recovery (R15)."""
    directory = observation.directory
    if directory.kind is not DirectoryKind.CLUSTER or observation.notes.needs_clone or not policy.use_pg_rewind:
        return False
    if is_exhausted(Remedy.REWIND, observation):
        return False
    if holds_last_copy(state, observation.me.name):  # a clone keeps the directory (R29)
        return False
    return observation.source.may_rewind and observation.me.name not in state.reclone


def start_last(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Keep the old primary of a switchover stopped for a moment, if neither its vote nor its confirmation is needed."""
    spare = state.synchronous and (
        len(observation.successors) > state.sync_now.wanted.k or _has_standbys(state, observation)
    )
    if (
        not spare
        or not changes_role(observation)
        or clean_end(state, observation) is None
        or may_resume(state, observation) is not None
    ):
        return None
    return Decision("delaying the start of PostgreSQL while another member is promoted")


def _has_standbys(state: ClusterState, observation: Observation) -> bool:
    """Return whether a new primary has enough other synchronous standbys with its WAL. It is no successor any more."""
    appointment, wanted = state.appointment, state.sync_now.wanted
    if appointment is None or state.primary in {None, observation.me.name}:
        return False
    return len(wanted.members & appointment.holders - {observation.me.name}) >= wanted.k > 0


def start_standby(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Start as a standby to serve reads. Without a primary, start without an upstream."""
    directory = observation.directory
    if observation.postmaster is not None or me(state, observation).role is NodeRole.WITNESS or not state.initialised:
        return None
    if directory.kind is not DirectoryKind.CLUSTER or directory.problem or not same_cluster(state, observation):
        return None
    if observation.contact_s is None:  # it may have been removed while it was down, and its data may be withdrawn
        return Decision("waiting for a quorum before starting PostgreSQL")
    if (waiting := _await_space(state, observation) or wait_after_failed_start(observation)) is not None:
        return waiting
    appointment = may_resume(state, observation)
    fence = (NoteFenced(appointment.epoch),) if appointment is not None and appointment.opened else ()
    there = source(state, observation)
    return Decision(
        f"starting as a standby of {there}" if there else "starting as a standby without an upstream",
        (*fence, StartStandby(there)),
    )


def _await_space(state: ClusterState, observation: Observation) -> Decision | None:
    """Keep a standby stopped that has failed on a full disk. Releasing the reserve gives it one more start.

    Without another leader it keeps trying, because an election may need its WAL.
    """
    storage = observation.storage
    if observation.failed_start is None or storage is None or state.leader in {None, observation.me.name}:
        return None
    if is_full(storage):
        problem = least_room(storage)
    elif storage.other is not None and storage.other.exhausted:
        problem = f"cannot write in {storage.other.path}"
    else:
        return None
    return Decision(f"{problem}: free space or enlarge the disk, but delete nothing in pg_wal; PostgreSQL then starts")


def why_stopped(observation: Observation) -> str:
    directory = observation.directory
    if directory.kind is DirectoryKind.FOREIGN and not directory.problem:
        return (
            "the data directory contains files that are not PostgreSQL's: move them away or change postgresql.data_dir"
        )
    return directory.problem or "PostgreSQL is stopped"
