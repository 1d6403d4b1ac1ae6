"""Start and supervise the probe process, and read its results without ever waiting for it.

An attempt that hangs in the kernel cannot be killed or waited for, so its duration is the measurement. A probe that is
suspended or gets no CPU time gives no information about the disk.
"""

import json
import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from appliance.ha.model.disk.slow_disk import RECENT_S, SLOW_JOURNAL_S, SLOW_WRITE_S
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.node import probe
from appliance.node.instance.watches.disk import FillRate, QueuedWrite
from appliance.node.runtime.clock import boottime_s

SILENT_LIMIT_S = 10.0
"""A probe that prints nothing for this long, without hanging in an attempt, is replaced."""
HUNG_LIMIT_S = 60.0
"""A probe that hangs for this long is abandoned for a new one, once: the hung device may have been replaced."""
START_PAUSE_S = 1.0
WAITING = frozenset("DS")
"""Thread states in /proc that count as waiting. A suspended, traced or runnable thread is not waiting."""
END_LIMIT_S = 0.5


@dataclass
class _Place:
    began_s: float | None = None
    """The start of the current attempt."""
    failing_since_s: float | None = None
    """The start of the first attempt since the last success; None if the last attempt succeeded."""
    thread: int = 0
    path: str = ""
    result: dict[str, Any] = field(default_factory=dict)
    device: int = 0
    queued: QueuedWrite | None = None
    slow_write: tuple[float, float] = (0.0, 0.0)
    """When a slow write was last seen waiting, and for how long it had waited by then."""
    took_s: tuple[float, float] = (0.0, 0.0)
    """The durations of the last two attempts."""
    burst: FillRate = field(default_factory=lambda: FillRate(0.35, periods=5, needed=2))
    fill: FillRate = field(default_factory=lambda: FillRate(20.0, periods=3, needed=3))

    def receive_space(self, space: dict[str, Any], at_s: float) -> None:
        self.device = space["device"]
        self.burst.add(space["free"], at_s)
        self.fill.add(space["free"], at_s)
        if "free" in self.result or self.result.get("exhausted"):
            self.result |= space

    def receive(self, message: dict[str, Any]) -> None:
        self.device = message.get("device", 0 if "path" in message else self.device)
        self.path = message.get("path", self.path)
        if "thread" in message:
            self.began_s, self.thread = message["at"], message["thread"]
            if self.failing_since_s is None:
                self.failing_since_s = message["at"]
            return
        if self.began_s is not None:
            self.took_s = (self.took_s[1], message["at"] - self.began_s)
        self.began_s, self.result = None, message
        if not message.get("broken"):
            self.failing_since_s = None


class ProbeClient:
    """Used by the control loop only."""

    def __init__(
        self, data_dir: Path, socket_file: Path, state_dir: Path | None = None, raft_dir: Path | None = None
    ) -> None:
        tests = ["data", "wal", "door", "other"]
        if state_dir is not None:
            tests.append(f"state={state_dir}")
            if raft_dir is not None and raft_dir.stat().st_dev != state_dir.stat().st_dev:
                tests.append(f"journal={raft_dir}")
        self._arguments = [str(data_dir), str(socket_file), str(os.getpid()), *tests, probe.SPACE]
        self._process: subprocess.Popen[bytes] | None = None
        self._left_behind: subprocess.Popen[bytes] | None = None
        self._places = {place: _Place() for place in probe.TRIES}
        self._unread = b""
        self._heard_s = self._started_s = self._looked_s = 0.0
        self._start_error = ""
        self.flushed_lsn = self._flushed_before = 0
        """Set by the observer: the end of the WAL that PostgreSQL has synced."""

    def poll(self, patience_s: float) -> StorageSeen | None:
        """Return the current storage state, or None if nothing is known yet.

        If more than `patience_s` has passed since the previous call, that gap does not count as a stall. The host or
        this process was suspended, and the result may be about to arrive.
        """
        now_s = boottime_s()
        self._receive(now_s)
        if now_s - self._looked_s > patience_s:
            self._count_from(now_s)
            self._heard_s = now_s
        self._looked_s = now_s
        self._supervise(now_s)
        self._follow_queues(now_s)
        data, wal, door = (self._seen(self._places[name], now_s) for name in ("data", "wal", "door"))
        unwatched = self._why_unwatched(now_s)
        if not unwatched and not any(place.result or place.began_s for place in self._places.values()):
            return None
        known_wal = wal.total_bytes is not None or wal.error or wal.waited_s
        other = self._seen(self._places["other"], now_s)
        known_other = other.total_bytes is not None or other.exhausted or other.waited_s
        state = self._seen(self._places["state"], now_s)
        known_state = state.total_bytes is not None or state.waited_s > SLOW_WRITE_S
        journal = self._seen(self._places["journal"], now_s)
        return StorageSeen(
            data=data,
            wal=wal if known_wal else None,
            door_stalled_s=door.stalled_s,
            unwatched=unwatched,
            other=other if known_other else None,
            state=state if known_state else None,
            journal=journal if journal.total_bytes is not None or journal.waited_s else None,
        )

    def _follow_queues(self, now_s: float) -> None:
        """Look for writes that complete while the probe waits: on the block device, or in PostgreSQL's WAL."""
        data, wal, other, door = (self._places[name] for name in ("data", "wal", "other", "door"))
        for place in self._places.values():
            since_s = place.failing_since_s
            if since_s is None or place.result.get("broken"):
                place.queued = None
            elif place.queued is None or place.queued.since_s != since_s:
                place.queued = QueuedWrite(since_s)
        flushed, self._flushed_before = 0 < self._flushed_before < self.flushed_lsn, self.flushed_lsn
        syncing = {p.device for p in (data, wal) if p.queued and now_s - p.queued.since_s > probe.EVERY_S}
        for place in (data, wal, other):
            if place.queued is not None:
                place.queued.committed_s = now_s if flushed else place.queued.committed_s
                place.queued.observe(place.device, now_s)
                if flushed and place.device == wal.device and place.device in syncing:
                    place.queued.progress_s = now_s
        # The postmaster writes its PID file and its log.
        if door.queued and data.queued and data.queued.progress_s > max(data.queued.since_s, door.queued.progress_s):
            door.queued.progress_s = data.queued.progress_s

    def _why_unwatched(self, now_s: float) -> str:
        """Return why the probe is not working, or an empty string. A hung attempt is a result, not a probe failure."""
        if self._start_error:
            return f"its probe cannot be started: {self._start_error}"
        for place in self._places.values():
            if place.result.get("unexpected"):
                return f"its probe fails: {place.result['error']}"
        silent_s = now_s - self._heard_s
        if silent_s <= SILENT_LIMIT_S or self._hung_s(now_s):
            return ""
        return f"its probe has reported nothing for {silent_s:.0f} s"

    def _hung_s(self, now_s: float) -> float:
        return max(self._stalled_s(place, now_s) for place in self._places.values())

    def close(self) -> None:
        """Kill the probes. One that hangs is left to the kernel."""
        for process in (self._process, self._left_behind):
            if process is not None:
                process.kill()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(END_LIMIT_S)
                assert process.stdout is not None
                process.stdout.close()
        self._process = self._left_behind = None

    def _seen(self, place: _Place, now_s: float) -> PlaceSeen:
        message, waited_s = place.result, self._stalled_s(place, now_s)
        stalled_s = min(waited_s, max(0.0, now_s - place.queued.progress_s)) if place.queued else waited_s
        if waited_s > SLOW_WRITE_S:
            place.slow_write = (now_s, waited_s)
        slow_at_s, slow_s = place.slow_write
        recent_s = slow_s if now_s - slow_at_s < RECENT_S else 0.0
        if min(place.took_s) > SLOW_JOURNAL_S:  # a shorter wait counts only if it repeats
            recent_s = max(recent_s, min(place.took_s))
        return PlaceSeen(
            recent_s=round(recent_s, 1),
            stalled_s=round(stalled_s, 1),
            queued_s=round(waited_s - stalled_s, 1),
            burst_bytes_per_s=place.burst.bytes_per_s,
            fill_bytes_per_s=place.fill.bytes_per_s,
            error=message.get("error", ""),
            free_bytes=message.get("free"),
            total_bytes=message.get("total"),
            free_inodes=message.get("inodes"),
            compresses=message.get("compresses", False),
            path=place.path,
            exhausted=message.get("exhausted", False),
        )

    def _stalled_s(self, place: _Place, now_s: float) -> float:
        """Return for how long the target has been stalled; 0 if the probe itself is suspended or short of CPU time."""
        if place.failing_since_s is None:
            return 0.0
        stalled_s = now_s - place.failing_since_s
        if place.began_s is not None and stalled_s > probe.EVERY_S and not self._waits(place):
            return 0.0
        return max(0.0, stalled_s)

    def _waits(self, place: _Place) -> bool:
        pid = self._process.pid if self._process is not None else 0
        try:
            stat = Path(f"/proc/{pid}/task/{place.thread}/stat").read_text()
        except OSError:
            return False
        return stat.rpartition(")")[2].split()[0] in WAITING

    def _receive(self, now_s: float) -> None:
        if self._process is None or self._process.stdout is None:
            return
        with suppress(BlockingIOError):
            while chunk := os.read(self._process.stdout.fileno(), 65536):
                self._heard_s = now_s
                *lines, self._unread = (self._unread + chunk).split(b"\n")
                for message in map(json.loads, lines):
                    if message["place"] != probe.SPACE:
                        self._places[message["place"]].receive(message)
                    for name in message.keys() & {"data", "wal"}:
                        self._places[name].receive_space(message[name], message["at"])

    def _supervise(self, now_s: float) -> None:
        """Keep one probe running. At most one more may hang in the kernel."""
        if self._left_behind is not None and self._left_behind.poll() is not None:
            self._left_behind = None
        process = self._process
        if process is None or process.poll() is not None:
            if now_s - self._started_s >= START_PAUSE_S:
                # A probe that has exited was not hung.
                self._count_from(None)
                self._start(now_s)
            return
        hung_s = self._hung_s(now_s)
        silent_s = now_s - max(self._heard_s, self._started_s)
        if min(hung_s, now_s - self._started_s) > HUNG_LIMIT_S and self._left_behind is None:
            process.kill()
            self._left_behind = process
            self._start(now_s)  # the stall time is kept: only a success resets it
        elif silent_s > SILENT_LIMIT_S and not hung_s:
            process.kill()

    def _count_from(self, since_s: float | None) -> None:
        for place in self._places.values():
            place.failing_since_s = since_s if place.failing_since_s is not None else None

    def _start(self, now_s: float) -> None:
        if self._process is not None and self._process.stdout is not None:
            self._process.stdout.close()
        for place in self._places.values():
            place.began_s = None
        self._unread, self._started_s, self._process, self._start_error = b"", now_s, None, ""
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", probe.__file__, *self._arguments],
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:  # out of processes or memory: the next observation retries
            self._start_error = error.strerror or str(error)
            return
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)
