"""Create a standby from a base backup of a running member, with its own tablespace and WAL directories."""

import errno
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from appliance.cluster.causes import Failure
from appliance.frozen import replace
from appliance.ha.model.disk.damage import DAMAGED_PAGES, NEEDS_SPACE
from appliance.postgres.client.connection import ask, reusing_connections
from appliance.postgres.client.status_query import COPY_NAME
from appliance.postgres.config.auto_conf import clean_auto_conf
from appliance.postgres.config.settings import CONTROLLED, write_standby_signal
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.freed_space import freed_by_removal
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.datadir.layout import check_replaceable, holds_data
from appliance.postgres.datadir.lost import LostRecord, is_claimed, record_file, write_record
from appliance.postgres.datadir.parking import unpark
from appliance.postgres.datadir.swap import (
    begin_copy,
    discard,
    discard_attempt,
    install_copy,
    mark_finished,
    new_copy,
    replaced,
    resume_copy,
    settle,
    shares_disk,
    surplus_copy,
    unmark_finished,
)
from appliance.postgres.jobs.copy_space import (
    CopyWatch,
    DiskFillingError,
    estimated_sizes,
    identify,
    needed_space,
    shortage,
    with_measured,
)
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.page_headers import verify_pages
from appliance.postgres.jobs.permission import await_permission
from appliance.postgres.jobs.placement import Placement, move_in, plan, tablespace_link
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.source import (
    Source,
    accepts_replication,
    await_slot,
    check_readable,
    read_replication_source,
    read_source,
    unreadable,
)
from appliance.postgres.jobs.specs import Clone
from appliance.postgres.jobs.trial_backup import read_base_backup
from appliance.postgres.jobs.verify import manifest_options, verify_files, verify_links
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.timeline_history import read_history, tell_history
from appliance.postgres.wal.wal_end import read_diverged_end

_ASK_LIMIT_S = 60.0
_PREPARING = """
SELECT FROM pg_stat_progress_basebackup JOIN pg_stat_activity USING (pid)
WHERE phase = 'estimating backup size' OR wait_event ~ '^Checkpoint'
"""
_TRIAL = "testing the source"
_NO_SPACE = "No space left on device"
_FILE = re.compile(r'"(/[^"]+)"')
_PROGRESS = re.compile(r"(\d+)/(\d+) kB")
_SKIPPED = re.compile(r'skipping special file "([^"]+)"')
_UNREADABLE = re.compile(r"ERROR: .*Permission denied")


def clone(spec: Clone, progress: Progress, finish: Callable[[Path], None] | None = None) -> None:
    """Keep the old directory until the new one is verified and on disk, unless `in_place`. `finish` may change it."""
    data_dir = spec.data_dir.resolve()
    settle(spec.data_dir)
    unpark(data_dir)
    check_replaceable(data_dir)
    if spec.lost is not None and not record_file(data_dir).exists():
        _claim(spec, spec.lost, data_dir)
    if (old := host_files.predecessor(data_dir)) is not None:
        host_files.check_readable(old)
    progress.phase("estimating the size")
    source = _read_source(spec)
    _check_cluster(spec)
    placement, origin = plan(data_dir, old, source, spec.wal_dir), _origin(spec, source)
    kept = resume_copy(data_dir, origin)
    growing = begin_copy(data_dir, placement.written.values()) if kept is None else new_copy(data_dir)
    space = CopyWatch(data_dir, {})
    try:
        if kept is None:
            sizes = estimated_sizes(spec, source)
            _make_room(spec, sizes, source, placement, progress)
            space = CopyWatch(data_dir, _needed(spec, sizes, placement))
            space.begin(is_urgent=spec.in_place)  # the old directory is gone
            _grow(spec, growing, source, placement, progress, space)
            mark_finished(data_dir, origin, {name: str(path) for name, path in placement.written.items()})
        else:
            progress.note("reused the finished copy of an earlier attempt")
            placement = replace(placement, written={name: Path(path) for name, path in kept.items()})
        _adapt(spec, growing, placement)
        if finish is not None:
            unmark_finished(data_dir)
            finish(growing)
    except (PostgresError, OSError, ValueError) as error:
        if isinstance(error, OSError) and error.errno != errno.ENOSPC and resume_copy(data_dir, origin) is not None:
            raise  # the fault is this host's, and a new copy would meet it too
        discard_attempt(data_dir)  # pg_basebackup does not clean up the tablespace directories
        if without_space(error):
            space.record_failure()
        surplus = _expendable(spec, data_dir)
        if surplus is not None and any(shares_disk(surplus, path) for path in without_space(error)):
            _prove_copy(spec, surplus, source, placement, progress)
            _give_up(spec, surplus, data_dir)  # for the next attempt
        elif without_space(error):
            raise PostgresError(
                f"{NEEDS_SPACE} more disk space{_space_hint(data_dir)}: {error}", cause=Failure.NO_SPACE
            ) from error
        raise
    install_copy(spec.data_dir, keep_present=spec.keep_present)
    host_files.forget(data_dir)


def _check_cluster(spec: Clone) -> None:
    """Refuse another cluster's server at the source's address. The member could never use its copy."""
    if spec.system_identifier and (found := identify(spec)[0]) != spec.system_identifier:
        raise PostgresError(
            f"the source has system identifier {found}, but the cluster has {spec.system_identifier}; "
            "check which server listens at its address"
        )


def _read_source(spec: Clone) -> Source:
    if not spec.source_database:
        return read_replication_source(spec.source, spread="--checkpoint=spread" in _arguments(spec))
    with reusing_connections():
        if spec.slot:
            await_slot(spec.source_database, spec.slot)
        return read_source(spec.source_database)


def _origin(spec: Clone, source: Source) -> str:
    """Describe what must be unchanged for a copy to be reused, including the system identifier and the timeline."""
    return repr((identify(spec)[:2], spec.source, spec.wal_dir, spec.arguments, sorted(source.tablespaces)))


def _claim(spec: Clone, record: LostRecord, data_dir: Path) -> None:
    """Mark the old directory as one to keep, also if the end of its WAL cannot be read."""
    with suppress(PostgresError, OSError, ValueError):
        record = replace(record, end=read_diverged_end(spec.binaries, data_dir))
    write_record(data_dir, record)


def _grow(
    spec: Clone, growing: Path, source: Source, placement: Placement, progress: Progress, space: CopyWatch
) -> None:
    progress.phase("waiting for a checkpoint")
    copying = _Watch(progress, "copying")
    stall = Stall(waits=lambda: not copying.total_bytes and _source_prepares(spec))

    def on_line(line: str) -> None:
        copying.said(line)
        space.check()

    with copying.explaining():
        stream(_basebackup(spec, growing, source, placement), on_line, stall)
    progress.phase("verifying")
    verify_links(growing, placement.written, spec.binaries.major)
    verify_files(spec.binaries, growing, progress, _Watch(progress, "verifying").said)
    if "--no-verify-checksums" not in spec.arguments:
        verify_pages(spec.binaries, growing, progress)
    progress.phase("installing the copy")
    host_files.drop_source_files(growing, source.logs, spec.binaries.major)
    flush(spec.binaries, growing)
    space.check()


def _adapt(spec: Clone, growing: Path, placement: Placement) -> None:
    """Turn the verified base backup into this host's standby."""
    data_dir, major = spec.data_dir.resolve(), spec.binaries.major
    old = host_files.predecessor(data_dir)
    if old is not None or data_dir.is_dir():
        host_files.keep_access(old or data_dir, growing)
    if old is not None:
        host_files.carry(old, growing, major)
    if placement.inner:
        unmark_finished(data_dir)
    move_in(growing, placement)
    inner = {name: growing / place for name, place in placement.inner.items()}
    verify_links(growing, {**placement.written, **inner}, major)
    write_standby_signal(growing)  # before anything can start it
    clean_auto_conf(growing, CONTROLLED)
    control = read_control(spec.binaries, growing)  # never install a copy with an unreadable control file
    wal_dir = growing / "pg_wal"  # a standby that follows this one asks for each history file
    tell_history(wal_dir, control.timeline, read_history(wal_dir, control.timeline))
    write_incarnation(growing, spec.incarnation)


def _expendable(spec: Clone, data_dir: Path) -> Path | None:
    """Return the old directory that may be removed before the new one is verified."""
    surplus = surplus_copy(data_dir, keep_present=spec.keep_present)
    return None if spec.usable and surplus == data_dir else surplus


def _space_hint(data_dir: Path) -> str:
    return f" (an earlier directory is kept as {replaced(data_dir)})" if replaced(data_dir).exists() else ""


def _give_up(spec: Clone, surplus: Path, data_dir: Path) -> None:
    """Remove an old directory to free disk space, but not the host-local files of the current one."""
    if surplus == data_dir:
        host_files.save(data_dir, spec.binaries.major)
    discard(surplus, data_dir)


def without_space(error: Exception) -> list[Path]:
    """Return the files that pg_basebackup could not write because this host's disk is full.

    A full disk on the source appears as a PostgreSQL ERROR and is ignored. So is an OSError: it concerns this process's
    own files, such as the progress file, which are stored elsewhere.
    """
    if isinstance(error, DiskFillingError):
        return [error.place / "copy"]
    lines = error.lines if isinstance(error, PostgresError) else []
    here = [line for line in lines if _NO_SPACE in line and "ERROR:" not in line]
    return [Path(match[1]) for line in here if (match := _FILE.search(line))]


def _make_room(spec: Clone, sizes: Mapping[str, int], source: Source, placement: Placement, progress: Progress) -> None:
    """Check the free disk space before hours of copying. Remove an old directory only if the copy then succeeds.

    That is the one that was given up (R12a), or else the one that would be removed at the end anyway (R12).
    """
    data_dir = spec.data_dir.resolve()
    in_place = spec.in_place and (data_dir / "PG_VERSION").exists() and not is_claimed(data_dir)
    problem = _shortage(spec, sizes, placement)
    if not in_place and not problem:
        return
    surplus = data_dir if in_place else _expendable(spec, data_dir)
    if surplus is None:
        raise PostgresError(problem, cause=Failure.NO_SPACE)
    if spec.source_database:
        check_readable(spec.source_database)
    if not (in_place and spec.consented):
        _prove_copy(spec, surplus, source, placement, progress)
    elif problem := _shortage(spec, sizes, placement, surplus):
        raise PostgresError(problem, cause=Failure.NO_SPACE)
    if in_place and not spec.consented:
        await_permission(progress)
    _give_up(spec, surplus, data_dir)


def _shortage(
    spec: Clone, sizes: Mapping[str, int], placement: Placement, surplus: Path | None = None, *, proven: bool = False
) -> str:
    """Describe why the copy does not fit once `surplus` is removed; empty if it does."""
    data_dir = spec.data_dir.resolve()
    freed = freed_by_removal(surplus, data_dir, spec.binaries.major, proven=proven) if surplus else {}
    beside = (data_dir / "PG_VERSION").exists() and surplus != data_dir
    problem = shortage(_needed(spec, sizes, placement), sizes["pg_wal"], freed, beside=beside, uncompressed=proven)
    return problem and problem + _space_hint(data_dir)


def _needed(spec: Clone, sizes: Mapping[str, int], placement: Placement) -> Mapping[Path, int]:
    """Wait for the space of removed directories first."""
    needed = needed_space(spec, sizes, placement)
    for place in needed:
        disk_space.settle(place)
    return needed


def _prove_copy(spec: Clone, surplus: Path, source: Source, placement: Placement, progress: Progress) -> None:
    """Raise PostgresError unless the source can be copied, and the copy fits without `surplus`."""
    sizes = estimated_sizes(spec, source)

    def expect_space(data_bytes: int, wal_bytes: int) -> None:
        measured = with_measured(sizes, data_bytes, wal_bytes)
        if problem := _shortage(spec, measured, placement, surplus, proven=True):
            doubt = f"removing {surplus} may not free enough space, because of open files, snapshots or compression"
            certain = _shortage(spec, measured, placement, surplus)
            raise PostgresError(
                certain or f"{problem}; {doubt} (`appliance reinit --in-place` removes it anyway)",
                cause=Failure.NO_SPACE,
            )

    expect_space(0, 0)
    progress.phase(_TRIAL)
    data_bytes = _try_start(spec, source, placement, progress)
    expect_space(data_bytes, 0)
    watch = _Watch(progress, _TRIAL)
    with watch.explaining():
        read_bytes, wal_bytes = read_base_backup(spec, watch.said, lambda done: progress.bytes(done, data_bytes))
    expect_space(max(data_bytes, read_bytes), wal_bytes)


def _try_start(spec: Clone, source: Source, placement: Placement, progress: Progress) -> int:
    """Run pg_basebackup until data arrive, which tests its options, its two connections and this host's directories.

    Return the size that the source announces; 0 if the disk is too full to get that far.
    """
    data_dir = spec.data_dir.resolve()
    watch = _Watch(progress, _TRIAL)

    def until_started(line: str) -> None:
        watch.said(line)
        if watch.total_bytes:
            raise InterruptedError

    argv = _basebackup(spec, new_copy(data_dir), source, placement)
    try:
        with suppress(InterruptedError), watch.explaining():
            stream(argv, until_started, Stall(waits=lambda: _source_prepares(spec)))
    except PostgresError as error:
        if not any(_NO_SPACE in line and "ERROR:" not in line for line in error.lines):
            raise
    finally:
        discard_attempt(data_dir)
    return watch.total_bytes


def _basebackup(spec: Clone, growing: Path, source: Source, placement: Placement) -> list[str]:
    wal_dir = placement.written.get("pg_wal")
    mapping = {location: placement.written[tablespace_link(oid)] for oid, location in source.tablespaces.items()}
    return [
        spec.binaries.tool("pg_basebackup"),
        f"--pgdata={growing}",
        # A disk that is busy with the copy may stall WAL streaming for longer than a standby's usual timeout.
        f"--dbname={spec.source} application_name={COPY_NAME} options='-c wal_sender_timeout=60s'",
        "--wal-method=stream",
        *_arguments(spec),
        "--progress",
        "--no-password",
        "--no-sync",
        # Report well within the source's wal_sender_timeout.
        "--status-interval=1",
        *manifest_options(spec.binaries),
        *([f"--slot={spec.slot}"] if spec.slot else []),
        *([f"--waldir={wal_dir}"] if wal_dir else []),
        *(f"--tablespace-mapping={_escaped(old)}={_escaped(new)}" for old, new in mapping.items()),
    ]


def _arguments(spec: Clone) -> list[str]:
    return list({argument.partition("=")[0]: argument for argument in ("--checkpoint=fast", *spec.arguments)}.values())


def _source_prepares(spec: Clone) -> bool:
    """Return whether the base backup waits for its checkpoint. Another attempt would only wait for one more."""
    with suppress(PostgresError):
        if spec.source_database:
            return bool(ask(spec.source_database, _PREPARING, limit_s=_ASK_LIMIT_S))
    return accepts_replication(spec.source)


def _escaped(path: Path) -> str:
    return str(path).replace("=", "\\=")


class _Watch:
    """Converts the output of pg_basebackup or pg_verifybackup to progress updates."""

    def __init__(self, progress: Progress, phase: str) -> None:
        self._progress = progress
        self._phase = phase
        self._begun = False
        self.total_bytes = 0
        self.damage: list[str] = []

    @contextmanager
    def explaining(self) -> Iterator[None]:
        try:
            yield
        except PostgresError as error:
            if any(_UNREADABLE.search(line) for line in error.lines):
                raise unreadable(error) from error
            if self.damage:
                raise PostgresError(DAMAGED_PAGES, None, self.damage, cause=Failure.DAMAGED_PAGES) from error
            raise

    def said(self, line: str) -> None:
        # A skipped directory is missing from the manifest too, so no later check would notice.
        # An absolute path is in a tablespace.
        if (skipped := _SKIPPED.search(line)) and (skipped[1].startswith("/") or holds_data(Path(skipped[1]))):
            raise PostgresError(
                f"{skipped[1]} on the source is a symbolic link or special file, which pg_basebackup skips; "
                "replace it there with what it points to, or copy from another member"
            )
        if ("checksum verification failed" in line or "checksum error occurred" in line) and len(self.damage) < 5:
            self.damage.append(line)
        match = _PROGRESS.search(line)
        if match is None:
            return
        done_bytes, self.total_bytes = int(match[1]) * 1024, int(match[2]) * 1024
        if self._begun:
            self._progress.bytes(done_bytes, self.total_bytes)
        else:
            self._begun = True
            self._progress.phase(self._phase, done_bytes, self.total_bytes)
