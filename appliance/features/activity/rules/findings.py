"""Decide which old transactions and subscriptions are a problem."""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from appliance.cluster.activity.exemptions import Name, join_name
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules import exempting, words
from appliance.features.activity.rules.sample import (
    AUTOVACUUM,
    PREPARED,
    Sample,
    Session,
    Subscription,
)
from appliance.features.activity.rules.summary import process_of
from appliance.ha.model.observation import Alert
from appliance.words import counted

_SUBSCRIPTION_RECOVERED_S = 25.0
"""PostgreSQL restarts a failed worker after at most 5 s."""


def snapshot_holders(sample: Sample, policy: ActivityPolicy) -> list[Session]:
    """Return the sessions that hold back the primary's vacuum, the oldest first."""
    if sample.in_recovery and not sample.sends_feedback:
        return []
    holders = (each for each in _checked(sample, policy) if each.began and each.xid_age >= 0 and not each.leader)
    return [each for each in holders if each.kind not in {PREPARED, AUTOVACUUM}]


def prepared_transactions(sample: Sample, policy: ActivityPolicy) -> list[Session]:
    return [each for each in _checked(sample, policy) if each.kind == PREPARED]


def _checked(sample: Sample, policy: ActivityPolicy) -> list[Session]:
    sessions = (each for each in sample.sessions if each.database not in policy.exempt_databases)
    sessions = (each for each in sessions if each.role not in policy.exempt_roles)
    return sorted(sessions, key=lambda each: each.began)


def old_transaction_alerts(member: str, sample: Sample, policy: ActivityPolicy) -> Iterator[Alert]:
    """A dump or an index build of a large database takes hours, and ends by itself. Job queues wait as long."""
    sessions = [
        each
        for each in snapshot_holders(sample, policy)
        if each.xid_age > 0 and not (each.is_own or each.is_maintenance)
        if each.application != "pg_dump" and each.wait_event != "advisory"
    ]
    prepared = [each for each in prepared_transactions(sample, policy) if not each.is_own]
    for code, candidates, limit_s, effect in (
        ("transaction.old", sessions, policy.old_transaction_s, "holds back vacuum"),
        ("transaction.prepared", prepared, policy.prepared_transaction_s, "keeps its locks and holds back vacuum"),
    ):
        by_database = defaultdict[str, list[Session]](list)
        for each in candidates:
            if limit_s is not None and sample.age_s(each) >= limit_s:
                by_database[each.database].append(each)
        alerts = []
        for database, old in by_database.items():
            process = process_of(sample, old[0])
            where = " on the primary" if sample.in_recovery else ""
            message = f"{words.describe(process)} in database {database} {effect}{where}"
            others = f"; {len(old) - 1} more are old too" if len(old) > 1 else ""
            hint = words.way_to_end(member, process)
            if old[0].state == "active":
                hint = f"it is still running, so let a migration or a report finish; otherwise {hint}"
            if old[0].role:
                hint = f"{hint}; {exempting.role_hint(policy, old[0].role)}"
            if database:
                hint = f"{hint}; {exempting.database_hint(policy, database)}"
            alerts.append(Alert(code, message + others, hint))
        yield from words.worst(alerts)


class Subscriptions:
    """A subscription fails while it has no worker that receives, or while its error count grows."""

    def __init__(self) -> None:
        self._last: dict[Name, Subscription] = {}
        self._failing: dict[Name, tuple[float, float]] = {}
        """the first and the last time at which it was seen failing"""
        self.inherited: Collection[str] = ()
        """the subjects of the findings before a restart or a change of primary, which loses the error counts"""

    @property
    def names(self) -> Collection[Name]:
        return self._last.keys()

    def observe(self, subscriptions: Iterable[Subscription], now_s: float) -> None:
        current: dict[Name, Subscription] = {(each.database, each.name): each for each in subscriptions}
        failing = {}
        for key, each in current.items():
            times = self._failing.get(key)
            before = self._last.get(key)
            if before is None and join_name(key) in self.inherited:
                times = (-math.inf, now_s)
            if each.enabled:
                fails = not each.receives or (before is not None and each.errors > before.errors)
            else:
                # Errors from before it last worked do not explain why an operator has disabled it.
                has_new_errors = each.errors > (0 if before is None else before.errors)
                was_disabled_by_error = times is not None and (before is None or not before.enabled)
                fails = each.disables_on_error and (has_new_errors or was_disabled_by_error)
            if fails:
                failing[key] = (now_s if times is None else times[0], now_s)
            elif each.enabled and times is not None and now_s - times[1] < _SUBSCRIPTION_RECOVERED_S:
                failing[key] = times
        self._last = current
        self._failing = failing

    def alerts(self, member: str, policy: ActivityPolicy) -> list[Alert]:
        limit_s = policy.failing_subscription_s
        return words.worst(
            _subscription_alert(member, self._last[key], policy)
            for key, (first_s, last_s) in sorted(self._failing.items())
            if limit_s and last_s - first_s >= limit_s
            if key not in policy.exempt_subscriptions and key[0] not in policy.exempt_databases
        )


def _subscription_alert(member: str, each: Subscription, policy: ActivityPolicy) -> Alert:
    name = (each.database, each.name)
    problem = "keeps failing" if each.enabled else "was disabled by an error"
    count = f" ({counted(each.errors, 'error')} so far)" if each.errors else ""
    message = f"subscription {each.name} in database {each.database} {problem}{count}"
    hint = (
        f"see `appliance logs --postgres --member {member} --level error`; correct the conflicting row or the"
        " connection to the publisher, which keeps WAL meanwhile"
    )
    if not each.enabled:
        hint += "; then enable it again"
    hint = f"{hint}; {exempting.subscription_hint(policy, name)}"
    return Alert("subscription.failing", message, hint, subject=join_name(name))
