"""Convert the status of PostgreSQL, its data directory and the guard to the values that the rules read."""

from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path

from appliance.cluster import synchronous
from appliance.cluster.addresses import join_address
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.guard.client import GuardStatus, Postmaster
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import ARCHIVE, DirectorySeen, InstanceSeen, PostmasterSeen, SenderSeen
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.client.status_query import WalSender
from appliance.postgres.config.credentials import REPLICATION_ROLE
from appliance.postgres.datadir.control import ControlState
from appliance.postgres.datadir.directory import Directory
from appliance.postgres.datadir.incarnation import NONE, Incarnation, stored_incarnation
from appliance.postgres.wal.archive import restored_timeline

_PRIMARY_STATES = {
    ControlState.SHUT_DOWN,
    ControlState.SHUTTING_DOWN,
    ControlState.IN_CRASH_RECOVERY,
    ControlState.IN_PRODUCTION,
}


def postmaster_seen(
    postmaster: Postmaster, guard: GuardStatus | None, now_s: float, started: str = ""
) -> PostmasterSeen:
    """Describe the postmaster. The guard lists it until all its processes are gone, but reports its exit earlier."""
    ended = guard.last_exit if guard is not None and guard.ending else None
    dead = ended is not None and ended.pid == postmaster.pid
    return PostmasterSeen(now_s - postmaster.started_at_s, started, dead)


def started_at(answer: Answer) -> str:
    """Return the postmaster's start time to the microsecond, which identifies it on this host."""
    return datetime.fromtimestamp(answer.postmaster_start_time, UTC).isoformat(sep=" ")


def identified(found: Directory, data_dir: Path) -> tuple[Directory, Incarnation]:
    """Add the data directory ID. A read error is reported as a problem, because a missing ID causes a rebuild."""
    if found.kind is not DirectoryKind.CLUSTER:
        return found, NONE
    try:
        return found, stored_incarnation(data_dir)
    except OSError as error:
        return replace(found, control=None, problem=f"{error.filename} cannot be read: {error.strerror}"), NONE


def directory_seen(found: Directory, incarnation: Incarnation, stray_pid: int) -> DirectorySeen:
    control = found.control
    if control is None:
        return DirectorySeen(
            found.kind, standby_signal=found.standby_signal, problem=found.problem, stray_pid=stray_pid
        )
    return DirectorySeen(
        kind=found.kind,
        system_identifier=control.system_identifier,
        timeline=control.newest_timeline,
        shut_down=control.cleanly_shut_down,
        was_primary=control.state in _PRIMARY_STATES,
        checkpoint_lsn=control.checkpoint_lsn,
        min_recovery_lsn=control.min_recovery_lsn,
        standby_signal=found.standby_signal,
        incarnation="" if found.rewind_unfinished else incarnation.id,
        recovery=incarnation.recovery,
        laid_aside="" if found.rewind_unfinished else incarnation.aside,
        problem=found.problem,
        half_rewound=found.rewind_unfinished,
        stray_pid=stray_pid,
    )


def served_member(state: ClusterState, sender: WalSender) -> str | None:
    """Return the member whose current data directory this walsender serves, by its role and name (R7b)."""
    names = synchronous.standby_names(state).items() if sender.user == REPLICATION_ROLE else ()
    return next((member for member, name in names if name == sender.application_name), None)


def instance_seen(answer: Answer, state: ClusterState) -> InstanceSeen:
    idle = [slot for slot in answer.slots if slot.physical and not slot.active]
    upstream = upstream_address(answer.primary_conninfo, answer.restore_command)
    return InstanceSeen(
        in_recovery=answer.in_recovery,
        timeline=answer.timeline,
        lsn=answer.position_lsn,
        received_lsn=answer.received_lsn or 0,
        replayed_lsn=answer.replayed_lsn or 0,
        receiver_running=answer.receiver is not None,
        upstream=upstream,
        checkpoint_timeline=answer.checkpoint_timeline,
        slots=frozenset(slot.name for slot in answer.slots),
        streaming=answer.streaming,
        replay_waits=answer.replay_waits,
        redo_lsn=answer.redo_lsn,
        active_slots=frozenset(slot.name for slot in answer.slots if slot.active),
        idle_slots=frozenset(slot.name for slot in idle),
        lost_slots=frozenset(slot.name for slot in idle if slot.wal_status == "lost"),
        doomed_slots=frozenset(slot.name for slot in answer.slots if slot.wal_status == "unreserved"),
        slot_wal={
            slot.name: answer.position_lsn - slot.restart_lsn for slot in answer.slots if slot.restart_lsn is not None
        },
        senders=tuple(
            SenderSeen(member, sender.flushed_lsn, sender.state == "streaming", sender.pid)
            for sender in answer.walsenders
            if (member := served_member(state, sender)) is not None
        ),
        sync_version=answer.sync_version,
        refuses_writes=answer.refuses_writes,
        admits=answer.admits,
        holds_clients=answer.holds_clients,
        applications=answer.applications > 0,
        conf_load_time=answer.conf_load_time,
        receiver_pid=answer.receiver_pid,
        other_source=bool(answer.restore_command or (answer.primary_conninfo and not upstream)),
    )


@lru_cache(maxsize=8)
def upstream_address(conninfo: str, restore_command: str = "") -> str:
    """Return the host:port or the archive that the appliance configured as the upstream; empty if there is none."""
    if not conninfo and (timeline := restored_timeline(restore_command)) is not None:
        return f"{ARCHIVE}{timeline}"
    words = dict(word.partition("=")[::2] for word in conninfo.split() if "=" in word)
    host, port = words.get("host", ""), words.get("port", "")
    return join_address(host, int(port)) if host and port.isdecimal() else ""
