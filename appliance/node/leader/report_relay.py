"""Choose the reports that the Raft leader passes on to a member, so that its work grows linearly with the members.

Each version of a report has a serial number, and a member names those that it has. No I/O.
"""

import itertools
from collections.abc import Mapping
from typing import NamedTuple

from appliance.ha.model.reports import Report, alike

AT_ONCE = 4
"""A standby gets at most this many reports in one response that differ only in positions and counters."""
RESEND_S = 5.0
"""An unchanged report is passed on again after this time, with the latest comparison of its sender's clock."""


class _Version(NamedTuple):
    serial: int
    changed: int
    """the serial of the last change in more than positions and counters"""
    since_s: float
    report: Report


class ReportRelay:
    """Thread-safe, because a member has only one request outstanding and each entry is replaced as a whole."""

    def __init__(self) -> None:
        self._serials = itertools.count(1)
        self._versions: dict[str, _Version] = {}

    def add(self, report: Report, now_s: float) -> None:
        last = self._versions.get(report.node)
        if last is None or last.report != report or now_s - last.since_s > RESEND_S:
            serial = next(self._serials)
            changed = last.changed if last is not None and alike(last.report, report) else serial
            self._versions[report.node] = _Version(serial, changed, now_s, report)

    def due(self, asker: str, known: Mapping[str, int], primary: str | None) -> dict[str, int]:
        """Return the serials of the reports to send. The primary's report, and all that it gets, are never delayed."""
        newer = {name: each for name, each in dict(self._versions).items() if known.get(name, 0) < each.serial}
        urgent = [name for name in newer if primary in {asker, name} or known.get(name, 0) < newer[name].changed]
        others = sorted(newer.keys() - urgent, key=lambda name: (known[name], name))
        return {name: newer[name].serial for name in (*urgent, *others[:AT_ONCE])}
