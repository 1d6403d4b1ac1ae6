"""Track whether the control loop may skip its full iteration, because nothing has changed (decision 0088). No I/O."""

import math
from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.guard.client import GuardStatus
from appliance.ha.agent.idle import is_at_rest, same_observation, same_report, stays_at_rest
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import LeaseSeen, Observation
from appliance.ha.model.reports import ReportSeen
from raft import View

FULL_EVERY_S = 5.0
"""Only a full iteration reads the data directory and the results of the background checks."""
_LATE_SHARE = 1.5
"""A report or a renewal is late after this many intervals. No rule reacts before two."""
_SETTLE_TIMEOUTS = 3
"""Checks that a change makes due follow within two failure timeouts and one second."""


@frozen
class Signals:
    """What every iteration knows without observing this host."""

    now_s: float
    view: View[ClusterState]
    guard: GuardStatus | None
    lease: LeaseSeen | None
    contact_s: float | None
    """the send time of the last answered report; None while another is outstanding or has failed"""
    reports: Mapping[str, ReportSeen]
    """with the ages that they had in the Raft leader's response"""


@frozen
class _Full:
    signals: Signals
    seen: Observation
    policy: Policy


class IdleWatch:
    """Used by the control loop only."""

    def __init__(self) -> None:
        self._last: _Full | None = None
        self._changed_s = math.inf
        self._idle_until_s = -math.inf

    def record(self, signals: Signals, seen: Observation, policy: Policy, decision: Decision) -> None:
        """Record a full iteration. The node becomes idle once these have found no change for some time."""
        state = signals.view.state
        before = self._last
        self._last = _Full(signals, seen, policy)
        self._idle_until_s = -math.inf
        is_unchanged = (
            before is not None
            and is_at_rest(state, seen, decision)
            and same_observation(before.seen, seen)
            and _same_signals(before.signals, signals)
        )
        if not is_unchanged:
            self._changed_s = signals.now_s
            return
        settle_s = max(policy.ttl_s, _SETTLE_TIMEOUTS * policy.failure_timeout_s)
        if signals.now_s - self._changed_s >= settle_s and stays_at_rest(state, seen, policy, decision, FULL_EVERY_S):
            self._idle_until_s = signals.now_s + FULL_EVERY_S

    def is_idle(self, signals: Signals) -> bool:
        """Return whether these signals give no reason for a full iteration."""
        last = self._last
        if last is None or signals.now_s >= self._idle_until_s:
            return False
        return _is_on_time(signals, last) and _same_signals(last.signals, signals)


def _is_on_time(signals: Signals, last: _Full) -> bool:
    """Return whether this node and all other members report, and the lease is renewed, at the usual pace."""
    late_s = _LATE_SHARE * last.policy.renew_interval_s
    if signals.contact_s is None or signals.now_s - signals.contact_s > late_s:
        return False
    if signals.reports.keys() != signals.view.state.members.keys():
        return False
    if any(seen.age_s > late_s for seen in signals.reports.values()):
        return False
    if signals.view.state.primary != last.seen.me.name:
        return True
    return signals.lease is not None and signals.lease.left_s >= last.policy.lease_s - late_s


def _same_signals(before: Signals, signals: Signals) -> bool:
    view = signals.view
    if view.state is not before.view.state or (view.term, view.leader) != (before.view.term, before.view.leader):
        return False
    if not _same_guard(before.guard, signals.guard) or signals.reports.keys() != before.reports.keys():
        return False
    return all(same_report(before.reports[name].report, seen.report) for name, seen in signals.reports.items())


def _same_guard(before: GuardStatus | None, guard: GuardStatus | None) -> bool:
    """Every renewal moves the deadline. Its epoch shows whether there is one."""
    return before is not None and guard is not None and replace(guard, deadline_s=before.deadline_s) == before
