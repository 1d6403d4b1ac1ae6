"""Decide which sessions, subscriptions and sequences are a problem."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules import words
from appliance.features.activity.rules.locks import CONFLICTS, Tree
from appliance.features.activity.rules.sample import (
    AUTOVACUUM,
    PREPARED,
    Sample,
    Session,
    Subscription,
)
from appliance.features.activity.rules.summary import RelationNames, describe_lock, process_of
from appliance.ha.model.observation import Alert
from appliance.words import counted, span

_CRITICAL_WAITERS = 3
_ROOT_MEMORY_S = 15.0
"""Waiters that time out leave a blocker without a queue until they retry."""
_SUBSCRIPTION_RECOVERED_S = 25.0
"""PostgreSQL restarts a failed worker after at most 5 s."""


class LockQueues:
    """A queue lasts if one session waits for long, or if one transaction keeps blocking sessions that give up."""

    def __init__(self) -> None:
        self._roots: dict[tuple[int, int], tuple[float, float]] = {}
        """by process and transaction, the first and the last time at which it was seen blocking"""

    def observe(self, trees: Iterable[Tree], now_s: float) -> None:
        roots = {key: times for key, times in self._roots.items() if now_s - times[1] <= _ROOT_MEMORY_S}
        for tree in trees:
            if tree.longest is not None:
                first_s, _ = roots.get(key := (tree.root.pid, tree.root.began), (now_s, now_s))
                roots[key] = (first_s, now_s)
        self._roots = roots

    def duration_s(self, tree: Tree) -> float:
        if tree.longest is None:
            return 0.0
        first_s, last_s = self._roots.get((tree.root.pid, tree.root.began), (0.0, 0.0))
        return max(tree.longest.waited_s, last_s - first_s)

    def alerts(
        self, member: str, sample: Sample, trees: Sequence[Tree], names: RelationNames, policy: ActivityPolicy
    ) -> Iterator[Alert]:
        limit_s = policy.lock_wait_s
        lasting = [tree for tree in trees if tree.stuck and limit_s is not None and self.duration_s(tree) >= limit_s]
        if not lasting:
            return
        tree = lasting[0]
        first = tree.branches[1]
        assert first.lock is not None
        root = process_of(sample, tree.root)
        message = (
            f"{words.describe(root)} has blocked {counted(tree.stuck, 'session')} in database"
            f" {first.session.database or root.database} for {span(self.duration_s(tree))};"
            f" the first waits for {describe_lock(first.lock, first.session, names)}"
        )
        if len(lasting) > 1:
            message += f"; there are {len(lasting)} such queues"
        hint = words.way_to_end(member, root)
        blocks_writes = first.lock.kind == "relation" and "RowExclusiveLock" in CONFLICTS.get(first.lock.mode, ())
        if blocks_writes and first.blocks:
            cancel = words.signal_command("cancel", member, process_of(sample, first.session))
            hint = f"{hint}; or {cancel} cancels the statement behind which the others wait"
        stuck = sum(each.stuck for each in lasting)
        load = sum(session.is_load for session in sample.sessions)
        critical = stuck >= _CRITICAL_WAITERS and 2 * stuck >= load and not sample.in_recovery
        yield Alert("locks.queue", message, hint, critical)


def snapshot_holders(sample: Sample) -> list[Session]:
    """Return the sessions that hold back the primary's vacuum, the oldest first."""
    if sample.in_recovery and not sample.sends_feedback:
        return []
    holders = (each for each in sample.sessions if each.began and each.xid_age >= 0 and not each.leader)
    return sorted((each for each in holders if each.kind not in {PREPARED, AUTOVACUUM}), key=lambda each: each.began)


def prepared_transactions(sample: Sample) -> list[Session]:
    return sorted((each for each in sample.sessions if each.kind == PREPARED), key=lambda each: each.began)


def old_transaction_alerts(member: str, sample: Sample, policy: ActivityPolicy) -> Iterator[Alert]:
    """A dump or an index build of a large database takes hours, and ends by itself. Job queues wait as long."""
    sessions = [
        each
        for each in snapshot_holders(sample)
        if each.xid_age > 0 and not (each.is_own or each.is_maintenance)
        if each.application != "pg_dump" and each.wait_event != "advisory"
    ]
    prepared = [each for each in prepared_transactions(sample) if not each.is_own]
    for code, candidates, limit_s, effect in (
        ("transaction.old", sessions, policy.old_transaction_s, "holds back vacuum"),
        ("transaction.prepared", prepared, policy.prepared_transaction_s, "keeps its locks and holds back vacuum"),
    ):
        if old := [each for each in candidates if limit_s is not None and sample.age_s(each) >= limit_s]:
            process = process_of(sample, old[0])
            where = " on the primary" if sample.in_recovery else ""
            message = f"{words.describe(process)} in database {process.database} {effect}{where}"
            others = f"; {len(old) - 1} more are old too" if len(old) > 1 else ""
            yield Alert(code, message + others, words.way_to_end(member, process))


class Subscriptions:
    """A subscription fails while it has no worker that receives, or while its error count grows."""

    def __init__(self) -> None:
        self._last: dict[tuple[str, str], Subscription] = {}
        self._failing: dict[tuple[str, str], tuple[float, float]] = {}
        """the first and the last time at which it was seen failing"""

    def observe(self, subscriptions: Iterable[Subscription], now_s: float) -> None:
        current = {(each.database, each.name): each for each in subscriptions}
        failing = {}
        for key, each in current.items():
            times = self._failing.get(key)
            has_new_errors = each.errors > self._last.get(key, each).errors
            was_disabled_by_error = not each.enabled and each.disables_on_error and each.errors > 0
            if was_disabled_by_error or (each.enabled and (has_new_errors or not each.receives)):
                failing[key] = (now_s if times is None else times[0], now_s)
            elif each.enabled and times is not None and now_s - times[1] < _SUBSCRIPTION_RECOVERED_S:
                failing[key] = times
        self._last = current
        self._failing = failing

    def alerts(self, policy: ActivityPolicy) -> Iterator[Alert]:
        limit_s = policy.failing_subscription_s
        lasting = [key for key, (first_s, last_s) in self._failing.items() if limit_s and last_s - first_s >= limit_s]
        if lasting:
            each = self._last[min(lasting)]
            problem = "keeps failing" if each.enabled else "was disabled by an error"
            count = f" ({counted(each.errors, 'error')} so far)" if each.errors else ""
            others = f"; {len(lasting) - 1} more fail too" if len(lasting) > 1 else ""
            message = f"subscription {each.name} in database {each.database} {problem}{count}{others}"
            hint = (
                "postgres.log has the error; correct the conflicting row or the connection to the publisher, which"
                " keeps WAL meanwhile"
            )
            yield Alert("subscription.failing", message, hint + ("" if each.enabled else "; then enable it again"))


class SequenceUse(NamedTuple):
    share: float
    database: str
    sequence: str
    last_value: int
    limit: int
    column: str
    """the column whose type sets the limit; empty if the sequence's own limit is lower"""
    exhausted: bool


def sequence_alerts(fullest: Iterable[SequenceUse], policy: ActivityPolicy) -> Iterator[Alert]:
    limit = policy.sequence_used_share
    near = sorted(each for each in fullest if limit is not None and each.share >= limit)
    for each in {each.exhausted: each for each in near}.values():
        bound = f"column {each.column}" if each.column else "the sequence"
        state = "is exhausted" if each.exhausted else f"has used {int(each.share * 1000) / 10:g}% of its range"
        message = (
            f"sequence {each.sequence} in database {each.database} {state}:"
            f" it is at {each.last_value}, and {bound} ends at {each.limit}"
        )
        widened = "NO MAXVALUE" if each.limit > 0 else "NO MINVALUE"
        hint = f"raise the limit: ALTER SEQUENCE {each.sequence} AS bigint {widened}"
        if each.column:
            hint = (
                f"change {each.column} and the columns that refer to it to bigint, which rewrites their tables, and"
                f" run ALTER SEQUENCE {each.sequence} AS bigint"
            )
        yield Alert("sequence.exhausted" if each.exhausted else "sequence.near_limit", message, hint, each.exhausted)
