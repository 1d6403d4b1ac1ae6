"""Watch a disk with little free space closely, and end the sessions that are about to fill it.

This has its own thread, because one query can take the last space between two iterations of the control loop.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from appliance.cluster.defects import Defect
from appliance.config.model import NodeConfig
from appliance.ha.agent.adoption import is_foreign
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.disk.storage import is_filling, places
from appliance.ha.model.observation import PlaceSeen
from appliance.ha.model.reports import FRESH_S, Report
from appliance.node.instance.watches.fillers import FillerWatch, Sample, spare_bytes
from appliance.node.probe import LOW_SPACE_BYTES
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.defect_log import contained
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.client.fillers import end_fillers, written_lsn
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.process_io import children, written_bytes
from appliance.status.snapshot import NodeSnapshot

_FASTEST_BYTES_PER_S = 4 << 30
_SHORTEST_PAUSE_S = 0.02
_LONGEST_PAUSE_S = 0.5
_EXIT_S = 0.05
"""A terminated session may still complete a write."""
_AHEAD_S = 4.0
_SESSION_KEPT_S = 5.0


class SpaceKeeper:
    """The thread exists only while PostgreSQL runs on a disk with little space. It never writes to that disk."""

    def __init__(self, config: NodeConfig, events: EventLog, record: Callable[[Defect], None]) -> None:
        self._data_dir = config.postgresql.data_dir
        self._monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        self._events = events
        self._record = record
        self._snapshot: NodeSnapshot | None = None
        self._thread: threading.Thread | None = None
        self._sampled_s = 0.0

    def see(self, snapshot: NodeSnapshot) -> None:
        observation = snapshot.observation
        is_adopted = observation.adoption is None or not is_foreign(
            snapshot.state, snapshot.node, converted=observation.adoption.converted
        )
        is_managed = observation.postmaster is not None and not observation.directory.stray_pid and is_adopted
        is_needed = is_managed and any(is_short(place) for _, place in places(observation.storage))
        self._snapshot = snapshot if is_needed else None
        if is_needed and (self._thread is None or not self._thread.is_alive()):
            self._thread = threading.Thread(target=self._run, name="space", daemon=True)
            self._thread.start()

    def _run(self) -> None:
        watches = defaultdict[str, FillerWatch](FillerWatch)
        with contained("SpaceKeeper", self._record), closing(self._monitor):
            while (snapshot := self._snapshot) is not None:
                began_s = time.thread_time()
                try:
                    disks = {disk_space.pool(path): path for path in (self._data_dir / "pg_wal", self._data_dir)}
                    pause_s = min(self._check(path, watches[pool], snapshot) for pool, path in disks.items())
                except (OSError, PostgresError):  # the control loop reports a broken disk or server
                    pause_s = _LONGEST_PAUSE_S
                if boottime_s() - self._sampled_s > _SESSION_KEPT_S:
                    self._monitor.close()
                time.sleep(max(pause_s, 2 * (time.thread_time() - began_s)))  # there may be thousands of sessions

    def _check(self, path: Path, watch: FillerWatch, snapshot: NodeSnapshot) -> float:
        """Check one disk, and return the time until its next check."""
        space = disk_space.measure(path)
        if not space.total_bytes:
            return _LONGEST_PAUSE_S
        free_bytes = space.free_bytes
        floor = floor_bytes(space.total_bytes)
        standbys = streaming_standbys(snapshot, boottime_s())
        spare = min(free_bytes - floor, max(map(spare_bytes, standbys), default=free_bytes))
        pause_s = max(_SHORTEST_PAUSE_S, (spare - floor) / _FASTEST_BYTES_PER_S)
        if pause_s >= _LONGEST_PAUSE_S:
            watch.forget_writes()
            return _LONGEST_PAUSE_S
        if not watch.has_changed(free_bytes) or not (postmaster := postmaster_pid(self._data_dir)):
            return pause_s
        self._sampled_s = boottime_s()
        written = {pid: written_bytes(pid) for pid in children(postmaster)}
        sample = Sample(self._sampled_s, free_bytes, written, written_lsn(self._monitor))
        if (suspects := watch.observe(sample, floor, standbys)) is None:
            return pause_s
        ended = end_fillers(
            self._monitor,
            suspects.written_bytes,
            pool=disk_space.pool(path),
            least_temporary_bytes=suspects.least_temporary_bytes,
            all_writers=suspects.all_writers,
        )
        if not ended:
            return pause_s
        self._events.emit("sessions.terminated", "error", sessions="; ".join(ended))
        watch.forget_writes()
        return _EXIT_S


def is_short(place: PlaceSeen) -> bool:
    if place.free_bytes is None:
        return False
    return is_filling(place) or place.free_bytes < LOW_SPACE_BYTES + _AHEAD_S * place.burst_bytes_per_s


def streaming_standbys(snapshot: NodeSnapshot, now_s: float) -> list[Report]:
    """Return their reports, or none if that of a connected standby is late or missing. It may have space to spare."""
    oldest_s = 2 * FRESH_S - (now_s - snapshot.taken_s)
    current = {name: seen.report for name, seen in snapshot.reports.items() if seen.age_s <= oldest_s}
    instance = snapshot.observation.instance
    if instance is None or any(sender.member not in current for sender in instance.senders):
        return []
    return [report for report in current.values() if report.streaming]
