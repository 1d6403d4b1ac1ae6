"""Run the operator's restore_command and archive_command outside PostgreSQL."""

import re
import shlex
from pathlib import Path

from appliance.cluster.elections import TIMELINE_LEAP
from appliance.cluster.values import Position
from appliance.features.standby.hosts import Server
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.user_scripts import run_program
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import TimelineSwitch, parse_history, without_empty

_LIMIT_S = 120.0
_NO_RESTARTPOINT = "0" * 24


def _run(command: str, directory: Path, name: str, path: str) -> str:
    """Return why the command failed, or an empty string. Like PostgreSQL, pass a path relative to `directory`."""
    values = {"f": name, "p": path, "r": _NO_RESTARTPOINT, "%": "%"}
    expanded = re.sub(r"%([fpr%])", lambda found: values[found[1]], command)
    return run_program(["sh", "-c", f"cd {shlex.quote(str(directory))} || exit; {expanded}"], _LIMIT_S)[0]


def fetch(restore_command: str, data_dir: Path, name: str) -> bytes | None:
    """Return the file's content, or None if the archive does not deliver it."""
    path = "pg_wal/RECOVERYSOURCE"
    (data_dir / path).unlink(missing_ok=True)
    try:
        failed = _run(restore_command, data_dir, name, path)
        return None if failed or not (data_dir / path).exists() else (data_dir / path).read_bytes()
    finally:
        (data_dir / path).unlink(missing_ok=True)


def newest_timeline(restore_command: str, data_dir: Path, known: Server, *, thorough: bool) -> Server:
    """Return the archive's newest timeline, or `known`. `thorough` also looks beyond skipped numbers."""
    newest, number, misses = known, known.timeline, 0
    while misses <= (TIMELINE_LEAP if thorough else 0):
        number += 1
        text = fetch(restore_command, data_dir, f"{number:08X}.history")
        misses = misses + 1 if text is None else 0
        if history := _parsed(text):  # a placeholder has no entries
            newest = Server("", number, history)
    return newest


def is_exhausted(restore_command: str, data_dir: Path, known: Server, replayed: Position, segment_bytes: int) -> bool:
    """Return whether pg_wal has every segment that the archive delivers from the replay position on."""
    timelines = [number for number in _newest_first(known, replayed) if number >= replayed.timeline]
    lsn = replayed.lsn + 1
    while True:
        names = (segment_name(timeline, lsn, segment_bytes) for timeline in timelines)
        found = next(((name, wal) for name in names if (wal := fetch(restore_command, data_dir, name))), None)
        if found is None:
            return True
        own = data_dir / "pg_wal" / found[0]
        if not own.exists() or own.read_bytes() != found[1]:
            return False
        lsn += segment_bytes


def delivers(restore_command: str, data_dir: Path, known: Server, replayed: Position, segment_bytes: int) -> bool:
    """Tell an idle archive from a broken command, by asking for the last segments that have been replayed."""
    timelines = [number for number in _newest_first(known, replayed) if number <= replayed.timeline][:2]
    names = (
        segment_name(n, max(1, replayed.lsn - back), segment_bytes) for back in (segment_bytes, 0) for n in timelines
    )
    return any(fetch(restore_command, data_dir, name) for name in names)


def _newest_first(known: Server, replayed: Position) -> list[int]:
    return sorted({known.timeline, replayed.timeline, *(switch.timeline for switch in known.history)}, reverse=True)


def _parsed(text: bytes | None) -> tuple[TimelineSwitch, ...]:
    try:
        return without_empty(parse_history((text or b"").decode(errors="replace")))
    except ValueError as error:
        raise PostgresError(f"the archive has a damaged history file: {error}") from error


def archive_last_segment(archive_command: str, data_dir: Path, end: Position, segment_bytes: int) -> None:
    """Archive the segment with the shutdown checkpoint, which PostgreSQL leaves out. Raises PostgresError.

    Without it, a cluster that is promoted from the archive would fork before the end of this one's WAL.
    """
    name = segment_name(end.timeline, end.lsn + 1, segment_bytes)
    done = data_dir / "pg_wal" / "archive_status" / f"{name}.done"
    if done.exists() or not (data_dir / "pg_wal" / name).exists():
        return
    if failed := _run(archive_command, data_dir, name, f"pg_wal/{name}"):
        raise PostgresError(f"archive_command failed for the last WAL segment {name}: {failed}")
    done.touch(mode=0o600)
