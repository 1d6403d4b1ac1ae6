"""Decide in which databases the application's requests fail."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.sample import (
    Counters,
    Errors,
)
from appliance.features.activity.rules.summary import Rates
from appliance.ha.model.observation import Alert
from appliance.words import span

_WINDOW_S = 29.0
_LEAST_FAILURES = 10
_LEAST_TIMEOUTS = 4
_TIMEOUT_WEIGHT = 5
"""A request that times out has usually run several quick statements first, and blocks its connection for long."""
_CRITICAL_SHARE = 0.9
_OWN_COMMITS_PER_S = 0.5
_OWN_COMMITS_AT_HOME_PER_S = 3.5
"""The node's health checks visit every database, and it polls the one that it connects to."""


class _Interval(NamedTuple):
    seconds: float
    changes: Mapping[str, Counters]
    errors: Errors


class Transactions:
    """Follows the counters of each database.

    Many drivers end a successful read with ROLLBACK, so rollbacks count as failures only if as many errors are logged.
    """

    def __init__(self) -> None:
        self._last: tuple[float, Mapping[str, Counters]] | None = None
        self._window = deque[_Interval]()
        self.rates: Rates | None = None

    def observe(self, counters: Iterable[Counters], errors: Errors, now_s: float) -> None:
        """`errors`: those in PostgreSQL's log since the last call."""
        current = {each.database: each for each in counters}
        before = self._last
        self._last = (now_s, current)
        if before is None or now_s <= before[0]:
            return
        seconds = now_s - before[0]
        changes = {name: _change(before[1][name], each) for name, each in current.items() if name in before[1]}
        self.rates = Rates(*(round(sum(each[n] for each in changes.values()) / seconds, 2) for n in (1, 2, 3)))  # type: ignore[misc]
        self._window.append(_Interval(seconds, changes, errors))
        while sum(each.seconds for each in self._window) - self._window[0].seconds >= _WINDOW_S:
            self._window.popleft()

    def alerts(self, home: str, policy: ActivityPolicy, *, in_recovery: bool) -> Iterator[Alert]:
        if policy.failed_transactions_share is None or not self._window:
            return
        seconds = sum(each.seconds for each in self._window)
        names = {name for each in self._window for name, change in each.changes.items() if change.rollbacks}
        names |= {name for each in self._window for name in each.errors.timeouts if name in each.changes}
        failing = []
        for name in names:
            own = seconds * (_OWN_COMMITS_AT_HOME_PER_S if name == home else _OWN_COMMITS_PER_S)
            changes = [each.changes[name] for each in self._window if name in each.changes]
            timeouts = sum(each.errors.timeouts.get(name, 0) for each in self._window)
            rollbacks = sum(each.rollbacks for each in changes)
            failed = max(timeouts, min(rollbacks, self._errors(name)))
            total = max(1.0, max(rollbacks, timeouts) + max(0.0, sum(each.commits for each in changes) - own))
            most_fail = failed >= _LEAST_FAILURES and failed / total >= policy.failed_transactions_share
            many_time_out = timeouts >= _LEAST_TIMEOUTS and (
                timeouts * _TIMEOUT_WEIGHT / total >= policy.failed_transactions_share
            )
            if most_fail or many_time_out:
                failing.append((failed, failed / total, name, timeouts))
        if failing:
            failed, share, name, timeouts = max(failing)
            count = f"{failed:.0f} in {span(seconds)}" + (f", {timeouts:.0f} by statement_timeout" if timeouts else "")
            message = f"{share:.0%} of the transactions in database {name} fail ({count})"
            hint = (
                "postgres.log has the errors, and `appliance activity` shows the statements that take the time;"
                " after timeouts, check their plans with EXPLAIN and run ANALYZE on their tables"
            )
            critical = share >= _CRITICAL_SHARE and failed >= _LEAST_FAILURES and not in_recovery
            yield Alert("transactions.failing", message, hint, critical)

    def _errors(self, database: str) -> float:
        """An error without a database counts only if the other databases cannot have had it."""
        own = sum(each.errors.all.get(database, 0) for each in self._window)
        unplaced = sum(n for each in self._window for name, n in each.errors.all.items() if name not in each.changes)
        others = (change for each in self._window for name, change in each.changes.items() if name != database)
        return own + max(0, unplaced - sum(change.rollbacks for change in others))


def _change(before: Counters, after: Counters) -> Counters:
    if after.commits < before.commits or after.rollbacks < before.rollbacks:  # the statistics were reset
        return after
    deadlocks = max(0, after.deadlocks - before.deadlocks)
    return Counters(after.database, after.commits - before.commits, after.rollbacks - before.rollbacks, deadlocks)
