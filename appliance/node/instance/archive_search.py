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
from appliance.node.instance.archive_settings import stanza_command
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.archive_reader import Archive
from appliance.postgres.wal.timeline_history import TimelineSwitch, without_empty

PROBE_LIMIT_S = 10.0
"""An archive that does not even report a missing file within this time is unreachable."""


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
            commands[stanza], data_dir, segment_bytes, timeline, history, f"pg_wal/RECOVERYSEARCH{number}"
        )
        found = _search(archive, state, own, is_pgbackrest=bool(stanza))
        name = f"stanza {stanza}" if stanza else "the archive of restore_command"
        return replace(found, stanza=stanza, problems=tuple(f"{name}: {problem}" for problem in found.problems))

    with _alone(data_dir / "pg_wal"):
        results = [found for _, found in in_order(search, enumerate(commands), len(commands))]
    furthest = max(results, key=lambda found: found.position or own, default=ArchiveEnd())
    return replace(furthest, problems=tuple(problem for found in results for problem in found.problems))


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
        last_lsn = None if first_lsn is None else followed.last_segment(first_lsn)
        end_lsn = None if last_lsn is None else followed.last_record_end(own.lsn, last_lsn)
        if end_lsn is not None:
            is_new = followed.timeline != archive.timeline
            ancestors = tuple(Position(each.timeline, each.switch_lsn) for each in followed.history if is_new)
            found = ArchiveEnd(_position(followed, end_lsn), timeline=followed.timeline, ancestors=ancestors)
        later_lsn = followed.unreplayed(end_lsn or own.lsn, thorough=True, final=True, latest=False)
        if later_lsn is not None:
            raise PostgresError(f"segment {followed.name(later_lsn)} is damaged, or has only just been archived")
    except (PostgresError, OSError) as error:
        return replace(found, problems=(str(error),))
    return found


def _followed(archive: Archive, state: ClusterState) -> Archive:
    """Return the newest history. Each further timeline costs a request, so they are searched only if one can exist."""
    held = state.appointment
    assert held is not None
    if not (sources.may_follow(state, held.timeline) or sources.may_follow(state, state.highest_timeline + 1)):
        return archive
    newest = archive.newest(thorough=True)
    return newest if sources.may_follow(state, newest.timeline) else archive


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
