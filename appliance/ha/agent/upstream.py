"""Rules for a running standby: which upstream it receives WAL from."""

from appliance.cluster.archive_replay.sources import replayed_timeline
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import NodeRole
from appliance.ha.agent.votes import NO_SQL_S, REPLAY_GRACE_S
from appliance.ha.model.actions import (
    Action,
    Decision,
    EndReceiver,
    Follow,
    FreeReplay,
    NoteFetching,
    NoteNeedsClone,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.observation import ARCHIVE, Observation
from appliance.ha.model.predicates import me

SILENT_LIMIT_S = 3.0
"""A standby starts streaming from a reachable upstream within milliseconds."""
FETCH_LIMIT_S = 120.0
"""An archive that has not delivered the next segment for this long is given up."""
_HUNG_FETCH_S = 900.0
"""The same if replay does not show that it waits for WAL, because each attempt takes long to fail."""
_BLOCKED_S = 1.0
_STOP = StopPostgres(StopMode.FAST)
_RESTART_PAUSE_S = 10.0
"""A standby that has just started is not stopped again for the same reason, because its upstream may be offline."""


def upstream(state: ClusterState, node: str, pledge: int, relay: str = "") -> str:
    """Return the upstream of `node`, which is pledged to election `pledge`, or empty. `relay` replaces the primary.

    R6: a pledged node receives no WAL until it follows a primary of that epoch or a later one. It follows a new primary
    only after the promotion is recorded, because only then is the timeline known.
    """
    appointment = state.appointment
    if appointment is None or state.election is not None or pledge > appointment.epoch:
        return ""
    if state.standby_leader == node:
        return SOURCE
    if appointment.node == node or not state.has_source:
        return ""
    return relay or appointment.node


def source(state: ClusterState, observation: Observation) -> str:
    """Return this node's upstream, or empty."""
    return upstream(state, observation.me.name, observation.notes.pledge, observation.relay)


def restores(state: ClusterState, policy: Policy, name: str) -> bool:
    """Return whether the member restores WAL from the archive. It streams while commits may still wait for it (R8)."""
    member = state.members.get(name)
    if member is None or not member.nostream or not policy.restore_command:
        return False
    return not state.may_wait_for(name)


def replay_archive(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restore WAL from the archive before a promotion. Neither paused replay nor a query may hold that up (R34)."""
    timeline = replayed_timeline(state, observation.me.name, observation.notes.pledge)
    if timeline is None or not _in_recovery(observation):
        return None
    configured = observation.instance.upstream if observation.instance is not None else observation.told_upstream
    if configured != f"{ARCHIVE}{timeline}":
        return Decision(f"replaying timeline {timeline} from the archive", (Follow(""),))
    if (
        observation.instance is not None
        and observation.activity is not None
        and observation.activity.stalled_s > _BLOCKED_S
    ):
        return Decision("ending what blocks the replay of the archive", (FreeReplay(),))
    return None


def follow(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Point the standby at its current upstream, or at none, with a reload (R6).

    A standby that accepts no connections is reconfigured too: it may be waiting for WAL from a lost primary to become
    consistent.

    During an election, neither paused replay nor a query may hold up replay. The startup process is what stops the WAL
    receiver, so the node does that itself if replay is blocked.
    """
    if not _in_recovery(observation) or me(state, observation).role is NodeRole.WITNESS:
        return None
    if replayed_timeline(state, observation.me.name, observation.notes.pledge) is not None:
        return None
    instance, wanted = observation.instance, source(state, observation)
    address = state.members[wanted].postgres if wanted in state.members else ""
    from_archive = bool(address) and restores(state, policy, observation.me.name)
    if wanted == SOURCE and state.standby is not None:
        address = observation.source.report.address if observation.source.report is not None else ""
        from_archive = not address and state.standby.adopted and bool(state.standby.source.restore_command)
    if from_archive and state.appointment is not None:
        address = f"{ARCHIVE}{state.appointment.timeline}"
    configured = instance.upstream if instance is not None else observation.told_upstream
    receives = instance is not None and instance.receiver_running
    replays = instance is not None and not instance.replay_waits
    if configured == address and (address or not (receives or (replays and state.election is not None))):
        return None
    if not address:
        actions: list[Action] = [Follow(""), FreeReplay()] if replays else [Follow("")]
        if (
            instance is not None
            and instance.receiver_pid
            and not configured
            and observation.electing_s >= REPLAY_GRACE_S
        ):
            actions.insert(0, EndReceiver(instance.receiver_pid, resume=observation.electing_s >= NO_SQL_S))
        return Decision(f"stopping replication until {wanted or 'a primary'} is available", tuple(actions))
    return Decision(f"following {wanted} at {address}", (Follow(wanted),))


def start_larger(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a standby that paused replay because the primary has a higher max_connections or a similar setting.

    It would keep confirming WAL without ever replaying it. The restart uses the primary's values.
    """
    if observation.instance is None or not observation.instance.too_small:
        return None
    names = ", ".join(observation.instance.too_small)
    return Decision(f"restarting PostgreSQL because replay needs the primary's higher values of {names}", (_STOP,))


def _in_recovery(observation: Observation) -> bool:
    """Use PostgreSQL's answer, or the signal file if it does not respond."""
    if observation.instance is not None:
        return observation.instance.in_recovery
    return observation.postmaster is not None and observation.directory.standby_signal


def left_behind(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Turn to the archive when the primary has removed the WAL that a standby needs next, or else rebuild it (R15).

    This needs a running primary: without one, the standby's data may be the best that is left. It does not apply to a
    standby that restores from the archive, or to a cascading one, which switches to the primary when its upstream has
    nothing to send.
    """
    instance, fetches = observation.instance, observation.notes.way is Way.ARCHIVE
    if fetches and instance is not None and instance.gets_wal and instance.lsn >= observation.source_oldest_lsn:
        return Decision("the missing WAL has arrived", (NoteFetching(needed=False),))
    if observation.relay or restores(state, policy, observation.me.name):
        return None
    there, ends_lsn = source(state, observation), _waits_at(observation)
    if there == SOURCE:
        reason = "the source has removed the WAL that this member needs next"
        return (
            Decision(reason, (NoteNeedsClone(),)) if observation.source.wal_removed and ends_lsn is not None else None
        )
    if not there or state.leader is None or ends_lsn is None or ends_lsn >= observation.source_oldest_lsn:
        return None
    ends, begins = format_lsn(ends_lsn), format_lsn(observation.source_oldest_lsn)
    reason = f"required WAL was removed: the local WAL ends at {ends}, but the oldest WAL on {there} starts at {begins}"
    if not may_fetch(state, policy):
        return Decision(reason, (NoteNeedsClone(),))
    gaps = state.backups.catalog.gaps if state.backups.catalog is not None else ()
    if any(gap.start_lsn < observation.source_oldest_lsn and ends_lsn < gap.end_lsn for gap in gaps):
        return Decision(f"{reason}, and the archive has a gap in between", (NoteNeedsClone(),))
    if not fetches:
        reason = f"fetching WAL from the archive, because {there} has removed the WAL from {ends} to {begins}"
        return Decision(reason, (NoteFetching(), Follow(there)))
    late = observation.fetch_idle_s > FETCH_LIMIT_S
    return Decision(f"{reason}, and the archive does not deliver it", (NoteNeedsClone(),)) if late else None


def may_fetch(state: ClusterState, policy: Policy) -> bool:
    return policy.backup.enabled and bool(state.backups.stanza) and state.standby is None


def needs_archive(observation: Observation) -> bool:
    """Return whether a fetching standby still lacks WAL that the primary has removed.

    PostgreSQL turns to streaming only when restore_command fails, which it never does for a delayed standby.
    """
    arrived = observation.instance is not None and 0 < observation.source_oldest_lsn <= observation.instance.lsn
    return observation.notes.way is Way.ARCHIVE and not arrived


def _waits_at(observation: Observation) -> int | None:
    """Return the end of WAL of a standby that cannot continue without more; None if it can, or if that is unknown.

    All local WAL must have been replayed, because that needs no upstream. A standby that accepts no connections cannot
    report this, but it needs more in any case if its data pages are ahead of its WAL.
    """
    instance, directory = observation.instance, observation.directory
    if instance is not None:
        held = observation.lag is not None and (observation.lag.delaying or observation.lag.blocker)
        hangs = observation.fetch_idle_s > _HUNG_FETCH_S and not held
        waits = instance.in_recovery and not instance.streaming and (instance.replay_waits or hangs)
        return instance.lsn if waits else None
    ends_lsn = directory.wal_end_lsn
    return ends_lsn if ends_lsn is not None and ends_lsn < directory.min_recovery_lsn else None


def leave_dead_timeline(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a standby that waits for a timeline which never became part of the cluster's history (R14).

    Its WAL receiver learned of the timeline from a primary that was lost before sending any of its WAL. A running
    PostgreSQL never gives up its recovery target ("new timeline is not a child of database system timeline"). After a
    restart it uses the newest history file: the current primary's, which the receiver has fetched.
    """
    instance, there, appointment = observation.instance, source(state, observation), state.appointment
    if appointment is None or not _in_recovery(observation) or not there or state.leader is None:
        return None
    if instance is not None and (instance.streaming or not instance.replay_waits or instance.silent_s < SILENT_LIMIT_S):
        return None
    if observation.postmaster is None or observation.postmaster.age_s < _RESTART_PAUSE_S:
        return None
    *others, newest = sorted((instance or observation.directory).histories) or [0]
    if newest != appointment.timeline:  # a restart would choose the wrong timeline again
        return None
    dead = [number for number in others if not descent(state.timelines, appointment.timeline, number)]
    if not dead:
        return None
    reason = f"recovery is waiting for abandoned timeline {dead[-1]}, but {there} is on timeline {appointment.timeline}"
    return Decision(f"{reason}: restarting PostgreSQL", (_STOP,))


def restart_outdated(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a standby that cannot start streaming after a package update.

    Each new WAL receiver loads libpqwalreceiver, whose new version may need symbols that the running server lacks.
    """
    instance = observation.instance
    if (
        instance is None
        or observation.postmaster is None
        or not observation.postmaster.outdated
        or not source(state, observation)
    ):
        return None
    if not instance.upstream or instance.gets_wal or instance.silent_s < SILENT_LIMIT_S:
        return None
    return Decision("restarting PostgreSQL because it does not stream, and its executable was replaced", (_STOP,))
