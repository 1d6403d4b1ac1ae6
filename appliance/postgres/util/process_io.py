"""Evidence from /proc that a process makes progress. CPU time alone is none, because a busy loop has it too.

Nothing here touches the process's disk. The files are described in https://docs.kernel.org/filesystems/proc.html
"""

import os
import re
import select
import signal
from contextlib import suppress
from pathlib import Path

from appliance.frozen import frozen

_PAGE_BYTES = 4096
"""Signals, keepalive messages and log lines are smaller."""
_IDLE_BYTES = 256 << 10
"""A process that waits for an event reads less when it retries a WAL page or reloads its configuration."""
_EPOLL_EVENTS = re.compile(r"^tfd: +\d+ events: +([0-9a-f]+)", re.MULTILINE)
_PENDING_SIGNALS = re.compile(r"^(?:Sig|Shd)Pnd:\s+([0-9a-f]+)", re.MULTILINE)
_STATUS = re.compile(r"^State:\s+(\w).*^voluntary_ctxt_switches:\s+(\d+)", re.DOTALL | re.MULTILINE)


@frozen
class ProcessIo:
    read_bytes: int
    written_bytes: int
    state: str
    """R: running; D: waiting for a disk; S: sleeping; T: suspended"""
    wakeups: int
    waits_in: str
    """the kernel function"""
    files: int
    """a hash of the paths that it has open"""

    @property
    def idle(self) -> bool:
        """Whether it waits for an event."""
        return "epoll" in self.waits_in or "ep_poll" in self.waits_in

    def advanced_since(self, before: "ProcessIo") -> bool:
        """Return whether it has moved data, gone on to another file, or seen disk requests complete."""
        moved_bytes = self.read_bytes + self.written_bytes - before.read_bytes - before.written_bytes
        if self.idle or before.idle:
            return moved_bytes >= _IDLE_BYTES
        # A long fsync wakes for each completed request. The dirty page throttle wakes by a timer, also on a hung disk.
        syncs = self.state == "D" and self.wakeups > before.wakeups and "balance_dirty" not in self.waits_in
        return moved_bytes >= _PAGE_BYTES or self.files != before.files or syncs


def process_io(pid: int) -> ProcessIo | None:
    """Return None if the process is gone, or belongs to another user."""
    counters, status = _read(pid, "io").split(), _STATUS.search(_read(pid, "status"))
    if not counters or status is None:
        return None
    return ProcessIo(
        int(counters[1]), int(counters[3]), status[1], int(status[2]), _read(pid, "wchan"), hash(open_files(pid))
    )


def written_bytes(pid: int) -> int:
    """Read only this counter, which is cheap enough for thousands of processes; 0 if the process is gone."""
    return int(counters[3]) if (counters := _read(pid, "io").split()) else 0


def waits_to_send(pid: int) -> bool:
    """Return whether the process has asked epoll for space in a socket, as PostgreSQL does when its peer is behind."""
    with suppress(OSError):
        for number in os.listdir(f"/proc/{pid}/fdinfo"):
            if any(int(mask, 16) & select.EPOLLOUT for mask in _EPOLL_EVENTS.findall(_read(pid, f"fdinfo/{number}"))):
                return True
    return False


def was_killed(pid: int) -> bool:
    """Return whether the process has received SIGKILL, so that it will run none of its own code any more."""
    masks = _PENDING_SIGNALS.findall(_read(pid, "status"))
    return any(int(mask, 16) & (1 << (signal.SIGKILL - 1)) for mask in masks)


def children(pid: int) -> list[int]:
    """List a process's children, the oldest first."""
    with suppress(OSError):
        tasks = os.listdir(f"/proc/{pid}/task")
        return [int(child) for task in tasks for child in _read(pid, f"task/{task}/children").split()]
    return []


def parent(pid: int) -> int:
    """Return 0 if the process is gone."""
    return int(fields[1]) if (fields := _read(pid, "stat").rpartition(")")[2].split()) else 0


def descendants(pid: int) -> list[int]:
    return [each for child in children(pid) for each in (child, *descendants(child))]


def title(pid: int) -> str:
    return _read(pid, "cmdline").replace("\0", " ")


def open_files(pid: int) -> frozenset[str]:
    paths = []
    with suppress(OSError):
        for number in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                paths.append(os.readlink(f"/proc/{pid}/fd/{number}"))
    return frozenset(path for path in paths if path.startswith("/"))


def _read(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""
