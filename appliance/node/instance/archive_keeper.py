"""Keep the operator's WAL archive complete across role changes (R18).

PostgreSQL archives only what the primary writes itself. This thread queues what a former primary left unarchived, and
reports how far the archive reaches. It has a thread so that a hung disk cannot stop the control loop. A step
follows positions and handles a limited number of files, so its cost does not grow with the backlog.
"""

import json
import os
import signal
import threading
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.backup.archiving import Archived, combined
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.predicates import may_complete_archive, same_cluster, was_given
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, write_atomically, write_if_changed
from appliance.postgres.wal.archive_spool import end_pushes
from appliance.postgres.wal.archive_status import ArchiveStatus, archived_lsn, inherited_segments, segments_from
from appliance.postgres.wal.fork_segments import keep_fork_segments
from appliance.postgres.wal.segments import is_segment
from appliance.postgres.wal.timeline_history import history_path, real_histories

STEP_S = 0.5
HEAR_OLD_PRIMARY_S = 10.0
"""A former primary that is still up reports exactly what it archived; a file should not be archived twice."""
RETRY_S = 10.0
STALLED_S = 30.0
FILES_PER_STEP = 512
_REFUSALS = 3
"""A file that keeps failing while newer ones succeed is probably in the archive already. It is reported as a gap."""
_REFUSAL_S = 55.0
"""A slower failure is a timeout, as when pgBackRest lets a file wait behind a backlog for 60 s."""
_ARCHIVER = """
SELECT CASE WHEN last_failed_time > coalesce(last_archived_time, '-infinity') THEN last_failed_wal END,
  (SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'), last_archived_wal
FROM pg_stat_archiver
"""


@frozen
class Inputs:
    state: ClusterState
    observation: Observation
    reports: Mapping[str, ReportSeen]
    archive_mode: str
    """The value in effect at the last successful status query."""
    segment_bytes: int


@frozen
class _Record:
    cluster: str = ""
    archived: Archived | None = None
    planned: int = 0
    """The timeline for which this node, as its primary, has listed `pending`."""
    pending: tuple[str, ...] = ()
    """History files that are not archived yet."""
    unqueued_lsn: int | None = None
    """From here on, the inherited segments still have a standby's markers, which prove nothing."""


class ArchiveKeeper:
    def __init__(self, state_dir: Path, data_dir: Path, monitor: Monitor) -> None:
        """`monitor` must not be shared with another thread."""
        self._file, self._gap_file = state_dir / "archive.json", state_dir / "archive.gap"
        self._wal_dir = data_dir / "pg_wal"
        self._monitor = monitor
        self._inputs: Inputs | None = None
        self._stopped: Inputs | None = None
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="archive", daemon=True)
        self._record: _Record | None = None
        self._primary_since = (0, 0.0)
        self._oldest = ("", 0.0)
        self._parked: dict[str, float] = {}
        self._refused: dict[str, set[str]] = {}
        """By inherited file: the last archived file at each of its failures."""
        self._sweep: Generator[str, None, None] | None = None
        self._failure = ""
        self.archived: Archived | None = None
        self.alerts: tuple[Alert, ...] = ()

    def see(self, inputs: Inputs) -> None:
        """Pass the latest observation to the thread. Called by the control loop; never waits."""
        before, self._inputs = self._inputs, inputs
        if before is not None and before.state.generation.number != inputs.state.generation.number:
            self.archived = None
        if self._thread.ident is None and inputs.archive_mode != "off":
            self._thread.start()
        if inputs.observation.postmaster is None and (before is None or before.observation.postmaster is not None):
            self._stopped = inputs  # it may be running again before the thread's next step
            self._wake.set()

    def _run(self) -> None:
        while True:
            assert self._inputs is not None
            stopped, self._stopped = self._stopped, None
            try:
                if stopped is not None and self._inputs.observation.postmaster is None:
                    end_pushes(self._wal_dir.parent)
                if stopped is not None:
                    self.step(stopped)
                self.step(self._inputs)
            except (OSError, ValueError) as error:
                self.alerts = (_failing(f"cannot keep track of the WAL archive: {error}"),)
            self._wake.wait(STEP_S)
            self._wake.clear()

    def step(self, inputs: Inputs) -> None:
        state, observation, appointment = inputs.state, inputs.observation, inputs.state.appointment
        if observation.instance is None or inputs.archive_mode != "on":
            self._sweep = None  # closes the directory, which may be replaced
        if inputs.archive_mode == "off" or not may_complete_archive(state, observation):
            self._record, self.archived, self.alerts = None, None, ()
            remove_durably(self._file)
            return
        converts = observation.upgrade is not None and observation.upgrade.converts
        if appointment is None or not same_cluster(state, observation) or observation.job is not None or converts:
            return
        record = self._load(f"{state.system_identifier}/{state.recovery.number}")
        instance, directory = observation.instance, observation.directory
        if (
            instance is not None
            and not instance.in_recovery
            and appointment.opened
            and instance.timeline == appointment.timeline
        ):
            record = self._as_primary(inputs, record, appointment.timeline, instance.lsn)
        elif observation.postmaster is None or (instance is not None and instance.in_recovery):
            self._failure, self._parked, self._refused = "", {}, {}
            if (
                observation.postmaster is None
                and directory.was_primary
                and was_given(state, observation, directory.timeline)
            ):
                record = self._after_stop(inputs, record)
            if appointment.opened:
                record = replace(record, archived=_known(inputs, record, appointment.timeline) or record.archived)
            if instance is not None:
                self._settled(inputs, record.archived)
        self._store(record)
        current = (self._inputs or inputs).state.generation.number == state.generation.number
        self.archived, self.alerts = record.archived if current else None, self._alerts()

    def _as_primary(self, inputs: Inputs, record: _Record, timeline: int, lsn: int) -> _Record:
        now_s = boottime_s()
        if record.planned != timeline:
            if self._primary_since[0] != timeline:
                keep_fork_segments(self._wal_dir, timeline, inputs.segment_bytes)
                self._primary_since = (timeline, now_s)
            record = replace(record, archived=_known(inputs, record, timeline))
            if now_s - self._primary_since[1] < HEAR_OLD_PRIMARY_S and self._may_hear_more(inputs, record, timeline):
                self._settled(inputs, record.archived, timeline)
                return record
            record = self._plan(inputs, record, timeline)
            self._store(record)
        status = self._settled(inputs, record.archived, timeline)
        inherits = record.unqueued_lsn is not None
        record = self._queue_inherited(record, status, inputs.segment_bytes)
        record = replace(record, pending=self._still_pending(record.pending, status))
        record = replace(record, archived=self._progress(inputs, record, status, lsn))
        self._drive(record, status, self._next_segment(record, lsn, inputs.segment_bytes), now_s, queued=inherits)
        return record

    def _settled(self, inputs: Inputs, known: Archived | None, own_timeline: int = 1 << 32) -> ArchiveStatus:
        """Read the markers, after marking the inherited files that are known to be archived.

        A large directory takes several calls.
        """
        status = ArchiveStatus(self._wal_dir)
        if known is not None and inputs.archive_mode == "on":
            sweep = self._sweep or _names_in(self._wal_dir)
            names = list(islice(sweep, FILES_PER_STEP))
            self._sweep = sweep if len(names) == FILES_PER_STEP and inputs.observation.instance is not None else None
            status.settle(names, known.lsn, known.history, inputs.segment_bytes, below_timeline=own_timeline)
        return status

    def _may_hear_more(self, inputs: Inputs, record: _Record, timeline: int) -> bool:
        """Return whether files seem to be unarchived while the former primary is up and may still report otherwise."""
        known, previous = record.archived, inputs.reports.get(inputs.state.history[-1].previous)
        if known is None or previous is None or previous.age_s > FRESH_S:
            return False
        segments = inherited_segments(self._wal_dir, timeline, known.lsn, inputs.segment_bytes)
        return any(segments) or 0 < known.history < timeline - 1

    def _after_stop(self, inputs: Inputs, record: _Record) -> _Record:
        """A primary archives its last segments while it shuts down."""
        directory = inputs.observation.directory
        if not directory.incarnation or directory.standby_signal:  # its markers may be copies of another member's
            return record
        stopped = record
        if record.planned != directory.timeline:
            known = _known(inputs, record, directory.timeline)
            stopped = self._plan(inputs, replace(record, archived=known), directory.timeline)
        status = self._settled(inputs, stopped.archived, directory.timeline)
        archived = self._progress(inputs, stopped, status, None)
        rewinding = (self._inputs or inputs).observation.directory.incarnation != directory.incarnation
        # A restored directory has archived nothing itself, which says nothing about the WAL before it.
        return record if rewinding or not archived.lsn else replace(stopped, archived=archived)

    def _plan(self, inputs: Inputs, record: _Record, timeline: int) -> _Record:
        """Record the inherited files that may be missing from the archive."""
        known, unqueued_lsn = record.archived, None
        status, inherited = self._settled(inputs, known, timeline), list[str]()
        if known is not None and inputs.archive_mode == "on":
            if any(inherited_segments(self._wal_dir, timeline, known.lsn, inputs.segment_bytes)):
                unqueued_lsn = known.lsn - known.lsn % inputs.segment_bytes
            numbers = range(known.history + 1, timeline) if known.history else ()
            inherited += (history_path(self._wal_dir, number).name for number in numbers)
        if inputs.state.appointment is not None and inputs.state.appointment.ends_standby:
            # The source's history files were marked as archived on arrival. Without them, `latest` stops before.
            own = max((t.number for t in inputs.state.timelines if t.node and t.number < timeline), default=timeline)
            inherited += (
                history_path(self._wal_dir, n).name for n in real_histories(self._wal_dir, own) if n < timeline
            )
        for name in inherited:
            status.forget(name)
        # A placeholder must never overwrite the real history file of a timeline that was opened.
        first, real = inputs.state.timelines[0].number, real_histories(self._wal_dir, 0)
        opened = {t.number for t in inputs.state.timelines if t.switch_lsn is not None}
        numbers = range(max(first, known.history + 1 if known is not None else 0, 2), timeline + 1)
        files = (history_path(self._wal_dir, n) for n in numbers if n in real or n not in opened)
        unmarked = (file.name for file in files if file.exists() and not status.has(file.name))
        pending = tuple(sorted({*inherited, *unmarked}))
        return replace(record, planned=timeline, pending=pending, unqueued_lsn=unqueued_lsn)

    def _queue_inherited(self, record: _Record, status: ArchiveStatus, segment_bytes: int) -> _Record:
        if (lsn := record.unqueued_lsn) is None:
            return record
        names = list(islice(inherited_segments(self._wal_dir, record.planned, lsn, segment_bytes), FILES_PER_STEP))
        self._note_missing(status.requeue(names))
        record = replace(
            record, unqueued_lsn=lsn + len(names) * segment_bytes if len(names) == FILES_PER_STEP else None
        )
        self._store(record)
        return record

    def _still_pending(self, pending: tuple[str, ...], status: ArchiveStatus) -> tuple[str, ...]:
        left = {name for name in (*pending, *self._parked) if not status.is_done(name)}
        refused = {name for name in left if len(self._refused.get(name, ())) >= _REFUSALS}
        missing = refused | {name for name in left if not (self._wal_dir / name).exists()}
        self._note_missing(sorted(missing))
        for name in refused:
            status.give_up(name)
        left -= missing
        self._refused = {name: others for name, others in self._refused.items() if name in left}
        self._parked = {name: since_s for name, since_s in self._parked.items() if name in left}
        return tuple(name for name in pending if name in left)

    def _note_missing(self, names: Sequence[str]) -> None:
        if names and (lines := "".join(f"{name}\n" for name in names)) not in (
            listed := read_text(self._gap_file) or ""
        ):
            write_atomically(self._gap_file, listed + lines)

    def _progress(self, inputs: Inputs, record: _Record, status: ArchiveStatus, flushed_lsn: int | None) -> Archived:
        """Advance to the first segment that is not archived. `flushed_lsn` is None if the primary has stopped."""
        timeline, size = record.planned, inputs.segment_bytes
        before = record.archived or Archived(timeline, 0)
        lsn = before.lsn or archived_lsn(self._wal_dir, timeline, flushed_lsn or 0, size)
        written_lsn = inputs.observation.directory.checkpoint_lsn if flushed_lsn is None else flushed_lsn
        # A shutdown may have archived any number of files, and a restore waits for this answer.
        limit = 0 if not lsn else None if flushed_lsn is None else 4 * FILES_PER_STEP
        for name in islice(segments_from(self._wal_dir, timeline, lsn, size), limit):
            end_lsn = lsn - lsn % size + size
            if (record.unqueued_lsn is not None and lsn >= record.unqueued_lsn) or status.is_ready(name):
                break
            # PostgreSQL removes an archived file, and then its marker.
            if not status.is_done(name) and (end_lsn > written_lsn or (self._wal_dir / name).exists()):
                break
            lsn = end_lsn
        histories = (history_path(self._wal_dir, n).name for n in range(timeline, before.history, -1))
        complete = all(map(status.is_done, record.pending)) and not any(map(status.is_ready, histories))
        return Archived(timeline, lsn, timeline if complete else before.history)

    def _next_segment(self, record: _Record, flushed_lsn: int, segment_bytes: int) -> tuple[str, ...]:
        """Return the first unarchived segment, if it is complete."""
        if record.archived is None or record.archived.lsn // segment_bytes >= flushed_lsn // segment_bytes:
            return ()
        return (next(segments_from(self._wal_dir, record.planned, record.archived.lsn, segment_bytes)),)

    def _drive(
        self, record: _Record, status: ArchiveStatus, first: tuple[str, ...], now_s: float, *, queued: bool
    ) -> None:
        """Queue the files that lack a marker, and find out whether the archiver fails."""
        own_history = history_path(self._wal_dir, record.planned).name
        # `latest` follows the highest history file, so that must be the real one before any placeholder is archived.
        histories = (name for name in record.pending if name == own_history or status.is_done(own_history))
        watched = {*first, *histories, *self._parked}
        waiting = (name for name in sorted(watched) if not status.has(name) and (self._wal_dir / name).exists())
        due = [name for name in waiting if now_s - self._parked.get(name, -RETRY_S) >= RETRY_S]
        oldest = min((*status.some_ready, *filter(status.is_ready, (*watched, own_history))), default="")
        for name in due:
            status.queue(name)
        if oldest != self._oldest[0]:
            self._oldest = (oldest, now_s)
        waited_s = now_s - self._oldest[1] if oldest else 0.0
        wake = bool(queued or due or (oldest and self._parked))  # after a failure it sleeps, although files are ready
        asks = wake or waited_s >= STEP_S or (oldest and self._failure)
        failed, succeeded = self._ask_archiver(wake=wake) if asks else ("", "")
        failed = failed if failed and failed not in due and status.is_ready(failed) else ""
        if failed and (failed[:8] < own_history[:8] or failed in record.pending):
            self._set_aside(failed, succeeded, status, now_s)
        if failed or self._parked:
            self._failure = f"the archiver failed to archive {min(self._parked, default=failed)}"
        else:
            self._failure = (
                f"the archiver has not archived {oldest} for {STALLED_S:g} s" if waited_s > STALLED_S else ""
            )

    def _set_aside(self, failed: str, succeeded: str, status: ArchiveStatus, now_s: float) -> None:
        """An inherited file may be in the archive already, which some commands refuse. It must not block newer ones."""
        if failed.endswith((".partial", ".backup")):  # no restore reads it
            status.give_up(failed)
            self._ask_archiver(wake=True)
        elif now_s - self._parked.get(failed, 0.0) > RETRY_S + 4:
            status.unqueue(failed)
            if now_s - self._parked.get(failed, now_s) < RETRY_S + _REFUSAL_S:
                self._refused.setdefault(failed, set()).add(succeeded)
            self._parked[failed] = now_s

    def _ask_archiver(self, *, wake: bool) -> tuple[str, str]:
        """Return the file of the archiver's last attempt if that failed, and the last file that it archived."""
        with closing(self._monitor) as monitor, suppress(PostgresError, ProcessLookupError):
            ((failed, pid, succeeded),) = monitor.execute(_ARCHIVER)
            if wake and pid:  # it would look for new markers only once a minute
                os.kill(int(pid), signal.SIGUSR1)
            return failed or "", succeeded or ""
        return "", ""

    def _alerts(self) -> tuple[Alert, ...]:
        found = [_failing(self._failure)] if self._failure else []
        if missing := (read_text(self._gap_file) or "").strip():
            count, first = missing.count("\n") + 1, missing[:64].split()[0]
            message = f"{count} WAL files may be missing from the archive, the first is {first}"
            hint = f"check the files in {self._gap_file}; take a base backup if one is missing, then delete that list"
            found.append(Alert("archive.gap", message, hint))
        return tuple(found)

    def _load(self, cluster: str) -> _Record:
        if self._record is None:
            with suppress(FileNotFoundError, ValueError):
                stored = from_json(_Record, json.loads(self._file.read_bytes()))
                # Up to 0.3.0 it listed segments too. Their markers already show that they are not archived.
                self._record = replace(stored, pending=tuple(name for name in stored.pending if not is_segment(name)))
        return self._record if self._record is not None and self._record.cluster == cluster else _Record(cluster)

    def _store(self, record: _Record) -> None:
        if record != self._record:
            write_if_changed(self._file, json.dumps(to_json(record)))
            self._record = record


def _failing(message: str) -> Alert:
    hint = (
        "see `appliance logs --postgres`;"
        " archive_command must also succeed for a file that is already archived with equal content"
    )
    return Alert("archive.failing", message, hint)


def _known(inputs: Inputs, record: _Record, timeline: int) -> Archived | None:
    peer = inputs.observation.linked.site.peer
    of_peer = peer.archived if peer is not None and peer.stanza == inputs.state.backups.stanza else None
    statements = (record.archived, of_peer, *(seen.report.archived for seen in inputs.reports.values()))
    return combined(inputs.state.timelines, timeline, (each for each in statements if each is not None))


def _names_in(directory: Path) -> Generator[str, None, None]:
    with os.scandir(directory) as entries:
        yield from (entry.name for entry in entries)


def archiving_disabled(answer: ServerStatus | None, me: str, reports: Mapping[str, ReportSeen]) -> Iterator[Alert]:
    """Report a server that runs without archiving while other members archive. As primary it leaves a gap (R18)."""
    others = (seen for name, seen in reports.items() if name != me and seen.age_s <= FRESH_S)
    if answer is not None and answer.archive_mode == "off" and any(seen.report.archived for seen in others):
        message = "archive_mode is off here and on elsewhere, so WAL is not archived while this member is the primary"
        hint = "set archive_mode in the cluster configuration, then run `appliance restart --pending --rolling`"
        yield Alert("archive.disabled", message, hint)
