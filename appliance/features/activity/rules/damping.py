"""Decide when a finding's beginning and end become events, so that one that flaps causes few of them."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from appliance.cluster.activity.commands import OpenFinding
from appliance.features.activity.rules.handover import LASTING_CODES
from appliance.frozen import replace
from appliance.ha.model.load import UNCHECKED_CODE
from appliance.status.snapshot import Finding

BEGIN_AFTER_S = {"critical": 5.0, "degraded": 15.0}
"""A planned switchover has findings for a shorter time."""
END_AFTER_S = 30.0
"""This doubles with each return of the finding."""
_LONGEST_S = 3600.0
_STEP_LIMIT_S = 5.0
_REDISCOVERY_S = 45.0
_SAMPLED = ("locks.", "transaction.", "transactions.", "subscription.", "sequence.")
"""The codes of the findings that are unknown while a member's sampling fails."""
_MOVING = LASTING_CODES | {"locks.queue"}
"""The queue behind a prepared transaction forms again on the next primary."""
Key = tuple[str, str]


@dataclass
class Track:
    finding: Finding
    first_unix_s: float
    last_unix_s: float
    last_s: float
    present_s: float = 0.0


class Damper:
    """Used by the Raft leader. The open findings are in the cluster state, so the next leader continues."""

    def __init__(self) -> None:
        self._tracks: dict[Key, Track] = {}
        self._ends: dict[Key, tuple[int, float]] = {}
        """how often a finding has ended lately, and when it last did"""
        self._observed_s: float | None = None
        self._open: set[Key] = set()

    def observe(
        self,
        findings: Iterable[Finding],
        open_findings: Collection[OpenFinding],
        silent: Collection[str],
        now_s: float,
        unix_s: float,
    ) -> tuple[list[Track], list[Track]]:
        """Return the findings that begin, and those that end. Those of a `silent` member are unknown, not over."""
        step_s = 0.0 if self._observed_s is None else min(now_s - self._observed_s, _STEP_LIMIT_S)
        self._observed_s = now_s
        opened = {(each.code, each.member): each for each in open_findings}
        self._count_ends(set(opened), now_s)
        # Of several with one key, such as those of several databases, the first critical one stands for all.
        ranked = sorted(_continued(list(findings), opened), key=lambda each: each.severity != "critical")
        current = {(each.code, each.member): each for each in reversed(ranked)}
        for key, finding in current.items():
            track = self._tracks.setdefault(key, Track(finding, unix_s, unix_s, now_s, present_s=-step_s))
            track.finding = finding
            track.present_s += step_s
        for key, each in opened.items():  # from an earlier Raft leader
            # After a restart of every member, none remembers the finding, and the primary needs time to find it again.
            last_s = now_s + (_REDISCOVERY_S if each.code in LASTING_CODES else 0.0)
            self._tracks.setdefault(key, Track(Finding(each.code, "degraded", each.member, "", ""), 0, unix_s, last_s))
        began = list[Track]()
        ended = list[Track]()
        for key, track in list(self._tracks.items()):
            code, member = key
            is_unknown = member in silent or (code.startswith(_SAMPLED) and (UNCHECKED_CODE, member) in current)
            if key in current or (key in opened and is_unknown):
                track.last_s = now_s
                track.last_unix_s = unix_s
            if key in current and _is_news(track, opened.get(key)):
                began.append(track)
            elif now_s - track.last_s >= self._end_after_s(key) and key in opened:
                ended.append(track)
            elif now_s - track.last_s >= END_AFTER_S and key not in opened:
                del self._tracks[key]
        return began, ended

    def _count_ends(self, opened: set[Key], now_s: float) -> None:
        for key in self._open - opened:
            self._ends[key] = (self._ends.get(key, (0, 0.0))[0] + 1, now_s)
            self._tracks.pop(key, None)
        self._open = opened
        self._ends = {key: end for key, end in self._ends.items() if key in opened or now_s - end[1] < 2 * _LONGEST_S}

    def _end_after_s(self, key: Key) -> float:
        count, _ = self._ends.get(key, (0, 0.0))
        return min(END_AFTER_S * 2.0 ** min(count, 10), _LONGEST_S)


def _continued(findings: list[Finding], opened: Collection[Key]) -> Iterator[Finding]:
    """Let a finding that has moved with the primary continue the open one of the previous primary."""
    present = {(each.code, each.member) for each in findings}
    left = {code: member for code, member in opened if code in _MOVING and (code, member) not in present}
    for each in findings:
        has_moved = each.code in left and (each.code, each.member) not in opened
        yield replace(each, member=left[each.code]) if has_moved else each


def _is_news(track: Track, opened: OpenFinding | None) -> bool:
    severity = track.finding.severity
    if opened is not None:
        return severity == "critical" and opened.severity != severity
    return track.present_s >= BEGIN_AFTER_S[severity]
