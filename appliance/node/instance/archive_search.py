"""Find out how far the archives continue the WAL of this member (R34). This can take minutes."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import Position
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.node.instance.archive_settings import listing_command, stanza_command
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.archive_listing import ArchiveListing
from appliance.postgres.wal.archive_reader import Archive
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import TimelineSwitch, without_empty

PROBE_LIMIT_S = 10.0
"""An archive that does not even report a missing file within this time is unreachable."""
_DOWNLOADS_LIMIT = 32
"""Without a listing, each segment must be downloaded to know that it exists."""


def search_archives(
    config: NodeConfig, state: ClusterState, policy: Policy, own: Position, segment_bytes: int
) -> ArchiveEnd:
    """Return the end of the archive that reaches furthest, with the problems of all of them."""
    data_dir = config.postgresql.data_dir
    stanzas = sources.stanzas(state) if policy.backup.enabled else ()
    commands = {stanza: stanza_command(config, stanza, prefetch=False) for stanza in stanzas}
    if policy.restore_command:
        commands[""] = policy.restore_command
    timeline = sources.current_timeline(state)
    steps = descent(state.timelines, timeline, state.timelines[0].number)[::-1]
    history = without_empty(tuple(TimelineSwitch(s.parent, s.switch_lsn) for s in steps if s.switch_lsn is not None))

    def search(numbered: tuple[int, str]) -> ArchiveEnd:
        number, stanza = numbered
        archive = Archive(
            commands[stanza],
            data_dir,
            segment_bytes,
            timeline,
            history,
            target=f"pg_wal/RECOVERYSEARCH{number}",
            is_listed=ArchiveListing(listing_command(config, stanza), stanza).has if stanza else None,
        )
        found = _search(archive, state, own, is_pgbackrest=bool(stanza))
        name = f"stanza {stanza}" if stanza else "the archive of restore_command"
        return replace(found, stanza=stanza, problems=tuple(f"{name}: {problem}" for problem in found.problems))

    with _alone(data_dir / "pg_wal"):
        results = [found for _, found in in_order(search, enumerate(commands), len(commands))]
    return replace(
        max(results, key=lambda found: found.position or own, default=ArchiveEnd()),
        problems=tuple(problem for found in results for problem in found.problems),
        furthest=max((found.furthest for found in results if found.furthest is not None), default=None),
    )


@contextmanager
def _alone(wal_dir: Path) -> Iterator[None]:
    """A dry run would otherwise use the same temporary files."""
    descriptor = os.open(wal_dir, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _search(archive: Archive, state: ClusterState, own: Position, *, is_pgbackrest: bool) -> ArchiveEnd:
    """A problem keeps what was found before it."""
    found = ArchiveEnd()
    try:
        archive.probe(PROBE_LIMIT_S, exact=is_pgbackrest)
        followed = _followed(archive, state)
        _expect_ancestor(own, followed)
        first_lsn = followed.unreplayed(own.lsn, thorough=False)
        last_lsn, problems = (None, ()) if first_lsn is None else _before_gap(followed, first_lsn)
        end_lsn = None if last_lsn is None else followed.last_record_end(own.lsn, last_lsn)
        if end_lsn is not None:
            is_new = followed.timeline != archive.timeline
            ancestors = tuple(Position(each.timeline, each.switch_lsn) for each in followed.history if is_new)
            end = _position(followed, end_lsn)
            found = ArchiveEnd(end, timeline=followed.timeline, ancestors=ancestors, problems=problems, furthest=end)
        if (behind_lsn := followed.behind_gap(last_lsn or own.lsn)) is not None:
            segments = (followed.last_segment(behind_lsn) or behind_lsn) // archive.segment_bytes + 1
            found = replace(found, furthest=_position(followed, segments * archive.segment_bytes))
        later_lsn = followed.unreplayed(end_lsn or own.lsn, thorough=True, final=True, latest=False)
        if later_lsn is not None:
            raise PostgresError(f"segment {followed.name(later_lsn)} is damaged, or has only just been archived")
    except (PostgresError, OSError) as error:
        return replace(found, problems=(*found.problems, str(error)))
    return found


def _before_gap(archive: Archive, lsn: int) -> tuple[int, tuple[str, ...]]:
    """Return a position in the last segment that follows that of `lsn` without a gap, and any doubt about it."""
    checked = 0
    while archive.has(archive.name(lsn + archive.segment_bytes)):
        lsn += archive.segment_bytes
        checked += 1
        if archive.is_listed is None and checked == _DOWNLOADS_LIMIT:
            doubt = f"only {checked} segments were checked for gaps beforehand, so the replay may end earlier"
            return archive.last_segment(lsn) or lsn, (doubt,)
    return lsn, ()


def _followed(archive: Archive, state: ClusterState) -> Archive:
    """Return the newest history. Each further timeline costs a request, so they are searched only if one can exist."""
    held = state.appointment
    assert held is not None
    if not (sources.may_follow(state, held.timeline) or sources.may_follow(state, state.highest_timeline + 1)):
        return archive
    newest = archive.newest(thorough=True)
    if not sources.may_follow(state, newest.timeline):
        return archive
    if newest.timeline != held.timeline:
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
