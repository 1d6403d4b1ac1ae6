"""The clock for everything that waits for a member: it counts from that member's last progress.

Work without an end is no progress: replay that does not gain on the primary, and work that starts over repeatedly.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import field

from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.activity import Work, progresses
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.reports import FRESH_S, Report, ReportSeen
from appliance.ha.model.situation import Situation

RECENT_S = 3.0
"""Progress of this age is still current, because reports arrive at intervals."""
_STARTS: Mapping[str, int] = {Work.CHECKPOINT: 20, Work.REPLAY: 20}
_OTHER_STARTS = 4
"""How often one kind of work may start during one wait, and still count."""


@frozen
class _Track:
    work: str = ""
    seconds: float = 0.0
    starts: Mapping[str, int] = field(default_factory=dict, hash=False)
    least_lag_bytes: int | None = None


_NEW = _Track()


@frozen
class ProgressClock:
    wait: object = None
    """identifies what is waited for"""
    tracks: Mapping[str, _Track] = field(default_factory=dict, hash=False)
    advanced_s: Mapping[str, float] = field(default_factory=dict, hash=False)
    """the time of the last progress, by member or link"""

    def after(
        self, state: ClusterState, reports: Mapping[str, ReportSeen], now_s: float, linked: Linked = UNLINKED
    ) -> "ProgressClock":
        links = (link for link, seen in linked.links.items() if seen.working and seen.up)
        marks = tuple((each.id, len(each.marks)) for each in state.under_way)
        wait = (state.epoch, state.lease, marks, _archive_end_lsn(state))
        tracks = dict(self.tracks) if wait == self.wait else {}
        advanced_s, source = {**self.advanced_s, **dict.fromkeys(links, now_s)}, reports.get(state.leader or "")
        for name, seen in reports.items():
            if seen.age_s <= FRESH_S:
                end_lsn = source.report.lsn if source is not None else _archive_end_lsn(state)
                tracks[name], age_s = _follow(tracks.get(name, _NEW), state, seen.report, end_lsn)
                if age_s is not None:
                    advanced_s[name] = now_s - age_s
        return ProgressClock(wait, tracks, advanced_s)

    def idle_s(self, now_s: float) -> Mapping[str, float]:
        return {name: now_s - at_s for name, at_s in self.advanced_s.items()}

    def progressing(self, now_s: float) -> frozenset[str]:
        return frozenset(name for name, at_s in self.advanced_s.items() if now_s - at_s <= RECENT_S)


def _archive_end_lsn(state: ClusterState) -> int:
    replay = state.running_replay
    end = replay.found.position if replay is not None and replay.found is not None else None
    return 0 if end is None else end.lsn


def _work(state: ClusterState, report: Report) -> str:
    """Name the member's work that has an end. A job that stands still is ended by its own node."""
    if report.upgrade is not None and report.upgrade.running:
        return f"upgrade {report.upgrade.step}"
    if report.searches_archive:
        return "archive search"
    if report.activity is None:
        return "job" if report.progress and not report.running else ""
    if report.activity.work is Work.CHECKPOINT and any(o.id == report.checkpointed_operation for o in state.under_way):
        return ""  # repeated for as long as the stop waits for another member
    follows = (report.streaming or report.restoring) and report.node != state.primary
    return "" if report.activity.work is Work.REPLAY and follows else report.activity.work


def _follow(track: _Track, state: ClusterState, report: Report, end_lsn: int) -> tuple[_Track, float | None]:
    """Return the next track, and the age of the progress that the report shows, if any."""
    work = _work(state, report)
    activity = report.activity if isinstance(work, Work) else None
    seconds = activity.seconds if activity is not None else 0.0
    if work != track.work or seconds < track.seconds:
        track = replace(track, work=work, seconds=seconds, starts={**track.starts, work: track.starts.get(work, 0) + 1})
    if work:
        counts = track.starts[work] <= _STARTS.get(work, _OTHER_STARTS)
        age_s = 0.0 if activity is None or progresses(activity) else activity.stalled_s
        return replace(track, seconds=seconds), age_s if counts else None
    lag_bytes, least = max(end_lsn, report.lsn) - report.replayed_lsn, track.least_lag_bytes
    if not report.in_recovery or (least is not None and lag_bytes >= least):
        return track, None
    return replace(track, least_lag_bytes=lag_bytes), None if least is None else 0.0


def standstill_s(situation: Situation, waited_s: float, names: Iterable[str]) -> float:
    """Return the part of a wait that has passed since the last progress of any of these members or links."""
    return min([waited_s, *(situation.leader.idle_s.get(name, math.inf) for name in names)])
