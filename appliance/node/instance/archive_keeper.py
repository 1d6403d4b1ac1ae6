"""Keep the operator's WAL archive complete across role changes (R18).

PostgreSQL archives only what the primary writes itself. This thread queues what a former primary left unarchived, and
reports how far the archive reaches. It has a thread so that a hung disk cannot stop the control loop.
"""

import json
import os
import signal
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.archiving import Archived, combined
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.predicates import may_complete_archive, same_cluster, was_given
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, write_atomically, write_if_changed
from appliance.postgres.wal.archive_status import ArchiveStatus, inherited_segments, segment_start
from appliance.postgres.wal.fork_segments import keep_fork_segments
from appliance.postgres.wal.segments import is_segment
from appliance.postgres.wal.timeline_history import history_path, real_histories

STEP_S = 0.5
HEAR_OLD_PRIMARY_S = 10.0
"""A former primary that is still up reports exactly what it archived; a file should not be archived twice."""
RETRY_S = 10.0
STALLED_S = 30.0
_REFUSALS = 3
"""A file that keeps failing while newer ones succeed is probably in the archive already. It is reported as a gap."""
_ARCHIVER = """
SELECT CASE WHEN last_failed_time > coalesce(last_archived_time, '-infinity') THEN last_failed_wal END,
  (SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver')
FROM pg_stat_archiver
"""


@frozen
class Inputs:
    state: ClusterState
    seen: Observation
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
    """Files of earlier timelines that are not archived yet."""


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
        """By pending file: the newest archived segment at each of its failures."""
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
        if inputs.seen.postmaster is None and (before is None or before.seen.postmaster is not None):
            self._stopped = inputs  # it may be running again before the thread's next step
            self._wake.set()

    def _run(self) -> None:
        while True:
            assert self._inputs is not None
            stopped, self._stopped = self._stopped, None
            try:
                if stopped is not None:
                    self.step(stopped)
                self.step(self._inputs)
            except (OSError, ValueError) as error:
                self.alerts = (_failing(f"cannot keep track of the WAL archive: {error}"),)
            self._wake.wait(STEP_S)
            self._wake.clear()

    def step(self, inputs: Inputs) -> None:
        state, seen, held = inputs.state, inputs.seen, inputs.state.appointment
        if inputs.archive_mode == "off" or not may_complete_archive(state, seen):
            self._record, self.archived, self.alerts = None, None, ()
            remove_durably(self._file)
            return
        converts = seen.upgrade is not None and seen.upgrade.converts
        if held is None or not same_cluster(state, seen) or seen.job is not None or converts:
            return
        record = self._load(f"{state.system_identifier}/{state.recovery.number}")
        instance, directory = seen.instance, seen.directory
        if instance is not None and not instance.in_recovery and held.opened and instance.timeline == held.timeline:
            record = self._as_primary(inputs, record, held.timeline, instance.lsn)
        elif seen.postmaster is None or (instance is not None and instance.in_recovery):
            self._failure = ""
            if seen.postmaster is None and directory.was_primary and was_given(state, seen, directory.timeline):
                record = self._after_stop(inputs, record)
            if held.opened:
                record = replace(record, archived=_known(inputs, record, held.timeline) or record.archived)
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
            record = replace(record, planned=timeline, pending=self._plan(inputs, record.archived, timeline))
            self._store(record)
        status = self._settled(inputs, record.archived, timeline)
        record = replace(record, pending=self._still_pending(record.pending, status))
        self._drive(record.pending, status, history_path(self._wal_dir, timeline).name, now_s)
        return replace(record, archived=_progress(record, status, lsn, inputs.segment_bytes))

    def _settled(self, inputs: Inputs, known: Archived | None, own_timeline: int = 1 << 32) -> ArchiveStatus:
        """Read the markers, after marking the inherited files that are known to be archived."""
        status = ArchiveStatus(self._wal_dir)
        if known is not None and inputs.archive_mode == "on":
            status.settle(known.lsn, known.history, inputs.segment_bytes, below_timeline=own_timeline)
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
        directory = inputs.seen.directory
        if not directory.incarnation or directory.standby_signal:  # its markers may be copies of another member's
            return record
        stopped = record
        if record.planned != directory.timeline:
            known = _known(inputs, record, directory.timeline)
            pending = self._plan(inputs, known, directory.timeline)
            stopped = replace(record, archived=known, planned=directory.timeline, pending=pending)
        status = self._settled(inputs, stopped.archived, directory.timeline)
        archived = _progress(stopped, status, 0, inputs.segment_bytes)
        rewinding = (self._inputs or inputs).seen.directory.incarnation != directory.incarnation
        # A restored directory has archived nothing itself, which says nothing about the WAL before it.
        return record if rewinding or not archived.lsn else replace(stopped, archived=archived)

    def _plan(self, inputs: Inputs, known: Archived | None, timeline: int) -> tuple[str, ...]:
        """List the inherited files that may be missing from the archive."""
        status, inherited = self._settled(inputs, known, timeline), list[str]()
        if known is not None and inputs.archive_mode == "on":
            inherited += inherited_segments(self._wal_dir, timeline, known.lsn, inputs.segment_bytes)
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
        return tuple(sorted({*inherited, *unmarked}))

    def _still_pending(self, pending: tuple[str, ...], status: ArchiveStatus) -> tuple[str, ...]:
        left = [name for name in pending if name not in status.done]
        refused = {name for name, others in self._refused.items() if len(others) >= _REFUSALS}
        missing = [name for name in left if name in refused or not (self._wal_dir / name).exists()]
        if missing:
            listed = (read_text(self._gap_file) or "").split()
            write_atomically(self._gap_file, "".join(f"{name}\n" for name in sorted({*listed, *missing})))
        for name in refused.intersection(missing):
            status.give_up(name)
        self._refused = {name: others for name, others in self._refused.items() if name in left and name not in missing}
        return tuple(sorted(set(left) - set(missing)))

    def _drive(self, pending: tuple[str, ...], status: ArchiveStatus, own_history: str, now_s: float) -> None:
        """Queue the pending files, and find out whether the archiver fails."""
        self._parked = {name: since_s for name, since_s in self._parked.items() if name in pending}
        # `latest` follows the highest history file, so that must be the real one before any placeholder is archived.
        held_back = () if own_history in status.done else {n for n in pending if ".history" in n} - {own_history}
        waiting = (name for name in pending if name not in held_back and not status.has(name))
        due = [name for name in waiting if now_s - self._parked.get(name, -RETRY_S) >= RETRY_S]
        for name in due:
            status.queue(name)
        oldest = status.ready[0] if status.ready else ""
        if oldest != self._oldest[0]:
            self._oldest = (oldest, now_s)
        waited_s = now_s - self._oldest[1] if oldest else 0.0
        wake = bool(due or (oldest and self._parked))  # after a failure it sleeps, although other files are ready
        failed = self._ask_archiver(wake=wake) if due or waited_s >= STEP_S or (oldest and self._failure) else ""
        if failed in status.ready and failed.endswith((".partial", ".backup")) and failed[:8] < own_history[:8]:
            # An earlier primary may have archived this name. No restore reads the file, and it blocks all newer ones.
            status.give_up(failed)
            self._ask_archiver(wake=True)
        if failed in pending and failed in status.ready and now_s - self._parked.get(failed, 0.0) > RETRY_S + 4:
            # It may be in the archive already, which some commands refuse. That must not block newer files.
            status.unqueue(failed)
            self._parked[failed] = now_s
            self._refused.setdefault(failed, set()).add(max(filter(is_segment, status.done), default=""))
        if failed in status.ready or self._parked:
            self._failure = f"the archiver failed to archive {min(self._parked, default=failed)}"
        else:
            self._failure = (
                f"the archiver has not archived {oldest} for {STALLED_S:g} s" if waited_s > STALLED_S else ""
            )

    def _ask_archiver(self, *, wake: bool) -> str:
        """Return the file of the archiver's last attempt if that failed."""
        with closing(self._monitor) as monitor, suppress(PostgresError, ProcessLookupError):
            ((failed, pid),) = monitor.execute(_ARCHIVER)
            if wake and pid:  # it would look for new markers only once a minute
                os.kill(int(pid), signal.SIGUSR1)
            return failed or ""
        return ""

    def _alerts(self) -> tuple[Alert, ...]:
        found = [_failing(self._failure)] if self._failure else []
        if missing := (read_text(self._gap_file) or "").split():
            message = f"{len(missing)} WAL files may be missing from the archive, the first is {missing[0]}"
            hint = f"check the files in {self._gap_file}; take a base backup if one is missing, then delete that list"
            found.append(Alert("archive.gap", message, hint))
        return tuple(found)

    def _load(self, cluster: str) -> _Record:
        if self._record is None:
            with suppress(FileNotFoundError, ValueError):
                self._record = from_json(_Record, json.loads(self._file.read_bytes()))
        return self._record if self._record is not None and self._record.cluster == cluster else _Record(cluster)

    def _store(self, record: _Record) -> None:
        if record != self._record:
            write_if_changed(self._file, json.dumps(to_json(record)))
            self._record = record


def _failing(message: str) -> Alert:
    hint = "see postgres.log; archive_command must also succeed for a file that is already archived with equal content"
    return Alert("archive.failing", message, hint)


def _known(inputs: Inputs, record: _Record, timeline: int) -> Archived | None:
    peer = inputs.seen.linked.site.peer
    of_peer = peer.archived if peer is not None and peer.stanza == inputs.state.backups.stanza else None
    statements = (record.archived, of_peer, *(seen.report.archived for seen in inputs.reports.values()))
    return combined(inputs.state.timelines, timeline, (each for each in statements if each is not None))


def _progress(record: _Record, status: ArchiveStatus, lsn: int, segment_bytes: int) -> Archived:
    """Read how far the primary of `record.planned` has archived. `lsn` was flushed before `status` was read."""
    timeline, before = record.planned, record.archived or Archived(record.planned, 0)
    unarchived = [name for name in (*record.pending, *status.ready) if name not in status.done]
    starts = [start for name in unarchived if (start := segment_start(name, segment_bytes)) is not None]
    own = (segment_start(name, segment_bytes) for name in status.done if name.startswith(f"{timeline:08X}"))
    ends = (start + segment_bytes for start in own if start is not None)
    end_lsn = min(starts) if starts else max(before.lsn, lsn - lsn % segment_bytes, *ends)
    complete = not any(name.endswith(".history") for name in unarchived)
    return Archived(timeline, end_lsn, timeline if complete else before.history)


def archiving_disabled(answer: ServerStatus | None, me: str, reports: Mapping[str, ReportSeen]) -> Iterator[Alert]:
    """Report a server that runs without archiving while other members archive. As primary it leaves a gap (R18)."""
    others = (seen for name, seen in reports.items() if name != me and seen.age_s <= FRESH_S)
    if answer is not None and answer.archive_mode == "off" and any(seen.report.archived for seen in others):
        message = "archive_mode is off here and on elsewhere, so WAL is not archived while this member is the primary"
        hint = "set archive_mode in the cluster configuration, then run `appliance restart --pending --rolling`"
        yield Alert("archive.disabled", message, hint)
