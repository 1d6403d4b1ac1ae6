"""The primary's side of synchronous replication: the set that PostgreSQL loads, and how a change is finalized (R8)."""

from appliance.cluster import synchronous
from appliance.cluster.commands import FinaliseSync
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.values import SyncSet, SyncVersion
from appliance.ha.model.actions import Decision, EndSenders, MarkWal, ProbeCommit, Propose, ShowSync
from appliance.ha.model.observation import InstanceSeen, Observation, SyncProgress
from appliance.ha.model.predicates import may_resume

NOT_APPOINTED = 0
"""The synchronous set version loaded by every PostgreSQL that is not the elected primary."""


def to_load(state: ClusterState, node: str) -> SyncVersion | None:
    """Return the synchronous set version for this node's settings; None if it is not the elected primary.

    Every other node lists a standby that never connects (R5, T7). So after a promotion even the first commit waits, and
    a PostgreSQL that was promoted without being elected acknowledges no commits.
    """
    appointment = state.appointment
    return state.sync_now if appointment is not None and appointment.node == node else None


def waits_for(state: ClusterState, node: str, *, in_recovery: bool) -> SyncSet | None:
    """Return the standbys that this node's commits wait for; None for a standby that never connects.

    T7: the checkpointer owns the flag that makes commits wait, and clears it when it reads an empty set. A standby that
    had loaded an empty set would accept writes before the flag is set again. So only a promoted primary loads one. In
    asynchronous mode the first commits of a new primary wait for that reload.
    """
    loaded = to_load(state, node)
    if loaded is None or loaded.wanted.blocked or (in_recovery and loaded.wanted.k == 0):
        return None
    return loaded.wanted


def needs_no_standby(state: ClusterState, node: str) -> bool:
    """Return whether this primary's newest set is empty, so that its own node may confirm commits (R8)."""
    wanted = waits_for(state, node, in_recovery=False)
    return wanted is not None and wanted.k == 0


def settle_sync(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Finalize the newest set once all four steps of R8 have been observed, in order. Writes never wait for this."""
    appointment, instance = may_resume(state, observation), observation.instance
    if appointment is None or not appointment.opened or instance is None or instance.in_recovery or state.settled:
        return None
    newest, progress = state.sync_now, observation.sync
    name = f"synchronous set version {newest.version}"
    if progress.version != newest.version:
        return Decision(f"{name}: checking that it is loaded", (ShowSync(newest.version),))
    if observation.lease is not None and observation.lease.reads_too_long:
        return None  # R9a: this set may allow an election before that read lease ends
    done = Decision(f"{name} is in effect", (Propose(FinaliseSync(appointment.epoch, newest.version)),))
    if not appointment.before and _same_members(state):
        return done
    if synchronous.makes_wait(newest) and (probing := await_checkpointer(state, observation)):
        return probing
    return _follow_walsenders(state, instance, progress, name) or _follow_wal(newest, instance, progress, name) or done


def await_checkpointer(state: ClusterState, observation: Observation) -> Decision | None:
    """Probe until commits wait, or do not wait, as the primary's newest set requires (R8 a).

    The checkpointer makes that change, but not during a requested checkpoint. So one that can wait comes after this.
    """
    newest = state.sync_now
    name, waits = f"synchronous set version {newest.version}", synchronous.makes_wait(newest)
    if waits and not _began_empty(state):
        return None
    if observation.sync.version != newest.version:
        return Decision(f"{name}: checking that it is loaded", (ShowSync(newest.version),))
    if observation.sync.waits is waits:
        return None
    return Decision(f"{name}: checking that PostgreSQL's checkpointer has applied it to commits", (ProbeCommit(),))


def _same_members(state: ClusterState) -> bool:
    """Return whether only failsafe_mode or the order changed, so that the votes required by R7 stay the same.

    Empty sets are excluded: one may make commits wait while another does not (T7).
    """
    shown = {(listed.wanted.k, listed.wanted.members) for listed in state.sync}
    return len(shown) == 1 and state.sync_now.wanted.k > 0


def _follow_walsenders(
    state: ClusterState, instance: InstanceSeen, progress: SyncProgress, name: str
) -> Decision | None:
    """Wait until each walsender that may count by an earlier set has loaded the new one or exited (R8 b)."""
    newest = state.sync_now
    if progress.first_lsn is None:
        return Decision(f"{name}: writing the first WAL marker", (MarkWal(newest.version, first=True),))
    members, before = _may_count(state), progress.walsenders
    late = (s for s in instance.senders if s.pid in before and s.flushed_lsn < progress.first_lsn)
    old = sorted({s.member for s in late if s.member in members})
    if leaving := tuple(member for member in old if member not in newest.wanted.members):
        reason = f"{name}: terminating the walsenders of {', '.join(leaving)}, which may still confirm commits"
        return Decision(reason, (EndSenders(leaving),))
    if old:
        return Decision(f"{name}: waiting for {', '.join(old)} to flush WAL up to {format_lsn(progress.first_lsn)}")
    return None


def _may_count(state: ClusterState) -> frozenset[str]:
    """Return the members whose walsenders may confirm commits under an earlier set.

    After an asynchronous period that can be any member: the set before it is no longer listed, and may never have been
    finalized.
    """
    if any(listed.wanted.asynchronous for listed in state.sync):
        return frozenset(state.members)
    return synchronous.union(state.sync)[0]


def _follow_wal(newest: SyncVersion, instance: InstanceSeen, progress: SyncProgress, name: str) -> Decision | None:
    """Wait until k of the new set have flushed everything that could have been acknowledged before (R8 c, d; T6)."""
    wanted = newest.wanted
    if wanted.k == 0:
        return None
    if progress.second_lsn is None:
        return Decision(f"{name}: writing the second WAL marker", (MarkWal(newest.version, first=False),))
    have = {s.member for s in instance.senders if s.member in wanted.members and s.flushed_lsn >= progress.second_lsn}
    if len(have) >= wanted.k:
        return None
    position = format_lsn(progress.second_lsn)
    return Decision(f"{name}: waiting for standbys to flush WAL up to {position} ({len(have)} of {wanted.k} required)")


def _began_empty(state: ClusterState) -> bool:
    """Detect a change from an empty set: commits do not wait until the checkpointer has loaded the new one (T7)."""
    return not all(map(synchronous.makes_wait, state.sync[:-1]))
