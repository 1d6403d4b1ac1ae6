"""Add up the sampled time of each statement over a range of the history.

The input is the JSON form of summaries, because building their dataclasses would take seconds for one day.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from appliance.frozen import frozen
from appliance.ha.model.load import WAITS

Span = tuple[float, float]
"""from one Unix time to another"""
QueryKey = tuple[str, str, str, str]
"""the database, the user, the query ID, and the application if there is no query ID"""
QUERIES_SENT = 200
_QUERIES_COUNTED = 50_000
_WAITS_SENT = 6
_GAP_S = 1.5
"""Consecutive summaries are timed by two clocks, so they never meet exactly."""
_IDLE = WAITS.index("Idle in transaction")


@frozen
class Selection:
    """An empty name selects all."""

    start_s: float
    end_s: float
    member: str = ""
    user: str = ""
    database: str = ""


@frozen
class QueryTime:
    database: str
    user: str
    query_id: str
    application: str
    """only without a query ID"""
    seconds: float
    waits: Mapping[str, float]
    """the seconds of its largest waits"""

    @property
    def key(self) -> QueryKey:
        return self.database, self.user, self.query_id, self.application


@frozen
class MemberTime:
    """What one history knows about the statements of one member."""

    member: str
    spans: tuple[Span, ...]
    """the times that it covers"""
    queries: tuple[QueryTime, ...] = ()
    selected_s: float = 0.0
    """of all selected statements, also of those beyond `queries`"""
    unattributed_s: float = 0.0
    """of statements that were too small for their summary, whatever their user and database"""


class Tally:
    """Adds up the summaries of one member, except those in the spans that another history has supplied."""

    def __init__(self, member: str, selection: Selection, skipped: Sequence[Span] = ()) -> None:
        self._member = member
        self._selection = selection
        self._skipped = skipped
        self._spans = dict[float, float]()
        self._waits = dict[QueryKey, Counter[str]]()
        self._selected_s = 0.0
        self._unattributed_s = 0.0

    def add(self, summary: Mapping[str, Any], *, only_span: bool = False) -> None:
        """Count the part of a summary that is in the range. The same summary counts once."""
        start_s = max(summary["start_s"], self._selection.start_s)
        end_s = min(summary["start_s"] + summary["seconds"], self._selection.end_s)
        if end_s <= start_s or start_s in self._spans or contains(self._skipped, (start_s + end_s) / 2):
            return
        self._spans[start_s] = end_s
        if only_span:
            return
        # A session that is idle in a transaction keeps the query ID of its last statement, which does not run.
        running = [group for group in summary["groups"] if not group["wait"].startswith("idle")]
        for group in running:
            self._add_group(group, group["sessions"] * (end_s - start_s))
        unlisted = sum(summary["waits"]) - summary["waits"][_IDLE] - sum(group["sessions"] for group in running)
        if unlisted > 0.005 * (len(running) + len(WAITS)):  # more than the rounding of each figure
            self._unattributed_s += unlisted * (end_s - start_s)

    def _add_group(self, group: Mapping[str, Any], seconds: float) -> None:
        if self._selection.user not in ("", group["role"]) or self._selection.database not in ("", group["database"]):
            return
        application = "" if group["query_id"] else group["application"]
        key = (group["database"], group["role"], group["query_id"], application)
        if key not in self._waits:
            if len(self._waits) >= _QUERIES_COUNTED:
                self._forget_smaller_half()
            self._waits[key] = Counter()
        self._waits[key][group["wait"]] += seconds  # type: ignore[assignment]  # Counter is typed for integers
        self._selected_s += seconds

    def _forget_smaller_half(self) -> None:
        """Bound the memory if each statement has its own ID, and still admit a large one that comes late."""
        self._waits = dict(_largest(self._waits)[: _QUERIES_COUNTED // 2])

    def result(self) -> MemberTime:
        queries = (_query_time(key, waits.total(), waits) for key, waits in _largest(self._waits)[:QUERIES_SENT])
        spans = joined(self._spans.items())
        return MemberTime(self._member, spans, tuple(queries), self._selected_s, self._unattributed_s)


def _largest(waits: Mapping[QueryKey, Counter[str]]) -> list[tuple[QueryKey, Counter[str]]]:
    return sorted(waits.items(), key=lambda item: -item[1].total())


def _query_time(key: QueryKey, seconds: float, waits: Counter[str]) -> QueryTime:
    largest = {wait: round(wait_s, 1) for wait, wait_s in waits.most_common(_WAITS_SENT)}
    return QueryTime(*key, seconds=round(seconds, 1), waits=largest)


def contains(spans: Iterable[Span], at_s: float) -> bool:
    return any(start_s <= at_s <= end_s for start_s, end_s in spans)


def joined(spans: Iterable[Span]) -> tuple[Span, ...]:
    result = list[Span]()
    for start_s, end_s in sorted(spans):
        if result and start_s - result[-1][1] <= _GAP_S:
            result[-1] = (result[-1][0], max(result[-1][1], end_s))
        else:
            result.append((start_s, end_s))
    return tuple(result)


def length_s(spans: Iterable[Span]) -> float:
    return sum(end_s - start_s for start_s, end_s in joined(spans))


def adds_to(known: Sequence[Span], offered: Sequence[Span]) -> bool:
    return length_s((*known, *offered)) > length_s(known) + _GAP_S


def ranked(parts: Iterable[MemberTime]) -> list[tuple[QueryTime, tuple[str, ...]]]:
    """Merge parts that do not overlap. Return each statement with the members that ran it, the largest first."""
    waits = dict[QueryKey, Counter[str]]()
    by_member = dict[QueryKey, Counter[str]]()
    for part in parts:
        for query in part.queries:
            waits.setdefault(query.key, Counter()).update(query.waits)
            by_member.setdefault(query.key, Counter()).update({part.member: query.seconds})
    return [
        (_query_time(key, members.total(), waits[key]), tuple(name for name, _ in members.most_common()))
        for key, members in _largest(by_member)
    ]
