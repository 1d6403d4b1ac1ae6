"""One round of questions to the source: which server to follow, and whether its timelines are really ours (R24)."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from appliance.cluster.standby.values import Source
from appliance.cluster.values import Position
from appliance.frozen import frozen, replace
from appliance.node.source import hosts
from appliance.node.source.hosts import Server
from appliance.node.source.login import Login
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.archive_reader import Archive, run_command
from appliance.postgres.wal.segment_check import expect_cluster
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import TimelineSwitch, read_history, without_empty


@frozen
class Question:
    source: Source
    login: Login
    system_identifier: str
    data_dir: Path
    segment_bytes: int
    known: Server
    """the timeline history in the cluster state"""
    adopted: bool
    own: Position | None
    """how far this member has replayed; None without a usable data directory"""
    written_here: frozenset[int]
    """the timelines that a primary of this cluster has created"""
    current: str
    """the address that this member follows"""
    streaming: bool
    thorough: bool
    draining: bool = False
    checks_archive: bool = True

    @property
    def archive(self) -> Archive:
        known = self.known
        return Archive(self.source.restore_command, self.data_dir, self.segment_bytes, known.timeline, known.history)


@frozen
class Survey:
    server: Server | None = None
    problem: str = ""
    foreign: bool = False
    """the source has other WAL than this member under the same timeline number"""
    wal_removed: bool = False
    refusal: str = ""
    """why the position of a source that may be running is unknown"""
    delivers: bool | None = None
    """the archive can be read from the replay position on; None: not asked"""
    archive_problem: str = ""
    replayed_lsn: int = 0
    unreplayed: str = ""
    """the archive's first segment with WAL beyond `replayed_lsn`"""
    unarchived: str = ""
    """why the last segment before the demotion is not in this cluster's own archive"""

    @property
    def exhausted(self) -> bool:
        return bool(self.delivers) and not self.unreplayed


def survey(asked: Question) -> Survey:
    """Raises PostgresError, OSError or ValueError if the source's state is unknown."""
    found = _follow(asked)
    if not asked.source.restore_command or asked.own is None or found.archive_problem:
        return found
    # Only a primary is known to have all that the archive has.
    if asked.streaming and (not asked.draining or (found.server is not None and found.server.writable)):
        return found
    if not (asked.checks_archive or asked.thorough):
        return found
    try:
        lsn = asked.archive.unreplayed(asked.own.lsn, thorough=asked.thorough, final=asked.draining)
    except PostgresError as error:
        return replace(found, delivers=False, archive_problem=str(error))
    unreplayed = "" if lsn is None else asked.archive.name(lsn)
    return replace(found, delivers=True, replayed_lsn=asked.own.lsn, unreplayed=unreplayed)


def after_archiving(asked: Question, archive_command: str, end: Position) -> Survey:
    """Archive the last primary's last segment first. A failure is reported, but does not keep it from following."""
    try:
        _archive_last_segment(archive_command, asked.data_dir, end, asked.segment_bytes)
    except (PostgresError, OSError) as error:
        return replace(survey(asked), unarchived=str(error))
    return survey(asked)


def _follow(asked: Question) -> Survey:
    source, found = asked.source, Survey()
    try:
        if source.addresses:
            current = "" if asked.draining else asked.current  # a promotion needs the standby with the most WAL
            chosen = hosts.choose(asked.login, source.addresses, asked.system_identifier, current)
            found = Survey(chosen, refusal=chosen.refusal)
    except PostgresError as error:
        found = Survey(problem=str(error), refusal=str(error) if isinstance(error, hosts.SourceRefused) else "")
    # A first history is taken from the archive only if there are no hosts, because it may be incomplete.
    if found.server is None and source.restore_command and asked.own and (asked.adopted or not source.addresses):
        try:
            newest = asked.archive.newest(thorough=asked.thorough)
            if newest.timeline != asked.known.timeline:
                _expect_own_archive(asked, asked.own, newest)
        except PostgresError as error:
            return replace(found, delivers=False, archive_problem=str(error))
        found = replace(found, server=Server("", newest.timeline, newest.history))
    server = found.server
    if server is None or (asked.streaming and asked.adopted and server.timeline == asked.known.timeline):
        return found
    if _lags(asked, server):
        problem = f"{server.address} is on timeline {server.timeline}, but this cluster is on {asked.known.timeline}"
        return Survey(problem=problem, refusal=found.refusal)
    if server.address and source.slot:
        hosts.create_slot(asked.login, server.address, source.slot)
    if asked.own is None:
        return found
    foreign = _is_foreign(asked, asked.own, server)
    return replace(found, foreign=foreign, wal_removed=not foreign and _lacks_next(asked, asked.own, server))


def _expect_own_archive(asked: Question, own: Position, archive: Archive) -> None:
    """A history file does not name its cluster, so a segment must show that before a timeline is followed (R35)."""
    size = asked.segment_bytes
    fork_lsn = archive.history[-1].switch_lsn
    names = dict.fromkeys(archive.name(max(0, lsn)) for lsn in (fork_lsn, fork_lsn - size, own.lsn, own.lsn - size))
    segment = next(filter(None, map(archive.fetch, names)), None)
    if segment is not None:
        expect_cluster(segment, int(asked.system_identifier))
    elif asked.adopted:
        raise PostgresError(f"the archive has {archive.timeline:08X}.history, but no WAL that leads to that timeline")


def _lags(asked: Question, server: Server) -> bool:
    """Never go back to an older timeline, unless an operator has just named a primary on it as the source."""
    return server.timeline < asked.known.timeline and (asked.adopted or not server.writable)


def _spans(
    history: tuple[TimelineSwitch, ...], timeline: int, end_lsn: int | None
) -> Mapping[int, tuple[int, int, int | None]]:
    """Map each timeline of a history to its parent, its first LSN and its last."""
    parents = (TimelineSwitch(0, 0), *history)
    ends = (*((switch.timeline, switch.switch_lsn) for switch in history), (timeline, end_lsn))
    return {n: (parent.timeline, parent.switch_lsn, end) for parent, (n, end) in zip(parents, ends, strict=True)}


def _is_foreign(asked: Question, own: Position, server: Server) -> bool:
    """Return whether a timeline number means other WAL at the source. pg_rewind compares only the history files.

    Two sites that were promoted at the same position have equal files, so the WAL itself is compared where it is the
    last that both claim to share.
    """
    history = without_empty(read_history(asked.data_dir / "pg_wal", own.timeline))
    ours, theirs = _spans(history, own.timeline, own.lsn), _spans(server.history, server.timeline, server.lsn)
    common = sorted(ours.keys() & theirs.keys())
    # A base backup may lack the history file of its timeline.
    if any(ours[n][:2] != theirs[n][:2] for n in common if ours[n][0] and theirs[n][0]):
        return True
    if asked.adopted or not common or common[-1] not in asked.written_here:
        return False
    last = common[-1]
    begin_lsn, end_lsn = ours[last][1], min(end for end in (ours[last][2], theirs[last][2]) if end is not None)
    if end_lsn <= begin_lsn and server.timeline == last and server.address:
        raise PostgresError(f"{server.address} has no WAL of timeline {last} yet")
    pieces = list(_last_pieces(begin_lsn, end_lsn, asked.segment_bytes))
    pairs = [(_own_wal(asked, ours, last, *piece), _their_wal(asked, server, theirs, last, *piece)) for piece in pieces]
    compared = [mine == other for mine, other in pairs if mine is not None and other is not None]
    # Without that WAL on both servers, neither streaming nor a rewind could succeed. An archive may get it later.
    return not all(compared) if compared else bool(pieces and server.address)


def _last_pieces(begin_lsn: int, end_lsn: int, segment_bytes: int) -> Iterator[tuple[int, int]]:
    """Yield the start and size of the range's part in its last two segments, which hold a record with a timestamp."""
    last = (end_lsn - 1) // segment_bytes * segment_bytes
    for start in (last - segment_bytes, last):
        first, end = max(start, begin_lsn), min(start + segment_bytes, end_lsn)
        if first < end:
            yield first, end - first


def _names(asked: Question, timelines: Mapping[int, object], timeline: int, lsn: int) -> list[str]:
    """A timeline's last segment is also the start of its child's first."""
    return [segment_name(n, lsn + 1, asked.segment_bytes) for n in sorted(timelines) if n >= timeline][:2]


def _own_wal(asked: Question, timelines: Mapping[int, object], timeline: int, lsn: int, size: int) -> bytes | None:
    for name in _names(asked, timelines, timeline, lsn):
        try:
            with (asked.data_dir / "pg_wal" / name).open("rb") as segment:
                segment.seek(lsn % asked.segment_bytes)
                return segment.read(size)
        except FileNotFoundError:
            continue
    return None


def _their_wal(
    asked: Question, server: Server, timelines: Mapping[int, object], timeline: int, lsn: int, size: int
) -> bytes | None:
    wal = hosts.read_wal(asked.login, server.address, timeline, lsn, size) if server.address else None
    for name in _names(asked, timelines, timeline, lsn) if wal is None and asked.source.restore_command else ():
        if (segment := asked.archive.fetch(name)) is not None:
            return segment[lsn % asked.segment_bytes :][:size]
    return wal


def _lacks_next(asked: Question, own: Position, server: Server) -> bool:
    """Return whether the server has removed the WAL that this member needs, and no archive could supply it."""
    if asked.streaming or asked.source.restore_command or not asked.adopted or server.address != asked.current:
        return False
    span = _spans(server.history, server.timeline, server.lsn).get(own.timeline)
    if span is None or span[2] is None or own.lsn >= span[2]:
        return False
    return hosts.read_wal(asked.login, server.address, own.timeline, own.lsn, 1) is None


def _archive_last_segment(archive_command: str, data_dir: Path, end: Position, segment_bytes: int) -> None:
    """Archive the segment with the shutdown checkpoint, which PostgreSQL leaves out. Raises PostgresError.

    Without it, a cluster that is promoted from the archive would fork before the end of this one's WAL.
    """
    name = segment_name(end.timeline, end.lsn + 1, segment_bytes)
    done = data_dir / "pg_wal" / "archive_status" / f"{name}.done"
    if done.exists() or not (data_dir / "pg_wal" / name).exists():
        return
    if failed := run_command(archive_command, data_dir, name, f"pg_wal/{name}")[0]:
        raise PostgresError(f"archive_command failed for the last WAL segment {name}: {failed}")
    done.touch(mode=0o600)
