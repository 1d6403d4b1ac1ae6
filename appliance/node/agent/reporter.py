"""Send this node's report and lease renewal to the Raft leader, one at a time and without blocking."""

import math
from collections.abc import Callable, Mapping
from concurrent.futures import Future

from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.reports import Report, ReportSeen, alike, differs_urgently
from appliance.node.runtime.clock import boottime_s, clock_reading
from appliance.node.runtime.rpc import MessageError, ReportAnswer, SendReport, decode, encode
from raft import Replica, ReplicaError, View

ANSWER_LIMIT_S = 1.5
RETRY_S = 0.1
"""Delay after a failure, for example while the Raft leader changes."""


@frozen
class Confirmed:
    """A response from the Raft leader and the send time of its request, from which the lease counts (R3)."""

    asked_s: float
    answer: ReportAnswer
    news: bool
    """Whether it follows a failure or differs from the previous response in more than positions and ages."""


@frozen
class _Sent:
    leader: str
    asked_s: float
    report: Report
    future: Future[bytes]


class Reporter:
    """Used by the control loop only. All times are CLOCK_BOOTTIME.

    It is in one of two states. While `_sent` is None, `send` sends the report once `_next_s` has come. Otherwise
    it waits: `take_response` takes the response or the failure, and `send` abandons the request if the Raft leader has
    changed.
    """

    def __init__(
        self,
        replica: Replica[ClusterState],
        wake: Callable[[], None],
        silence_limit_s: float = ANSWER_LIMIT_S,
        on_answer: Callable[[Report, ReportAnswer, float], None] = lambda *_: None,
    ) -> None:
        """Nothing is sent to a Raft leader whose last message is older than `silence_limit_s`.

        `on_answer` receives each answered report, the response and the send time.
        """
        self._replica = replica
        self._wake = wake
        self._silence_limit_s = silence_limit_s
        self._on_answer = on_answer

        # Sending.
        self._sent: _Sent | None = None
        """The only awaited request. The response to an abandoned one is ignored, so each has its own send time (R3)."""
        self._last: Report | None = None
        """The report of the newest request, answered or not. It is `_sent.report` while there is one."""
        self._next_s = 0.0
        """When the next request is due. After `send`, it is at most one interval or RETRY_S ahead."""
        self._operations: set[str] = set()
        """The operations that were under way at the last `send`."""
        self.problem = ""
        """Why the last finished request failed. It is empty if that succeeded, or if none has finished."""

        # The last successful response. These fields change together, and a failure leaves them as they are.
        self._said: ReportAnswer | None = None
        """None before the first one. It includes the reports that the Raft leader left out."""
        self._answered_s: float | None = None
        """When it was taken. It is None exactly if `_said` is."""
        self.answered: Report | None = None
        """The report that it answered. It is None exactly if `_said` is."""
        self.leader_says = ""
        """Equal to `_said.says`."""
        self._reports: Mapping[str, ReportSeen] = {}
        """Equal to `_said.reports`."""
        self._reports_at_s = 0.0
        """The moment to which the ages in `_reports` refer."""
        self._serials: Mapping[str, int] = {}
        """By member: the serial number of its entry in `_reports`. They are valid only in the term of `_said`."""
        self._new_leader_until_s = 0.0
        """Until the first response after this time, `_reports` may have entries of the previous Raft leader."""

        # Contact with a quorum. A response counts only when this node has applied the log up to its index.
        self._awaited: Confirmed | None = None
        """The oldest response that does not count yet. Newer ones do not replace it, or a busy log would starve it."""
        self._contact_s: float | None = None
        """The send time for the last response that counts. It never decreases, and is not after that of `_awaited`."""

    def due_s(self) -> float:
        """Return when the next report is due (CLOCK_BOOTTIME). Infinite while awaiting a response, which wakes the
        loop.
        """
        return self._next_s if self._sent is None else math.inf

    def reports(self, at_s: float) -> Mapping[str, ReportSeen]:
        """Return all members' reports from the Raft leader's last response, with their ages at `at_s`."""
        passed_s = at_s - self._reports_at_s
        return {name: ReportSeen(s.report, s.age_s + passed_s, s.clock) for name, s in self._reports.items()}

    def contact_s(self) -> float | None:
        """Return the send time of the last request whose response this node has also applied."""
        if self._awaited is not None and self._replica.view().index >= self._awaited.answer.index:
            self._contact_s, self._awaited = self._awaited.asked_s, None
        return self._contact_s

    def send(self, report: Report, interval_s: float) -> None:
        """Send the report if it is due or has changed, unless a response is outstanding."""
        now_s, view = boottime_s(), self._replica.view()
        leader = view.leader
        self._next_s = min(self._next_s, now_s + interval_s)  # the interval may have been shortened
        operations, self._operations = self._operations, {operation.id for operation in view.state.under_way}
        # The coordinator may be waiting for an urgent change.
        # After an operation, the response brings the reports that ended it, which the next `status` must show.
        if self._last is None or differs_urgently(self._last, report) or operations - self._operations:
            self._next_s = now_s  # even with a response outstanding, which may not trigger an iteration
        if self._sent is not None and self._sent.leader != leader:
            self._sent = None
        if leader is None or not self._leader_is_reachable(view, now_s):
            self._next_s = now_s + RETRY_S
        elif self._sent is None and now_s >= self._next_s:
            self._send(leader, report, now_s, interval_s)

    def _leader_is_reachable(self, view: View[ClusterState], now_s: float) -> bool:
        """Return whether a message from the Raft leader has arrived recently.

        If not, responses would not arrive either, but the leader would count every request as a renewal. A primary that
        can send but not receive would then look alive until it is fenced (R9).

        The replica records contact only after its own disk write. Responses count too, because they still arrive while
        that disk hangs.
        """
        heard = (at_s for at_s in (view.contact_s, self._answered_s) if at_s is not None)
        return view.is_leader or any(now_s - at_s <= self._silence_limit_s for at_s in heard)

    def _send(self, leader: str, report: Report, now_s: float, interval_s: float) -> None:
        message = SendReport(report, clock_reading(), self._serials, self._said.term if self._said else 0)
        future = self._replica.request(leader, encode(message), ANSWER_LIMIT_S)
        self._sent = _Sent(leader, now_s, report, future)
        self._last, self._next_s = report, now_s + interval_s
        future.add_done_callback(lambda _: self._wake())

    def take_response(self) -> Confirmed | None:
        """Return the response that has arrived, if any."""
        sent = self._sent
        if sent is None or not sent.future.done():
            return None
        self._sent = None
        try:
            answer = decode(sent.future.result())
        except (ReplicaError, MessageError) as error:
            self._failed(str(error))
            return None
        if not isinstance(answer, ReportAnswer) or not answer.leader:
            self._failed(f"{sent.leader} is no longer the Raft leader")
            return None
        self._answered_s, answer = boottime_s(), self._completed(answer)
        confirmed = Confirmed(sent.asked_s, answer, self._is_news(sent, answer))
        self.problem, self._said, self.answered = "", answer, sent.report
        self._on_answer(sent.report, answer, sent.asked_s)
        self._reports, self._reports_at_s, self.leader_says = answer.reports, boottime_s(), answer.says
        self._awaited = self._awaited if self._awaited is not None else confirmed
        if sent.report.renew_epoch is not None and answer.confirmed_epoch is None:
            self._next_s = min(self._next_s, boottime_s() + RETRY_S)
        return confirmed

    def _completed(self, answer: ReportAnswer) -> ReportAnswer:
        """Add the reports that the Raft leader left out because this node has them.

        A new Raft leader has none yet. Recent ones stay with their true age, or status would call the primary silent.
        """
        had = {name: seen for name, seen in self._reports.items() if name in answer.ages_s and name in self._serials}
        self._serials = {**{name: self._serials[name] for name in had}, **answer.serials}
        kept = {name: ReportSeen(seen.report, answer.ages_s[name], seen.clock) for name, seen in had.items()}
        if self._said is not None and self._said.term != answer.term:
            self._new_leader_until_s = boottime_s() + ANSWER_LIMIT_S
        before = self.reports(boottime_s()) if boottime_s() < self._new_leader_until_s else {}
        recent = {name: seen for name, seen in before.items() if seen.age_s <= ANSWER_LIMIT_S}
        return replace(answer, reports={**recent, **kept, **answer.reports})

    def _is_news(self, sent: _Sent, answer: ReportAnswer) -> bool:
        before = self._said
        if before is None or self.problem or answer.confirmed_epoch != sent.report.renew_epoch:
            return True
        return answer.confirmed_epoch != before.confirmed_epoch or not _all_alike(answer.reports, before.reports)

    def _failed(self, problem: str) -> None:
        self.problem = problem
        self._next_s = boottime_s() + RETRY_S


def _all_alike(reports: Mapping[str, ReportSeen], before: Mapping[str, ReportSeen]) -> bool:
    return reports.keys() == before.keys() and all(alike(r.report, before[n].report) for n, r in reports.items())
