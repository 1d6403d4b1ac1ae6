"""Quorum recovery: inspect this host's copy of the Raft log and check whether the cluster can restart from it.

Used while the node process is stopped, after a majority is permanently lost. The operator declares which members are
lost, and everything that can be verified is verified.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from pathlib import Path

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Recovered
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import may_lack
from appliance.cluster.values import Grounds, Position, Recovery
from appliance.frozen import frozen
from appliance.ha.model.checks import Check
from appliance.node.runtime.clock import wall_s, wall_time
from appliance.node.runtime.owner import as_owner_of
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.postgres.datadir.directory import rewind_mark
from appliance.postgres.datadir.incarnation import NONE, Incarnation, stored_incarnation
from appliance.postgres.wal.segments import highest_timeline, segment_numbers
from appliance.status.explain import seconds_between
from raft import Copy, DirectoryInUse, ReplicaError, begin_anew, furthest, read_copy

FORMAT = 3
SEGMENT_NAME = 24
"""Length of a WAL segment's file name."""


class RecoveryError(Exception):
    """The copy of the log cannot be read or recovered from. The message gives the reason and the fix."""


class NodeRunsError(RecoveryError):
    """The Raft directory is in use by a running node process."""


@frozen
class SurvivorCopy:
    """A summary of one host's copy of the Raft log. The operator carries it to the other hosts as JSON."""

    format: int
    log: Copy
    epoch: int
    """the epoch of the last elected primary, with every entry applied"""
    primary: str
    """the last elected primary; empty before the first election"""
    position: Position | None
    """that primary's last known WAL position"""
    data: Incarnation = NONE
    """identifies this host's data directory; has no ID if the directory is missing or incomplete"""
    data_timeline: int = 0
    """the highest timeline in that directory's WAL"""
    directories: Mapping[str, str] = field(default_factory=dict)
    """each member's data directory ID, as recorded in the cluster state (R13)"""
    recovery: Recovery = field(default_factory=Recovery)
    """the last quorum recovery that this copy records"""
    timeline: int = 0
    """the highest timeline that was assigned (R14)"""
    grounds: tuple[Grounds, ...] = ()
    """the primaries and synchronous sets against which an election's votes would be checked (R7)"""
    synchronous: bool = False
    """whether every acknowledged commit is on the members where R7 expects it"""
    data_lsn: int = 0
    """the end of the newest local WAL segment, an upper bound for the WAL; 0 if unknown"""
    position_at: str = ""
    """wall-clock time at which the primary reported `position`; empty if unknown"""

    @property
    def name(self) -> str:
        return self.log.name


@frozen
class Data:
    incarnation: Incarnation = NONE
    timeline: int = 0
    end_lsn: int = 0


def data_of(data_dir: Path) -> Data:
    """Inspect the local data directory. Raise RecoveryError if it is unreadable, rather than silently dropping it."""
    try:
        found = stored_incarnation(data_dir)
        complete = found.id or found.aside
        if not complete or rewind_mark(data_dir).exists():
            return Data(Incarnation("", found.recovery))
        return Data(Incarnation(complete, found.recovery), highest_timeline(data_dir / "pg_wal"), _end_lsn(data_dir))
    except OSError as error:
        raise RecoveryError(
            f"{error.filename}: {error.strerror}; it is needed to decide whether the local data can be kept"
        ) from error


def _end_lsn(data_dir: Path) -> int:
    """Return the end of the highest WAL segment. This is an upper bound, because segments are created in advance."""
    size = _segment_bytes(data_dir)
    numbers = segment_numbers(data_dir / "pg_wal", size) if size else set[int]()
    return (max(numbers) + 1) * size if numbers else 0


def _segment_bytes(data_dir: Path) -> int:
    """Return the WAL segment size, or 0 if the files do not show one valid size."""
    sizes = {path.stat().st_size for path in (data_dir / "pg_wal").iterdir() if len(path.name) == SEGMENT_NAME}
    return size if len(sizes) == 1 and (size := sizes.pop()) >= 1 << 20 else 0


def look(directory: Path, data: Data) -> SurvivorCopy:
    """Read a copy of the log without changing it. Raises NodeRunsError, RecoveryError or OSError."""
    try:
        log, state = read_copy(directory, ClusterMachine())
    except DirectoryInUse as error:
        raise NodeRunsError(str(error)) from error
    except ReplicaError as error:
        raise RecoveryError(str(error)) from error
    return _survivor(log, state, data)


def _survivor(log: Copy, state: ClusterState, data: Data) -> SurvivorCopy:
    appointment = state.appointment
    return SurvivorCopy(
        FORMAT,
        log,
        epoch=appointment.epoch if appointment is not None else 0,
        primary=appointment.node if appointment is not None else "",
        position=state.last_known,
        data=data.incarnation,
        data_timeline=data.timeline,
        directories={member.name: member.incarnation for member in state.members.values() if member.incarnation},
        recovery=state.recovery,
        timeline=state.highest_timeline,
        grounds=state.grounds,
        synchronous=state.synchronous,
        data_lsn=data.end_lsn,
        position_at=state.last_known_at,
    )


def kept_data(own: SurvivorCopy, others: Sequence[SurvivorCopy], left: str = "") -> Mapping[str, str]:
    """Return the IDs of the data directories that the recovered cluster may use, by member (R13a).

    A directory that the local log has already discarded stays discarded. Less complete logs add nothing to the local
    one. A standby may have followed a primary further than its Raft log shows; its data is then on a timeline unknown
    to the local log, and is not kept.

    `left` names a member that lost its journal but not its data. The operator vouches for it, so it is kept under the
    ID in the local log, as the only directory.
    """
    if left:
        return {left: own.directories[left]} if left in own.directories else {}
    state = ClusterState(recovery=own.recovery)
    return {
        copy.name: copy.data.id
        for copy in (own, *others)
        if copy.data.id and state.counts(copy.data.id, copy.data.recovery) and copy.data_timeline <= own.timeline
    }


def go_on_alone(directory: Path, expected: SurvivorCopy, kept: Mapping[str, str], address: str) -> Path:
    """Start a new Raft cluster generation from this copy, and record in its log which data is kept.

    Return the path of the saved old journal. After NodeRunsError, RecoveryError or OSError, nothing has changed. A
    crash leaves either the old journal or the new one.
    """
    try:
        with as_owner_of(directory):
            return begin_anew(
                directory, expected.log, address, wall_s(), lambda number: encode_command(Recovered(number, kept))
            )
    except DirectoryInUse as error:
        raise NodeRunsError(str(error)) from error
    except ReplicaError as error:
        raise RecoveryError(str(error)) from error


def recovery_checks(
    own: SurvivorCopy,
    others: Sequence[SurvivorCopy],
    dead: Collection[str],
    answering: Collection[str],
    left: str = "",
    *,
    loss_accepted: bool = False,
    archive_end: Position | None = None,
) -> tuple[Check, ...]:
    """Return the checks, all of which must pass.

    `answering` lists the dead members that accept Raft connections. `archive_end` is where the archive takes this host.
    """
    members = {member.name for member in own.log.members.all}
    return (
        _belongs(own),
        *(check for other in others for check in _other_copy(own, other, members)),
        *(_accounted(name, own, others, dead) for name in sorted(members - {own.name})),
        *(_dead(name, own, members, answering) for name in sorted(dead)),
        _majority_gone(own, others),
        *_data_left(own, others, left),
        *_named_data(own, others, dead, left),
        *_may_lack(own, others, left, archive_end, loss_accepted=loss_accepted),
    )


def _belongs(own: SurvivorCopy) -> Check:
    detail = f"cluster ID {own.log.cluster_id}, generation {own.log.incarnation}"
    empty = "has never belonged to a cluster, so there is nothing to recover from"
    return Check("copy.empty", own.name, own.log.cluster_id != "", detail if own.log.cluster_id else empty)


def _other_copy(own: SurvivorCopy, other: SurvivorCopy, members: Collection[str]) -> Iterator[Check]:
    same = other.log.cluster_id == own.log.cluster_id and other.name in members and other.name != own.name
    detail = f"belongs to the same cluster, {own.log.cluster_id}"
    if not same:
        detail = (
            f"the copy is from {other.name!r} in cluster {other.log.cluster_id or 'none'};"
            " supply copies from the other members of this cluster"
        )
    yield Check("copy.other_group", other.name, same, detail)
    less = furthest([other.log, own.log]).reach == own.log.reach
    shown = f"its last log entry is {_last(other)}; the local one is {_last(own)}"
    remedy = "" if less else f"; recover on {other.name} instead"
    yield Check("copy.more_complete", other.name, less, shown + remedy)


def _last(copy: SurvivorCopy) -> str:
    return f"{copy.log.last_index} (term {copy.log.last_term}, generation {copy.log.incarnation})"


def _accounted(name: str, own: SurvivorCopy, others: Sequence[SurvivorCopy], dead: Collection[str]) -> Check:
    given = name in {other.name for other in others}
    if given and name in dead:
        return Check("member.accounted", name, False, "is named with --dead, but its copy was supplied; use only one")
    if given or name in dead:
        return Check("member.accounted", name, True, "its copy was supplied" if given else "named with --dead")
    hint = f"run `appliance raft show -o json` on its host and pass the output with --with, or use --dead {name}"
    return Check("member.accounted", name, False, f"may be alive or have a longer log than {own.name}; {hint}")


def _dead(name: str, own: SurvivorCopy, members: Collection[str], answering: Collection[str]) -> Check:
    if name == own.name or name not in members:
        known = ", ".join(sorted(set(members) - {own.name})) or "none"
        return Check("member.unknown", name, False, f"is not one of the other members in the local log: {known}")
    member = own.log.members.get(name)
    place = member.address if member is not None else ""
    if name in answering:
        return Check("member.dead", name, False, f"responds at {place}, so it is alive; start the local node instead")
    return Check("member.dead", name, True, f"does not respond at {place}")


def _named_data(own: SurvivorCopy, others: Sequence[SurvivorCopy], dead: Collection[str], left: str) -> Iterator[Check]:
    """Check `--keep-data`. No journal identifies this data, so it must be the only data that is kept."""
    if not left:
        return
    better = _complete(own, kept_data(own, others))
    if left not in dead:
        yield Check("data.named", left, False, "is not named with --dead; supply its copy with --with instead")
    elif left not in own.directories:
        known = ", ".join(sorted(own.directories)) or "none"
        yield Check("data.named", left, False, f"has no complete data in the local log; members that do: {known}")
    else:
        detail = f"keeping data directory {own.directories[left]}, as specified with --keep-data"
        there = f"data with a journal exists on {', '.join(better)}; omit --keep-data, and {left} is reinitialized"
        yield Check("data.named", left, not better, there if better else detail)


def _data_left(own: SurvivorCopy, others: Sequence[SurvivorCopy], left: str) -> Iterator[Check]:
    """Check that a complete data directory is kept if the cluster has data. An election needs one (R6, R13)."""
    if not own.directories:
        return
    if complete := _complete(own, kept_data(own, others, left)):
        yield Check(
            "data.kept", "", True, f"keeping the data of {', '.join(complete)}; all others must be reinitialized"
        )
    else:
        looked = ", ".join(_describe_data(own, copy) for copy in (own, *others))
        remedy = "supply the copy of a host with one (--with), or name a host that lost only its journal (--keep-data)"
        detail = f"found no complete data directory that the local log knows: {looked}; {remedy}"
        yield Check("data.kept", "", False, detail)


def _may_lack(
    own: SurvivorCopy, others: Sequence[SurvivorCopy], left: str, archive_end: Position | None, *, loss_accepted: bool
) -> Iterator[Check]:
    """Require the operator to accept possible data loss, because R7 cannot be proven without a majority.

    Whatever the local log shows, the lost majority may have changed or emptied the synchronous set, or elected another
    primary.
    """
    if not own.grounds:
        return
    found = kept_data(own, others, left)
    kept = {name: found[name] for name in _complete(own, found)}
    reason = may_lack(own.grounds, kept, synchronous=own.synchronous)
    if reason is None:
        names = ", ".join(sorted(kept))
        reason = f"the data of {names} has every commit up to the last local log entry, but the lost majority may"
        reason += " have continued without it"
    remedy = "; supply the copies of more hosts with --with, or accept the risk with --allow-data-loss"
    remedy = " (accepted)" if loss_accepted else remedy
    yield Check("data.may_lack", "", loss_accepted, f"{reason}; {_positions(own, others, kept, archive_end)}{remedy}")


def _positions(
    own: SurvivorCopy, others: Sequence[SurvivorCopy], kept: Collection[str], archive_end: Position | None
) -> str:
    """Describe the primary's last known WAL position, its age, and how far the kept WAL can reach."""
    known = own.position
    if known is None:
        return "the primary's WAL position is unknown"
    age_s = seconds_between(own.position_at, wall_time())
    at = "at an unknown time" if age_s is None else f"{age_s:.0f} s ago ({own.position_at})"
    text = f"{own.primary} had reached at least {known.timeline}:{format_lsn(known.lsn)} {at} and may have written more"
    if archive_end is not None:
        missing = f", so at least {known.lsn - archive_end.lsn} bytes are missing" if archive_end < known else ""
        return (
            f"{text}; the archive can be replayed up to {archive_end.timeline}:{format_lsn(archive_end.lsn)}{missing}"
        )
    ends = {copy.name: copy.data_lsn for copy in (own, *others) if copy.name in kept and copy.data_lsn}
    for name, lsn in sorted(ends.items()):
        behind = known.lsn - lsn
        short = f", so at least {behind} bytes are missing" if behind > 0 else ""
        text += f"; the WAL of {name} ends at or before {format_lsn(lsn)}{short}"
    return text


def _complete(own: SurvivorCopy, kept: Mapping[str, str]) -> list[str]:
    """Return the members whose kept data directory is the one recorded in the cluster state (R13)."""
    return sorted(name for name, incarnation in kept.items() if own.directories.get(name) == incarnation)


def _describe_data(own: SurvivorCopy, copy: SurvivorCopy) -> str:
    if copy.data_timeline > own.timeline:
        return f"{copy.name} has WAL on timeline {copy.data_timeline} but the log ends at timeline {own.timeline}"
    return f"{copy.name} has data directory ID {copy.data.id or 'none'} (recovery {copy.data.recovery})"


def _majority_gone(own: SurvivorCopy, others: Sequence[SurvivorCopy]) -> Check:
    """Check that the majority is lost. A voter survives if a supplied copy has its recorded replica ID."""
    voters = [member for member in own.log.members.all if member.voter]
    ids = {copy.log.replica_id for copy in (own, *others)}
    living = sorted(member.name for member in voters if member.replica_id in ids)
    needed = len(voters) // 2 + 1
    counted = f"{len(living)} of {len(voters)} voters left ({', '.join(living) or 'none'}), a majority is {needed}"
    remedy = "" if len(living) < needed else "; no recovery is needed, start these nodes instead"
    return Check("majority.lives", "", len(living) < needed, counted + remedy)
