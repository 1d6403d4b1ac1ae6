"""Find out how far the archives continue the WAL of this member (R34). This can take minutes."""

import itertools
import math
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import Position
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.node.instance.archive_settings import listing_command, stanza_command
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.archive_reader import Archive, ArchiveListing
from appliance.postgres.wal.search_limit import SearchLimit
from appliance.postgres.wal.segment_check import DamagedSegmentError, check_for
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import TimelineSwitch, without_empty

_TEMPORARY = "RECOVERYSEARCH"
_LEFTOVER_AGE_S = 600.0
"""Longer than any request, so that the file belongs to no running search."""
_DOWNLOADS_LIMIT = 32
"""Without a listing, each segment must be downloaded to know that it exists."""


@frozen
class Search:
    found: ArchiveEnd
    gave_up: bool = False
    """an archive has used up its time without showing any further WAL"""


def search_archives(
    config: NodeConfig,
    state: ClusterState,
    policy: Policy,
    own: Position,
    binaries: Binaries,
    total_s: float = math.inf,
) -> Search:
    """Return the end of the archive that reaches furthest, with the problems of all of them."""
    data_dir = config.postgresql.data_dir
    check = check_for(binaries, data_dir, read_control(binaries, data_dir))
    stanzas = sources.stanzas(state) if policy.backup.enabled else ()
    commands = {stanza: stanza_command(config, stanza, prefetch=False) for stanza in stanzas}
    if policy.restore_command:
        commands[""] = policy.restore_command
    timeline = sources.current_timeline(state)
    steps = descent(state.timelines, timeline, state.timelines[0].number)[::-1]
    history = without_empty(tuple(TimelineSwitch(s.parent, s.switch_lsn) for s in steps if s.switch_lsn is not None))

    began_s = time.monotonic()
    limits = {stanza: SearchLimit(own.lsn, check.segment_bytes, total_s) for stanza in commands}

    def search(stanza: str) -> ArchiveEnd:
        limit = limits[stanza]
        archive = Archive(
            commands[stanza],
            data_dir,
            check.segment_bytes,
            timeline,
            history,
            target=f"pg_wal/{_TEMPORARY}{secrets.token_hex(4)}",  # a dry run may search at the same time
            is_listed=ArchiveListing(listing_command(config, stanza), stanza, limit).has if stanza else None,
            check=check,
            limit=limit,
        )
        found = _search(archive, state, own, is_pgbackrest=bool(stanza))
        name = f"stanza {stanza}" if stanza else "the archive of restore_command"
        return replace(found, stanza=stanza, problems=tuple(f"{name}: {problem}" for problem in found.problems))

    _remove_leftovers(data_dir / "pg_wal")
    results = [found for _, found in in_order(search, commands, len(commands))]
    best = replace(
        max(results, key=lambda found: found.position or own, default=ArchiveEnd()),
        problems=tuple(problem for found in results for problem in found.problems),
        furthest=max((found.furthest for found in results if found.furthest is not None), default=None),
    )
    was_cut = time.monotonic() - began_s >= total_s  # the archive that was cut short may have more
    return Search(best, gave_up=any(limit.gave_up for limit in limits.values()) and not was_cut)


def _remove_leftovers(wal_dir: Path) -> None:
    """Remove the temporary files of searches that were killed."""
    for file in wal_dir.glob(f"{_TEMPORARY}*"):
        with suppress(OSError):
            if time.time() - file.stat().st_ctime > _LEFTOVER_AGE_S:
                file.unlink()


@contextmanager
def _noting(problems: list[str]) -> Iterator[None]:
    """Turn the failure of one part of the search into a problem, so that what the other parts find still counts."""
    try:
        yield
    except (PostgresError, OSError, ValueError) as error:
        if str(error) not in problems:
            problems.append(str(error))


def _search(archive: Archive, state: ClusterState, own: Position, *, is_pgbackrest: bool) -> ArchiveEnd:
    problems: list[str] = []
    with _noting(problems):
        if is_pgbackrest:
            archive.probe()
        followed = _followed(archive, state, own)
        _expect_ancestor(own, followed)
    if problems:
        return ArchiveEnd(problems=tuple(problems))
    found = ArchiveEnd()
    last_lsn, end_lsn = _reachable(followed, own.lsn, problems)
    if end_lsn is not None:
        is_new = followed.timeline != archive.timeline
        ancestors = tuple(Position(each.timeline, each.switch_lsn) for each in followed.history if is_new)
        end = _position(followed, end_lsn)
        found = ArchiveEnd(end, timeline=followed.timeline, ancestors=ancestors, furthest=end)
        if archive.limit is not None:
            archive.limit.note_complete()
    with _noting(problems):
        later_lsn = followed.unreplayed(end_lsn or own.lsn, thorough=True, final=True, latest=False)
        if later_lsn is not None:
            raise PostgresError(f"segment {followed.name(later_lsn)} is damaged, or has only just been archived")
    with _noting(problems):
        if problems and (behind_lsn := _behind_gap(followed, last_lsn)) is not None:
            segments = behind_lsn // archive.segment_bytes + 1
            found = replace(found, furthest=_position(followed, segments * archive.segment_bytes))
    return replace(found, problems=tuple(problems))


def _reachable(archive: Archive, own_lsn: int, problems: list[str]) -> tuple[int, int | None]:
    """Return a position in the last segment that replay can use, and the end of its last record if that is new."""
    usable: list[int] = []
    with _noting(problems):
        if (first_lsn := archive.unreplayed(own_lsn, thorough=False)) is not None:
            for lsn in _before_gap(archive, first_lsn, problems):
                usable.append(lsn)  # noqa: PERF402  an error keeps the earlier ones
    if usable and archive.limit is not None:
        archive.limit.extend()  # further WAL is known to exist, and one more download says where it ends
    # A listing does not show damage, so the last segments may turn out to be unusable.
    for lsn in reversed(usable):
        with _noting(problems):
            return lsn, archive.last_record_end(own_lsn, lsn)
    return own_lsn, None


def _before_gap(archive: Archive, lsn: int, problems: list[str]) -> Iterator[int]:
    """Yield a position in the segment of `lsn`, and in those that follow it without a gap."""
    for checked in itertools.count():
        yield lsn
        if archive.is_listed is None and checked == _DOWNLOADS_LIMIT:
            problems.append(f"only {checked} segments were checked for gaps beforehand, so the replay may end earlier")
            yield archive.last_segment(lsn) or lsn
            return
        lsn += archive.segment_bytes
        if not archive.has(archive.name(lsn)):
            return


def _behind_gap(archive: Archive, lsn: int) -> int | None:
    """Return a position in the last archived segment after that of `lsn`. A damaged segment is a gap too."""

    def is_usable(name: str) -> bool:
        try:
            return archive.has(name)
        except DamagedSegmentError:
            return False

    usable = replace(archive, is_listed=is_usable)
    behind_lsn = usable.behind_gap(lsn)
    return None if behind_lsn is None else usable.last_segment(behind_lsn) or behind_lsn


def _followed(archive: Archive, state: ClusterState, own: Position) -> Archive:
    """Return the newest history. Each further timeline costs a request, so they are searched only if one can exist."""
    appointment = state.appointment
    assert appointment is not None
    if not (sources.may_follow(state, appointment.timeline) or sources.may_follow(state, state.highest_timeline + 1)):
        return archive
    with suppress(DamagedSegmentError):
        archive.has(archive.name(own.lsn))  # a slow archive that has further WAL gets more time
    newest = archive.newest(thorough=True)
    if not sources.may_follow(state, newest.timeline):
        return archive
    if newest.timeline != appointment.timeline:
        _expect_one_branch(newest, archive.timeline)
    return newest


def _expect_one_branch(archive: Archive, known_timeline: int) -> None:
    """A timeline that the log does not know can also be that of a test copy which was left archiving."""
    for switch in archive.history:
        name = segment_name(switch.timeline, switch.switch_lsn + 1, archive.segment_bytes)
        if switch.timeline >= known_timeline and archive.has(name):
            raise PostgresError(
                f"timeline {switch.timeline} continues beyond {format_lsn(switch.switch_lsn)}, where the history of"
                f" timeline {archive.timeline} leaves it; neither branch is replayed, so restore the right one instead"
            )


def _expect_ancestor(own: Position, archive: Archive) -> None:
    forks = {switch.timeline: switch.switch_lsn for switch in archive.history}
    if own.timeline == archive.timeline or own.lsn <= forks.get(own.timeline, -1):
        return
    where = f" at {format_lsn(forks[own.timeline])}" if own.timeline in forks else ""
    raise PostgresError(
        f"it continues on timeline {archive.timeline}, from which this member has diverged{where}; only a restore can"
        " use that WAL"
    )


def _position(archive: Archive, lsn: int) -> Position:
    earlier = (switch.timeline for switch in archive.history if lsn <= switch.switch_lsn)
    return Position(next(earlier, archive.timeline), lsn)
