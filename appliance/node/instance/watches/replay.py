"""Detect whether a standby that accepts no connections is still replaying WAL.

Replay may take hours, or it may be waiting for WAL that will never arrive.
"""

import re
from pathlib import Path

from appliance.postgres.datadir.directory import processes_in

_LOOKS_APART_S = 2.0
"""A longer gap between checks, as during a disk hang or host suspend, does not count as observed."""
_REPLAYS = re.compile(rb": startup(?: |\0|$)")

_USED = slice(11, 13)
"""utime and stime, after the name in /proc/PID/stat: https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html"""


class ReplayWatch:
    """Used by the control loop only. The result holds until it is reset or the startup process changes."""

    def __init__(self) -> None:
        self._used: object = None
        self._since_s = self._until_s = 0.0

    @property
    def still_s(self) -> float:
        """For how long the startup process had used no CPU time at the last check."""
        return self._until_s - self._since_s

    def reset(self) -> None:
        self._since_s = self._until_s

    def poll(self, data_dir: Path, now_s: float) -> None:
        used = _used_by_startup(data_dir)
        if used is None or used != self._used or now_s - self._until_s > _LOOKS_APART_S:
            self._used, self._since_s = used, now_s
        self._until_s = now_s


def _used_by_startup(data_dir: Path) -> tuple[int, ...] | None:
    """Return the startup process's PID and CPU ticks; None if there is none, or it is waiting for the disk."""
    for pid in processes_in(data_dir):
        try:
            title = Path(f"/proc/{pid}/cmdline").read_bytes()
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            continue
        if _REPLAYS.search(title):
            return None if fields[0] == b"D" else (pid, *map(int, fields[_USED]))
    return None
