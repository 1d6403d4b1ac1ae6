"""Run pg_rewind safely: wait for the source's first checkpoint, mark the directory, and verify the result."""

import re
import shutil
import tempfile
import time
from array import array
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from threading import Event

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.postgres.client.connection import ask, reusing_connections
from appliance.postgres.config.auto_conf import clean_auto_conf
from appliance.postgres.config.private_server import PrivateServer, abort, shut_down, single_user, wait_until
from appliance.postgres.config.settings import CONTROLLED, STANDBY_SIGNAL, needed, write_standby_signal
from appliance.postgres.datadir.control import ControlData, ControlState, read_control
from appliance.postgres.datadir.directory import postmaster_pid, remove_stale_lock, rewind_mark
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.datadir.layout import inside, storage_links
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.datadir.parking import check_parkable, park, unpark
from appliance.postgres.datadir.swap import strangers
from appliance.postgres.jobs import diverged
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.placement import tablespace_link
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.rewind_relay import relayed
from appliance.postgres.jobs.rewind_space import check_space
from appliance.postgres.jobs.rewind_wal import SOURCE_LSN, Lineage, WalSelection, fetch, replay_start
from appliance.postgres.jobs.rewound_pages import Chunk, verify_rewound
from appliance.postgres.jobs.source import Source, check_readable, read_source
from appliance.postgres.jobs.specs import Rewind
from appliance.postgres.jobs.verify import verify_links
from appliance.postgres.log.errors import last_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable, RewindError
from appliance.postgres.util.files import remove_durably, write_atomically
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.segment_check import check_for
from appliance.postgres.wal.segments import is_segment, segment_number
from appliance.postgres.wal.timeline_history import (
    parse_history,
    read_history,
    real_histories,
    remove_placeholders_above_real,
    without_empty,
)
from appliance.postgres.wal.wal_end import reaches, read_wal_end

_RESTARTPOINT_WAIT_S = 60.0
_ASK_LIMIT_S = 5.0
_POLL_S = 0.1
_FETCH_AHEAD_BYTES = 4 << 30
_IN_PLACE_TABLESPACES_SINCE = 17
_READS_RECOVERY_TIMELINE_SINCE = 16
_SOURCE_TIMELINE = """
SELECT timeline_id, NOT pg_is_in_recovery() AND (pg_stat_file('pg_wal/{:08X}.history', true)).size IS NOT NULL
FROM pg_control_checkpoint()
"""
_SOURCE_HISTORY = "SELECT encode(pg_read_binary_file('pg_wal/{:08X}.history', 0, 1048576, true), 'escape')"
_MISSING_WAL = re.compile(r'could not open file ".*/pg_wal/([0-9A-F]{24})": No such file')
_CHUNK = re.compile(r'received chunk for file "(.+)", offset (\d+), size (\d+)')
_DEBUGGING = re.compile(
    r"pg_rewind: (debug: )?(received |fetched file |getting \d|entry \"|block \d"
    r"|\d+: |\w+ timeline history:|.+ \([A-Z_]+\)$)"
)
_WRITES_NOW = "need to copy"
"""pg_rewind prints this just before it changes the first file. Until then the directory is unchanged."""
NOT_DIVERGED = "its WAL ends where the source's timeline forks off, so pg_rewind was not needed"
_LOST_WAL = "this former primary has less WAL than it sent to its standbys, so it must be reinitialized"
_SOURCE_TROUBLE = (
    "connection to server",
    "could not connect",
    "server closed the connection",
    "terminating connection",
)

_RECOVERY = {"wal_keep_size": "1000000GB", "recovery_init_sync_method": "syncfs"}
"""pg_rewind reads back to the last checkpoint before the fork, so recovery must remove no WAL."""
_NO_UPSTREAM = "/dev/null/end-of-wal"
"""A standby tries to connect only after it has replayed all of its own WAL, and then logs this name."""
_CONSISTENT = "consistent recovery state reached"
_STANDBY_RECOVERY = {
    **_RECOVERY,
    "primary_conninfo": f"host={_NO_UPSTREAM}",
    "recovery_target_timeline": "current",
    "wal_retrieve_retry_interval": "5s",
}


def rewind(spec: Rewind, progress: Progress, finish: Callable[[Path], None] = lambda _: None) -> None:
    """Rewind the data directory, after crash recovery if it needs that. `finish` may change the result."""
    data_dir = spec.data_dir.resolve()
    control = _check_target(spec, data_dir)
    check_parkable(data_dir)
    if control.state in {ControlState.IN_ARCHIVE_RECOVERY, ControlState.SHUT_DOWN_IN_RECOVERY}:
        read_source(spec.source_database)  # an attempt without a source must stay cheap
        progress.phase("finishing the standby's recovery")
        _finish_recovery(spec.binaries, data_dir, control)
        control = read_control(spec.binaries, data_dir)
        if control.state is not ControlState.SHUT_DOWN_IN_RECOVERY:
            raise PostgresError(f"{data_dir} is {control.state} after its recovery as a standby")
    progress.phase("waiting for the source's checkpoint")
    with reusing_connections():
        timeline = _await_checkpoint(spec)
        source = read_source(spec.source_database)
        _check_tablespaces(source, data_dir, spec.binaries.major)
        lineage = Lineage(without_empty(_source_history(spec, timeline)), timeline, control.wal_segment_bytes)
    if control.cleanly_shut_down:
        diverges: bool | None = not (_lacks_checkpoint(spec, control) and _is_ancestor(control, lineage))
    else:
        diverges = _passes_fork(spec, data_dir, control, lineage)
    if diverges is False:
        progress.note(NOT_DIVERGED)
    else:
        _discard_diverged(spec, control, source, lineage, progress, end_is_known=bool(diverges))
    progress.phase("configuring the standby")
    finish(data_dir)
    _become_standby(data_dir)
    write_incarnation(data_dir, spec.incarnation)
    remove_durably(rewind_mark(data_dir))  # last, because the mark prevents any start


def _passes_fork(spec: Rewind, data_dir: Path, control: ControlData, lineage: Lineage) -> bool | None:
    """Return whether a crashed primary has WAL after the fork; None: unknown. Without any, it can simply follow (R15).

    Refuse one that ends before the fork: pg_rewind would take the checkpoint of its recovery for common history.
    """
    try:
        forks = {each.timeline: each.switch_lsn for each in lineage.history}
        own = max(real_histories(data_dir / "pg_wal", control.timeline), default=control.timeline)
        if own in forks and reaches(data_dir / "pg_wal", forks[own] + 1, control.wal_segment_bytes):
            return True  # the usual case, which needs no scan
        end = read_wal_end(spec.binaries, data_dir)
    except (PostgresError, OSError, ValueError):
        return None
    if end.lsn < forks.get(end.timeline, 0):
        raise RewindError(PostgresError(_LOST_WAL), needs_clone=True)
    return end.timeline != control.timeline or end.lsn != forks.get(end.timeline)


def _source_history(spec: Rewind, timeline: int) -> diverged.History:
    return parse_history(ask(spec.source_database, _SOURCE_HISTORY.format(timeline), limit_s=_ASK_LIMIT_S)[0][0] or "")


def _discard_diverged(
    spec: Rewind, control: ControlData, source: Source, lineage: Lineage, progress: Progress, *, end_is_known: bool
) -> None:
    data_dir = spec.data_dir.resolve()
    with reusing_connections():
        source_lsn = parse_lsn(ask(spec.source_database, SOURCE_LSN, limit_s=_ASK_LIMIT_S)[0][0] or "")
        check_readable(spec.source_database)
        check_space(
            spec.source_database,
            data_dir,
            2 * control.wal_segment_bytes,
            lambda name: is_segment(name) and not lineage.used_bytes(name, source_lsn),
        )
    progress.phase("keeping diverged WAL")
    kept = _keep_wal(data_dir, control, lineage)
    if kept.report:
        progress.note(kept.report)
    watch, recovers = _Watch(progress), not control.cleanly_shut_down or _lacks_checkpoint(spec, control)
    selection = WalSelection(data_dir, lineage, kept.fork_lsn)
    try:
        if recovers:
            progress.phase("crash recovery")
            if not end_is_known:  # its checkpoint may land before the fork, which a later attempt would miss (R15)
                _mark(data_dir)
            _recover(spec, data_dir)
        progress.phase("comparing")
        rewound = _with_archive(spec, control, progress, partial(_run, spec, data_dir, source, selection, watch))
        if not rewound and kept.created is not None:
            shutil.rmtree(kept.created, ignore_errors=True)
            progress.note("no WAL was discarded, so the kept segments were removed again")
    finally:
        for place in diverged.prune(data_dir):
            progress.note(f"removed {place}: only the last {diverged.KEPT_REWINDS} rewinds are kept")
    if rewound:
        _check_links(spec, data_dir)
        _check_replay(spec, data_dir, kept.fork_lsn, source_lsn, watch.chunks())
        if not watch.copied:
            progress.note("this version of pg_rewind does not list what it copies, so no page was checked")
    elif recovers:  # crash recovery has written a record that the source cannot have
        raise RewindError(PostgresError(_LOST_WAL), needs_clone=True)


def _lacks_checkpoint(spec: Rewind, control: ControlData) -> bool:
    """Return whether pg_rewind would read a standby's WAL on the wrong timeline: that of its last checkpoint.

    If the standby has diverged, crash recovery writes a checkpoint on the right one.
    """
    return spec.binaries.major < _READS_RECOVERY_TIMELINE_SINCE and control.newest_timeline != control.timeline


def _is_ancestor(control: ControlData, source: Lineage) -> bool:
    """Return whether a stopped standby has replayed only WAL of the source's history."""
    own, lsn = control.newest_timeline, control.min_recovery_lsn
    return own == source.timeline or any(each.timeline == own and each.switch_lsn >= lsn for each in source.history)


def _with_archive(spec: Rewind, control: ControlData, progress: Progress, attempt: Callable[[], bool]) -> bool:
    """Repeat an attempt that lacks this member's own WAL. pg_rewind reads backwards, so fetch ever more before it."""
    wal_dir, size, count = spec.data_dir.resolve() / "pg_wal", control.wal_segment_bytes, 1
    check = check_for(spec.binaries, spec.data_dir.resolve(), control)
    while True:
        try:
            return attempt()
        except RewindError as error:
            missing = _MISSING_WAL.search("\n".join(error.lines))
            if missing is None or not fetch(spec.restore_command, check, missing[1]):
                raise
        progress.phase("fetching WAL from the archive")
        timeline, number = int(missing[1][:8], 16), segment_number(missing[1], size)
        own = Lineage(without_empty(read_history(wal_dir, timeline)), timeline, size)
        for name in map(own.name, range(number - 1, max(0, number - count), -1)):
            if (wal_dir / name).exists() or not fetch(spec.restore_command, check, name):
                break
        count = min(2 * count, _FETCH_AHEAD_BYTES // size)


def _finish_recovery(binaries: Binaries, data_dir: Path, control: ControlData) -> None:
    """Make a stopped standby consistent before its rewind, without writing WAL (R15).

    Replay after a rewind starts at the last common checkpoint, so every earlier change must be on disk. A standby that
    was killed, or stopped early in the recovery that followed, lacks some. Single-user mode cannot replay them: it
    writes a checkpoint record that the source never had, which pg_rewind may take for common history.

    So run a standby that accepts no sessions and receives no WAL, and shut it down. A kill at any point is harmless.
    """
    write_standby_signal(data_dir)
    settings = {name: str(least) for name, least in needed(control).items()} | _STANDBY_RECOVERY
    # PostgreSQL 16 and newer refuse a logical slot without hot standby, which needs the primary's worker limit.
    settings |= {"hot_standby": "on"} if logical_slots(data_dir) else {"max_worker_processes": "0"}
    inherits = ["recovery_min_apply_delay"] if control.cleanly_shut_down else []
    with tempfile.TemporaryDirectory() as private:
        log = Path(private, "log")
        process = PrivateServer(binaries, data_dir, log, Path(private), settings=settings, inherits=inherits).start()

        def logged(text: str) -> bool:
            return text.encode() in log.read_bytes()

        def done() -> bool:
            return logged(_NO_UPSTREAM) or (control.cleanly_shut_down and logged(_CONSISTENT))

        try:
            if wait_until(process, done, "recovery") and not logged(_CONSISTENT):
                problem = "this standby lacks the WAL that makes it consistent, so it must be reinitialized"
                raise RewindError(PostgresError(problem), needs_clone=True)
            if not (done() and shut_down(process)):
                raise PostgresError(f"the recovery before the rewind failed: {last_words(log)}")
        finally:
            abort(process)


def _recover(spec: Rewind, data_dir: Path) -> None:
    """Run the crash recovery that pg_rewind would run itself, too late: the configuration may include parked files.

    It can take hours, so it runs with fsync and survives an interruption.
    """
    argv = single_user(spec.binaries, data_dir, _RECOVERY)
    was_standby = remove_durably(data_dir / STANDBY_SIGNAL)  # single-user mode does not support it
    try:
        stream([*argv, "template1"])
    except PostgresError as error:
        remove_durably(rewind_mark(data_dir))
        raise RewindError(error, needs_clone=True) from error
    finally:
        if was_standby:
            write_standby_signal(data_dir)


def _mark(data_dir: Path) -> None:
    write_atomically(rewind_mark(data_dir), "a rewind began and has not ended well: only a clone helps\n")


def _run(spec: Rewind, data_dir: Path, source: Source, selection: WalSelection, watch: "_Watch") -> bool:
    """Run pg_rewind with the rewind mark set and host-local files moved aside. Return whether it wrote anything."""
    _mark(data_dir)
    try:
        try:
            park(data_dir, source.logs, spec.binaries.major)
            _pg_rewind(spec, data_dir, selection, watch)
        finally:
            unpark(data_dir)
        flush(spec.binaries, data_dir)
    except PostgresError as error:
        if not watch.writing:
            remove_durably(rewind_mark(data_dir))
        raise RewindError(error, needs_clone=watch.writing or not _source_trouble(error)) from error
    return watch.writing


def _keep_wal(data_dir: Path, control: ControlData, source: Lineage) -> diverged.Kept:
    """Call this before crash recovery, whose checkpoint recycles segments. A failure does not block the rewind."""
    try:
        return diverged.keep(data_dir, control.newest_timeline, source.segment_bytes, source.history, source.timeline)
    except (OSError, ValueError) as error:
        return diverged.Kept(f"kept no diverged WAL: {error}")


def _check_tablespaces(source: Source, data_dir: Path, major: int) -> None:
    """Refuse a tablespace on which pg_rewind would fail, possibly after it has begun to write."""
    if source.has_in_place_tablespace and major < _IN_PLACE_TABLESPACES_SINCE:
        problem = f"pg_rewind {major} does not support in-place tablespaces; reinitialize this member"
        raise RewindError(PostgresError(problem), needs_clone=True)
    for oid, location in source.tablespaces.items():
        if (data_dir / tablespace_link(oid)).exists():
            continue
        if location.is_relative_to(source.data_dir) or inside(location, data_dir) or not location.is_dir():
            problem = f"pg_rewind cannot create the source's new tablespace in {location}; reinitialize this member"
            raise RewindError(PostgresError(problem), needs_clone=True)


def _check_links(spec: Rewind, data_dir: Path) -> None:
    """Check that every link leads to data. pg_rewind does not change where an existing link points."""
    places = {str(link.relative_to(data_dir)): link.resolve() for link in storage_links(data_dir)}
    try:
        verify_links(data_dir, places, spec.binaries.major)
    except PostgresError as error:
        raise RewindError(error, needs_clone=True) from error


def _check_target(spec: Rewind, data_dir: Path) -> ControlData:
    """Refuse a directory that pg_rewind would handle incorrectly."""
    if rewind_mark(data_dir).exists():
        raise RewindError(PostgresError(f"an earlier rewind of {data_dir} did not complete"), needs_clone=True)
    if pid := postmaster_pid(data_dir):
        raise PostgresError(f"{data_dir} is in use by the postmaster {pid}; stop it first")
    remove_stale_lock(data_dir)
    control = read_control(spec.binaries, data_dir)
    if others := strangers(data_dir):
        raise RewindError(
            PostgresError(f"pg_rewind would remove {others[0]}, which is stored in a tablespace location"),
            needs_clone=True,
        )
    if not (control.checksums or control.wal_log_hints):
        raise RewindError(
            PostgresError(f"{data_dir} has neither checksums nor wal_log_hints; pg_rewind needs one of them"),
            needs_clone=True,
        )
    return control


def _await_checkpoint(spec: Rewind) -> int:
    """Return the source's timeline. Wait for as long as it is the primary of that timeline, whose node watches it.

    Any other source counts as unreachable after a while, so that the node chooses again. That is no failed attempt.
    """
    began_s, query = time.monotonic(), _SOURCE_TIMELINE.format(spec.source_timeline)
    while True:
        ((timeline, promoted),) = ask(spec.source_database, query, limit_s=_ASK_LIMIT_S)
        if (seen := int(timeline or 0)) >= spec.source_timeline:
            return seen
        waited_s = time.monotonic() - began_s
        if promoted != "t" and waited_s > _RESTARTPOINT_WAIT_S:
            raise PostgresUnreachable(
                f"the source's last checkpoint is still on timeline {seen}, not {spec.source_timeline}"
            )
        time.sleep(min(1.0, max(_POLL_S, waited_s / 20)))


def _pg_rewind(spec: Rewind, data_dir: Path, selection: WalSelection, watch: "_Watch") -> None:
    """Run pg_rewind through the relay. If that is impossible, run it directly, which copies all WAL."""
    argv = [spec.binaries.tool("pg_rewind"), f"--target-pgdata={data_dir}", "--progress", "--debug", "--no-sync"]
    unsupported = Event()
    try:
        with selection.applied(), relayed(spec.source_database, selection, unsupported) as relay:
            watch.run([*argv, f"--source-server={relay}"])
    except (PostgresError, OSError) as error:
        if watch.writing or (isinstance(error, PostgresError) and not unsupported.is_set()):
            raise
        watch.run([*argv, f"--source-server={spec.source_database}"])


def _check_replay(spec: Rewind, data_dir: Path, fork_lsn: int, source_lsn: int, copied: Iterator[Chunk]) -> None:
    """Refuse a directory that replay cannot make consistent, because it lacks WAL or has received damaged pages.

    Replay starts at the last common checkpoint, and pg_rewind does not check that the WAL goes back that far.
    Of a gap after the fork, only the first segment is fetched here. The standby fetches the others as it replays them.
    """
    if (start_lsn := replay_start(data_dir)) is None:
        return
    control, wal_dir = read_control(spec.binaries, data_dir), data_dir / "pg_wal"
    size, timeline = control.wal_segment_bytes, control.newest_timeline
    lineage = Lineage(without_empty(read_history(wal_dir, timeline)), timeline, size)
    gaps = [n for n in range(start_lsn // size, -(-source_lsn // size)) if not (wal_dir / lineage.name(n)).exists()]
    required = [number for number in gaps if number <= max(gaps[0], fork_lsn // size)]
    check = check_for(spec.binaries, data_dir, control)
    try:
        if complete := all(fetch(spec.restore_command, check, lineage.name(number)) for number in required):
            verify_rewound(spec, copied, control, start_lsn)
    except PostgresError as error:
        raise RewindError(error, needs_clone=True) from error
    if not complete:
        first, oldest = format_lsn(gaps[0] * size), format_lsn((gaps[-1] + 1) * size)
        problem = f"recovery needs WAL from {first}, but the source's WAL starts at {oldest}"
        raise RewindError(PostgresError(problem), needs_clone=True)


def _become_standby(data_dir: Path) -> None:
    write_standby_signal(data_dir)
    clean_auto_conf(data_dir, CONTROLLED)
    remove_placeholders_above_real(data_dir / "pg_wal")


def _source_trouble(error: PostgresError) -> bool:
    return isinstance(error, PostgresUnreachable) or any(
        trouble in line for line in error.lines for trouble in _SOURCE_TROUBLE
    )


class _Watch:
    """Detects from pg_rewind's output whether it has started to write, and what it has copied."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self.writing = False
        self.copied: dict[str, array[int]] = {}
        """By file: offsets and sizes in turn. There can be millions."""

    def chunks(self) -> Iterator[Chunk]:
        for name, numbers in self.copied.items():
            yield from ((name, *chunk) for chunk in zip(numbers[::2], numbers[1::2], strict=True))

    def run(self, argv: list[str]) -> None:
        try:
            stream(argv, self.said)
        except PostgresError as error:
            lines = [line for line in error.lines if not _DEBUGGING.match(line)]
            raise PostgresError("pg_rewind", error.exit_code, lines) from error

    def said(self, line: str) -> None:
        if chunk := _CHUNK.search(line):
            self.copied.setdefault(chunk[1], array("Q")).extend((int(chunk[2]), int(chunk[3])))
        elif _WRITES_NOW in line:
            self.writing = True
            self._progress.phase("copying")
